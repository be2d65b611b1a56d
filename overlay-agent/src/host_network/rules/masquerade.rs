//! The rules for masquerading. A container keeps its source port if that is free, unless it is one of the agent's
//! ports: the kernel does not look at sockets, and would take the packets of other nodes for answers. Pure.

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::chains::set;

/// The kernel replaces lower ports by lower ones.
const FIRST_UNPRIVILEGED: u16 = 1024;

pub(super) fn rules(own_ports: &BTreeSet<u16>, lane_port: u16) -> Vec<String> {
    let text = |ports: &RangeInclusive<u16>| format!("{}-{}", ports.start(), ports.end());
    let gaps = gaps(own_ports);
    let longest = gaps.iter().max_by_key(|gap| gap.len()).map(text);
    let moved = longest
        .iter()
        .map(|ports| format!("udp sport {} masquerade to :{ports}", set(own_ports)));
    let kept = gaps.iter().map(text);
    let kept = kept.map(|ports| format!("udp sport {ports} masquerade to :{ports}"));
    let of_lanes = outside_of(&(lane_port..=lane_port), own_ports);
    let last = [
        format!("tcp sport {lane_port} {of_lanes}"),
        "masquerade".to_owned(),
    ];
    moved.chain(kept).chain(last).collect()
}

/// The action that gives a packet a source port outside of `range`, if there is one.
pub(super) fn outside_of(range: &RangeInclusive<u16>, own_ports: &BTreeSet<u16>) -> String {
    let mut taken = own_ports.clone();
    taken.extend([range.start(), range.end()]);
    let free = gaps(&taken).into_iter();
    match free
        .filter(|gap| !range.contains(gap.start()))
        .max_by_key(ExactSizeIterator::len)
    {
        Some(gap) => format!("masquerade to :{}-{}", gap.start(), gap.end()),
        None => "drop".to_owned(),
    }
}

/// The unprivileged ports between these.
fn gaps(taken: &BTreeSet<u16>) -> Vec<RangeInclusive<u16>> {
    let taken = || taken.range(FIRST_UNPRIVILEGED..);
    let firsts = [Some(FIRST_UNPRIVILEGED)]
        .into_iter()
        .chain(taken().map(|port| port.checked_add(1)));
    let lasts = taken().map(|port| port - 1).chain([u16::MAX]);
    let gaps = firsts
        .zip(lasts)
        .filter_map(|(first, last)| Some(first?..=last));
    gaps.filter(|gap| !gap.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rule_chooses_a_port_of_the_agent() {
        assert_eq!(
            rules(&BTreeSet::from([4789, 7946]), 7946),
            [
                "udp sport { 4789, 7946 } masquerade to :7947-65535",
                "udp sport 1024-4788 masquerade to :1024-4788",
                "udp sport 4790-7945 masquerade to :4790-7945",
                "udp sport 7947-65535 masquerade to :7947-65535",
                "tcp sport 7946 masquerade to :7947-65535",
                "masquerade",
            ]
        );
    }

    #[test]
    fn another_port_is_neither_in_the_range_nor_the_agents() {
        let action = |range| outside_of(&range, &BTreeSet::from([4789]));

        assert_eq!(action(80..=80), "masquerade to :4790-65535");
        assert_eq!(action(6000..=65_000), "masquerade to :1024-4788");
        assert_eq!(action(1000..=65_535), "drop");
    }

    #[test]
    fn ports_at_the_ends_and_next_to_each_other_leave_no_empty_range() {
        let taken = BTreeSet::from([53, 1024, 2000, 2001, 65_535]);

        assert_eq!(gaps(&taken), [1025..=1999, 2002..=65_534]);
    }
}
