//! What happens to a packet. `from_*`, `to_*`, `xdp_underlay` and `socket` are the hooks; the others are their steps.

mod answer;
mod answer_fragments;
pub(crate) mod cache;
mod connection;
mod deliver;
mod encapsulate;
mod flow;
pub(crate) mod from_container;
pub(crate) mod from_host;
pub(crate) mod from_layer3;
pub(crate) mod from_tunnel;
pub(crate) mod from_underlay;
mod group;
pub(crate) mod mesh;
mod nat;
mod neighbour;
mod next_hop;
mod outlined;
mod outside;
mod oversize;
mod path;
mod policy;
mod reassembly;
mod refuse;
pub(crate) mod report;
mod service;
pub(crate) mod socket;
mod sources;
pub(crate) mod to_container;
pub(crate) mod to_underlay;
pub(crate) mod traffic;
mod transit_nat;
pub(crate) mod xdp_underlay;

use overlay_ebpf::frame::Frame;

use crate::context::Skb;

/// The packet that a program works on.
pub(crate) type TcFrame = Frame<Skb>;
