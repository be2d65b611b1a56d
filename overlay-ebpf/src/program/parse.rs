//! Reads the headers that conntrack and NAT work with.

use overlay_common::{
    flow::{FlowKey, FragmentKey},
    reason::Reason,
};
use overlay_ebpf::{
    arrival::admission::{self, ETHERNET, Packet},
    packet::{
        flow,
        header::{ETHERTYPE_IPV4, Ethernet, PROTOCOL_TCP},
        quote::{self, Quote},
        transport::{self, FragmentKind, Icmp, Transport},
    },
};
use zerocopy::FromZeros;

use super::TcFrame;
use crate::map::{
    self,
    state::{Slot, barrier},
};

/// A packet without outer headers, as it was before NAT.
#[derive(FromZeros)]
pub(super) struct Parsed {
    /// The packet's own addresses and ports. ICMP echoes have their identifier as both ports.
    pub(super) key: FlowKey,
    pub(super) ip: Packet,
    pub(super) transport: Transport,
    pub(super) icmp: Icmp,
    /// 0 for other protocols.
    pub(super) tcp_flags: u8,
    /// Whether the packet is a later fragment whose ports are unknown, because the first fragment has not come yet.
    pub(super) lacks_ports: bool,
}

impl Parsed {
    #[inline(always)]
    pub(super) fn is_syn(&self) -> bool {
        transport::is_syn(self.tcp_flags)
    }

    /// Whether the packet may be the first of a connection.
    #[inline(always)]
    pub(super) fn may_open(&self) -> bool {
        self.transport.protocol != PROTOCOL_TCP || self.is_syn()
    }

    #[inline(always)]
    pub(super) fn fragment_key(&self) -> FragmentKey {
        FragmentKey::of(&self.key, self.transport.identification)
    }

    /// Gives a later fragment the ports that are stored for its packet.
    #[inline(never)]
    pub(super) fn lookup_ports(&mut self) {
        let ports = map::fragment::ports_of(&self.fragment_key());
        self.lacks_ports = ports.is_none();
        if let Some(ports) = ports {
            self.key.source_port = ports.source_port;
            self.key.destination_port = ports.destination_port;
        }
    }
}

/// Parses an IP packet of the network `vni`. Fails with [`Reason::ExtensionHeaders`] if such headers hide the transport header.
#[inline(always)]
pub(super) fn packet<'a>(
    frame: &TcFrame,
    vni: u32,
    slot: &'a mut Slot<Parsed>,
) -> Result<&'a mut Parsed, Reason> {
    let parsed = slot.zeroed();
    read(frame, vni, parsed)?;
    Ok(parsed)
}

/// Overwrites `parsed`, after the packet has become another one.
#[inline(never)]
pub(super) fn read(frame: &TcFrame, vni: u32, parsed: &mut Parsed) -> Result<(), Reason> {
    barrier();
    parsed.ip = ip(frame)?;
    let is_v4 = parsed.ip.is_v4;
    (parsed.key.source, parsed.key.destination) = flow::addresses(frame, is_v4)?;
    parsed.transport = transport::find(frame, is_v4)?.ok_or(Reason::ExtensionHeaders)?;
    barrier();
    parsed.key.scope = FlowKey::scope(vni, parsed.transport.protocol);
    if parsed.transport.fragment == FragmentKind::Later {
        parsed.lookup_ports();
        return Ok(());
    }
    let ports = transport::ports(frame, &parsed.transport)?;
    (parsed.key.source_port, parsed.key.destination_port) = (ports.source, ports.destination);
    parsed.icmp = ports.icmp;
    barrier();
    parsed.tcp_flags = transport::tcp_flags(frame, &parsed.transport)?;
    Ok(())
}

/// Reads only the IP header.
#[inline(always)]
pub(super) fn ip(frame: &TcFrame) -> Result<Packet, Reason> {
    if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV4 {
        admission::ipv4(frame, ETHERNET)
    } else {
        admission::ipv6(frame, ETHERNET)
    }
}

/// Parses the packet that an ICMP error quotes. `None` if the quote does not show a connection.
#[inline(always)]
pub(super) fn quote<'a>(
    frame: &TcFrame,
    error: &Transport,
    slot: &'a mut Slot<Quote>,
) -> Option<&'a Quote> {
    let quote = slot.fill(|| quote::read(frame, error)?.ok_or(Reason::UnknownFlow));
    Some(quote.ok()?)
}
