//! Sends GSO packets through the vxlan device, for NICs that only offload those of the kernel's own tunnels.
//!
//! `bpf_skb_adjust_room` marks a GSO packet as `SKB_GSO_DODGY`. `virtnet_features_check` (`drivers/net/virtio_net.c`) then takes
//! checksum offload from it, and the CPU has to segment it.
//!
//! Unlike all others, these packets pass the host's output rules. So a copy tests that way first.

use overlay_common::{marks::tc_index::OUTPUT_TRIAL, peer::Peer};
use overlay_ebpf::{
    decision::cache::{Gso, Hints},
    packet::header::PROTOCOL_TCP,
};

use super::encapsulate::{self, Outgoing};
use crate::{
    map::{self, config, state::barrier},
    program::TcFrame,
};

/// After a failed trial, the next one waits for this many lifetimes of the flow cache. Firewalls log what they drop.
const PAUSE: u64 = 100;

/// Whether the packet is to be redirected to the vxlan device. If so, it is ready for that.
#[inline(never)]
pub(super) fn prepare(
    frame: &mut TcFrame,
    outgoing: &Outgoing,
    peer: &Peer,
    hints: &mut Hints,
) -> bool {
    barrier();
    if outgoing.packet.protocol != PROTOCOL_TCP {
        return false;
    }
    hints.gso = Gso::Never;
    if frame.0.gso_size() == 0 {
        return false;
    }
    let is_open = map::trial::output(outgoing.peer);
    is_open != Some(false)
        && encapsulate::set_addresses(frame, outgoing).is_ok()
        && frame
            .0
            .set_tunnel_like_native(outgoing.tunnel.vni, peer)
            .is_ok()
        && (is_open.is_some() || test_output(frame, outgoing.peer))
}

#[inline(never)]
fn test_output(frame: &mut TcFrame, peer: u32) -> bool {
    map::trial::set_passed(false);
    frame.0.set_tc_index(OUTPUT_TRIAL);
    frame.0.send_copy(config::tunnel_ifindex());
    frame.0.set_tc_index(0);
    let has_passed = map::trial::has_passed();
    let lifetimes = if has_passed { 1 } else { PAUSE };
    map::trial::set_output(peer, has_passed, lifetimes * map::cache::lifetime());
    has_passed
}

/// Whether a packet that is about to leave the host is such a copy, and must be discarded.
#[inline(always)]
pub(crate) fn ends_trial(frame: &TcFrame) -> bool {
    let is_copy = frame.0.tc_index() == OUTPUT_TRIAL;
    if is_copy {
        map::trial::set_passed(true);
    }
    is_copy
}
