//! Traffic counters of endpoints and services.

use crate::{address::Address, shared::shared, walk::Count};

shared! {
    /// Value of `TRAFFIC` and `TRAFFIC_MORE`: what one CPU has counted.
    pub struct Traffic [48] {
        /// What the endpoint has sent.
        pub sent: Count,
        pub received: Count,
        /// Interface index of the endpoint's host end; 0: the entry is free.
        pub ifindex: u32,
        /// VXLAN network identifier, host byte order.
        pub vni: u32,
        /// The how manieth packet from now is sampled for `TALK`; 0: not yet chosen.
        pub until_sample: u32,
        /// Zero.
        pub _reserved: u32,
    }

    /// Key: one direction between two addresses.
    pub struct TalkKey [40] {
        pub source: Address,
        pub destination: Address,
        /// VXLAN network identifier, host byte order.
        pub vni: u32,
        /// Zero.
        pub _reserved: u32,
    }

    /// Key: a task of a service.
    pub struct TaskKey [8] {
        pub service: u32,
        /// Key into `BACKEND`; 0: all tasks, also those that have gone.
        pub backend: u32,
    }

    /// Value: what became of connections, as one CPU has counted them.
    pub struct Connections [24] {
        /// Given to a task.
        pub opened: u64,
        /// Refused, because no task took them.
        pub refused: u64,
        /// Ended, because their task was gone.
        pub failed: u64,
    }
}

/// Of so many packets, one is sampled on average.
pub const SAMPLE: u32 = 64;

/// Entries of `TRAFFIC`.
pub const TRAFFIC_SLOTS: u32 = 4096;

/// The only entry of `TRAFFIC` that an endpoint may have. If another endpoint has it, the counters are in
/// `TRAFFIC_MORE`, where the programs need more time to find them.
#[inline(always)]
pub const fn slot(ifindex: u32) -> u32 {
    ifindex % TRAFFIC_SLOTS
}

/// The key in `TRAFFIC_MORE` for all former endpoints of a network. Interface indexes do not have this bit.
pub const fn gone(vni: u32) -> u32 {
    1 << 31 | vni
}
