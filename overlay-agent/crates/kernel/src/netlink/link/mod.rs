//! Network interfaces, read and changed.

#[cfg(test)]
mod tests;

use std::os::fd::{AsFd as _, AsRawFd as _};

use netlink_packet_core::{DecodeError, parse_i32, parse_string, parse_u8, parse_u32};
pub use netlink_packet_route::link::{LinkFlags, State as OperationalState};
use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{
        BridgeStpState, InfoBridge, InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind,
        LinkAttribute, LinkHeader, LinkInfo, LinkMessage, Stats64,
    },
};
use overlay_model::MacAddress;

use super::{
    Error, Namespace, Socket, VxlanSettings, check_name,
    message::{attributes, mac, text},
    socket::CREATE,
};

const HEADER_LENGTH: usize = 16;
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_OPERSTATE: u16 = 16;
const IFLA_LINKINFO: u16 = 18;
const IFLA_IFALIAS: u16 = 20;
const IFLA_GROUP: u16 = 27;
const IFLA_STATS64: u16 = 23;
const IFLA_CARRIER: u16 = 33;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_GSO_IPV4_MAX_SIZE: u16 = 63;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_INFO_SLAVE_KIND: u16 = 4;

/// A network interface as the kernel describes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Link {
    /// Index, unique in its namespace.
    pub ifindex: u32,
    /// Name, which need not be UTF-8 in the kernel and then has replacement characters.
    pub name: String,
    /// Its alias (`ip link set … alias`).
    pub alias: Option<String>,
    /// 0 is the default group.
    pub group: u32,
    /// Kind of a virtual interface, such as `veth` or `vxlan`.
    pub kind: Option<String>,
    /// Kind of the interface that it is a port of, such as `bridge`, `bond` or `vrf`.
    pub port_of: Option<String>,
    /// Index of that interface.
    pub master: Option<u32>,
    pub mac: Option<MacAddress>,
    /// Largest layer-3 packet, bytes.
    pub mtu: u32,
    /// Largest IPv4 aggregate that the kernel builds for it, bytes; 0 before Linux 6.3.
    pub ipv4_aggregate: u32,
    pub flags: LinkFlags,
    /// State by RFC 2863.
    pub operational_state: OperationalState,
    /// Whether it has a carrier; for a veth, whether its peer is up.
    pub has_carrier: bool,
    /// Index of the veth peer, or of the underlying interface, in its own namespace.
    pub peer_ifindex: Option<u32>,
    /// The number by which this namespace knows that interface's, if it is another one.
    pub peer_namespace_id: Option<i32>,
    /// How a vxlan device is set up.
    pub vxlan: Option<VxlanSettings>,
    /// Packets and bytes so far.
    pub statistics: LinkStatistics,
}

/// Packets and bytes since the interface was made.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LinkStatistics {
    pub received_packets: u64,
    pub received_bytes: u64,
    pub received_dropped: u64,
    pub received_errors: u64,
    pub sent_packets: u64,
    pub sent_bytes: u64,
    pub sent_dropped: u64,
    pub sent_errors: u64,
}

impl Link {
    pub fn is_up(&self) -> bool {
        self.flags.contains(LinkFlags::Up)
    }

    pub(super) fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let header = LinkHeader::parse(payload)?;
        let mut link = Self {
            ifindex: header.index,
            name: String::new(),
            alias: None,
            group: 0,
            kind: None,
            port_of: None,
            master: None,
            mac: None,
            mtu: 0,
            ipv4_aggregate: 0,
            flags: header.flags,
            operational_state: OperationalState::Unknown,
            has_carrier: false,
            peer_ifindex: None,
            peer_namespace_id: None,
            vxlan: None,
            statistics: LinkStatistics::default(),
        };
        for attribute in attributes(payload, HEADER_LENGTH) {
            let (kind, value) = attribute?;
            match kind {
                IFLA_IFNAME => link.name = text(value),
                IFLA_IFALIAS => link.alias = Some(text(value)),
                IFLA_GROUP => link.group = parse_u32(value)?,
                IFLA_ADDRESS => link.mac = mac(value),
                IFLA_MASTER => link.master = Some(parse_u32(value)?),
                IFLA_MTU => link.mtu = parse_u32(value)?,
                IFLA_GSO_IPV4_MAX_SIZE => link.ipv4_aggregate = parse_u32(value)?,
                IFLA_OPERSTATE => link.operational_state = parse_u8(value)?.into(),
                IFLA_CARRIER => link.has_carrier = parse_u8(value)? != 0,
                IFLA_LINK => {
                    link.peer_ifindex = Some(parse_u32(value)?).filter(|&index| index != 0);
                }
                IFLA_LINK_NETNSID => link.peer_namespace_id = Some(parse_i32(value)?),
                IFLA_LINKINFO => link.decode_info(value)?,
                IFLA_STATS64 => link.statistics = Stats64::parse(value)?.into(),
                _ => {}
            }
        }
        Ok(link)
    }

    fn decode_info(&mut self, info: &[u8]) -> Result<(), DecodeError> {
        let mut data = None;
        for attribute in attributes(info, 0) {
            let (kind, value) = attribute?;
            match kind {
                IFLA_INFO_KIND => self.kind = Some(parse_string(value)?),
                IFLA_INFO_SLAVE_KIND => self.port_of = Some(parse_string(value)?),
                IFLA_INFO_DATA => data = Some(value),
                _ => {}
            }
        }
        if self.kind.as_deref() == Some("vxlan") {
            self.vxlan = data.map(VxlanSettings::decode).transpose()?;
        }
        Ok(())
    }
}

impl From<Stats64> for LinkStatistics {
    fn from(all: Stats64) -> Self {
        Self {
            received_packets: all.rx_packets,
            received_bytes: all.rx_bytes,
            received_dropped: all.rx_dropped,
            received_errors: all.rx_errors,
            sent_packets: all.tx_packets,
            sent_bytes: all.tx_bytes,
            sent_dropped: all.tx_dropped,
            sent_errors: all.tx_errors,
        }
    }
}

impl Socket {
    pub fn link_by_index(&mut self, ifindex: u32) -> Result<Link, Error> {
        self.get(
            RouteNetlinkMessage::GetLink(request(ifindex, [])),
            Link::decode,
        )
        .map_err(|failure| failure.during("find", format!("the interface with index {ifindex}")))
    }

    pub fn link_by_name(&mut self, name: &str) -> Result<Link, Error> {
        check_name(name)?;
        let request = request(0, [LinkAttribute::IfName(name.to_owned())]);
        self.get(RouteNetlinkMessage::GetLink(request), Link::decode)
            .map_err(|failure| failure.during("find", format!("interface {name}")))
    }

    /// The interface with this name, if there is one.
    pub fn find_link(&mut self, name: &str) -> Result<Option<Link>, Error> {
        super::if_found(self.link_by_name(name))
    }

    /// All interfaces, in the kernel's order. Slow in the namespace of a host with many containers: use
    /// [`Socket::interfaces`] there.
    pub fn links(&mut self) -> Result<Vec<Link>, Error> {
        let request = RouteNetlinkMessage::GetLink(LinkMessage::default());
        self.dump(&request, |payload| Link::decode(payload).map(Some))
            .map_err(|failure| failure.during("list", "interfaces"))
    }

    pub fn set_up(&mut self, ifindex: u32) -> Result<(), Error> {
        let mut message = request(ifindex, []);
        message.header.flags = LinkFlags::Up;
        message.header.change_mask = LinkFlags::Up;
        self.set_link(message, "bring up", "")
    }

    /// Switches ARP and neighbour discovery off: the interface delivers everything that it sends.
    pub fn set_without_arp(&mut self, ifindex: u32) -> Result<(), Error> {
        let mut message = request(ifindex, []);
        message.header.flags = LinkFlags::Noarp;
        message.header.change_mask = LinkFlags::Noarp;
        self.set_link(message, "disable ARP on", "")
    }

    /// Switches an interface off, which removes its routes.
    pub fn set_down(&mut self, ifindex: u32) -> Result<(), Error> {
        let mut message = request(ifindex, []);
        message.header.change_mask = LinkFlags::Up;
        self.set_link(message, "bring down", "")
    }

    /// Renames an interface. Kernels before 6.2 require it to be switched off.
    pub fn rename(&mut self, ifindex: u32, name: &str) -> Result<(), Error> {
        check_name(name)?;
        let message = request(ifindex, [LinkAttribute::IfName(name.to_owned())]);
        self.set_link(message, "rename", &format!(" to {name}"))
    }

    /// Sets the alias of an interface, at most 255 bytes.
    pub fn set_alias(&mut self, ifindex: u32, alias: &str) -> Result<(), Error> {
        let message = request(ifindex, [LinkAttribute::IfAlias(alias.to_owned())]);
        self.set_link(message, "set the alias of", "")
    }

    pub fn set_group(&mut self, ifindex: u32, group: u32) -> Result<(), Error> {
        self.set_link(
            request(ifindex, [LinkAttribute::Group(group)]),
            "set the group of",
            "",
        )
    }

    /// Sets the largest layer-3 packet, in bytes.
    pub fn set_mtu(&mut self, ifindex: u32, mtu: u32) -> Result<(), Error> {
        let message = request(ifindex, [LinkAttribute::Mtu(mtu)]);
        self.set_link(message, "set the MTU of", &format!(" to {mtu}"))
    }

    /// Sets [`Link::ipv4_aggregate`].
    pub fn set_ipv4_aggregate(&mut self, ifindex: u32, bytes: u32) -> Result<(), Error> {
        let message = request(ifindex, [LinkAttribute::GsoIpv4MaxSize(bytes)]);
        self.set_link(message, "set the GSO size of", &format!(" to {bytes}"))
    }

    /// Creates a bridge, switched off, and returns it.
    pub fn create_bridge(&mut self, name: &str) -> Result<Link, Error> {
        check_name(name)?;
        let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]);
        let message = request(0, [LinkAttribute::IfName(name.to_owned()), kind]);
        self.change(RouteNetlinkMessage::NewLink(message), CREATE)
            .map_err(|failure| failure.during("create", format!("bridge {name}")))?;
        self.link_by_name(name)
    }

    /// Turns the Spanning Tree Protocol on for a bridge.
    pub fn enable_stp(&mut self, ifindex: u32) -> Result<(), Error> {
        let data = InfoData::Bridge(vec![InfoBridge::StpState(BridgeStpState::KernelStp)]);
        let info =
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge), LinkInfo::Data(data)]);
        self.change(RouteNetlinkMessage::NewLink(request(ifindex, [info])), 0)
            .map_err(|failure| failure.during("turn on STP for", self.describe(ifindex)))
    }

    /// Makes an interface a port of a bridge. Fails with `EXFULL` if that has 1023 ports.
    pub fn add_to_bridge(&mut self, ifindex: u32, bridge: &Link) -> Result<(), Error> {
        let message = request(ifindex, [LinkAttribute::Controller(bridge.ifindex)]);
        self.set_link(message, "add", &format!(" to bridge {}", bridge.name))
    }

    pub fn remove_from_bridge(&mut self, ifindex: u32) -> Result<(), Error> {
        let message = request(ifindex, [LinkAttribute::Controller(0)]);
        self.set_link(message, "remove", " from its bridge")
    }

    /// Lets a port of a bridge only get the frames for [its static addresses](Self::set_station), also those that it has sent itself.
    pub fn quieten_port(&mut self, ifindex: u32) -> Result<(), Error> {
        let data = InfoPortData::BridgePort(vec![
            InfoBridgePort::Learning(false),
            InfoBridgePort::UnicastFlood(false),
            InfoBridgePort::MulticastFlood(false),
            InfoBridgePort::BroadcastFlood(false),
            InfoBridgePort::HairpinMode(true),
        ]);
        let kind = LinkInfo::PortKind(InfoPortKind::Bridge);
        let info = LinkAttribute::LinkInfo(vec![kind, LinkInfo::PortData(data)]);
        self.change(RouteNetlinkMessage::NewLink(request(ifindex, [info])), 0)
            .map_err(|failure| failure.during("set up the bridge port", self.describe(ifindex)))
    }

    pub fn set_mac(&mut self, ifindex: u32, mac: MacAddress) -> Result<(), Error> {
        let message = request(ifindex, [LinkAttribute::Address(mac.0.to_vec())]);
        self.set_link(message, "set the MAC address of", &format!(" to {mac}"))
    }

    /// Moves an interface into another namespace and gives it a name there. It is switched off then, and has lost its
    /// addresses.
    pub fn move_link(
        &mut self,
        ifindex: u32,
        namespace: &Namespace,
        name: &str,
    ) -> Result<(), Error> {
        check_name(name)?;
        let target = LinkAttribute::NetNsFd(namespace.as_fd().as_raw_fd());
        let message = request(ifindex, [target, LinkAttribute::IfName(name.to_owned())]);
        self.set_link(message, "move", &format!(" to {}", namespace.name()))
    }

    /// Deletes an interface; a veth takes its peer with it.
    pub fn delete_link(&mut self, ifindex: u32) -> Result<(), Error> {
        let message = RouteNetlinkMessage::DelLink(request(ifindex, []));
        self.change(message, 0)
            .map_err(|failure| failure.during("delete", self.describe(ifindex)))
    }

    fn set_link(
        &mut self,
        message: LinkMessage,
        operation: &'static str,
        to: &str,
    ) -> Result<(), Error> {
        let ifindex = message.header.index;
        self.change(RouteNetlinkMessage::SetLink(message), 0)
            .map_err(|failure| failure.during(operation, format!("{}{to}", self.describe(ifindex))))
    }

    /// An interface as error messages name it: by its name, as long as it has one.
    pub(super) fn describe(&mut self, ifindex: u32) -> String {
        match self.link_by_index(ifindex) {
            Ok(link) => format!("interface {}", link.name),
            Err(_gone) => format!("the interface with index {ifindex}"),
        }
    }
}

fn request(ifindex: u32, attributes: impl Into<Vec<LinkAttribute>>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.header.index = ifindex;
    message.attributes = attributes.into();
    message
}
