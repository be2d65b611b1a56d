//! What the socket programs know of containers and sockets.

use crate::{address::Address, shared::shared};

/// The most networks that a namespace may be in to have its sockets balanced.
pub const NAMESPACE_NETWORKS: usize = 14;

shared! {
    /// Value, keyed by a network namespace's cookie (`u64`).
    pub struct Namespace [64] {
        /// VNIs of its networks, the first `count` are valid.
        pub vnis: [u32; NAMESPACE_NETWORKS],
        /// How many.
        pub count: u32,
        /// `NAMESPACE_` flags.
        pub flags: u32,
    }

    /// Key: a socket and its real destination. An unconnected socket may have several.
    pub struct OriginalDestinationKey [32] {
        /// The socket's cookie.
        pub socket: u64,
        /// The real destination: a task, a node or a DNS server.
        pub address: Address,
        /// The port, in network byte order.
        pub port: [u8; 2],
        /// Zero.
        pub _reserved: u16,
        /// Zero. Two fields, so that they are cleared by aligned stores.
        pub _reserved_too: u32,
    }

    /// Value: the destination that the process asked for.
    pub struct OriginalDestination [24] {
        /// The VIP or other address that the process asked for.
        pub address: Address,
        /// Key into `BACKEND`, or 0.
        pub backend: u32,
        /// The port that the process asked for, in network byte order.
        pub port: [u8; 2],
        /// Zero.
        pub _reserved: [u8; 2],
    }

    /// Key: one of the real destinations of a socket, which leads to the entry that must be removed with the socket.
    pub struct SocketDestinationKey [16] {
        /// The socket's cookie.
        pub socket: u64,
        /// From 0, in the order in which they were added.
        pub number: u64,
    }

    /// Value: a real destination of a socket.
    pub struct SocketDestination [24] {
        /// The real destination.
        pub address: Address,
        /// Of the first one: how many there are. Otherwise zero.
        pub count: u32,
        /// The port, in network byte order.
        pub port: [u8; 2],
        /// Zero.
        pub _reserved: [u8; 2],
    }
}

/// [`Namespace::flags`]: the host's own namespace.
pub const NAMESPACE_HOST: u32 = 1;
/// [`Namespace::flags`]: it has Docker's resolver.
pub const NAMESPACE_DOCKER: u32 = 2;

impl OriginalDestinationKey {
    /// The key of a socket and its real destination.
    #[inline(always)]
    pub const fn new(socket: u64, address: Address, port: [u8; 2]) -> Self {
        Self {
            socket,
            address,
            port,
            _reserved: 0,
            _reserved_too: 0,
        }
    }
}
