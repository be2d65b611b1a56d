//! What the eBPF programs and the agent of `overlay` share: keys and values of maps, the numbers of reasons and
//! walks, and the records of events. It has no logic beyond conversion.
//!
//! Map types have natural alignment and explicit padding. Addresses and other values from packets are big-endian byte
//! arrays, so no integer has an unclear byte order.

#![cfg_attr(not(test), no_std)]

mod shared;

pub mod abi;
pub mod address;
pub mod cache;
pub mod config;
pub mod deadline;
pub mod encryption;
pub mod endpoint;
pub mod event;
pub mod flow;
pub mod holder;
pub mod interface;
pub mod lane;
pub mod marks;
pub mod network;
pub mod node;
pub mod peer;
pub mod policy;
pub mod reason;
pub mod reply;
pub mod route;
pub mod service;
pub mod socket;
pub mod switch;
pub mod traffic;
pub mod walk;
