//! The programs' entry points, and how each verdict is carried out.

#![cfg_attr(target_arch = "bpf", no_std)]
#![cfg_attr(target_arch = "bpf", no_main)]
#![cfg_attr(target_arch = "bpf", feature(asm_experimental_arch))]

mod context;
mod map;
mod program;

use aya_ebpf::{
    bindings::{
        TC_ACT_SHOT,
        xdp_action::{XDP_DROP, XDP_PASS, XDP_TX},
    },
    macros::{cgroup_sock, cgroup_sock_addr, classifier, xdp},
    programs::{SockAddrContext, SockContext, TcContext, XdpContext},
};
use overlay_common::{event::Hook, marks::MARK_PUBLISHED, reason::Reason, walk::Walk};
use overlay_ebpf::{
    decision::verdict::{Delivery, Early, Verdict},
    packet::frame::Frame,
};

use crate::{
    context::{Action, Allowed, Buffer, Skb, Sock},
    map::counter,
    program::{
        TcFrame, cache,
        cache::Glance,
        count::{report, traffic},
        hook,
        hook::{socket, to_container, to_container::Outcome},
    },
};

/// The next program, then the kernel.
const TC_ACT_UNSPEC: Action = -1;

/// What a container sends: TC ingress of the host end of its veth pair, or the far end of its netkit pair.
#[classifier]
fn from_container(context: TcContext) -> Action {
    run(context, Hook::FromContainer, |frame| {
        let glance = cache::at_container(frame);
        cache::or_else(frame, glance, hook::from_container::decide)
    })
}

/// TC egress of the host end of an endpoint that has a policy.
#[classifier]
fn to_container(context: TcContext) -> Action {
    let mut frame = Frame(Skb::new(context));
    match to_container::decide(&mut frame) {
        Outcome::Deliver => TC_ACT_UNSPEC,
        Outcome::Return => context::receive(frame.0.ifindex()),
        Outcome::Drop => TC_ACT_SHOT,
    }
}

/// TC ingress of the underlay device.
#[classifier]
fn from_underlay(context: TcContext) -> Action {
    run(
        context,
        Hook::FromUnderlay,
        |frame| match cache::at_underlay(frame) {
            Glance::NotOurs => hook::from_underlay::pass(frame),
            glance @ (Glance::Unusual | Glance::Plain | Glance::Tunnelled) => {
                cache::or_else(frame, glance, hook::from_underlay::decide)
            }
        },
    )
}

/// TC ingress of the collect-metadata vxlan device.
#[classifier]
fn from_tunnel(context: TcContext) -> Action {
    run(context, Hook::FromTunnel, hook::from_tunnel::decide)
}

/// TC egress of the gateway's near end.
#[classifier]
fn from_host(context: TcContext) -> Action {
    run(context, Hook::FromHost, hook::from_host::decide::<false>)
}

/// TC ingress of the host end of the pair to the DNS server's namespace.
#[classifier]
fn from_dns(context: TcContext) -> Action {
    run(context, Hook::FromHost, hook::from_host::decide::<true>)
}

/// TC egress of the host's Ethernet devices.
#[classifier]
fn to_underlay(context: TcContext) -> Action {
    run(context, Hook::ToUnderlay, hook::to_underlay::decide)
}

/// TC ingress of a device whose packets have no Ethernet header.
#[classifier]
fn from_layer3(context: TcContext) -> Action {
    run(context, Hook::FromLayer3, hook::from_layer3::decide)
}

/// XDP on the cards at which clients arrive. Large frames may come in several buffers, of which it reads the first.
#[xdp(frags)]
fn xdp_underlay(context: XdpContext) -> u32 {
    let mut frame = Frame(Buffer::new(context));
    let length = frame.0.length();
    match hook::xdp_underlay::decide(&mut frame) {
        Ok(Early::Pass) => XDP_PASS,
        Ok(Early::Back) => {
            counter::count_walk(Walk::MeshSentEarly, length);
            XDP_TX
        }
        Ok(Early::Redirect(ifindex)) => {
            counter::count_walk(Walk::MeshSentEarly, length);
            context::redirect(ifindex).cast_unsigned()
        }
        Err(reason) => {
            report::drop_early(&frame, reason, length);
            XDP_DROP
        }
    }
}

/// `connect` of an IPv4 socket.
#[cgroup_sock_addr(connect4)]
fn sock_connect4(context: SockAddrContext) -> Allowed {
    socket::connect(&mut Sock::v4(context))
}

/// `connect` of an IPv6 socket, which may be to an IPv4-mapped address.
#[cgroup_sock_addr(connect6)]
fn sock_connect6(context: SockAddrContext) -> Allowed {
    socket::connect(&mut Sock::v6(context))
}

/// `sendto` and its like of an IPv4 socket, or of an IPv6 one to an IPv4-mapped address.
#[cgroup_sock_addr(sendmsg4)]
fn sock_sendmsg4(context: SockAddrContext) -> Allowed {
    socket::send(&mut Sock::v4(context))
}

/// `sendto` and its like of an IPv6 socket.
#[cgroup_sock_addr(sendmsg6)]
fn sock_sendmsg6(context: SockAddrContext) -> Allowed {
    socket::send(&mut Sock::v6(context))
}

/// `recvfrom` and its like of an IPv4 socket.
#[cgroup_sock_addr(recvmsg4)]
fn sock_recvmsg4(context: SockAddrContext) -> Allowed {
    socket::name(&mut Sock::v4(context))
}

/// `recvfrom` and its like of an IPv6 socket, which may have got the datagram from an IPv4-mapped address.
#[cgroup_sock_addr(recvmsg6)]
fn sock_recvmsg6(context: SockAddrContext) -> Allowed {
    socket::name(&mut Sock::v6(context))
}

/// `getpeername` of an IPv4 socket.
#[cgroup_sock_addr(getpeername4)]
fn sock_peername4(context: SockAddrContext) -> Allowed {
    socket::name(&mut Sock::v4(context))
}

/// `getpeername` of an IPv6 socket.
#[cgroup_sock_addr(getpeername6)]
fn sock_peername6(context: SockAddrContext) -> Allowed {
    socket::name(&mut Sock::v6(context))
}

/// `bind` of an IPv4 socket.
#[cgroup_sock_addr(bind4)]
fn sock_bind4(context: SockAddrContext) -> Allowed {
    socket::bind(&Sock::v4(context))
}

/// `bind` of an IPv6 socket.
#[cgroup_sock_addr(bind6)]
fn sock_bind6(context: SockAddrContext) -> Allowed {
    socket::bind(&Sock::v6(context))
}

/// The last `close` of a socket.
#[cgroup_sock(sock_release)]
#[expect(
    clippy::needless_pass_by_value,
    reason = "the macro passes the context so"
)]
fn sock_release(context: SockContext) -> Allowed {
    socket::forget(&context)
}

/// Runs a TC program. An error is the reason to drop the packet.
#[inline(always)]
fn run(
    context: TcContext,
    hook: Hook,
    decide: impl FnOnce(&mut TcFrame) -> Result<Verdict, Reason>,
) -> Action {
    let mut frame = Frame(Skb::new(context));
    let length = frame.0.length();
    match decide(&mut frame) {
        Ok(verdict) => carry_out(&mut frame, verdict, hook, length),
        Err(reason) => {
            report::drop(&frame, reason, hook, length);
            TC_ACT_SHOT
        }
    }
}

#[inline(always)]
fn carry_out(frame: &mut TcFrame, verdict: Verdict, hook: Hook, length: u32) -> Action {
    let is_from_here = hook == Hook::FromContainer;
    let ifindex = verdict.ifindex;
    if let Some(walk) = verdict.walk {
        counter::count_walk(walk, length);
    }
    match verdict.delivery {
        Delivery::Pass => TC_ACT_UNSPEC,
        Delivery::Redirect => {
            // An answer of the program goes back to the sender.
            if is_from_here && ifindex != frame.0.ifindex() {
                traffic::count_sent(frame, length);
            }
            if hook == Hook::FromHost {
                traffic::count_received(frame, ifindex, false);
            }
            context::redirect(ifindex)
        }
        Delivery::Receive => {
            if is_from_here {
                traffic::count_sent(frame, length);
            }
            context::receive(ifindex)
        }
        Delivery::RedirectPeer | Delivery::ThroughHostEnd => {
            if is_from_here {
                traffic::count_sent(frame, length);
            }
            traffic::count_received(frame, ifindex, is_from_here);
            if verdict.delivery == Delivery::RedirectPeer && frame.0.was_received() {
                return context::redirect_peer(ifindex);
            }
            if matches!(verdict.walk, Some(Walk::Published | Walk::MeshDelivered)) {
                frame.0.set_mark(MARK_PUBLISHED);
            }
            let may_skip = hook != Hook::FromHost
                && verdict.walk != Some(Walk::Switched)
                && frame.0.was_received();
            if !may_skip || !to_container::is_skipped(frame, ifindex) {
                // A packet that is sent out of the host end arrives at the container's end.
                context::redirect(ifindex)
            } else if to_container::try_copy(frame, ifindex) {
                frame.0.set_mark(0);
                context::redirect_peer(ifindex)
            } else {
                TC_ACT_SHOT
            }
        }
        Delivery::RedirectNeighbour => {
            if is_from_here {
                traffic::count_sent(frame, length);
            }
            context::redirect_neighbour(ifindex, verdict.next_hop)
        }
    }
}

/// Some helpers are for programs under a licence compatible with the GPL only.
#[expect(unsafe_code, reason = "the loader finds the licence by its section")]
#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";

#[cfg(target_arch = "bpf")]
#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

/// The host only checks and tests this code; `cargo xtask build-ebpf` builds it for the kernel.
#[cfg(not(target_arch = "bpf"))]
fn main() {}
