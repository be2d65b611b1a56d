//! Lists interfaces in linear time, on hosts with thousands of containers.
//!
//! For each veth in [`Socket::links`], the kernel searches all namespaces for that of its peer, and holds its lock for
//! the network configuration (RTNL) meanwhile. With thousands of containers that takes seconds, and it starts again if
//! one is added. The kernel's list of interfaces for IPv6 has no peers. It includes interfaces with `disable_ipv6`, but not
//! those with an MTU below 1280, which are asked for one by one. A kernel without IPv6 sends the slow list instead.

use std::collections::{BTreeMap, BTreeSet};

use netlink_packet_core::parse_u32;
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage, link::LinkMessage};

use super::{Error, Link, LinkFlags, Socket, message::Encoded};

const RTM_GETSTATS: u16 = 94;

/// The bit of `IFLA_STATS_AF_SPEC`. The kernel wants one kind at least, and this one is empty without MPLS.
const FEWEST_STATISTICS: u32 = 1 << 4;

/// Up to this many interfaces are asked for one by one.
const FEW: usize = 16;

/// The part of a [`Link`] that is cheap to read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Interface {
    /// Index, unique in its namespace.
    pub ifindex: u32,
    /// Name, with replacement characters where it is not UTF-8.
    pub name: String,
    pub is_up: bool,
    /// Whether it is switched on and has a carrier; for a pair, whether both ends are on.
    pub is_connected: bool,
}

impl From<Link> for Interface {
    fn from(link: Link) -> Self {
        Self {
            ifindex: link.ifindex,
            is_up: link.is_up(),
            is_connected: link.flags.contains(LinkFlags::LowerUp),
            name: link.name,
        }
    }
}

impl Socket {
    /// All interfaces, sorted by index.
    pub fn interfaces(&mut self) -> Result<Vec<Interface>, Error> {
        let index = |payload: &[u8]| parse_u32(payload.get(4..8).unwrap_or_default()).map(Some);
        let indexes = self
            .dump(&statistics(), index)
            .map_err(|failure| failure.during("list", "interfaces"))?;
        Ok(self
            .interfaces_at(indexes.into_iter().collect())?
            .into_values()
            .collect())
    }

    /// The interfaces with these indexes, except those that are gone.
    pub fn interfaces_at(
        &mut self,
        mut indexes: BTreeSet<u32>,
    ) -> Result<BTreeMap<u32, Interface>, Error> {
        let mut links = if indexes.len() > FEW {
            self.links_for_ipv6()?
        } else {
            Vec::new()
        };
        links.retain(|link| indexes.remove(&link.ifindex));
        links.extend(self.links_at(indexes)?);
        Ok(links
            .into_iter()
            .map(|link| (link.ifindex, link.into()))
            .collect())
    }

    /// The interfaces whose names are wanted. The others cost next to nothing.
    pub fn links_named(&mut self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Link>, Error> {
        let interfaces = self.interfaces()?;
        let wanted = interfaces
            .iter()
            .filter(|interface| is_wanted(&interface.name));
        self.links_at(wanted.map(|interface| interface.ifindex))
    }

    /// The interfaces with these indexes, except those that are gone.
    pub fn links_at(&mut self, indexes: impl IntoIterator<Item = u32>) -> Result<Vec<Link>, Error> {
        let links = indexes
            .into_iter()
            .map(|ifindex| self.link_by_index(ifindex));
        links
            .filter(|link| !link.as_ref().is_err_and(Error::is_not_found))
            .collect()
    }

    /// They lack kind, peer and statistics.
    fn links_for_ipv6(&mut self) -> Result<Vec<Link>, Error> {
        let mut request = LinkMessage::default();
        request.header.interface_family = AddressFamily::Inet6;
        self.dump(&RouteNetlinkMessage::GetLink(request), |payload| {
            Link::decode(payload).map(Some)
        })
        .map_err(|failure| failure.during("list", "interfaces"))
    }
}

/// The cheapest request that lists the index of every interface.
fn statistics() -> Encoded {
    // `struct if_stats_msg`: the family, then the index and the kinds of statistics, four bytes each.
    Encoded {
        kind: RTM_GETSTATS,
        header: [0; 4],
        attributes: [0, FEWEST_STATISTICS].map(u32::to_ne_bytes).concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::{VethPair, testing::namespace};

    #[test]
    #[ignore = "needs root"]
    fn the_quick_list_agrees_with_the_slow_one() {
        let (_host, mut socket) = namespace();
        let (container, mut inside) = namespace();
        for number in 0..2 * FEW {
            let name = &format!("end{number}");
            let mtu = if number % 2 == 0 { 1500 } else { 576 };
            let pair = VethPair {
                name,
                mac: None,
                peer_name: name,
                peer_mac: None,
                peer_namespace: &container,
                mtu,
            };
            let end = socket.create_veth(&pair).unwrap();
            if number % 3 > 0 {
                socket.set_up(end.ifindex).unwrap();
            }
            if number % 5 > 0 {
                inside.set_up(end.peer_ifindex.unwrap()).unwrap();
            }

            let slow = socket.links().unwrap().into_iter().map(|link| Interface {
                is_connected: link.is_up() && link.has_carrier,
                ..link.into()
            });
            assert_eq!(socket.interfaces().unwrap(), slow.collect::<Vec<_>>());
        }

        let quick = socket.links_for_ipv6().unwrap();
        assert!(quick.len() >= FEW && quick.iter().all(|link| link.peer_namespace_id.is_none()));
        assert_eq!(
            socket.links_named(|name| name == "end3").unwrap()[0].mtu,
            576
        );
        assert!(socket.interfaces_at([9999].into()).unwrap().is_empty());
    }
}
