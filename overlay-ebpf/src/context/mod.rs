//! The kernel's contexts of packets and sockets. Nothing else calls a helper of either.
#![expect(unsafe_code, reason = "contexts and helpers use raw pointers")]

mod fib;
mod sock;
mod tc;
mod xdp;

pub(crate) use fib::FibLookup;
use overlay_common::peer::Peer;
pub(crate) use sock::{
    ADDRESS_IN_USE, ALLOW, Allowed, CONNECTION_REFUSED, REFUSE, Sock, cookie_of, refuse,
};
pub(crate) use tc::{
    Action, Change, Skb, random, receive, redirect, redirect_neighbour, redirect_peer,
};
pub(crate) use xdp::Buffer;

const AF_INET: u32 = 2;
const AF_INET6: u32 = 10;

/// An IPv4 address in a field of the kernel that is wide enough for IPv6.
#[inline(always)]
fn padded(v4: [u8; 4]) -> [u8; 16] {
    let mut field = [0; 16];
    field[..4].copy_from_slice(&v4);
    field
}

/// Which headers are put before the inner packet.
#[derive(Clone, Copy)]
pub(crate) enum Headroom {
    /// IPv4, UDP, VXLAN, Ethernet.
    V4,
    /// IPv6, UDP, VXLAN, Ethernet.
    V6,
}

impl Headroom {
    /// What a peer's packets need.
    #[inline(always)]
    pub(crate) fn to(peer: &Peer) -> Self {
        if crate::map::peer::is_v4(peer) {
            Self::V4
        } else {
            Self::V6
        }
    }

    /// The outer headers with this length in bytes.
    #[inline(always)]
    pub(crate) fn of_length(bytes: u8) -> Self {
        if i32::from(bytes) == Self::V4.bytes() {
            Self::V4
        } else {
            Self::V6
        }
    }

    /// Their length, bytes.
    #[inline(always)]
    const fn bytes(self) -> i32 {
        match self {
            Self::V4 => 50,
            Self::V6 => 70,
        }
    }
}
