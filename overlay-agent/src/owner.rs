//! The only thread that changes tables, hooks, devices and files. All other tasks send it commands.
//!
//! Input: commands, until every sender is gone. Output: the answers to them, and [`Shared`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use ipnet::IpNet;
use overlay_api::{ApiError, types::AttachRequest};
use overlay_datapath::{
    bpf::KernelDatapath,
    control::{
        BackendCleanup, DriftReport, Expected, PortError, Reconciler, Repair, Table, planner::Plan,
    },
};
use overlay_model::{Attachment, Exact, Place, Protocol, ServiceChange, ServiceId, chain};
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, error, trace, warn};

use super::{
    addresses::{AddressRequest, NoAddress, Resting},
    amend::Amendment,
    plumbing::KernelPlumbing,
    shared::{Shared, Summary},
    store::Store,
    swarm::SwarmEvent,
    underlay::KernelUnderlay,
};

/// The reconciler over the kernel.
pub(super) type KernelReconciler = Reconciler<KernelDatapath, KernelUnderlay, KernelPlumbing>;

/// A command to the owner.
#[derive(Debug)]
pub(super) enum Command {
    /// Attach an endpoint.
    Attach(
        AttachRequest,
        Option<Membership>,
        Answer<Result<Arc<Attachment>, NoAddress>>,
    ),
    /// Reserve an address in a network: this one, or any free one of a family.
    Reserve(String, AddressRequest, Answer<Result<IpNet, NoAddress>>),
    /// Free an address that was reserved and not used.
    Release(Place),
    /// Change an endpoint that is connected, by its identifier.
    Amend(String, Amendment, Answer<Result<Arc<Attachment>, ApiError>>),
    /// Detach endpoints: by name or identifier, in one network or in all.
    Detach(
        String,
        Option<String>,
        Answer<Result<Vec<Arc<Attachment>>, ApiError>>,
    ),
    /// Apply a new plan. The next audit retries what fails.
    Follow(Plan, Answer<()>),
    /// Apply changed or removed services to the load balancer.
    Balance(Vec<ServiceChange>),
    /// Take these ports as reserved for services: Docker's swarm listens there, and publishes them for the same tasks.
    Lend(BTreeSet<(Protocol, u16)>),
    /// Forget what an earlier agent knew of other nodes: they have announced their endpoints by now.
    ForgetInherited,
    /// Apply changed routes of single addresses.
    Reroute(Vec<(Place, Option<Exact>)>),
    /// Cut off the endpoint with this address, for this reason.
    Isolate(Place, String, Answer<Option<Arc<Attachment>>>),
    /// Return what the kernel should hold.
    Expect(Answer<Option<Expected>>),
    /// Repair what an audit found suspicious.
    Repair(DriftReport, Answer<Result<Vec<Repair>, PortError>>),
    /// A device may be gone.
    LinkGone(u32),
    /// Any device may be gone.
    Sweep,
    /// The underlay may have changed.
    Refresh,
}

/// The membership of an endpoint in a service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Membership {
    /// The service.
    pub(super) service: ServiceId,
    /// Whether its container joins every network of the service.
    pub(super) follows: bool,
    /// Index of the managers' view with this state of the service.
    pub(super) index: u64,
}

/// The channel for an answer; its receiver may be gone.
pub(super) type Answer<T> = oneshot::Sender<T>;

/// The owner takes no more commands.
#[derive(Debug, thiserror::Error)]
#[error("the agent is stopping")]
pub(super) struct Stopping;

impl From<Stopping> for ApiError {
    fn from(error: Stopping) -> Self {
        Self::internal(&error)
    }
}

/// Sends a command and waits for its answer.
pub(super) async fn ask<T>(
    commands: &mpsc::Sender<Command>,
    command: impl FnOnce(Answer<T>) -> Command,
) -> Result<T, Stopping> {
    let (answer, answered) = oneshot::channel();
    let sent = commands.send(command(answer)).await;
    sent.map_err(|_closed| Stopping)?;
    answered.await.map_err(|_closed| Stopping)
}

/// Everything that only the owner changes.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) reconciler: KernelReconciler,
    pub(super) store: Store,
    /// Addresses that endpoints had until recently.
    pub(super) resting: Resting,
    pub(super) shared: Arc<Shared>,
    /// Ends flows to backends that are gone.
    pub(super) backend_end: Box<dyn BackendCleanup>,
    /// Receives which endpoints are attached and detached.
    pub(super) changes: mpsc::UnboundedSender<SwarmEvent>,
}

impl Owner {
    /// Executes commands until all senders are gone. Everything in the kernel stays then.
    pub(super) fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut next = None;
        while let Some(mut command) = next.take().or_else(|| commands.blocking_recv()) {
            if let Command::Balance(changes) = &mut command {
                next = merge_queued(changes, &mut commands);
            }
            let started = Instant::now();
            self.execute(command);
            debug!(took = ?started.elapsed(), "a command was done");
        }
    }

    fn execute(&mut self, command: Command) {
        let is_received = match command {
            Command::Attach(request, membership, answer) => {
                answer.send(self.attach(&request, membership)).is_ok()
            }
            Command::Reserve(network, requested, answer) => answer
                .send(self.reserve_address(&network, requested))
                .is_ok(),
            Command::Release(place) => {
                self.shared.directory_mut().release(place);
                true
            }
            Command::Amend(id, amendment, answer) => {
                answer.send(self.amend(&id, amendment)).is_ok()
            }
            Command::Detach(reference, network, answer) => answer
                .send(self.detach(&reference, network.as_deref()))
                .is_ok(),
            Command::Follow(plan, answer) => {
                self.follow(plan);
                answer.send(()).is_ok()
            }
            Command::Balance(changes) => {
                let written = self.reconciler.balance(&changes);
                self.finish_balancing(written);
                true
            }
            Command::Lend(ports) => {
                self.reconciler.plumbing().lend(ports);
                true
            }
            Command::ForgetInherited => {
                let written = self.reconciler.drop_unconfirmed();
                self.finish_balancing(written);
                true
            }
            Command::Reroute(moved) => {
                self.reroute(&moved);
                true
            }
            Command::Isolate(place, reason, answer) => {
                answer.send(self.isolate(place, reason)).is_ok()
            }
            Command::Expect(answer) => answer.send(self.reconciler.expected()).is_ok(),
            Command::Repair(survey, answer) => answer.send(self.repair(&survey)).is_ok(),
            Command::LinkGone(ifindex) => {
                self.link_gone(ifindex);
                true
            }
            Command::Sweep => {
                self.sweep();
                true
            }
            Command::Refresh => {
                self.refresh();
                true
            }
        };
        if !is_received {
            debug!("nobody waited for the answer");
        }
    }

    /// Reports that an endpoint was attached or detached. Without a receiver the event is dropped.
    pub(super) fn notify(&self, change: SwarmEvent) {
        if self.changes.send(change).is_err() {
            trace!("nobody follows the endpoints");
        }
    }

    fn follow(&mut self, plan: Plan) {
        let desired = Arc::new(plan.desired);
        self.shared.set_desired(Arc::clone(&desired));
        let directory = self.shared.directory();
        let followed = self
            .reconciler
            .follow(desired, plan.exact, directory.iter());
        drop(directory);
        match followed {
            Ok(changes) => debug!(changes, "followed the cluster"),
            Err(error) => {
                error!(
                    error = chain(&error),
                    "could not follow the cluster; the next audit tries again"
                );
            }
        }
        self.publish();
    }

    fn finish_balancing(&mut self, written: Result<usize, PortError>) {
        match written {
            Ok(changes) => trace!(changes, "followed services"),
            Err(error) => {
                error!(
                    error = chain(&error),
                    "could not follow services; the next audit tries again"
                );
            }
        }
        self.end_flows();
        let mut summary = self.shared.summary_mut();
        self.publish_omissions(&mut summary);
        if let Some(tables) = self.reconciler.tables() {
            for table in [
                Table::Backend,
                Table::Ring,
                Table::Client,
                Table::Port,
                Table::PortRange,
                Table::Vip,
            ] {
                summary.entries.insert(table, tables.len(table));
            }
        }
    }

    /// Ends the flows and sockets of backends that are gone from the tables.
    pub(super) fn end_flows(&mut self) {
        let ended = self.reconciler.take_removed_backends();
        if !ended.is_empty() {
            self.backend_end.ended(&ended);
        }
    }

    fn reroute(&mut self, moved: &[(Place, Option<Exact>)]) {
        match self.reconciler.reroute(moved) {
            Ok(changes) => trace!(changes, "followed single addresses"),
            Err(error) => {
                error!(
                    error = chain(&error),
                    "could not follow addresses of other nodes; the next audit tries again"
                );
            }
        }
        let tables = self.reconciler.tables();
        let routes = tables.map_or(0, |tables| tables.len(Table::Route));
        self.shared
            .summary_mut()
            .entries
            .insert(Table::Route, routes);
    }

    /// Cuts off an endpoint and saves the reason; `None` if there is no such endpoint.
    fn isolate(&mut self, place: Place, reason: String) -> Option<Arc<Attachment>> {
        let present = self.shared.directory().at(place).cloned()?;
        let attachment = Arc::new(Attachment {
            conflict: Some(reason),
            ..(*present).clone()
        });
        if let Err(error) = self.reconciler.isolate(&attachment) {
            warn!(
                error = chain(&error),
                endpoint = attachment.name,
                "not cut off wholly; the next audit does it"
            );
        }
        if let Err(error) = self.store.save(&attachment) {
            warn!(
                error = chain(&error),
                endpoint = attachment.name,
                "that it is cut off could not be kept"
            );
        }
        self.shared.directory_mut().insert(Arc::clone(&attachment));
        Some(attachment)
    }

    /// Publishes what the tables hold now.
    pub(super) fn publish(&self) {
        let mut summary = self.shared.summary_mut();
        summary.tunnel = self.reconciler.tunnel();
        summary.inner_mtu = self.reconciler.inner_mtu(false);
        summary.encrypted_mtu = self.reconciler.inner_mtu(true);
        summary.transit_pools = self.reconciler.transit_pools();
        summary.gateway_error = self.reconciler.gateway_error().map(str::to_owned);
        summary.early = self.reconciler.xdp_status();
        self.publish_omissions(&mut summary);
        if let Some(tables) = self.reconciler.tables() {
            summary.follow(
                tables,
                self.reconciler.underlay_routes(),
                self.shared.settings.encap,
            );
        }
    }

    /// Publishes what of the services this node leaves out.
    fn publish_omissions(&self, summary: &mut Summary) {
        let refused = self.reconciler.refused_ports();
        summary.refused_ports = refused.map(|(_, reason)| reason.to_owned()).collect();
        summary.entries_without_room = self.reconciler.entries_without_room();
    }
}

/// Merges the changes of services that come next in the queue, so that each service is written once. Returns the command
/// after them.
fn merge_queued(
    changes: &mut Vec<ServiceChange>,
    queue: &mut mpsc::Receiver<Command>,
) -> Option<Command> {
    let mut latest: BTreeMap<_, _> = changes.drain(..).collect();
    let mut next = None;
    for _ in 0..queue.len() {
        match queue.try_recv().ok() {
            Some(Command::Balance(later)) => latest.extend(later),
            other => {
                next = other;
                break;
            }
        }
    }
    changes.extend(latest);
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_changes_of_services_are_merged_up_to_the_next_other_command() {
        let removed = |number| (ServiceId::from_random(number), None);
        let (commands, mut queue) = mpsc::channel(4);
        for command in [
            Command::Balance(vec![removed(1), removed(2)]),
            Command::Sweep,
            Command::Balance(vec![removed(3)]),
        ] {
            commands.try_send(command).unwrap();
        }
        let mut changes = vec![removed(1)];

        let next = merge_queued(&mut changes, &mut queue);

        assert_eq!(changes, [removed(1), removed(2)]);
        assert!(matches!(next, Some(Command::Sweep)));
        assert_eq!(queue.len(), 1);
    }
}
