//! Computes what the kernel should contain and applies it, through traits that the eBPF and netlink code implement.
//! It does not access maps, sockets or files itself.
//!
//! [`planner`] is pure: facts in, tables out. [`Reconciler`] owns every writer and makes the tables,
//! hooks and devices agree with the plan; [`DriftReport`] finds what others changed.

mod balancer;
#[cfg(any(test, feature = "testing"))]
#[expect(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "it only runs in tests"
)]
pub mod conformance;
mod drift;
#[cfg(test)]
mod fake;
mod maglev;
pub mod numbers;
mod order;
pub mod planner;
pub mod policy;
mod reconciler;
mod rings;
mod schema;
mod tables;
mod traits;

pub use balancer::{Balancer, is_released, usual_number};
pub use drift::{Action, DriftKind, DriftReport, Expected, Repair};
pub use order::changes;
pub use reconciler::{
    BackendCleanup, Captures, Dependencies, Ended, OpenConnections, Reconciler, Sockets, XdpStatus,
};
pub use tables::{Change, Key, Row, Table, Tables};
pub use traits::{
    Datapath, Direction, Filter, Gateway, Hook, HostNetwork, Inspect, OperationError,
    OperationErrorKind, Program, SocketCall, TakenPort, TrafficControl, Underlay, UnderlayDevice,
};
