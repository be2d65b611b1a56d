//! Recognises the notifications that containers cause when they start and end.
//!
//! These change neither the underlay nor a decision in the flow cache. Reading the underlay again lists all interfaces, addresses
//! and routes, so doing it for each of them would make a container's start slower with every container that runs.

use std::collections::{BTreeMap, BTreeSet};

use nix::net::if_::if_nametoindex;
use overlay_kernel::netlink::{Change, LinkState};

use crate::host_network::{
    bridge_port_indices, docker_gateway,
    docker_ranges::{self, BRIDGES},
    is_our_name,
};

#[derive(Debug, Default)]
pub(super) struct ContainerLinks {
    /// The ends of Docker's veth pairs.
    veths: BTreeSet<u32>,
    /// The agent's own devices, as far as they have been announced.
    ours: BTreeSet<u32>,
    /// What Docker's bridges have announced last. A bridge announces its features again for each port that comes or goes.
    bridges: BTreeMap<u32, LinkState>,
    /// All ports of Docker's gateway.
    gateway_ports: BTreeSet<u32>,
}

impl ContainerLinks {
    /// Lists the ports of Docker's gateway.
    pub(super) fn read() -> Self {
        let ports = docker_ranges::ports(docker_gateway::NAME);
        Self {
            veths: bridge_port_indices().collect(),
            gateway_ports: ports.flat_map(|it| if_nametoindex(it.as_str())).collect(),
            ..Self::default()
        }
    }

    pub(super) fn count_gateway_ports(&self) -> usize {
        self.gateway_ports.len()
    }

    /// Notes a change, and returns whether it only concerns containers. `name` looks up another interface.
    pub(super) fn take(&mut self, change: &Change, name: impl Fn(u32) -> Option<String>) -> bool {
        match *change {
            Change::LinkChanged { ifindex, ref state } => self.take_link(ifindex, state, name),
            Change::LinkGone { ifindex } => {
                self.bridges.remove(&ifindex);
                self.gateway_ports.remove(&ifindex);
                self.veths.remove(&ifindex) || self.ours.remove(&ifindex)
            }
            Change::AddressChanged { ifindex } | Change::Cleared { ifindex } => {
                self.veths.contains(&ifindex)
            }
            Change::RouteChanged { ifindex } => ifindex.is_some_and(|it| self.veths.contains(&it)),
            Change::RuleChanged | Change::NeighbourChanged { .. } => false,
            Change::Overrun => {
                *self = Self::read();
                false
            }
        }
    }

    fn take_link(
        &mut self,
        ifindex: u32,
        state: &LinkState,
        name: impl Fn(u32) -> Option<String>,
    ) -> bool {
        let was_veth = self.veths.remove(&ifindex);
        let of_bridge = self.bridges.remove(&ifindex);
        self.ours.remove(&ifindex);
        self.gateway_ports.remove(&ifindex);
        if is_our_name(&state.name) {
            return self.ours.insert(ifindex);
        }
        if is_dockers_bridge(&state.name) {
            self.bridges.insert(ifindex, state.clone());
            return of_bridge.as_ref() == Some(state);
        }
        let master = state.master.and_then(name).unwrap_or_default();
        if master == docker_gateway::NAME {
            self.gateway_ports.insert(ifindex);
        }
        (was_veth || state.is_new)
            && (!state.is_up || is_dockers_bridge(&master))
            && state.name.starts_with("veth")
            && self.veths.insert(ifindex)
    }
}

fn is_dockers_bridge(name: &str) -> bool {
    BRIDGES.contains(&name) || name.starts_with("br-")
}

#[cfg(test)]
mod tests {
    use super::*;

    const VETH: u32 = 0;
    const NIC: u32 = 1;
    const BRIDGE: u32 = 2;
    const VRF: u32 = 3;
    const OURS: u32 = 4;

    fn link(ifindex: u32, is_new: bool, is_up: bool, master: Option<u32>) -> Change {
        let state = LinkState {
            name: name(ifindex).unwrap(),
            is_new,
            is_up,
            master,
            ..LinkState::default()
        };
        Change::LinkChanged { ifindex, state }
    }

    fn name(ifindex: u32) -> Option<String> {
        let names = ["veth1", "eth1", "docker_gwbridge", "red", "ovl-headroom"];
        names.get(ifindex as usize).map(|name| (*name).to_owned())
    }

    #[test]
    fn only_dockers_bridges_may_repeat_themselves_unnoticed() {
        let mut links = ContainerLinks::default();
        let with_mtu = || Change::LinkChanged {
            ifindex: BRIDGE,
            state: LinkState {
                name: name(BRIDGE).unwrap(),
                mtu: Some(1400),
                ..LinkState::default()
            },
        };
        for (change, expected) in [
            (link(BRIDGE, false, true, None), false),
            (link(BRIDGE, false, true, None), true),
            (link(BRIDGE, false, false, None), false),
            (with_mtu(), false),
            (with_mtu(), true),
            (Change::LinkGone { ifindex: BRIDGE }, false),
            (with_mtu(), false),
            // Its offloads may have changed.
            (link(NIC, false, true, None), false),
            (link(NIC, false, true, None), false),
        ] {
            assert_eq!(links.take(&change, name), expected, "{change:?}");
        }
    }

    #[test]
    fn a_device_is_recognised_although_it_has_gone_meanwhile() {
        let mut links = ContainerLinks::default();
        let gone = |_| None;

        assert!(links.take(&link(OURS, true, false, None), name));
        assert!(!links.take(&Change::AddressChanged { ifindex: OURS }, name));
        assert!(links.take(&link(OURS, false, false, None), gone));
        assert!(links.take(&Change::LinkGone { ifindex: OURS }, gone));
        assert!(links.take(&link(VETH, true, false, None), gone));
        assert!(!links.take(&link(NIC, false, false, None), gone));
    }

    #[test]
    fn all_ports_of_dockers_gateway_are_counted() {
        let mut links = ContainerLinks::default();
        for (change, expected) in [
            (link(VETH, true, false, None), 0),
            (link(VETH, false, false, Some(BRIDGE)), 1),
            (link(VETH, false, true, Some(BRIDGE)), 1),
            (link(BRIDGE, false, true, Some(BRIDGE)), 1),
            (link(NIC, false, true, Some(BRIDGE)), 2),
            (link(NIC, false, true, Some(VRF)), 1),
            (Change::LinkGone { ifindex: VETH }, 0),
        ] {
            links.take(&change, name);
            assert_eq!(links.count_gateway_ports(), expected, "{change:?}");
        }
    }

    #[test]
    fn only_a_veth_that_is_down_or_on_dockers_bridge_all_its_life_is_a_containers() {
        let mut links = ContainerLinks::default();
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
            assert_eq!(links.take(&change, name), expected, "{change:?}");
        }
    }
}
