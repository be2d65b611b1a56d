//! XDP for clients of published ports, at the cards whose drivers support it. The TC program does the same work later, so
//! nothing depends on XDP. A driver that refuses it is tried only once: each time it may stop the device for a moment.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::{Xdp, chain};
use tracing::warn;

use super::{Datapath, Hook, HostNetwork, OperationError, Program, Reconciler, Underlay, planner};

#[derive(Clone, Debug, Default)]
pub(super) struct XdpState {
    mode: Xdp,
    /// The reason of each driver that has refused the program, by its device.
    refused: BTreeMap<u32, String>,
    /// The devices that send redirected frames. Most drivers only do that while they have a program themselves.
    outputs: BTreeSet<u32>,
}

/// Where XDP handles clients of published ports. `from_underlay` handles all others.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct XdpStatus {
    /// The devices at which it forwards clients.
    pub serving: Vec<u32>,
    /// Those at which it is attached, but cannot send through the device that leads to the other nodes.
    pub stranded: Vec<u32>,
    /// Those whose drivers have refused it, with the reasons.
    pub refused: BTreeMap<u32, String>,
}

impl XdpStatus {
    pub fn is_used(&self) -> bool {
        !self.serving.is_empty()
    }
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Sets whether the drivers handle clients of published ports.
    #[must_use]
    pub fn with_xdp(mut self, mode: Xdp) -> Self {
        self.xdp.mode = mode;
        self
    }

    pub fn xdp_status(&self) -> XdpStatus {
        let (may_redirect, to_peers) = (self.may_redirect(), self.devices_to_peers());
        let (serving, stranded) = self
            .xdp_devices()
            .partition(|ifindex| may_redirect || to_peers.contains(ifindex));
        XdpStatus {
            serving,
            stranded,
            refused: self.xdp.refused.clone(),
        }
    }

    fn xdp_devices(&self) -> impl Iterator<Item = u32> {
        let program = Program::XdpUnderlay;
        let [first, last] = [0, u32::MAX].map(|ifindex| Hook { program, ifindex });
        self.hooks.range(first..=last).map(|hook| hook.ifindex)
    }

    fn devices_to_peers(&self) -> BTreeSet<u32> {
        let routes = self.underlay_routes.values().filter(|it| it.is_ethernet);
        routes.map(|route| route.ifindex).collect()
    }

    /// Whether a frame may be redirected to any peer's device. One that a driver does not take would be lost uncounted.
    pub(super) fn may_redirect(&self) -> bool {
        self.xdp_devices().next().is_some() && self.devices_to_peers().is_subset(&self.xdp.outputs)
    }

    pub(super) fn follow_xdp_outputs(&mut self) -> Result<(), OperationError> {
        let mut outputs: BTreeSet<u32> = self.xdp_devices().collect();
        outputs.retain(|ifindex| self.underlay.takes_xdp_frames(*ifindex));
        self.xdp.outputs = outputs;
        self.write_node()
    }

    pub(super) fn xdp_hooks(&self) -> BTreeSet<Hook> {
        let mut hooks = planner::xdp_hooks(self.facts(), self.xdp.mode);
        hooks.retain(|hook| !self.xdp.refused.contains_key(&hook.ifindex));
        hooks
    }

    pub(super) fn disable_xdp(&mut self, hook: Hook, error: &OperationError) {
        let why = chain(error);
        warn!(
            error = why,
            "could not attach the XDP program; falling back to traffic control for published ports"
        );
        self.xdp.refused.insert(hook.ifindex, why);
    }
}
