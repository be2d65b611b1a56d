//! Pairs of virtual Ethernet interfaces, veth or netkit. Each end is created in its final namespace.

use std::os::fd::{AsFd, AsRawFd};

use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{
        InfoData, InfoKind, InfoNetkit, InfoVeth, LinkAttribute, LinkInfo, LinkMessage, NetkitMode,
    },
};
use nix::libc;
use overlay_model::MacAddress;

use super::{Error, Link, Namespace, Socket, check_name, socket::CREATE};

/// Without it netkit pairs have no Ethernet addresses.
const ETHERNET: InfoNetkit = InfoNetkit::Mode(NetkitMode::L2);

/// Room that the kernel leaves before each packet of a netkit pair, bytes: enough for VXLAN over IPv6. Without it, the
/// kernel has to copy the headers of a datagram before they can be encapsulated. Kernels before 6.14 ignore it.
const HEADROOM: InfoNetkit = InfoNetkit::Headroom(70);

/// The settings of a new pair. This end is created in the socket's namespace.
#[derive(Clone, Copy, Debug)]
pub struct VethPair<'a> {
    pub name: &'a str,
    /// Ethernet address of this end; `None`: the kernel chooses one.
    pub mac: Option<MacAddress>,
    pub peer_name: &'a str,
    /// Ethernet address of the other end; `None`: the kernel chooses one.
    pub peer_mac: Option<MacAddress>,
    pub peer_namespace: &'a Namespace,
    /// Largest layer-3 packet of both ends, bytes.
    pub mtu: u32,
}

impl Socket {
    /// Creates a pair, both ends switched off, and returns this end. One request creates both or nothing: no end is
    /// ever in a wrong namespace or has a wrong name. An error that [is exists](Error::is_exists) may mean either
    /// name.
    pub fn create_veth(&mut self, pair: &VethPair<'_>) -> Result<Link, Error> {
        let with = |peer| InfoData::Veth(InfoVeth::Peer(peer));
        self.create_pair(pair, InfoKind::Veth, with)
    }

    /// Creates a netkit pair in the same way; this end is the primary one, to which programs are attached.
    pub fn create_netkit(&mut self, pair: &VethPair<'_>) -> Result<Link, Error> {
        let with = |peer| InfoData::Netkit(vec![ETHERNET, HEADROOM, InfoNetkit::Peer(peer)]);
        self.create_pair(pair, InfoKind::Netkit, with)
    }

    /// Whether the kernel creates netkit pairs with the requested Ethernet addresses (Linux 6.12).
    pub fn has_netkit(&mut self) -> bool {
        // No interface can have a multicast address, and only kernels from 6.12 on report that.
        let mut invalid = end("netkit", Some(MacAddress([1, 0, 0, 0, 0, 0])), 1500);
        invalid.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(InfoKind::Netkit),
            LinkInfo::Data(InfoData::Netkit(vec![ETHERNET])),
        ]));
        let result = self
            .change(RouteNetlinkMessage::NewLink(invalid), CREATE)
            .map_err(|failure| failure.during("probe for", "netkit support"));
        result.is_err_and(|error| error.errno() == Some(libc::EADDRNOTAVAIL))
    }

    fn create_pair(
        &mut self,
        pair: &VethPair<'_>,
        kind: InfoKind,
        with: impl FnOnce(LinkMessage) -> InfoData,
    ) -> Result<Link, Error> {
        check_name(pair.name)?;
        check_name(pair.peer_name)?;

        let mut peer = end(pair.peer_name, pair.peer_mac, pair.mtu);
        let namespace = pair.peer_namespace.as_fd().as_raw_fd();
        peer.attributes.push(LinkAttribute::NetNsFd(namespace));
        let mut message = end(pair.name, pair.mac, pair.mtu);
        message.attributes.push(LinkAttribute::LinkInfo(vec![
            LinkInfo::Kind(kind),
            LinkInfo::Data(with(peer)),
        ]));

        self.change(RouteNetlinkMessage::NewLink(message), CREATE)
            .map_err(|failure| {
                failure.during(
                    "create",
                    format!(
                        "interface {} with peer {} in {}",
                        pair.name,
                        pair.peer_name,
                        pair.peer_namespace.name()
                    ),
                )
            })?;
        self.link_by_name(pair.name)
    }
}

fn end(name: &str, mac: Option<MacAddress>, mtu: u32) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes = vec![
        LinkAttribute::IfName(name.to_owned()),
        LinkAttribute::Mtu(mtu),
        // A veth uses one queue in each direction. Without a number, the kernel also allocates one for every other possible CPU.
        LinkAttribute::NumTxQueues(1),
        LinkAttribute::NumRxQueues(1),
    ];
    message
        .attributes
        .extend(mac.map(|mac| LinkAttribute::Address(mac.0.to_vec())));
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::testing::namespace;

    #[test]
    #[ignore = "needs root"]
    fn each_end_has_one_queue_in_each_direction() {
        for end in crate::netlink::testing::pair() {
            let mut ip = std::process::Command::new("ip");
            ip.args(["-details", "link", "show", &end.link.name]);
            let shown = end.namespace.run(|| ip.output()).unwrap().unwrap();
            let shown = String::from_utf8_lossy(&shown.stdout);

            assert!(shown.contains("numtxqueues 1 numrxqueues 1 "), "{shown}");
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn both_ends_are_created_in_their_namespaces_at_once() {
        let (_here, mut socket) = namespace();
        let (there, mut inside) = namespace();
        let pair = VethPair {
            name: "ov0123456789abc",
            mac: Some(MacAddress([2, 0, 0, 0, 0, 1])),
            peer_name: "eth0",
            peer_mac: Some(MacAddress([2, 0x42, 10, 1, 0, 5])),
            peer_namespace: &there,
            mtu: 1450,
        };

        let end = socket.create_veth(&pair).unwrap();

        let peer = inside.link_by_name("eth0").unwrap();
        assert_eq!((end.mac, end.mtu, end.is_up()), (pair.mac, 1450, false));
        assert_eq!(
            (peer.mac, peer.mtu, peer.is_up()),
            (pair.peer_mac, 1450, false)
        );
        assert_eq!(end.peer_ifindex, Some(peer.ifindex));
        assert_eq!(peer.peer_ifindex, Some(end.ifindex));
        assert_eq!(socket.find_link("eth0").unwrap(), None);
    }

    #[test]
    #[ignore = "needs root"]
    fn a_taken_name_at_either_end_leaves_nothing() {
        let (_here, mut socket) = namespace();
        let (there, mut inside) = namespace();
        let pair = VethPair {
            name: "ov1",
            mac: None,
            peer_name: "eth0",
            peer_mac: None,
            peer_namespace: &there,
            mtu: 1450,
        };
        socket.create_veth(&pair).unwrap();

        let here_taken = socket
            .create_veth(&VethPair {
                peer_name: "eth1",
                ..pair
            })
            .unwrap_err();
        let there_taken = socket
            .create_veth(&VethPair {
                name: "ov2",
                ..pair
            })
            .unwrap_err();
        let too_long = socket
            .create_veth(&VethPair {
                name: "ov0123456789abcd",
                ..pair
            })
            .unwrap_err();

        assert!(here_taken.is_exists(), "{here_taken:?}");
        assert!(there_taken.is_exists(), "{there_taken:?}");
        assert!(
            there_taken.to_string().contains("ov2 with peer eth0 in"),
            "{there_taken}"
        );
        assert!(
            matches!(too_long, Error::InvalidName { .. }),
            "{too_long:?}"
        );
        assert_eq!(socket.links().unwrap().len(), 2);
        assert_eq!(inside.links().unwrap().len(), 2);
    }
}
