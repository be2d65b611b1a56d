//! XDP for clients of published ports, if the driver of the underlay device supports it. The TC program does the same
//! work later, so nothing depends on XDP. A driver that refuses it is tried only once: each time it may stop the
//! device for a moment.

use overlay_model::{Xdp, chain};
use tracing::warn;

use super::{Datapath, Hook, OperationError, Plumbing, Program, Reconciler, Underlay, planner};

/// The configured mode, and the hook that a driver refused.
#[derive(Clone, Debug, Default)]
pub(super) struct XdpState {
    mode: Xdp,
    refused: Option<(Hook, String)>,
}

/// Which program handles clients of published ports first.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum XdpStatus {
    /// `from_underlay`, as configured or because the device is virtual.
    #[default]
    Kernel,
    /// `xdp_underlay`, at this device.
    Driver(u32),
    /// `from_underlay`, because the driver refused the other, with the reason.
    Refused(String),
}

impl<D: Datapath, U: Underlay, P: Plumbing> Reconciler<D, U, P> {
    /// Sets whether the driver handles clients of published ports.
    #[must_use]
    pub fn with_xdp(mut self, mode: Xdp) -> Self {
        self.xdp.mode = mode;
        self
    }

    /// Which program handles clients of published ports first.
    pub fn xdp_status(&self) -> XdpStatus {
        let mut hooks = self.hooks.iter();
        let attached = hooks.find(|hook| hook.program == Program::XdpUnderlay);
        match (attached, &self.xdp.refused) {
            (Some(hook), _) => XdpStatus::Driver(hook.ifindex),
            (None, Some((_, why))) => XdpStatus::Refused(why.clone()),
            (None, None) => XdpStatus::Kernel,
        }
    }

    pub(super) fn xdp_hook(&self) -> Option<Hook> {
        let hook = planner::xdp_hook(self.facts(), self.xdp.mode)?;
        let refused = self.xdp.refused.as_ref();
        refused
            .is_none_or(|(refused, _)| *refused != hook)
            .then_some(hook)
    }

    pub(super) fn disable_xdp(&mut self, hook: Hook, error: &OperationError) {
        let why = chain(error);
        warn!(
            error = why,
            "could not attach the XDP program; falling back to traffic control for published ports"
        );
        self.xdp.refused = Some((hook, why));
    }
}
