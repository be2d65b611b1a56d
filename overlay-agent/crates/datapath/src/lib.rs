//! The data plane: what the eBPF maps should hold, and the maps themselves.
//!
//! [`control`] decides and knows no map; [`bpf`] loads, attaches, reads and writes, and decides nothing.

pub mod bpf;
pub mod control;

pub use overlay_common::network::GATEWAY_MAC;
