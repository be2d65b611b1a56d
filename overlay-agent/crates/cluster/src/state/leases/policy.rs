//! How many addresses a node gets at a time, and which it should return.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_model::{ClusterView, Vni, subnet::halves};

use super::super::family::{Family, size};

/// Maximum block size: a /26 of IPv4, a /122 of IPv6.
const MAX_BLOCK: u128 = 64;

/// A node's first block is at most this part of the subnet or range.
const FIRST_PART: u128 = 64;

/// No block is larger than this part of the free addresses, so the last ones are leased singly.
const FREE_PART: u128 = 16;

/// How long an address that was in use should stay free, seconds: as long as others may remember who had it.
pub const COOLDOWN: u64 = 3600;

/// The binary logarithm of the size of a node's next block. The node holds `held` addresses of a subnet or range with
/// `capacity` addresses, of which `free` are free.
///
/// The addresses of a node double with each block while there are enough.
pub fn block_exponent(capacity: u128, held: u128, free: u128) -> u8 {
    let wanted = held.max(capacity / FIRST_PART);
    let most = (free / FREE_PART).clamp(1, MAX_BLOCK);
    wanted.clamp(1, most).ilog2() as u8
}

/// How many addresses of a network's family the managers can still give.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Supply {
    /// At least half.
    Ample,
    /// Less than half: nodes return unused blocks sooner.
    Tight,
    /// Less than a sixteenth: nodes return every unused address, for the others.
    Scarce,
}

/// The supply of every network and family. Reads the view once. Addresses that the view does not show count as free: those
/// of nodes that have left, those that a restore has reserved, and auxiliary ones.
pub fn supplies(view: &ClusterView) -> BTreeMap<(Vni, Family), Supply> {
    let mut vips: BTreeMap<Vni, Vec<IpAddr>> = BTreeMap::new();
    for (vni, addresses) in view.services.values().flat_map(|service| &service.networks) {
        vips.entry(*vni).or_default().extend(addresses);
    }
    let mut supplies = BTreeMap::new();
    for (&vni, network) in &view.networks {
        let subnets = network.network.subnets.iter();
        let ranges: Vec<IpNet> = subnets.map(|subnet| network.range_of(*subnet)).collect();
        let vips = vips.remove(&vni).unwrap_or_default();
        let leased = view.leases_of(vni).map(|lease| lease.block);
        let taken: Vec<IpNet> = leased
            .chain(vips.into_iter().map(IpNet::from))
            .filter(|net| ranges.iter().any(|range| range.contains(net)))
            .collect();
        for family in ranges.iter().map(|range| Family::of(*range)) {
            let sum = |nets: &[IpNet]| {
                nets.iter()
                    .filter(|net| Family::of(**net) == family)
                    .map(|net| size(*net))
                    .fold(0, u128::saturating_add)
            };
            let supply = || supply(sum(&ranges), sum(&taken));
            supplies.entry((vni, family)).or_insert_with(supply);
        }
    }
    supplies
}

fn supply(capacity: u128, taken: u128) -> Supply {
    if capacity.saturating_sub(taken) < capacity / FREE_PART {
        Supply::Scarce
    } else if taken > capacity / 2 {
        Supply::Tight
    } else {
        Supply::Ample
    }
}

/// The largest parts of a block in which no address is used, to be returned.
pub fn unused_parts(block: IpNet, used: &BTreeSet<IpAddr>) -> Vec<IpNet> {
    let is_used = |part: &IpNet| {
        used.range(part.network()..=part.broadcast())
            .next()
            .is_some()
    };
    let mut unused = Vec::new();
    let mut parts = vec![block.trunc()];
    while let Some(part) = parts.pop() {
        if is_used(&part) {
            parts.extend(halves(part).into_iter().flatten());
        } else {
            unused.push(part);
        }
    }
    unused.sort_unstable();
    unused
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size_of(capacity: u128, held: u128, free: u128) -> u128 {
        1 << block_exponent(capacity, held, free)
    }

    #[test]
    fn a_first_block_is_at_most_a_64th() {
        for (capacity, first) in [
            (1, 1),
            (16, 1),
            (64, 1),
            (128, 2),
            (256, 4),
            (300, 4),
            (1 << 16, 64),
            (1 << 64, 64),
        ] {
            assert_eq!(size_of(capacity, 0, capacity), first, "{capacity}");
        }
    }

    #[test]
    fn what_a_node_holds_doubles_up_to_64_at_a_time() {
        let capacity = 1 << 10;
        let mut held = 0;
        let mut sizes = Vec::new();
        for _ in 0..5 {
            let size = size_of(capacity, held, capacity);
            sizes.push(size);
            held += size;
        }

        assert_eq!(sizes, [16, 16, 32, 64, 64]);
    }

    #[test]
    fn scarce_addresses_go_in_ever_smaller_blocks() {
        for (free, size) in [(253, 8), (127, 4), (63, 2), (31, 1), (1, 1), (0, 1)] {
            assert_eq!(size_of(256, 64, free), size, "{free}");
        }
    }

    #[test]
    fn unused_parts_are_as_large_as_can_be() {
        let block: IpNet = "10.1.0.8/29".parse().unwrap();
        let used = |addresses: &[&str]| -> BTreeSet<IpAddr> {
            addresses.iter().map(|text| text.parse().unwrap()).collect()
        };
        for (used, expected) in [
            (used(&[]), "[10.1.0.8/29]"),
            (used(&["10.1.0.16"]), "[10.1.0.8/29]"),
            (
                used(&["10.1.0.10"]),
                "[10.1.0.8/31, 10.1.0.11/32, 10.1.0.12/30]",
            ),
            (
                used(&["10.1.0.8", "10.1.0.15"]),
                "[10.1.0.9/32, 10.1.0.10/31, 10.1.0.12/31, 10.1.0.14/32]",
            ),
        ] {
            assert_eq!(format!("{:?}", unused_parts(block, &used)), expected);
        }
    }
}
