//! Frames of the ingress network, in which nodes forward packets of published ports. The inner packet is the client's
//! own, still addressed to the entry node. The two inner Ethernet addresses name the task that the entry node has
//! chosen, because they have no other use there.

use overlay_common::address::{Address, Mac};

use crate::packet::header::{Ethernet, headers};

/// How both Ethernet addresses begin, as Docker's do.
const PREFIX: [u8; 2] = [0x02, 0x42];

/// This bit of the source's first byte says that the replies must come back to the entry node, although the service has
/// direct server return.
const THROUGH_ENTRY_NODE: u8 = 0x04;

/// This bit of the destination's first byte says that a reply is not from the task that the entry node has named.
pub const REASSIGNED: u8 = 0x08;

headers! {
    /// The two Ethernet addresses of a frame.
    pub struct TaskMacs [12] {
        /// The last four bytes of the task's address.
        pub destination: Mac,
        /// The four bytes before them.
        pub source: Mac,
    }
}

impl TaskMacs {
    /// The Ethernet addresses that name a task, and say whether its replies must come back to the entry node in any
    /// case.
    #[inline(always)]
    pub fn of(task: &Address, is_through_entry_node: bool) -> Self {
        let half = task.words[1].to_ne_bytes();
        let [first, second] = PREFIX;
        let way = if is_through_entry_node {
            THROUGH_ENTRY_NODE
        } else {
            0
        };
        Self {
            destination: [first, second, half[4], half[5], half[6], half[7]],
            source: [first | way, second, half[0], half[1], half[2], half[3]],
        }
    }
}

/// The task that an Ethernet header names. `other` is any task of the same network: the header has an IPv4 address
/// whole, but only the host half of an IPv6 address. `None` if the header names no task of this family.
#[inline(always)]
pub fn task_of(ethernet: &Ethernet, other: &Address) -> Option<Address> {
    let (low, high) = (ethernet.destination, ethernet.source);
    if [low[0], low[1]] != PREFIX || [high[0] & !THROUGH_ENTRY_NODE, high[1]] != PREFIX {
        return None;
    }
    let half = [
        high[2], high[3], high[4], high[5], low[2], low[3], low[4], low[5],
    ];
    let named = Address {
        words: [other.words[0], u64::from_ne_bytes(half)],
    };
    (named.is_v4() == other.is_v4()).then_some(named)
}

/// Whether the replies to a frame must come back to the entry node.
#[inline(always)]
pub fn is_through_entry_node(ethernet: &Ethernet) -> bool {
    ethernet.source[0] & THROUGH_ENTRY_NODE != 0
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;
    use crate::packet::header::ETHERTYPE_IPV4;

    fn address(text: &str) -> Address {
        text.parse::<IpAddr>().unwrap().into()
    }

    fn ethernet(macs: TaskMacs) -> Ethernet {
        Ethernet {
            destination: macs.destination,
            source: macs.source,
            ethertype: ETHERTYPE_IPV4,
        }
    }

    #[test]
    fn a_tasks_address_is_restored_from_the_macs_and_its_networks_prefix() {
        for (task, other) in [
            ("10.0.0.5", "10.0.0.9"),
            ("10.0.0.5", "10.0.0.5"),
            ("fd00::5", "fd00::aaaa"),
            ("fd00:1:2:3:4:5:6:7", "fd00:1:2:3::1"),
        ] {
            for is_through_entry_node in [false, true] {
                let header = ethernet(TaskMacs::of(&address(task), is_through_entry_node));

                assert_eq!(task_of(&header, &address(other)), Some(address(task)));
                assert_eq!(super::is_through_entry_node(&header), is_through_entry_node);
            }
        }
    }

    #[test]
    fn tasks_are_never_of_two_families() {
        let four = ethernet(TaskMacs::of(&address("10.0.0.5"), false));

        let six = task_of(&four, &address("fd00::5"));

        // What an IPv4 address gives with the prefix of an IPv6 address is never an IPv4 address.
        assert!(six.is_none_or(|six| !six.is_v4()));
        let six = ethernet(TaskMacs::of(&address("fd00::1:2:3"), false));
        assert_eq!(task_of(&six, &address("10.0.0.9")), None);
    }

    #[test]
    fn other_ethernet_addresses_name_no_task() {
        let mut header = ethernet(TaskMacs::of(&address("10.0.0.5"), false));
        header.source[1] = 0x43;

        assert_eq!(task_of(&header, &address("10.0.0.9")), None);
    }

    #[test]
    fn task_macs_are_unicast_addresses() {
        let macs = TaskMacs::of(&address("255.255.255.255"), true);

        assert_eq!(macs.destination[0] & 1, 0);
        assert_eq!(macs.source[0] & 1, 0);
    }
}
