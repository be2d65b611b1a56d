//! Reacts to external changes: drift, removed interfaces and changes in the underlay.

use std::collections::BTreeSet;

use overlay_datapath::control::{
    Action, DriftKind, DriftReport, OperationError, OperationErrorKind, Repair,
};
use overlay_model::{Attachment, chain};
use tracing::{error, info, warn};

use super::Owner;
use crate::{clock::unix_time, plumbing::lro};

/// Devices that another program may have damaged, such as a network manager.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// They may be down.
    pub(crate) changed: BTreeSet<u32>,
    /// They are gone, or have lost an address or a route.
    pub(crate) cleared: BTreeSet<u32>,
}

impl Owner {
    pub(super) fn check_devices(&mut self, suspects: &Suspects) {
        let mut cleared = suspects.cleared.iter();
        let is_damaged = cleared.any(|ifindex| self.reconciler.is_own_device(*ifindex))
            || suspects.changed.iter().any(|ifindex| {
                let is_ours = self.reconciler.is_own_device(*ifindex)
                    || self.shared.directory().by_ifindex(*ifindex).is_some();
                is_ours && self.reconciler.plumbing().is_down(*ifindex)
            });
        if is_damaged && let Err(error) = self.repair(&DriftReport::default()) {
            error!(
                error = chain(&error),
                "could not repair the agent's interfaces; will retry at the next audit"
            );
        }
    }

    pub(crate) fn repair(&mut self, drift: &DriftReport) -> Result<Vec<Repair>, OperationError> {
        let repaired = self.try_repair(drift);
        let has_failed = repaired.is_err() || self.lacks_device();
        self.shared.failed_repairs.send_modify(|count| {
            *count = if has_failed {
                count.saturating_add(1)
            } else {
                0
            };
        });
        repaired
    }

    /// Whether the gateway or the DNS server's pair could not be set up. A repair goes on without them.
    fn lacks_device(&self) -> bool {
        match self.reconciler.gateway() {
            Some(gateway) => gateway.dns.is_none() && self.shared.dns_namespace.is_some(),
            None => self.reconciler.gateway_error().is_some(),
        }
    }

    fn try_repair(&mut self, drift: &DriftReport) -> Result<Vec<Repair>, OperationError> {
        let mut repairs = self.forget_gone()?;
        repairs.extend(self.set_ends_up()?);
        self.retry_reply_routes();
        self.relocate_pools()?;
        let directory = self.shared.directory();
        let repaired = self.reconciler.repair(drift, directory.iter());
        drop(directory);
        self.end_flows();
        self.update_summary();
        repairs.extend(repaired?);
        self.count(&repairs);
        for repair in &repairs {
            warn!(kind = ?repair.kind, object = repair.object, action = ?repair.action, "repaired");
        }
        Ok(repairs)
    }

    /// Assigns new transit addresses to endpoints if another route on the host conflicts with their pool.
    fn relocate_pools(&mut self) -> Result<(), OperationError> {
        let relocated = self
            .reconciler
            .plumbing()
            .relocate_pools()
            .map_err(|error| {
                OperationError::new(
                    "check",
                    "the host's routes",
                    OperationErrorKind::Other,
                    error,
                )
            })?;
        let pools = relocated.unwrap_or_default();
        if pools != self.reconciler.transit_pools() {
            let directory = self.shared.directory();
            self.reconciler.move_transit(pools, directory.iter())?;
        }
        Ok(())
    }

    fn count(&self, repairs: &[Repair]) {
        let now = unix_time();
        let audit = &mut self.shared.summary_mut().audit;
        audit.runs += 1;
        audit.last_unix_s = Some(now.as_secs());
        audit.last_repaired = repairs.len() as u64;
        audit.repaired_total += repairs.len() as u64;
    }

    /// Removes every endpoint whose interface is gone.
    fn forget_gone(&mut self) -> Result<Vec<Repair>, OperationError> {
        let ends = self.reconciler.plumbing().host_ends()?;
        let mut gone = self.shared.directory().host_ends();
        for end in ends {
            gone.remove(&end.ifindex);
        }
        let mut repairs = Vec::new();
        for ifindex in gone {
            let Some(attachment) = self.shared.directory().by_ifindex(ifindex).cloned() else {
                continue;
            };
            self.forget(&attachment);
            repairs.push(Repair {
                kind: DriftKind::Endpoint,
                object: format!("{} in {}", attachment.name, attachment.network),
                action: Action::Removed,
            });
        }
        Ok(repairs)
    }

    /// Brings up host ends that were set down.
    fn set_ends_up(&mut self) -> Result<Vec<Repair>, OperationError> {
        let ends = self.reconciler.plumbing().host_ends()?;
        let mut repairs = Vec::new();
        for end in ends.iter().filter(|end| !end.is_up) {
            let Some(attachment) = self.shared.directory().by_ifindex(end.ifindex).cloned() else {
                continue;
            };
            match self.reconciler.plumbing().set_up(end) {
                Ok(()) => repairs.push(Repair {
                    kind: DriftKind::Endpoint,
                    object: format!("{} in {}", attachment.name, attachment.network),
                    action: Action::Changed,
                }),
                Err(error) if error.kind == OperationErrorKind::Gone => {}
                Err(error) => return Err(error),
            }
        }
        Ok(repairs)
    }

    pub(super) fn link_gone(&mut self, ifindex: u32) {
        let Some(attachment) = self.shared.directory().by_ifindex(ifindex).cloned() else {
            return;
        };
        let end = self.reconciler.plumbing().host_end(ifindex);
        let is_there = end.map_or(true, |end| {
            end.is_some_and(|end| end.name == attachment.host_interface)
        });
        if !is_there {
            info!(
                endpoint = attachment.name,
                network = attachment.network,
                "removing an endpoint whose namespace or interface is gone"
            );
            self.forget(&attachment);
        }
    }

    /// Removes an endpoint whose interface is gone. The next audit retries what fails.
    fn forget(&mut self, attachment: &Attachment) {
        if let Err(error) = self.disconnect(attachment) {
            error!(
                error = chain(&error),
                endpoint = attachment.name,
                "could not fully remove the endpoint"
            );
        }
    }

    pub(crate) fn follow_firewall(&mut self) {
        report_firewall(self.reconciler.follow_firewall());
        self.update_summary();
    }

    pub(super) fn follow_ports(&mut self) {
        report_firewall(self.reconciler.follow_ports());
    }

    pub(super) fn sweep(&mut self) {
        if let Err(error) = self.forget_gone() {
            error!(
                error = chain(&error),
                "could not check for stale endpoints; will retry at the next audit"
            );
        }
    }

    pub(super) fn refresh(&mut self) {
        lro::disable();
        match self
            .relocate_pools()
            .and_then(|()| self.reconciler.refresh())
        {
            Ok(0) => {}
            Ok(changes) => info!(changes, "applied an underlay change"),
            Err(error) => {
                error!(
                    error = chain(&error),
                    "could not apply an underlay change; will retry at the next audit"
                );
            }
        }
        self.update_summary();
    }
}

fn report_firewall(followed: Result<(), OperationError>) {
    if let Err(error) = followed {
        error!(
            error = chain(&error),
            "could not update the forwarding rules; will retry at the next audit"
        );
    }
}
