//! The agent's metrics in Prometheus' text format, and the HTTP server for them.
//!
//! [`page`] translates what the agent knows of itself; it is pure. [`serve`] has the snapshots taken, one for each
//! request.

mod families;
mod family;
mod server;
mod service_totals;
mod snapshot;

pub use families::page;
pub use server::{PATH, Problem, serve};
pub use service_totals::{ServiceTotals, ServiceVolumes, Volumes};
pub use snapshot::{Certificates, Consensus, Limit, LimitKind, Plane, Process, Snapshot};
