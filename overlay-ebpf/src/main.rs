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
    decision::verdict::{Delivery, Verdict, XdpVerdict},
    packet::frame::Frame,
};

use crate::{
    context::{Action, Allowed, Buffer, Skb, Sock},
    map::{cache::Index, counter, state},
    program::{
        TcFrame,
        count::{report, traffic},
        forward::offload,
        hook::{
            self, socket,
            to_container::{self, Outcome},
        },
    },
};

/// The next program, then the kernel.
const TC_ACT_UNSPEC: Action = -1;

/// What a container sends: TC ingress of the host end of its veth pair, or the far end of its netkit pair.
#[classifier]
fn from_container(context: TcContext) -> Action {
    run(context, Hook::FromContainer, hook::from_container::decide)
}

/// TC egress of the host end of an endpoint that has a policy.
#[classifier]
#[expect(unsafe_code, reason = "a program borrows its slots once")]
fn to_container(context: TcContext) -> Action {
    let mut frame = Frame(Skb::new(context));
    // SAFETY: this is the program, and its only call.
    let Ok(slots) = (unsafe { state::borrow_nested() }) else {
        return TC_ACT_SHOT;
    };
    match to_container::decide(&mut frame, slots) {
        Outcome::Deliver => TC_ACT_UNSPEC,
        Outcome::Return => context::receive(frame.0.ifindex()),
        Outcome::Drop => TC_ACT_SHOT,
    }
}

/// TC ingress of a container's port of `docker_gwbridge`.
#[classifier]
fn from_bridged(context: TcContext) -> Action {
    run_at_bridge_port(context, Hook::FromBridged, context::redirect)
}

/// TC egress of the same.
#[classifier]
fn to_bridged(context: TcContext) -> Action {
    run_at_bridge_port(context, Hook::ToBridged, context::receive)
}

/// TC ingress of the host's Ethernet devices, and of the gateway's far end.
#[classifier]
fn from_underlay(context: TcContext) -> Action {
    run(context, Hook::FromUnderlay, hook::from_underlay::decide)
}

/// TC ingress of the collect-metadata vxlan device.
#[classifier]
fn from_tunnel(context: TcContext) -> Action {
    run(context, Hook::FromTunnel, |frame, slots, _| {
        hook::from_tunnel::decide(frame, slots)
    })
}

/// TC egress of the gateway's near end.
#[classifier]
fn from_host(context: TcContext) -> Action {
    run(context, Hook::FromHost, |frame, slots, _| {
        hook::from_host::decide::<false>(frame, slots)
    })
}

/// TC ingress of the host end of the pair to the DNS server's namespace.
#[classifier]
fn from_dns(context: TcContext) -> Action {
    run(context, Hook::FromHost, |frame, slots, _| {
        hook::from_host::decide::<true>(frame, slots)
    })
}

/// TC egress of the host's Ethernet devices.
#[classifier]
fn to_underlay(context: TcContext) -> Action {
    let frame = Frame(Skb::new(context));
    if offload::ends_trial(&frame) {
        // No device has this index. A drop would count as an error of the vxlan device, and TCX ignores `TC_ACT_STOLEN`.
        return context::redirect(0);
    }
    run_without_slots(frame, Hook::ToUnderlay, hook::to_underlay::decide)
}

/// TC ingress of a device whose packets have no Ethernet header.
#[classifier]
fn from_layer3(context: TcContext) -> Action {
    run(context, Hook::FromLayer3, |frame, slots, _| {
        hook::from_layer3::decide(frame, slots)
    })
}

/// XDP on the cards at which clients arrive. Large frames may come in several buffers, of which it reads the first.
#[xdp(frags)]
#[expect(unsafe_code, reason = "a program borrows its slots once")]
fn xdp_underlay(context: XdpContext) -> u32 {
    let mut frame = Frame(Buffer::new(context));
    let length = frame.0.length();
    // SAFETY: the only call, and XDP runs inside no other program.
    let slots = unsafe { state::borrow() };
    match slots.and_then(|(slots, _)| hook::xdp_underlay::decide(&mut frame, slots)) {
        Ok(XdpVerdict::Pass) => XDP_PASS,
        Ok(XdpVerdict::Back) => {
            counter::count_walk(Walk::MeshSentEarly, length);
            XDP_TX
        }
        Ok(XdpVerdict::Redirect(ifindex)) => {
            counter::count_walk(Walk::MeshSentEarly, length);
            context::redirect(ifindex).cast_unsigned()
        }
        Err(reason) => {
            report::drop_in_xdp(&frame, reason, length);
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
    socket::restore_address(&mut Sock::v4(context))
}

/// `recvfrom` and its like of an IPv6 socket, which may have got the datagram from an IPv4-mapped address.
#[cgroup_sock_addr(recvmsg6)]
fn sock_recvmsg6(context: SockAddrContext) -> Allowed {
    socket::restore_address(&mut Sock::v6(context))
}

/// `getpeername` of an IPv4 socket.
#[cgroup_sock_addr(getpeername4)]
fn sock_peername4(context: SockAddrContext) -> Allowed {
    socket::restore_address(&mut Sock::v4(context))
}

/// `getpeername` of an IPv6 socket.
#[cgroup_sock_addr(getpeername6)]
fn sock_peername6(context: SockAddrContext) -> Allowed {
    socket::restore_address(&mut Sock::v6(context))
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

/// Runs a TC program with its per-CPU slots.
#[inline(always)]
#[expect(unsafe_code, reason = "a program borrows its slots once")]
fn run<S: Default + 'static>(
    context: TcContext,
    hook: Hook,
    decide: impl FnOnce(&mut TcFrame, &mut S, &mut Index) -> Result<Verdict, Reason>,
) -> Action {
    run_without_slots(Frame(Skb::new(context)), hook, |frame| {
        // SAFETY: this consumes the program's context, so it is the only call. Programs send copies only to endpoints and to
        // the vxlan device, where none of these hooks runs.
        let (slots, index) = unsafe { state::borrow() }?;
        decide(frame, slots, index)
    })
}

/// `send_back` turns a packet round at the program's device.
#[inline(always)]
#[expect(unsafe_code, reason = "a program borrows its slots once")]
fn run_at_bridge_port(
    context: TcContext,
    hook: Hook,
    send_back: impl FnOnce(u32) -> Action,
) -> Action {
    let mut frame = Frame(Skb::new(context));
    // SAFETY: this consumes the program's context, so it is the only call. No program sends a copy to a port of a bridge.
    let Ok((slots, _)) = (unsafe { state::borrow() }) else {
        return TC_ACT_SHOT;
    };
    if hook == Hook::FromBridged {
        let length = frame.0.length();
        match hook::bridged::take_reply(&mut frame, slots) {
            Ok(verdict) if verdict.delivery == Delivery::Pass => {}
            Ok(verdict) => return carry_out(&mut frame, verdict, hook, length),
            Err(reason) => {
                report::drop(&frame, reason, hook, length);
                return TC_ACT_SHOT;
            }
        }
    }
    match hook::bridged::decide(&mut frame, hook, slots) {
        Outcome::Deliver => TC_ACT_UNSPEC,
        Outcome::Return => send_back(frame.0.ifindex()),
        Outcome::Drop => TC_ACT_SHOT,
    }
}

/// Runs a TC program. An error is the reason to drop the packet.
#[inline(always)]
fn run_without_slots(
    mut frame: TcFrame,
    hook: Hook,
    decide: impl FnOnce(&mut TcFrame) -> Result<Verdict, Reason>,
) -> Action {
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
    #[cfg(feature = "log")]
    program::count::log::verdict(hook, &verdict, length);
    let is_from_here = hook == Hook::FromContainer;
    let ifindex = verdict.ifindex;
    if let Some(walk) = verdict.walk {
        counter::count_walk(walk, length);
    }
    match verdict.delivery {
        Delivery::Pass => TC_ACT_UNSPEC,
        Delivery::Redirect => {
            // A response of the program goes back to the sender, and does not count as sent.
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
            if !may_skip || !to_container::must_be_skipped(frame, ifindex) {
                // A packet that is sent out of the host end arrives at the container's end.
                context::redirect(ifindex)
            } else if to_container::allows_copy(frame, ifindex) {
                frame.0.set_mark(0);
                context::redirect_peer(ifindex)
            } else {
                TC_ACT_SHOT
            }
        }
        Delivery::RedirectNeighbour => {
            if is_from_here && verdict.walk != Some(Walk::DirectSent) {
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
