//! Docker integration: the plugin protocol for network and IPAM drivers, and a client for the Engine API.
//!
//! [`plugin`] serves Docker's calls; [`engine`] calls Docker. The agent, not this crate, manages networks and
//! addresses.

pub mod defaults;
pub mod engine;
pub mod files;
pub mod link;
pub mod message;
pub mod plugin;

/// The name of both drivers: `docker network create --driver NAME --ipam-driver NAME`.
pub const DRIVER: &str = "overlay-ebpf";

/// The name of the plugin, and so of the driver in Docker Swarm.
pub const PLUGIN: &str = "overlay-ebpf:latest";

/// The name of Docker's own driver for networks between hosts.
pub const DOCKERS_DRIVER: &str = "overlay";

/// The option of a Docker network, and of its address driver, that names the network of the cluster.
pub const NETWORK_OPTION: &str = "overlay.network";

/// The label of a container that sets the source check of its endpoints.
pub const SOURCE_CHECK_LABEL: &str = "overlay.source-check";

/// Whether a network's driver is this one. Docker adds a tag to the name of a managed plugin.
pub fn is_our_driver(name: &str) -> bool {
    name.split(':').next() == Some(DRIVER)
}
