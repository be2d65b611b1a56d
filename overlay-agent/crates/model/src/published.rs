//! Published ports in the maps of the data plane.

use std::{collections::BTreeSet, fmt, net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Protocol, Vni};

/// Backends and services from this number on belong to endpoints of this node that publish ports without a service.
pub const FIRST_LOCAL_NUMBER: u32 = 0x8000_0000;

/// A published port of this node, or a range of ports.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct PortKey {
    /// The only address of this node on which it is published; `0.0.0.0` or `::` for all of that family.
    pub address: IpAddr,
    pub protocol: Protocol,
    /// The port, never 0; of a range the first one.
    pub port: u16,
    /// How many ports follow it in a range; 0: it is a single port.
    pub following: u16,
}

impl PortKey {
    pub fn ports(&self) -> RangeInclusive<u16> {
        self.port..=self.port.saturating_add(self.following)
    }

    pub fn is_range(&self) -> bool {
        self.following > 0
    }

    /// One of its ports.
    #[must_use]
    pub fn single(&self, port: u16) -> Self {
        Self {
            port,
            following: 0,
            ..*self
        }
    }

    /// Whether both are at the same address and have a port in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        (self.address, self.protocol) == (other.address, other.protocol)
            && overlap(&self.ports(), &other.ports())
    }
}

/// Whether two ranges have a port in common.
pub(super) fn overlap(one: &RangeInclusive<u16>, other: &RangeInclusive<u16>) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}

impl fmt::Display for PortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            address, protocol, ..
        } = self;
        let (first, last) = self.ports().into_inner();
        if self.is_range() {
            write!(f, "ports {first}-{last}/{protocol} at {address}")
        } else {
            write!(f, "port {first}/{protocol} at {address}")
        }
    }
}

/// Ports with the same first bits: what one entry of a longest-prefix table has.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct PortPrefix {
    /// As in [`PortKey`].
    pub address: IpAddr,
    pub protocol: Protocol,
    pub port: u16,
    /// How many bits all of them have in common, at most 16.
    pub length: u8,
}

/// Which range has the ports of a [`PortPrefix`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct RangeEntry {
    /// [`PortKey::port`] of the range.
    pub first: u16,
    /// [`PortKey::following`].
    pub following: u16,
}

impl PortPrefix {
    /// The key of the range that has these ports.
    pub fn range(&self, entry: &RangeEntry) -> PortKey {
        PortKey {
            address: self.address,
            protocol: self.protocol,
            port: entry.first,
            following: entry.following,
        }
    }

    /// The ports of a range without some of them, as few prefixes as possible.
    pub fn all_of<'a>(
        range: &'a PortKey,
        without: &'a BTreeSet<u16>,
    ) -> impl Iterator<Item = Self> + 'a {
        let mut next = Some(*range.ports().start());
        let last = *range.ports().end();
        std::iter::from_fn(move || {
            let mut port = next?;
            while port <= last && without.contains(&port) {
                port = port.checked_add(1)?;
            }
            if port > last {
                next = None;
                return None;
            }
            let end = without
                .range(port..=last)
                .next()
                .map_or(last, |hole| hole - 1);
            let (length, block_end) = largest_block(port, end);
            next = block_end.checked_add(1);
            Some(Self {
                address: range.address,
                protocol: range.protocol,
                port,
                length,
            })
        })
    }
}

/// The length of the prefix with the most ports that begins at `first` and does not go beyond `last`, and its last port.
fn largest_block(first: u16, last: u16) -> (u8, u16) {
    let ends = (0..=16_u8).map(|length| {
        let others = u16::MAX.checked_shr(length.into()).unwrap_or(0);
        (length, others)
    });
    let mut fitting = ends.filter(|(_, others)| first & others == 0 && first | others <= last);
    let (length, others) = fitting.next().unwrap_or((16, 0));
    (length, first | others)
}

/// Clients that may use a published port that is not open to all.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct ClientKey {
    pub port: PortKey,
    /// Their addresses, of the port's family.
    pub clients: IpNet,
}

/// A ring: a range in the array of all rings.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct RingSpan {
    /// The first slot; of a ring with [`Self::SINGLE`] slots the number of its backend.
    pub first: u32,
    /// Slots; 0 if there is no backend for new flows.
    pub size: u32,
}

impl RingSpan {
    /// The size of a ring with one backend that takes no slot.
    pub const SINGLE: u32 = u32::MAX;

    /// A ring with one backend.
    pub const fn single(backend: u32) -> Self {
        Self {
            first: backend,
            size: Self::SINGLE,
        }
    }
}

/// The service behind a published port.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub struct PortEntry {
    /// Backends on all nodes.
    pub everywhere: RingSpan,
    /// Those on this node.
    pub here: RingSpan,
    pub service: u32,
    /// The network of the backends' addresses.
    pub vni: Vni,
    /// The first port of a range; 0: it is a single port.
    pub first: u16,
    /// [`PortKey::following`].
    pub following: u16,
    /// Port of the backends, never 0; of a range the first one.
    pub target: u16,
    /// Whether the backend's node answers the client directly (direct server return).
    pub is_direct_return: bool,
    /// Whether only backends of this node are used (mode `host`).
    pub is_host: bool,
    /// Whether its traffic between nodes is encrypted.
    pub is_encrypted: bool,
    /// Whether only the clients of a [`ClientKey`] may use it.
    pub is_restricted: bool,
    /// Whether the client's address alone chooses the backend.
    #[serde(default)]
    pub is_by_client: bool,
    /// Whether Docker's routing mesh publishes it too. dockerd binds such a port, so nothing may reserve it.
    #[serde(default)]
    pub is_dockers: bool,
    /// Whether its clients may get a task of another node.
    #[serde(default)]
    pub has_remote_tasks: bool,
}

impl PortEntry {
    /// Whether it belongs to a single endpoint of this node.
    pub fn is_local(&self) -> bool {
        self.service >= FIRST_LOCAL_NUMBER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: u16, last: u16) -> PortKey {
        PortKey {
            address: IpAddr::from([0; 4]),
            protocol: Protocol::Udp,
            port: first,
            following: last - first,
        }
    }

    fn ports(prefix: &PortPrefix) -> RangeInclusive<u16> {
        let others = u16::MAX.checked_shr(prefix.length.into()).unwrap_or(0);
        prefix.port..=prefix.port | others
    }

    #[test]
    fn prefixes_have_the_ports_of_their_range_and_no_others() {
        for (first, last) in [
            (1, 65_535),
            (80, 80),
            (10_000, 20_000),
            (8000, 8010),
            (65_534, 65_535),
        ] {
            let range = range(first, last);
            let nothing = BTreeSet::new();

            let all: Vec<PortPrefix> = PortPrefix::all_of(&range, &nothing).collect();

            let covered: Vec<u16> = all.iter().flat_map(ports).collect();
            assert!(covered.iter().copied().eq(first..=last), "{first}-{last}");
            assert!(all.len() <= 30, "{first}-{last} takes {}", all.len());
        }
    }

    #[test]
    fn ports_of_others_are_left_out() {
        let holes = BTreeSet::from([10_000, 10_007, 20_000]);
        let range = range(10_000, 20_000);

        let all: Vec<u16> = PortPrefix::all_of(&range, &holes)
            .flat_map(|prefix| ports(&prefix))
            .collect();

        let expected = (10_000..=20_000).filter(|port| !holes.contains(port));
        assert!(all.into_iter().eq(expected));
        let nothing_left = BTreeSet::from([65_535]);
        let single = range_of_one(65_535);
        assert_eq!(PortPrefix::all_of(&single, &nothing_left).count(), 0);
    }

    fn range_of_one(port: u16) -> PortKey {
        range(port, port)
    }

    #[test]
    fn ranges_overlap_at_their_ends() {
        let range = range(8000, 8010);

        assert!(range.overlaps(&range.single(8010)));
        assert!(!range.overlaps(&range.single(8011)));
        assert_eq!(range.to_string(), "ports 8000-8010/udp at 0.0.0.0");
        assert_eq!(range.single(8001).to_string(), "port 8001/udp at 0.0.0.0");
    }
}
