//! Lanes: a busy TCP connection between containers leaves VXLAN for a TCP connection between the two hosts, which every NIC with TSO
//! can segment.
//!
//! ```text
//! offering node                              calling node
//!      ── offer, through VXLAN ──────────────────►
//!      ◄───────────── SYN, to the gossip's port ──
//!      ── SYN-ACK ───────────────────────────────►
//!      ◄──────────────────────────────────── ACK ──
//! ```
//!
//! The lane has the sequence numbers of the connection itself, so only addresses and ports change. Only the programs write these
//! maps. Times are nanoseconds of `CLOCK_MONOTONIC`.

use crate::{address::Address, shared::shared};

/// Entries of `LANE`.
pub const LANES: u32 = 4096;

/// The most lanes of one address of a container.
pub const LANES_OF_ADDRESS: u32 = 256;

/// The calling node sends from one of so many ports, which limits the entries that a firewall has for two nodes. They are below all
/// that a host gives to its own connections by default.
pub const FIRST_PORT: u16 = 512;
pub const PORTS: u16 = 512;

/// Entries of `LANE_PEER`.
pub const PEERS: u32 = 4096;

pub const SECOND: u64 = 1_000_000_000;

/// How long the next step of the handshake may take.
pub const HANDSHAKE: u64 = SECOND;

/// [`Lane::state`], in the order in which a lane passes them.
pub mod state {
    pub const UNUSED: u32 = 0;
    /// This node has sent the offer.
    pub const OFFERED: u32 = 1;
    /// It has sent the SYN.
    pub const CALLED: u32 = 2;
    /// It has sent the SYN-ACK.
    pub const ANSWERED: u32 = 3;
    /// It has sent the ACK. Until the peer has sent something, a firewall knows only the small window of the SYN-ACK.
    pub const READY: u32 = 4;
    pub const OPEN: u32 = 5;
    /// The lane has ended before its connection, and may have lost data.
    pub const LEFT: u32 = 6;
    /// It has lost data. That counts against the peer if the connection goes on.
    pub const STALLED: u32 = 7;
    pub const CLOSED: u32 = 8;
}

shared! {
    /// The ends of a TCP connection, as a packet has them.
    pub struct Ends [40] {
        pub source: Address,
        pub destination: Address,
        /// The source port in the upper half, and the destination port.
        pub ports: u32,
        /// 0 on the underlay.
        pub vni: u32,
    }

    /// What is fixed when a lane gets its entry.
    pub struct Terms [80] {
        /// As this node's container sends.
        pub connection: Ends,
        /// The underlay address of the other node.
        pub peer: Address,
        /// The host end of the container. Another holder of its address cannot use the lane.
        pub ifindex: u32,
        /// The sequence numbers that follow this node's SYN and the peer's.
        pub first: u32,
        pub peers_first: u32,
        /// The values of TCP's timestamp option for this node's SYN, or zeros.
        pub timestamps: [u32; 2],
        pub _reserved: u32,
    }

    /// Value of `LANE`.
    pub struct Lane [160] {
        pub terms: Terms,
        /// A hash of the terms. It is wrong if two CPUs have taken the entry at once.
        pub seal: u64,
        /// The Ethernet source that the other container's frames would have in the tunnel.
        pub peers_mac: u64,
        /// Packets belong to the lane until then.
        pub until: u64,
        /// When it has entered its state, up to [`state::OPEN`].
        pub since: u64,
        /// When the last packet has arrived.
        pub heard: u64,
        /// Since when this node waits for an acknowledgement.
        pub waiting: u64,
        pub state: u32,
        /// As in [`Ends`], of the packets that this node sends over the underlay; 0 before the SYN.
        pub ports: u32,
        /// The round-trip time of the handshake.
        pub round_trip: u32,
        /// The end of what this node has sent in the lane, of what the peer has acknowledged there, and of what the peer has sent.
        pub sent: u32,
        pub acknowledged: u32,
        pub seen: u32,
        /// The acknowledgement number and the echoed timestamp of the packet that has shown a stall.
        pub at_stall: [u32; 2],
    }

    /// Value of `LANE_PEER`: how lanes to a peer have fared. Counts that two CPUs raise at once may be too low.
    pub struct History [72] {
        pub peer: Address,
        pub paused_until: u64,
        /// When the last strike was counted, and the last offer sent.
        pub struck: u64,
        pub offered: u64,
        pub offers: u64,
        pub lanes: u64,
        pub stalls: u64,
        /// The stalls that lanes have not made up for.
        pub strikes: u32,
        /// The offers since the last lane.
        pub unanswered: u32,
    }

    /// Value of `LANE_WATCH`, at a hash of a connection's ports.
    pub struct Watch [8] {
        /// Until this time, in units of 2³⁰, such connections skip the flow cache, because one of them has a lane.
        pub until: u32,
        /// A part of the hash of the connection that was counted last, and how many of its packets were counted.
        pub sender: u16,
        pub load: u16,
    }
}

impl Ends {
    /// Those of the packets in the other direction.
    #[inline(always)]
    #[must_use]
    pub const fn opposite(&self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            ports: self.ports.rotate_left(16),
            vni: self.vni,
        }
    }
}

impl Lane {
    #[inline(always)]
    pub const fn is_live(&self, now: u64) -> bool {
        now < self.until
    }

    /// Whether a firewall between the nodes takes it for an open connection.
    #[inline(always)]
    pub const fn is_established(&self) -> bool {
        self.state >= state::ANSWERED && self.state <= state::OPEN
    }

    /// Whether it has expired without a reset, which only the agent can send then.
    #[inline(always)]
    pub const fn is_abandoned(&self, now: u64) -> bool {
        self.is_established() && !self.is_live(now)
    }
}

impl History {
    #[inline(always)]
    pub const fn is_paused(&self, now: u64) -> bool {
        now < self.paused_until
    }

    /// Whether several offers in a row have led to no lane.
    pub const fn is_unanswered(&self, now: u64) -> bool {
        self.unanswered > 8 || self.unanswered >= 3 && now > self.offered + HANDSHAKE
    }
}
