//! Which path a packet took. The numbers are an ABI: append only, never reuse.

use crate::shared::shared;

/// The paths of packets that were not dropped.
#[repr(u16)]
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub enum Walk {
    /// From container to container on this node.
    Local = 1,
    /// Encapsulated by the program.
    Encapsulated = 2,
    /// Sent through the vxlan device because the peer's mode says so.
    Device = 3,
    /// Sent through the vxlan device although the peer is native: the kernel must fragment it.
    Fallback = 4,
    /// Decapsulated by the program.
    Decapsulated = 5,
    /// Decapsulated by the vxlan device.
    Tunnelled = 6,
    /// An ARP request answered by the program.
    ArpAnswered = 7,
    /// A neighbour solicitation answered by the program.
    NeighbourAnswered = 8,
    /// Fragmentation-needed or packet-too-big sent to a container.
    MtuReported = 9,
    /// VXLAN for this node that the kernel has to decapsulate: outer fragments, IP options, UDP GSO packets, frames for
    /// next hops and groups, and packets that must pass the host's rules first.
    LeftToKernel = 10,
    /// To the container that has the frame's Ethernet destination, but not its IP destination.
    Switched = 11,
    /// One copy of a multicast or broadcast frame.
    Copied = 12,
    /// [Housekeeping](crate::reason::Reason::Housekeeping) of a container's kernel, which ends at the program.
    Consumed = 13,
    /// Sent to a peer in a [lane](crate::lane).
    DirectSent = 14,
    /// Received from a peer in a lane.
    DirectReceived = 15,
    /// An offer of a lane, or a packet that opens or closes one.
    DirectProbe = 16,
    /// From a container to a VIP, sent on to a task.
    Balanced = 20,
    /// A task's reply, delivered with the VIP as its source.
    BalancedReply = 21,
    /// A TCP connection to a VIP refused or ended with a reset.
    Reset = 22,
    /// A packet to a VIP refused with an ICMP error.
    Unreachable = 23,
    /// From a container to the host or through it.
    Outside = 28,
    /// From the host, or through it, to a container.
    FromOutside = 29,
    /// An ICMP "time exceeded" sent to a container, whose packet had used up its TTL.
    TimeExceeded = 30,
    /// From an outside client to a task of this node, which is the entry node.
    Published = 34,
    /// From an outside client to the node of a task.
    MeshSent = 35,
    /// From a client of another entry node to a task of this node.
    MeshDelivered = 36,
    /// A task's reply to the entry node.
    MeshReplied = 37,
    /// A task's reply straight to the client.
    PublishedReply = 38,
    /// The reply of another node's task to the client.
    MeshReturned = 39,
    /// As `MeshSent`, but sent by the XDP program.
    MeshSentEarly = 40,
    /// A connection that was redirected to a task at `connect`, so that its packets need no translation.
    SocketConnected = 44,
    /// A datagram of an unconnected socket that was redirected to a task.
    SocketSent = 45,
    /// A socket that was redirected from a published port to its task.
    SocketPublished = 46,
    /// A DNS query to 127.0.0.11 that was redirected to the agent.
    SocketDns = 47,
    /// Sent through the vxlan device, to be encrypted.
    Encrypted = 50,
    /// Decrypted, and decapsulated by the vxlan device.
    Decrypted = 51,
}

impl Walk {
    /// Every walk, in the order of its number.
    pub const ALL: [Self; 36] = [
        Self::Local,
        Self::Encapsulated,
        Self::Device,
        Self::Fallback,
        Self::Decapsulated,
        Self::Tunnelled,
        Self::ArpAnswered,
        Self::NeighbourAnswered,
        Self::MtuReported,
        Self::LeftToKernel,
        Self::Switched,
        Self::Copied,
        Self::Consumed,
        Self::DirectSent,
        Self::DirectReceived,
        Self::DirectProbe,
        Self::Balanced,
        Self::BalancedReply,
        Self::Reset,
        Self::Unreachable,
        Self::Outside,
        Self::FromOutside,
        Self::TimeExceeded,
        Self::Published,
        Self::MeshSent,
        Self::MeshDelivered,
        Self::MeshReplied,
        Self::PublishedReply,
        Self::MeshReturned,
        Self::MeshSentEarly,
        Self::SocketConnected,
        Self::SocketSent,
        Self::SocketPublished,
        Self::SocketDns,
        Self::Encrypted,
        Self::Decrypted,
    ];

    /// The name that commands and metrics print.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Encapsulated => "encapsulated",
            Self::Device => "device",
            Self::Fallback => "fallback",
            Self::Decapsulated => "decapsulated",
            Self::Tunnelled => "tunnelled",
            Self::ArpAnswered => "arp-answered",
            Self::NeighbourAnswered => "neighbour-answered",
            Self::MtuReported => "mtu-told",
            Self::LeftToKernel => "left-to-kernel",
            Self::Switched => "switched",
            Self::Copied => "copied",
            Self::Consumed => "consumed",
            Self::DirectSent => "direct-sent",
            Self::DirectReceived => "direct-received",
            Self::DirectProbe => "direct-probe",
            Self::Balanced => "balanced",
            Self::BalancedReply => "balanced-answer",
            Self::Reset => "reset",
            Self::Unreachable => "unreachable",
            Self::Outside => "outside",
            Self::FromOutside => "from-outside",
            Self::TimeExceeded => "hops-told",
            Self::Published => "published",
            Self::MeshSent => "mesh-sent",
            Self::MeshDelivered => "mesh-delivered",
            Self::MeshReplied => "mesh-answered",
            Self::PublishedReply => "published-answer",
            Self::MeshReturned => "mesh-returned",
            Self::MeshSentEarly => "mesh-sent-early",
            Self::Encrypted => "encrypted",
            Self::Decrypted => "decrypted",
            Self::SocketConnected => "socket-connected",
            Self::SocketSent => "socket-sent",
            Self::SocketPublished => "socket-published",
            Self::SocketDns => "socket-named",
        }
    }
}

/// Entries of the per-CPU counter array, with spare capacity for more walks.
pub const WALK_CAPACITY: u32 = 64;

shared! {
    /// One CPU's counter of a reason or a walk.
    pub struct Count [16] {
        /// Packets, or sockets; a GSO packet of several segments counts once.
        pub packets: u64,
        /// Bytes as the packet entered the program, Ethernet header included; none for sockets.
        pub bytes: u64,
    }
}
