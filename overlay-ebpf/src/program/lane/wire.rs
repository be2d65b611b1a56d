//! Reads and rewrites the headers of TCP packets, which may change their IP family.

use core::mem::offset_of;

use overlay_common::{address::Address, lane::Ends, peer::Peer, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    departure::lane::{Envelope, HOPS, TIMESTAMPS},
    packet::{
        checksum::difference,
        copy::copy,
        frame::{Bytes as _, Copied},
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_TCP, Tcp},
    },
};

use super::Work;
use crate::{
    context::Change,
    map::{scratch, state::barrier},
    program::TcFrame,
};

const TCP_V4: usize = ETHERNET + size_of::<Ipv4>();
const TCP_V6: usize = ETHERNET + size_of::<Ipv6>();

/// The offset of what follows the IP header.
#[inline(always)]
pub(super) fn payload_at(is_v4: bool) -> u32 {
    (TCP_V6 - usize::from(is_v4) * (TCP_V6 - TCP_V4)) as u32
}

/// Reads a TCP packet without IP options. Sets `is_suitable` if its receiver would get the same packet from a lane.
#[inline(never)]
pub(super) fn read(frame: &TcFrame, work: &mut Work) -> Result<(), Reason> {
    barrier();
    work.is_v4 = frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV4;
    let whole = frame.0.length().wrapping_sub(payload_at(work.is_v4));
    let (tcp, declared, is_usual) = if work.is_v4 {
        let (tcp, ip) = (
            frame.header::<Tcp>(TCP_V4)?,
            frame.header::<Ipv4>(ETHERNET)?,
        );
        work.ends.source = Address::from_v4(ip.source);
        work.ends.destination = Address::from_v4(ip.destination);
        (work.class, work.identification) = (ip.tos, ip.identification.get());
        let length = u32::from(ip.total_length.get()).saturating_sub(size_of::<Ipv4>() as u32);
        (
            tcp,
            length,
            ip.ttl == HOPS && ip.flags_offset.get() == Ipv4::DONT_FRAGMENT,
        )
    } else {
        let (tcp, ip) = (
            frame.header::<Tcp>(TCP_V6)?,
            frame.header::<Ipv6>(ETHERNET)?,
        );
        work.ends.source = Address::from_v6(ip.source);
        work.ends.destination = Address::from_v6(ip.destination);
        work.class = ip.traffic_class();
        (tcp, ip.payload_length.get().into(), ip.hop_limit == HOPS)
    };
    let [offset, flags] = tcp.offset_flags.to_bytes();
    work.ends.ports = u32::from_be_bytes(tcp.ports);
    (work.segment.sequence, work.segment.flags) = (tcp.sequence.get(), flags);
    (work.segment.acknowledged, work.acknowledged) =
        (tcp.acknowledged.get(), tcp.acknowledged.get());
    // Ethernet pads short frames, and packets of more than 64 KiB declare no length.
    work.length = if declared == 0 { whole } else { declared };
    let length = work.length.checked_sub(u32::from(offset >> 4) * 4);
    work.segment.length = length.ok_or(Reason::Malformed)?;
    work.segment.is_suitable =
        declared == whole && (work.segment.length == 0 || is_usual && work.class >> 2 == 0);
    Ok(())
}

/// Some bytes of the TCP header of the packet that was read, if it is so long.
#[inline(always)]
pub(super) fn field<const N: usize>(frame: &TcFrame, work: &Work, at: usize) -> Option<Copied<N>> {
    let has_them = work.length - work.segment.length >= (at + N) as u32;
    frame
        .0
        .copy(payload_at(work.is_v4) + at as u32)
        .ok()
        .filter(|_| has_them)
}

#[inline(never)]
pub(super) fn read_timestamps(frame: &TcFrame, work: &mut Work) {
    barrier();
    if let Some(options) = field::<12>(frame, work, size_of::<Tcp>())
        && let ([kind, own, echo], []) = options.0.as_chunks()
        && u32::from_ne_bytes(*kind) == u32::from_ne_bytes(TIMESTAMPS)
    {
        work.segment.timestamps = [u32::from_be_bytes(*own), u32::from_be_bytes(*echo)];
    }
}

/// Sets the ends with which this node sends to a peer.
#[inline(always)]
pub(super) fn set_ends(ends: &mut Ends, peer: &Peer, ports: u32) {
    copy(&peer.local, &mut ends.source);
    copy(&peer.remote, &mut ends.destination);
    ends.ports = ports;
}

/// Gives the packet that was read its new ends, and the acknowledgement number of its segment.
#[inline(never)]
pub(super) fn translate(frame: &mut TcFrame, work: &Work) -> Result<(), Reason> {
    barrier();
    let (old, new, at) = (&work.ends, &work.new_ends, payload_at(work.is_v4));
    let pair = |one: u32, other: u32| Address {
        words: [one.into(), other.into()],
    };
    // The bytes that map an IPv4 address add nothing to a sum, so this also holds across families.
    let addresses = pair(
        difference(&old.source, &new.source),
        difference(&old.destination, &new.destination),
    );
    let addresses = difference(&Address::UNSPECIFIED, &addresses);
    let checksum = at + offset_of!(Tcp, checksum) as u32;
    frame
        .0
        .correct(checksum, false, Change::Pseudo(addresses))?;
    barrier();
    let numbers = difference(
        &pair(old.ports.to_be(), work.acknowledged.to_be()),
        &pair(new.ports.to_be(), work.segment.acknowledged.to_be()),
    );
    frame.0.correct(checksum, false, Change::Payload(numbers))?;
    let start = scratch::fill(|start: &mut [[u8; 4]; 3]| {
        start[0] = new.ports.to_be_bytes();
        start[1] = work.segment.sequence.to_be_bytes();
        start[2] = work.segment.acknowledged.to_be_bytes();
    })?;
    frame.0.store(at, &*start)?;
    drop(start);
    set_family(frame, new.source.is_v4())?;
    store_ip(frame, work, PROTOCOL_TCP)
}

/// Leaves the IP header undefined if the family changes.
#[inline(always)]
pub(super) fn set_family(frame: &mut TcFrame, is_v4: bool) -> Result<(), Reason> {
    let ethertype = if is_v4 {
        ETHERTYPE_IPV4
    } else {
        ETHERTYPE_IPV6
    };
    if frame.header::<Ethernet>(0)?.ethertype == ethertype {
        return Ok(());
    }
    frame.0.change_protocol(ethertype.get())?;
    let field = scratch::fill(|field| *field = ethertype)?;
    frame
        .0
        .store(offset_of!(Ethernet, ethertype) as u32, &*field)
}

/// Writes the IP header for the new ends.
#[inline(never)]
pub(super) fn store_ip(frame: &mut TcFrame, work: &Work, protocol: u8) -> Result<(), Reason> {
    barrier();
    let envelope = || Envelope {
        ends: &work.new_ends,
        length: work.length,
        identification: work.identification,
        protocol,
        class: work.class,
    };
    if work.new_ends.source.is_v4() {
        let ip = scratch::fill(|ip| envelope().write_v4(ip))?;
        frame.0.store_summed(ETHERNET as u32, &*ip)
    } else {
        let ip = scratch::fill(|ip| envelope().write_v6(ip))?;
        frame.0.store_summed(ETHERNET as u32, &*ip)
    }
}
