//! Chooses the source ports for masquerading. The kernel does not look at sockets for them, and an answer to a published
//! port would be mistaken for a client. Pure.

use std::ops::RangeInclusive;

use overlay_model::MASQUERADE_PORTS;

/// Each connection to the same address and port needs one.
pub(super) const LEAST_PORTS: usize = 1024;

/// Servers may refuse clients with lower ports.
const FIRST_UNPRIVILEGED: u16 = 1024;

/// The longest range without `taken` ports: of the usual ones, or else of all. `None` if it is too short.
pub(super) fn ports(mut taken: Vec<RangeInclusive<u16>>) -> Option<RangeInclusive<u16>> {
    taken.sort_unstable_by_key(|ports| *ports.start());
    let firsts = [*MASQUERADE_PORTS.start(), FIRST_UNPRIVILEGED].into_iter();
    let mut longest = firsts.filter_map(|first| longest_gap(first, &taken));
    longest.find(|ports| ports.len() >= LEAST_PORTS)
}

/// From `first` on. `taken` is sorted.
fn longest_gap(first: u16, taken: &[RangeInclusive<u16>]) -> Option<RangeInclusive<u16>> {
    let mut gaps = Vec::new();
    let mut next = Some(first);
    for ports in taken {
        let Some(free) = next else { break };
        if free < *ports.start() {
            gaps.push(free..=ports.start() - 1);
        }
        next = ports.end().checked_add(1).map(|after| after.max(free));
    }
    gaps.extend(next.map(|free| free..=u16::MAX));
    gaps.into_iter().max_by_key(ExactSizeIterator::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masquerading_gives_way_to_published_ports() {
        for (taken, expected) in [
            (vec![], Some(MASQUERADE_PORTS)),
            (vec![80..=80, 30_000..=60_999], Some(MASQUERADE_PORTS)),
            (
                vec![61_616..=61_616, 61_613..=61_613],
                Some(61_617..=65_535),
            ),
            (
                vec![65_535..=65_535, 65_535..=65_535],
                Some(61_000..=65_534),
            ),
            (
                vec![49_152..=65_535, 8080..=8080, 50_000..=50_000],
                Some(8081..=49_151),
            ),
            (vec![2000..=65_000], None),
        ] {
            assert_eq!(ports(taken.clone()), expected, "{taken:?}");
        }
    }
}
