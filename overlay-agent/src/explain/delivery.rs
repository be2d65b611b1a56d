//! The last step of both directions: delivery to a container of this node.

use overlay_kernel::netlink::Socket;
use overlay_model::EndpointEntry;

use super::steps::Steps;

/// Checks an endpoint's interface; returns whether the packet is delivered. `prefix` starts the detail if it is.
pub(super) fn explain(entry: &EndpointEntry, prefix: &str, steps: &mut Steps) -> bool {
    let link = Socket::open().and_then(|mut socket| socket.link_by_index(entry.ifindex));
    match link {
        Ok(link) if link.is_up() && link.has_carrier => {
            steps.pass(
                "delivery",
                format!("{prefix} {} to {}", link.name, entry.mac),
            );
            true
        }
        Ok(link) => steps.stop(
            "delivery",
            format!(
                "one end of {} is down; bring the interface up in the container",
                link.name
            ),
        ),
        Err(_gone) => steps.stop(
            "delivery",
            format!(
                "interface {} no longer exists; run `overlay repair` to remove the endpoint",
                entry.ifindex
            ),
        ),
    }
}
