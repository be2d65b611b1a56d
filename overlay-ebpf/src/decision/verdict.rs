//! What a program decides about a packet.

use overlay_common::{address::Address, peer::Peer, walk::Walk};

/// Where a packet goes. The result of every program is one of these or a [`Reason`](overlay_common::reason::Reason)
/// to drop the packet.
///
/// It is no enum with fields: the compiler copies the bytes that a variant does not use from registers that hold nothing,
/// and the verifier refuses that. In a `Result`, the reason takes the place of the first field, and the rest stays aligned.
#[repr(C)]
#[must_use]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Verdict {
    /// The device, or 0.
    pub ifindex: u32,
    /// How the packet is counted, if it is.
    pub walk: Option<Walk>,
    /// How it goes on.
    pub delivery: Delivery,
    /// For [`Delivery::RedirectNeighbour`]: the next hop, or `::` to let the kernel look the route up.
    pub next_hop: Address,
}

/// How a packet goes on. The one with a next hop is 0: the compiler would clear both together, by misaligned stores.
#[repr(u16)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Delivery {
    /// Out of the device, with the Ethernet header of the next hop.
    RedirectNeighbour,
    /// To the next program, then the kernel.
    Pass,
    /// Out of the device as it is.
    Redirect,
    /// Received by the device, as if it had come from outside.
    Receive,
    /// Into the container behind the device.
    RedirectPeer,
    /// The same, but out of the device, whose queue and captures see it.
    ThroughHostEnd,
}

/// The verdict of the XDP program.
#[must_use]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum XdpVerdict {
    /// Passed to the kernel and the other programs.
    Pass,
    /// Back out of the device that received it.
    Back,
    /// Out of the device with this index.
    Redirect(u32),
}

impl Verdict {
    /// Not ours.
    pub const PASS: Self = Self::new(Delivery::Pass, 0, None);

    #[inline(always)]
    const fn new(delivery: Delivery, ifindex: u32, walk: Option<Walk>) -> Self {
        Self {
            next_hop: Address::UNSPECIFIED,
            ifindex,
            walk,
            delivery,
        }
    }

    /// Ours, but the kernel handles it.
    #[inline(always)]
    pub fn pass_to_kernel(walk: Walk) -> Self {
        Self::new(Delivery::Pass, 0, Some(walk))
    }

    /// Out of a device as it is.
    #[inline(always)]
    pub fn redirect(ifindex: u32, walk: Walk) -> Self {
        Self::new(Delivery::Redirect, ifindex, Some(walk))
    }

    /// Out of a device whose program counts it.
    #[inline(always)]
    pub fn uncounted(ifindex: u32) -> Self {
        Self::new(Delivery::Redirect, ifindex, None)
    }

    /// Redirects to the ingress of a device (`BPF_F_INGRESS`), whose program counts the packet.
    #[inline(always)]
    pub fn receive(ifindex: u32) -> Self {
        Self::new(Delivery::Receive, ifindex, None)
    }

    /// Into the host's stack, at the gateway's near end.
    #[inline(always)]
    pub fn to_host(ifindex: u32, walk: Walk) -> Self {
        Self::new(Delivery::Receive, ifindex, Some(walk))
    }

    /// Into the container behind the host end of a pair.
    #[inline(always)]
    pub fn to_container(ifindex: u32, walk: Walk) -> Self {
        Self::new(Delivery::RedirectPeer, ifindex, Some(walk))
    }

    /// The same, out of the host end.
    #[inline(always)]
    pub fn through_host_end(ifindex: u32, walk: Walk) -> Self {
        Self::new(Delivery::ThroughHostEnd, ifindex, Some(walk))
    }

    /// Out of a device to a next hop.
    #[inline(always)]
    pub fn to_neighbour(ifindex: u32, next_hop: Address, walk: Walk) -> Self {
        Self {
            next_hop,
            ..Self::new(Delivery::RedirectNeighbour, ifindex, Some(walk))
        }
    }

    /// Over the underlay to a peer.
    #[inline(always)]
    pub fn to_peer(peer: &Peer, walk: Walk) -> Self {
        Self::to_neighbour(peer.ifindex, peer.next_hop, walk)
    }
}
