//! Where a packet comes from. Its hook finds that out, and the later stages read it.

use overlay_ebpf::decision::protection::Protection;
use zerocopy::FromZeros;

/// The container of this node that has sent a packet.
#[derive(FromZeros)]
pub(super) struct Sender {
    pub(super) vni: u32,
    /// The sum of the epochs of the packet's addresses before the container's rules were read.
    pub(super) epochs: u32,
    /// The `SESSION_` flags with which the rules have allowed the connection; 0 without rules.
    pub(super) session: u8,
    /// Whether the network's packets must be encrypted between nodes.
    pub(super) protection: Protection,
    /// Whether the packet is addressed to a task directly, but needs another source port: the container has a connection
    /// from the same port that reaches the same task through a virtual IP.
    pub(super) needs_port_remap: bool,
    pub(super) has_policy: bool,
    /// See [`MARK_BORROWED`](overlay_common::marks::MARK_BORROWED).
    pub(super) is_borrowing: bool,
}

/// How a packet from outside of this node has arrived. All zeros: from a client, without a tunnel.
#[derive(FromZeros)]
pub(super) struct Origin {
    /// The network in the VXLAN header, or [`SCOPE_HOST`](overlay_common::flow::SCOPE_HOST).
    pub(super) vni: u32,
    /// Key into `PEER`: the node that has sent the VXLAN packet, or 0.
    pub(super) peer: u32,
    /// Whether that node has encrypted the packet.
    pub(super) protection: Protection,
    /// Whether this host's kernel has forwarded the packet from a client.
    pub(super) is_through_host: bool,
    /// Whether a peer has sent the packet in a lane.
    pub(super) is_in_lane: bool,
}
