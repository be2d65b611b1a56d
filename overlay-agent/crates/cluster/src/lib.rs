//! The swarm's control plane: its state, replicated among the managers with Raft, and its distribution to the nodes.

#![forbid(unsafe_code)]

pub mod client;
pub mod consensus;
pub mod lock;
pub mod manager;
pub mod node;
pub mod pki;
pub mod server;
pub mod state;
pub mod underlay;
mod writes;
