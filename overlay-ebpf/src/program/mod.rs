//! What happens to a packet, stage by stage. It enters at a [`hook`]. The [`cache`] and the table of [`connection`]s know
//! what was decided about its predecessors. Otherwise [`policy`], [`service`] or [`mesh`] decide. Then it goes
//! [`forward`] or becomes an [`answer`], and is [`count`]ed.

mod answer;
pub(crate) mod cache;
mod connection;
pub(crate) mod count;
mod forward;
pub(crate) mod hook;
pub(crate) mod mesh;
mod outlined;
mod policy;
mod service;

use overlay_ebpf::packet::frame::Frame;

use crate::context::Skb;

/// The packet that a program works on.
pub(crate) type TcFrame = Frame<Skb>;
