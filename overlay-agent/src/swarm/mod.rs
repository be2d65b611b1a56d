//! This node as a member of a swarm. It follows the managers and the gossip, and announces its own endpoints.

mod addresses;
pub(super) mod advice;
mod backup;
mod beside_docker;
mod claims;
mod encryption;
#[cfg(test)]
mod fake;
mod follower;
mod handle;
mod hosts;
mod idle;
mod lifecycle;
mod managers;
mod member;
mod occupancy;
mod ports;
mod relay;
mod relocation;
mod restore;
mod startup;
pub(super) mod task_failures;
mod task_networks;
mod tasks;
#[cfg(test)]
mod tests;
mod watcher;

pub(super) use addresses::host_routes;
pub(super) use backup::content;
pub(super) use claims::unannounced_aliases;
pub(super) use encryption::remove_xfrm;
pub(super) use follower::{Follower, SwarmEvent};
pub(super) use handle::{AttachPermit, Handle};
pub(super) use lifecycle::Lifecycle;
pub(super) use managers::refused;
pub(super) use member::Access;
pub use member::MemberError;
pub(super) use occupancy::HEARSAY;
pub(super) use ports::{Announce, Leases};
