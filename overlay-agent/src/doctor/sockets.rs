//! Load balancing at sockets, and terminating sockets.

use overlay_api::{advice::check_log, types::Check};
use overlay_kernel::netlink::SocketDiagnosis;
use overlay_model::count;

use super::{chain, ok, warn};
use crate::shared::Shared;

/// Whether services are balanced once for each socket.
pub(super) fn balancing(shared: &Shared) -> Check {
    const NAME: &str = "socket balancing";
    if !shared.settings.services.socket_lb {
        return ok(
            NAME,
            "disabled (services.socket_lb): using per-packet load balancing instead",
        );
    }
    if !shared.balances_sockets() {
        return warn(
            NAME,
            "not supported by this kernel: using per-packet load balancing instead, and 127.0.0.11 is unreachable",
            "see the `kernel` check above for the missing features",
        );
    }
    let directory = shared.directory();
    let unknown = directory
        .iter()
        .filter(|attachment| attachment.cookie.is_none() && !attachment.is_unmoved())
        .count();
    if unknown > 0 {
        return warn(
            NAME,
            format!(
                "enabled, but could not identify the network namespace of {}",
                count(unknown as u64, "endpoint")
            ),
            "detach and reattach the affected endpoints",
        );
    }
    if shared.settings.services.container_sockets {
        return ok(NAME, "enabled");
    }
    ok(
        NAME,
        "enabled for published ports; virtual IPs use per-packet load balancing",
    )
}

/// Whether sockets whose task is gone can be terminated.
pub(super) fn termination() -> Check {
    const NAME: &str = "ending sockets";
    match SocketDiagnosis::open().and_then(|mut diagnosis| diagnosis.can_end()) {
        Ok(true) => ok(
            NAME,
            "this kernel can close sockets that are connected to a stopped task",
        ),
        Ok(false) => warn(
            NAME,
            "not supported by this kernel: a client of a stopped task waits until its own timeout expires",
            "use a kernel built with CONFIG_INET_DIAG_DESTROY",
        ),
        Err(error) => warn(NAME, chain(&error), check_log()),
    }
}
