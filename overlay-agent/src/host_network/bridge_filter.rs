//! Whether `br_netfilter` shows the frames of a bridge to the host's firewall. That happens before the programs at the bridge see them.

use std::{fs, path::Path};

use overlay_kernel::netlink::{Error, Socket};

/// The name of such a bridge, if the interface is one, or is a VLAN or macvlan device above one.
pub(crate) fn filtering_bridge(socket: &mut Socket, ifindex: u32) -> Result<Option<String>, Error> {
    let link = socket.link_by_index(ifindex)?;
    match (link.kind.as_deref(), link.peer_ifindex) {
        (Some("bridge"), _) => Ok(is_filtering(&link.name).then_some(link.name)),
        (Some("vlan" | "macvlan" | "ipvlan"), Some(lower)) if link.peer_namespace_id.is_none() => {
            filtering_bridge(socket, lower)
        }
        _ => Ok(None),
    }
}

/// The sysctls only exist while the module is loaded. Each bridge can also opt in by itself.
fn is_filtering(bridge: &str) -> bool {
    let is_on = |path: &Path| Some(fs::read_to_string(path).ok()?.trim() == "1");
    let own = Path::new("/sys/class/net").join(bridge).join("bridge");
    ["iptables", "ip6tables"].into_iter().any(|family| {
        let for_all = Path::new("/proc/sys/net/bridge").join(format!("bridge-nf-call-{family}"));
        let for_this = || is_on(&own.join(format!("nf_call_{family}"))) == Some(true);
        is_on(&for_all).is_some_and(|for_all| for_all || for_this())
    })
}
