//! Recognises the veth pairs of Docker's containers in the host's notifications.
//!
//! They are never part of the underlay. Reading that again lists all interfaces, addresses and routes, so doing it for each of
//! them would make a container's start slower with every container that runs.

use std::collections::BTreeSet;

use overlay_kernel::netlink::{Change, LinkState};

use crate::host_network::docker_ranges::BRIDGES;

#[derive(Debug)]
pub(super) struct ContainerLinks(pub(super) BTreeSet<u32>);

impl ContainerLinks {
    /// Notes a change, and returns whether it only concerns such an interface. `name` is `None` for one that is gone.
    pub(super) fn take(&mut self, change: Change, name: impl Fn(u32) -> Option<String>) -> bool {
        match change {
            Change::LinkChanged { ifindex, state } => {
                let is_known = self.0.remove(&ifindex) || state.is_new;
                is_known
                    && is_unused_or_dockers(state, &name)
                    && name(ifindex).is_none_or(|name| name.starts_with("veth"))
                    && self.0.insert(ifindex)
            }
            Change::LinkGone { ifindex } => self.0.remove(&ifindex),
            Change::AddressChanged { ifindex } | Change::Cleared { ifindex } => {
                self.0.contains(&ifindex)
            }
            Change::RouteChanged { ifindex } => ifindex.is_some_and(|it| self.0.contains(&it)),
            Change::RuleChanged | Change::NeighbourChanged { .. } => false,
            Change::Overrun => {
                self.0.clear();
                false
            }
        }
    }
}

fn is_unused_or_dockers(state: LinkState, name: impl Fn(u32) -> Option<String>) -> bool {
    let master = state.master.and_then(name);
    !state.is_up || master.is_some_and(|it| BRIDGES.contains(&it.as_str()) || it.starts_with("br-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VETH: u32 = 0;
    const NIC: u32 = 1;
    const BRIDGE: u32 = 2;
    const VRF: u32 = 3;

    fn link(ifindex: u32, is_new: bool, is_up: bool, master: Option<u32>) -> Change {
        let state = LinkState {
            is_new,
            is_up,
            master,
        };
        Change::LinkChanged { ifindex, state }
    }

    #[test]
    fn only_a_veth_that_is_down_or_on_dockers_bridge_all_its_life_is_a_containers() {
        let name = |ifindex: u32| {
            Some(["veth1", "eth1", "docker_gwbridge", "red"][ifindex as usize].to_owned())
        };
        let mut links = ContainerLinks(BTreeSet::new());
        let address = |ifindex| Change::AddressChanged { ifindex };
        for (change, expected) in [
            (link(VETH, true, false, None), true),
            (link(VETH, false, true, Some(BRIDGE)), true),
            (address(VETH), true),
            (
                Change::RouteChanged {
                    ifindex: Some(VETH),
                },
                true,
            ),
            (Change::RouteChanged { ifindex: None }, false),
            (address(BRIDGE), false),
            (link(NIC, true, false, None), false),
            (Change::Cleared { ifindex: VETH }, true),
            (Change::LinkGone { ifindex: VETH }, true),
            (address(VETH), false),
            (link(VETH, true, false, None), true),
            (link(VETH, false, true, None), false),
            (link(VETH, false, false, None), false),
            (link(VETH, true, true, Some(VRF)), false),
        ] {
            assert_eq!(links.take(change, name), expected, "{change:?}");
        }
    }
}
