//! What happens to a packet, stage by stage:
//!
//! | stage | job |
//! |---|---|
//! | [`hook`] | where the packet enters; [`receive`] is shared by the hooks for packets from other nodes |
//! | [`segment`] | lowers the MSS in a SYN of a container |
//! | [`cache`] | repeats what was done to the previous packet of the flow |
//! | [`policy`] | applies the rules of an endpoint |
//! | [`service`], [`mesh`] | choose the task behind a virtual IP or a published port |
//! | [`nat`] | rewrites addresses and ports for both of them |
//! | [`conntrack`] | the table of connections, for policies and NAT |
//! | [`forward`] | sends the packet to a container, a node or the host |
//! | [`lane`] | carries a busy TCP connection between two nodes without the tunnel |
//! | [`respond`] | turns the packet into a response to its sender: ARP, an ICMP error, a reset |
//! | [`count`] | counters and events |

pub(crate) mod cache;
mod conntrack;
pub(crate) mod count;
pub(crate) mod forward;
pub(crate) mod hook;
mod lane;
mod mesh;
mod nat;
mod origin;
mod outlined;
mod parse;
mod policy;
mod receive;
mod respond;
mod segment;
mod service;

use overlay_ebpf::packet::frame::Frame;

use crate::context::{Buffer, Skb};

/// The packet of a TC program.
pub(crate) type TcFrame = Frame<Skb>;

/// The packet of the XDP program.
pub(crate) type XdpFrame = Frame<Buffer>;
