//! In-memory implementations of the reconciler's traits. The fake data plane checks after every step that no entry
//! refers to a missing one.

mod datapath;
mod host_network;
mod underlay;

pub(super) use datapath::FakeDatapath;
pub(super) use host_network::FakeHostNetwork;
pub(super) use underlay::FakeUnderlay;
