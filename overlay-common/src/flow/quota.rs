//! Quotas and eviction in the table of connections.
//!
//! Every new connection takes the place of the oldest in `FLOW_QUEUE`, whose entries go unless it is established. So
//! connections that are opening or have ended never take more than a part of the table, with or without the agent. The
//! rest is shared by [`admits`].

use super::{FLOW_REVERSE, Flow, FlowKey};
use crate::{address::Address, service::mixed, shared::shared};

shared! {
    /// Value of `FLOW_QUEUE`.
    pub struct Queued [48] {
        pub key: FlowKey,
        /// [`Flow::last_seen`] when the connection began.
        pub made: u32,
        /// In the first entry of a shard: which of its entries is the oldest.
        pub oldest: u32,
    }
}

/// `FLOW_QUEUE` consists of shards of about this length, so that two processors seldom use the same one.
const SHARD_LENGTH: u32 = 256;

/// A processor gives this many connections to one shard, whose memory is in its cache meanwhile, and then takes the next.
const STAY: u32 = 16;

/// Counters in `FLOW_USE`. The first counts all entries.
pub const COUNTERS: u32 = 16_384;
/// The second counts connections that lost their place in the queue before they were established, since the last sweep.
pub const EVICTED: u32 = 1;

/// The entries of `FLOW_QUEUE`. With two entries for a connection, the queue covers half of the table at most.
/// The length is a multiple of 16 as in earlier releases, so that an upgrade keeps the map.
pub const fn queue_length(flows: u32, new_flows: u32) -> u32 {
    let length = if new_flows < flows / 4 {
        new_flows
    } else {
        flows / 4
    };
    if length < 16 { 16 } else { length / 16 * 16 }
}

/// The number of shards in a queue, and the length of each.
#[inline(always)]
pub const fn shards(queue_length: u32) -> (u32, u32) {
    let count = queue_length / SHARD_LENGTH + (queue_length < SHARD_LENGTH) as u32;
    (count, queue_length / count)
}

/// The shard for the connection with this number among those of a processor, before it is reduced to the number of shards.
/// Each processor uses all shards in turn, so one alone has the whole queue.
#[inline(always)]
pub const fn shard(processor: u32, number: u32) -> u32 {
    number / STAY + processor * 37
}

/// A processor gathers its changes of a counter in `FLOW_PENDING` until they reach this number. So no counter in `FLOW_USE`
/// is wrong by more than a 256th of the table.
pub const fn batch(flows: u32, processors: u32) -> u32 {
    match flows / 256 / processors {
        0 => 1,
        batch @ 1..=64 => batch,
        _ => 64,
    }
}

/// Value of `FLOW_PENDING`: what a processor has yet to add to each counter.
pub type Pending = [i8; COUNTERS as usize];

/// Whether somebody who has `own` entries gets another. One alone gets four fifths of the table, and whoever has most is
/// refused first (Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2), 1998).
#[inline(always)]
pub const fn admits(own: u32, all: u32, capacity: u32) -> bool {
    own / 4 < capacity.saturating_sub(all)
}

/// Whom a connection is counted for.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum QuotaHolder {
    /// A VNI, and the address of a service's client or of an endpoint with rules.
    Endpoint(u32, Address),
    /// An IP protocol and a published port.
    Port(u8, u16),
    /// The host end of a router, or of a member of a group.
    Interface(u32),
}

impl QuotaHolder {
    #[inline(always)]
    pub const fn of(key: &FlowKey, flow: &Flow) -> Self {
        let is_reply = flow.kind == FLOW_REVERSE;
        if key.is_per_interface() {
            Self::Interface(flow.ifindex())
        } else if flow.is_published(key) {
            let port = if is_reply {
                flow.server_port
            } else {
                key.destination_port
            };
            Self::Port(key.protocol(), u16::from_be_bytes(port))
        } else if !is_reply {
            Self::Endpoint(key.vni(), key.source)
        } else if flow.client_address.is_unspecified() {
            Self::Endpoint(key.vni(), key.destination)
        } else {
            Self::Endpoint(key.vni(), flow.client_address)
        }
    }

    /// Its index in `FLOW_USE`, which another holder may share.
    #[inline(always)]
    pub const fn counter(self) -> u32 {
        let (number, word) = match self {
            Self::Endpoint(vni, address) => (vni, address.words[1]),
            Self::Port(protocol, port) => (port as u32, protocol as u64),
            Self::Interface(ifindex) => (ifindex, 0),
        };
        (mixed(mixed(1, word), number as u64) >> 32) as u32 % (COUNTERS - 2) + 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shards_of_any_queue_fit_into_it_and_leave_little() {
        for length in (1..5000).map(|flows| queue_length(flows * 64, u32::MAX)) {
            let (count, each) = shards(length);

            assert!(
                (length - count..=length).contains(&(count * each)),
                "{length}"
            );
        }
    }

    #[test]
    fn sixty_four_processors_begin_in_different_shards() {
        let (count, _) = shards(65_536);
        let mut taken = [false; 256];

        for processor in 0..64 {
            let shard = (shard(processor, 0) % count) as usize;
            assert!(!core::mem::replace(&mut taken[shard], true), "{processor}");
        }
    }

    #[test]
    fn whoever_has_most_is_refused_first_and_leaves_room_for_others() {
        let (capacity, mut all) = (1000, 0);
        let taken = [0; 4].map(|mut own| {
            while admits(own, all, capacity) {
                (own, all) = (own + 1, all + 1);
            }
            own
        });

        assert_eq!(taken, [800, 160, 32, 7]);
    }
}
