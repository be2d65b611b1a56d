//! Direct routing: TCP between containers goes to the peer's MAC address without a tunnel.
//!
//! The agent sends a [`Probe`] for each subnet and peer. The peer's program returns it, and this node's program then renews the
//! [`Path`]. A path that is not renewed expires, whatever has failed.
//!
//! A firewall may pass the probes and still drop connections. So the programs report each [`Stall`], and the agent may suspend a path.

use crate::{
    address::{Address, Mac},
    shared::shared,
};

/// A path expires at most this many seconds after a probe has returned, and at least one less.
pub const LEASE: u32 = 3;

/// Entries of `DIRECT_ROUTE`.
pub const MAX_PATHS: u32 = 4096;

/// [`Probe::ports`] on the way to the peer, and back. Both have the same checksum.
pub const REQUEST: [u8; 4] = [0, 9, 0, 7];
pub const REPLY: [u8; 4] = [0, 7, 0, 9];

shared! {
    /// Value, keyed by the subnet.
    pub struct Subnet [40] {
        /// The source of probes. No container can send from it.
        pub gateway: Address,
        /// The bits that all its addresses share.
        pub mask: Address,
        pub vni: u32,
        /// The second of `CLOCK_MONOTONIC` at which direct routing was turned off, or 0. From then on, the programs neither send
        /// packets nor return probes, but still accept packets: the peers' paths have yet to expire.
        pub closed: u32,
    }

    pub struct PathKey [32] {
        /// [`Subnet::gateway`].
        pub gateway: Address,
        /// The peer's underlay address.
        pub peer: Address,
    }

    pub struct Path [24] {
        /// The Ethernet destination and source.
        pub macs: [Mac; 2],
        /// 0 suspends the path. The peer's probes are not returned either, so that both directions take the tunnel.
        pub ifindex: u32,
        /// Random, so that only the receiver of a probe can return it.
        pub nonce: [u8; 4],
        /// The second of `CLOCK_MONOTONIC` at which the path expires. The programs write it.
        pub until: u32,
    }

    /// A TCP segment from a subnet's gateway to its first address.
    pub struct Probe [56] {
        pub ports: [u8; 4],
        /// [`Path::nonce`], as the sequence number.
        pub nonce: [u8; 4],
        /// The rest of the TCP header, and four bytes of padding.
        pub _rest: [u8; 16],
        /// The underlay address of the node that asks.
        pub from: Address,
        /// That of its peer.
        pub to: Address,
    }

    /// A record of `DIRECT_STALL`: a packet of a container's socket that gets no answer, whichever path it takes.
    pub struct Stall [56] {
        pub source: Address,
        pub destination: Address,
        /// The underlay address of the destination's node.
        pub peer: Address,
        /// Source and destination port, as in the packet.
        pub ports: [u8; 4],
        /// The socket's retransmission timeouts in a row.
        pub timeouts: u32,
    }
}

impl Subnet {
    #[inline(always)]
    pub const fn contains(&self, address: &Address) -> bool {
        let ([high, low], [own_high, own_low]) = (address.words, self.gateway.words);
        (high ^ own_high) & self.mask.words[0] | (low ^ own_low) & self.mask.words[1] == 0
    }
}
