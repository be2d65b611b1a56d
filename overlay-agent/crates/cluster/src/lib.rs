//! Managers: the cluster's state, kept by consensus, and how nodes come by it.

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
