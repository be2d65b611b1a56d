//! The step at which the host's own xfrm policies see a packet to or from another node.

use overlay_model::{HostPolicy, PeerEntry, UnderlayRoute};

use super::steps::Steps;
use crate::{host_network::TUNNEL_NAME, shared::Shared};

const STEP: &str = "host's IPsec";

/// Adds the step if a policy concerns VXLAN between the two nodes; returns whether the packet may pass.
pub(super) fn explain(
    shared: &Shared,
    (peer, is_encrypted): (&PeerEntry, bool),
    is_outbound: bool,
    steps: &mut Steps,
) -> bool {
    let route = shared.summary().underlay_routes.get(&peer.remote).copied();
    let Some(route) = route.filter(UnderlayRoute::has_host_policy) else {
        return true;
    };
    let (policy, packets) = if is_outbound {
        (route.outbound, format!("VXLAN to {}", peer.remote))
    } else {
        (route.inbound, format!("VXLAN from {}", peer.remote))
    };
    match policy {
        HostPolicy::None => steps.pass(
            STEP,
            format!("no xfrm policy matches {packets}; the packet goes through {TUNNEL_NAME} because a policy matches \
                 the opposite direction"),
        ),
        HostPolicy::Selects | HostPolicy::Blocks if is_encrypted => steps.note(
            STEP,
            format!("a host xfrm policy matches {packets}; if it takes precedence over this network's encryption, the \
                 packet is dropped"),
        ),
        HostPolicy::Selects => steps.pass(
            STEP,
            format!("a host xfrm policy matches {packets} and is applied as the packet goes through {TUNNEL_NAME}; see \
                 /proc/net/xfrm_stat for drops"),
        ),
        HostPolicy::Blocks => {
            return steps.stop(
                STEP,
                format!("the host's xfrm policies block {packets}; see `ip xfrm policy` and `ip xfrm policy getdefault`"),
            );
        }
    }
    true
}
