//! The testbed: hosts, networks and containers made of network namespaces on one kernel, with real agent processes.
//! Tests, `cargo xtask demo` and `cargo xtask bench` use it.
//!
//! A [`Session`] owns everything. It removes all of it when dropped, and at its start removes what a killed run left
//! behind. The testbed knows nothing of BPF maps or the agent's internals: it uses an agent as an operator does,
//! through its command line, its socket and its packets.

#![forbid(unsafe_code)]

pub mod api;
pub mod beside_bridge;
pub mod binaries;
mod cards;
pub mod cluster;
pub mod container;
pub mod counters;
pub mod debian;
pub mod esp;
pub mod host;
pub mod interrupt;
pub mod kernel_vxlan;
pub mod lanes;
pub mod link;
pub mod names;
pub mod namespace;
pub mod neighbours;
pub mod nginx;
pub mod prerequisite;
pub mod process;
pub mod promtool;
pub mod reach;
pub mod resolvers;
pub mod service;
pub mod session;
pub mod setting;
pub mod static_config;
pub mod swarm;
pub mod tools;
pub mod traffic;
pub mod underlay;

pub use binaries::Binaries;
pub use cluster::{Pair, Single};
pub use container::Container;
pub use counters::Counters;
pub use debian::Debian;
pub use host::Host;
pub use interrupt::eventually;
pub use kernel_vxlan::KernelHost;
pub use namespace::Namespace;
pub use nginx::Nginx;
pub use prerequisite::{blame_docker, require};
pub use process::words;
pub use service::Service;
pub use session::Session;
pub use static_config::StaticConfig;
pub use swarm::Swarm;
pub use underlay::{Machine, Underlay, Wiring};
