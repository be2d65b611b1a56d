//! The agent of a node. Its modules form layers, and each imports only those below it: ARCHITECTURE.md lists them, and
//! the test in `layers` enforces it.

mod agent;
mod api;
mod clock;
mod docker;
mod doctor;
mod explain;
mod host_network;
#[cfg(test)]
mod layers;
pub mod log;
mod member;
mod metrics;
mod migration;
mod owner;
mod problems;
mod process;
mod shared;
mod standalone;
mod status;
mod supervisor;
#[cfg(test)]
mod testing;
mod upkeep;

pub use member::{HOLD_ESP_PORT, hold_esp_port};
pub use process::{
    DEPUTY, Extent, Uninstalled, check_upgrade, deputise, disable_plugin, enable_plugin,
    note_failed_start, run, stand_by, uninstall,
};
pub use standalone::StandaloneDatapath;
pub use upkeep::dns::{DNS_OPENER, DNS_SERVER, open_for_dns_server, serve_dns};
