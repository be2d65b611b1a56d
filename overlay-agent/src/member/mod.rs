//! This node as a member of a cluster: applies the managers' view and the gossip's updates, and announces local endpoints.
//!
//! `lifecycle` starts and stops a `running` member. `startup` lists the member's background tasks; `controller` is the central
//! one.

mod addresses;
mod advice;
mod backup;
mod claims;
mod contact;
mod controller;
pub(crate) mod deferred;
mod encryption;
pub(crate) mod flow_log;
pub(crate) mod greeting;
mod groups;
mod handle;
mod health;
mod kept_rules;
mod lifecycle;
mod managers;
pub(crate) mod migration;
mod occupancy;
pub(crate) mod paths;
mod ping;
mod plane;
pub(crate) mod policies;
pub(crate) mod questions;
mod relay;
mod remote_claims;
mod running;
mod startup;
pub(crate) mod stored_key;
pub(crate) mod task_failures;
mod tasks;
mod watcher;

pub(crate) use addresses::{any_address, host_routes};
pub(crate) use advice::{BY_HAND, how_to_join};
pub(crate) use backup::content;
use controller::SwarmEvent;
pub use encryption::{HOLD_ESP_PORT, hold_esp_port};
pub(crate) use handle::{AttachPermit, Handle};
pub(crate) use lifecycle::{Lifecycle, Rebuild, Rebuilt, docker_addresses};
pub(crate) use managers::refused;
pub(crate) use plane::{Plane, Planes};
pub(crate) use remote_claims::{all_claims, claims_in, known_claims};
pub(crate) use running::Access;
