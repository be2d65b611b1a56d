//! The rules for masquerading. A container keeps its source port if that is free, unless it is one of the agent's UDP
//! ports: the kernel does not look at sockets, and would take the packets of other nodes for answers. Pure.

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::chains::set;

/// The kernel replaces lower ports by lower ones.
const FIRST_UNPRIVILEGED: u16 = 1024;

pub(super) fn rules(own_ports: &BTreeSet<u16>) -> Vec<String> {
    let text = |ports: &RangeInclusive<u16>| format!("{}-{}", ports.start(), ports.end());
    let gaps = gaps(own_ports);
    let longest = gaps.iter().max_by_key(|gap| gap.len()).map(text);
    let moved = longest
        .iter()
        .map(|ports| format!("udp sport {} masquerade to :{ports}", set(own_ports)));
    let kept = gaps.iter().map(text);
    let kept = kept.map(|ports| format!("udp sport {ports} masquerade to :{ports}"));
    moved.chain(kept).chain(["masquerade".to_owned()]).collect()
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
            rules(&BTreeSet::from([4789, 7946])),
            [
                "udp sport { 4789, 7946 } masquerade to :7947-65535",
                "udp sport 1024-4788 masquerade to :1024-4788",
                "udp sport 4790-7945 masquerade to :4790-7945",
                "udp sport 7947-65535 masquerade to :7947-65535",
                "masquerade",
            ]
        );
    }

    #[test]
    fn ports_at_the_ends_and_next_to_each_other_leave_no_empty_range() {
        let taken = BTreeSet::from([53, 1024, 2000, 2001, 65_535]);

        assert_eq!(gaps(&taken), [1025..=1999, 2002..=65_534]);
    }
}
