//! From the cluster's wanted state and the underlay's routes to the contents of the tables. Pure: the same facts give
//! the same plan.

mod cluster;
#[cfg(test)]
mod cluster_tests;
mod edge;
mod former_vips;
mod listeners;
mod local;
pub mod probes;
mod released;
mod remote;
mod removed;
mod services;
#[cfg(test)]
mod services_tests;
mod serving;
#[cfg(any(test, feature = "testing"))]
#[expect(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "it only runs in tests"
)]
pub mod testing;
#[cfg(test)]
mod tests;

pub use cluster::{Cluster, Plan};
pub use edge::{forwarded, front, further_gateway, own_front};
pub use listeners::{Listeners, RemoteListeners};
pub use local::{
    REPLY_PATHS, endpoint_rows, interface_row, local_tables, port_keys, published_rows, repliers,
    reply_rows, station_row, transit_rows,
};
pub use remote::{
    Facts, OVERHEAD_V4, OVERHEAD_V6, blocks, gateway_mtu, guard_hooks, overhead, remote_tables,
    route_entry, underlay_hooks, underlay_tables, within_esp, xdp_hooks,
};
pub use services::OwnTask;
