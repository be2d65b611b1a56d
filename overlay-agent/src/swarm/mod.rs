//! This node as a member of a swarm. It follows the managers and the gossip, and announces its own endpoints.

mod addresses;
pub(crate) mod advice;
mod backup;
mod beside_docker;
mod claims;
mod encryption;
#[cfg(test)]
mod fake;
mod follower;
pub(crate) mod greeting;
mod handle;
mod health;
mod hosts;
mod idle;
mod lifecycle;
mod managers;
mod member;
mod occupancy;
mod plane;
mod relay;
mod relocation;
mod remote_claims;
mod restore;
mod startup;
pub(crate) mod task_failures;
mod tasks;
#[cfg(test)]
mod tests;
mod traits;
mod watcher;

pub(crate) use addresses::host_routes;
pub(crate) use backup::content;
pub(crate) use claims::unannounced_aliases;
pub(crate) use follower::{Follower, SwarmEvent};
pub(crate) use handle::{AttachPermit, Handle};
pub(crate) use lifecycle::Lifecycle;
pub(crate) use managers::refused;
pub(crate) use member::Access;
use member::MemberError;
pub(crate) use plane::{Plane, Planes};
pub(crate) use remote_claims::{all_claims, claims_in, known_claims};
pub(crate) use traits::{Announce, Leases};
