//! Reacts to external changes: drift, removed interfaces and changes in the underlay.

use std::{collections::BTreeSet, error::Error, sync::Arc};

use overlay_config::Settings;
use overlay_datapath::control::{
    Action, DriftKind, DriftReport, OperationError, OperationErrorKind, Repair,
    planner::probes::ProbeEndpoint,
};
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, chain};
use tracing::{info, warn};

use super::{KernelReconciler, Owner, edge::FORWARDING};
use crate::{
    clock::unix_time,
    host_network::{PoolUsers, firewall::has_docker_run, front, gateway_port, lro},
    problems::{Kind, Problem, RETRYING},
};

/// Devices that another program may have damaged, such as a network manager.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// They may be down.
    pub(crate) changed: BTreeSet<u32>,
    /// They are gone, or have lost an address or a route.
    pub(crate) cleared: BTreeSet<u32>,
}

pub(super) const NO_PROBES: &str = "could not set up path probes";

/// Containers work without these endpoints. `doctor` then says that the paths are not tested.
pub(super) fn ensure_probes(
    reconciler: &mut KernelReconciler,
    namespace: Option<&Arc<Namespace>>,
    settings: &Settings,
) -> Vec<ProbeEndpoint> {
    let this = settings.advertised(reconciler.desired().this);
    let ensured = namespace.map(|it| reconciler.host_network().ensure_probes(it, this));
    let ensured = ensured.unwrap_or(Ok(Vec::new()));
    ensured
        .inspect_err(|error| warn!(error = chain(error), "{NO_PROBES}"))
        .unwrap_or_default()
}

impl Owner {
    pub(super) fn check_devices(&mut self, suspects: &Suspects) {
        let mut cleared = suspects.cleared.iter();
        let is_damaged = cleared.any(|ifindex| self.reconciler.is_own_device(*ifindex))
            || suspects.changed.iter().any(|ifindex| {
                let is_ours = self.reconciler.is_own_device(*ifindex)
                    || self.shared.directory().by_ifindex(*ifindex).is_some();
                is_ours && self.reconciler.host_network().is_down(*ifindex)
            });
        if is_damaged {
            self.repair_now();
        }
    }

    /// Lists what could not be done, and has a repair try it again soon.
    pub(super) fn note_failure(&self, what: &str, error: &(dyn Error + 'static)) {
        self.note_problem(
            Kind::DataPlane,
            what,
            Problem::new(format!("{what}: {}", chain(error)), RETRYING),
        );
    }

    pub(super) fn note_problem(&self, kind: Kind, object: &str, problem: Problem) {
        let problems = &self.shared.problems;
        let is_new = problems.of(kind, object).is_empty();
        problems.report(kind, object, [problem]);
        if is_new {
            self.shared.failed_repairs.send_replace(1);
        }
    }

    /// Repairs without a comparison of the tables.
    pub(crate) fn repair_now(&mut self) {
        // A failure is in the list of problems.
        drop(self.repair(&DriftReport::default()));
    }

    pub(crate) fn repair(&mut self, drift: &DriftReport) -> Result<Vec<Repair>, OperationError> {
        let repaired = self.try_repair(drift);
        match &repaired {
            Ok(_) => {
                let failures = self.shared.problems.objects(Kind::DataPlane);
                for what in failures.iter().filter(|what| *what != FORWARDING) {
                    self.shared.problems.resolve(Kind::DataPlane, what);
                }
            }
            Err(error) => {
                let problem = Problem::new(
                    format!("could not repair the data plane: {}", chain(error)),
                    RETRYING,
                );
                self.shared.problems.set(Kind::DataPlane, vec![problem]);
            }
        }
        let remains = |kind| !self.shared.problems.objects(kind).is_empty();
        let has_failed = [Kind::DataPlane, Kind::Routes, Kind::File]
            .into_iter()
            .any(remains)
            || self.lacks_device();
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
        self.retry_files();
        // This lists all routes. Notifications report their changes, so only a failure is left to an audit.
        if !self.shared.problems.objects(Kind::DataPlane).is_empty() {
            self.follow_routes()?;
        }
        let namespace = self.shared.probe_namespace.as_ref();
        let probes = ensure_probes(&mut self.reconciler, namespace, &self.shared.settings);
        if self.reconciler.set_probes(&probes) {
            self.reconciler.sync(self.shared.directory().iter())?;
        }
        self.shared.summary_mut().has_probes = !probes.is_empty();
        let directory = self.shared.directory();
        let repaired = self.reconciler.repair(drift, directory.iter());
        drop(directory);
        self.end_flows();
        self.update_summary();
        repairs.extend(repaired?);
        self.count(&repairs);
        Ok(repairs)
    }

    /// The pools stay once they have an endpoint. So before the first one, they follow a bridge of Docker's even if its notification is
    /// still under way.
    pub(crate) fn settle_pools(&mut self) {
        let is_unused = self.shared.directory().len() == 0;
        if is_unused && has_docker_run() {
            self.refresh();
        }
    }

    /// Assigns new transit addresses to endpoints if their pool has moved, and keeps the
    /// pools reachable.
    fn follow_routes(&mut self) -> Result<(), OperationError> {
        let users = PoolUsers {
            has_endpoints: self.shared.directory().len() != 0,
            has_ports: !self.reconciler.forwarded().ports.is_empty(),
        };
        let relocated = self
            .reconciler
            .host_network()
            .relocate_pools(users)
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
            let addresses = pools.iter().collect::<Vec<_>>();
            info!(pools = ?addresses, front = %front(pools, true), "updating the gateway's addresses");
            let directory = self.shared.directory();
            self.reconciler.move_transit(pools, directory.iter())?;
        }
        if let Some(gateway) = self.reconciler.gateway() {
            self.reconciler
                .host_network()
                .follow_routing_rules(gateway, pools)?;
        }
        Ok(())
    }

    fn count(&mut self, repairs: &[Repair]) {
        for repair in repairs {
            warn!(kind = ?repair.kind, object = repair.object, action = ?repair.action, "repaired");
        }
        if repairs.iter().any(|repair| repair.kind == DriftKind::Rules) {
            // Clients that came meanwhile were not translated.
            self.stale.note_all();
        }
        let now = unix_time();
        let audit = &mut self.shared.summary_mut().audit;
        audit.runs += 1;
        audit.last_unix_s = Some(now.as_secs());
        audit.last_repaired = repairs.len() as u64;
        audit.repaired_total += repairs.len() as u64;
    }

    /// Removes every endpoint whose interface is gone.
    fn forget_gone(&mut self) -> Result<Vec<Repair>, OperationError> {
        let ends = self.reconciler.host_network().host_ends()?;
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
        let ends = self.reconciler.host_network().host_ends()?;
        let mut repairs = Vec::new();
        for end in ends.iter().filter(|end| !end.is_up) {
            let Some(attachment) = self.shared.directory().by_ifindex(end.ifindex).cloned() else {
                continue;
            };
            match self.reconciler.host_network().set_up(end) {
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
        let end = self.reconciler.host_network().host_end(ifindex);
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
            self.note_failure(
                &format!("could not fully remove endpoint {}", attachment.name),
                &error,
            );
        }
    }

    /// Restores the gateway's rules, and adapts them to the host's.
    pub(crate) fn follow_firewall(&mut self) {
        // No notification tells of the sandbox's address.
        let pools = self.reconciler.transit_pools();
        if pools.are_on_bridge()
            && gateway_port::sandbox().is_some_and(|it| Some(it) != pools.sandbox())
        {
            self.refresh();
        }
        self.reconciler.host_network().forget_firewall();
        let mut repairs = Vec::new();
        if self.reconciler.repair_gateway(&mut repairs).is_err() || self.lacks_device() {
            // That lists the failure, and has it tried again.
            self.repair_now();
        } else if !repairs.is_empty() {
            self.count(&repairs);
        }
        self.update_summary();
    }

    pub(super) fn sweep(&mut self) {
        if let Err(error) = self.forget_gone() {
            self.note_failure("could not check for stale endpoints", &error);
        }
    }

    pub(super) fn refresh(&mut self) {
        lro::disable();
        match self
            .follow_routes()
            .and_then(|()| self.reconciler.refresh())
        {
            Ok(0) => {}
            Ok(changes) => info!(changes, "applied an underlay change"),
            Err(error) => {
                self.note_failure("could not apply an underlay change", &error);
            }
        }
        self.update_summary();
    }
}
