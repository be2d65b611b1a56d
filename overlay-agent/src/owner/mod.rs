//! The owner: the only thread that changes eBPF maps, hooks, devices and endpoint files. All other tasks send it
//! commands and read the result from [`Shared`]. It exits when all command senders are dropped.

pub(crate) mod addresses;
mod allocation;
mod amend;
mod bridge_port;
mod connection;
mod edge;
mod error;
mod gateway_choice;
mod gateway_record;
mod interface;
mod open_connections;
mod policies;
mod ports;
mod repair;
mod replies;
mod rules_in_force;
mod stale;
mod start;
mod store;
mod teardown;
mod unguarded;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_datapath::{
    bpf::{Deadline, KernelDatapath, forget_logged_flows, renew_deadline},
    control::{
        BackendCleanup, Captures, Expected, OperationError, Reconciler,
        planner::{Plan, RemoteListeners},
        policy::IdentityChanges,
    },
};
use overlay_model::{Attachment, Desired, Exact, OverlayAddress, Protocol, ServiceChange, Vni};
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, trace, warn};

use self::{addresses::Cooldown, replies::UdpReplies};
pub(crate) use self::{
    allocation::Allocation,
    amend::{Amendment, published_addresses},
    connection::find,
    error::DataPlaneError,
    gateway_record::GatewayRecord,
    interface::open_namespace,
    repair::Suspects,
    rules_in_force::RulesInForce,
    start::{Listeners, datapath_config, start},
    store::Store,
    teardown::{
        remove_datapath, remove_endpoints, remove_from_kernel, remove_records, remove_xfrm,
    },
    unguarded::close_unguarded,
};
use crate::{
    host_network::{KernelHostNetwork, KernelUnderlay},
    shared::{Shared, Summary},
};

type KernelReconciler = Reconciler<KernelDatapath, KernelUnderlay, KernelHostNetwork>;

/// What the swarm and the kernel report is plain data, which the owner can merge and tests can observe. Everything else
/// is a [`call`].
#[derive(Debug)]
pub(crate) enum Command {
    Call(Call),
    /// Apply a new plan. The next audit retries what fails.
    Apply(Plan, Answer<()>),
    /// Apply changed or removed services to the load balancer.
    Balance(Vec<ServiceChange>),
    /// Refuse connections to the addresses of ended tasks until then.
    RefuseUntil(Instant),
    /// Treat these ports as reserved for services: Docker's swarm listens on them and publishes them for the same
    /// tasks.
    SharePortsWithDocker(BTreeSet<(Protocol, u16)>),
    /// Drop the entries for other nodes that were inherited from a previous agent: those nodes have announced their
    /// endpoints by now.
    ForgetInherited(Awaited),
    /// Apply the changed names and rules of services and of other nodes' endpoints.
    Identify(IdentityChanges),
    /// Apply changed routes of single addresses.
    Reroute(Vec<(OverlayAddress, Option<Exact>)>),
    /// Isolate the endpoint with this address, for this reason.
    Isolate(OverlayAddress, String, Answer<Option<Arc<Attachment>>>),
    /// A device may be gone.
    LinkGone(u32),
    /// Repair those of these devices that are ours and damaged.
    CheckDevices(Suspects),
    /// Lead packets through the host ends at which somebody captures.
    Captures(Captures),
    /// Copy multicast to these nodes.
    RemoteListeners(RemoteListeners),
    /// Any device may be gone.
    Sweep,
    /// The underlay may have changed.
    Refresh,
}

/// The addresses and leases of the nodes whose agents have not answered since this one started.
#[derive(Debug, Default)]
pub(crate) struct Awaited {
    pub(crate) nodes: BTreeSet<IpAddr>,
    pub(crate) blocks: BTreeSet<(Vni, IpNet)>,
}

pub(crate) struct Call(Box<dyn FnOnce(&mut Owner) + Send>);

impl fmt::Debug for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Call")
    }
}

#[derive(Clone, Debug)]
pub(crate) enum EndpointChange {
    /// The endpoint is new, or has changed.
    Attached(Arc<Attachment>),
    Detached(Arc<Attachment>),
}

/// Runs on the owner's thread, before the command that caused the change is answered. Must not block.
pub(crate) type OnChange = Box<dyn Fn(EndpointChange) + Send>;

/// The channel for an answer; its receiver may be gone.
pub(crate) type Answer<T> = oneshot::Sender<T>;

/// The owner no longer accepts commands.
#[derive(Debug, thiserror::Error)]
#[error("the agent is stopping")]
pub(crate) struct Stopping;

impl From<Stopping> for ApiError {
    fn from(error: Stopping) -> Self {
        Self::internal(&error)
    }
}

/// Sends a command and waits for its answer.
pub(crate) async fn ask<T>(
    commands: &mpsc::Sender<Command>,
    command: impl FnOnce(Answer<T>) -> Command,
) -> Result<T, Stopping> {
    let (answer, answered) = oneshot::channel();
    commands
        .send(command(answer))
        .await
        .map_err(|_closed| Stopping)?;
    answered.await.map_err(|_closed| Stopping)
}

/// Runs `work` on the owner's thread, after the commands that were sent before.
pub(crate) async fn call<T: Send + 'static>(
    commands: &mpsc::Sender<Command>,
    work: impl FnOnce(&mut Owner) -> T + Send + 'static,
) -> Result<T, Stopping> {
    ask(commands, |answer| {
        Command::Call(Call(Box::new(|owner| {
            let result = work(owner);
            owner.conclude();
            reply(answer, result);
        })))
    })
    .await
}

fn reply<T>(answer: Answer<T>, value: T) {
    if answer.send(value).is_err() {
        debug!("the caller is no longer waiting for the result");
    }
}

pub(crate) struct Owner {
    reconciler: KernelReconciler,
    store: Store,
    stale: stale::Stale,
    cooldown: Cooldown,
    udp_replies: UdpReplies,
    /// Whether a change of routes has failed since a retry began.
    has_route_failed: Cell<bool>,
    shared: Arc<Shared>,
    /// Ends flows to backends that are gone.
    backend_cleanup: Box<dyn BackendCleanup>,
    on_change: OnChange,
}

impl Owner {
    /// Executes commands until all senders are dropped. The kernel state is left in place.
    pub(crate) fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut next = None;
        while let Some(mut command) = next.take().or_else(|| commands.blocking_recv()) {
            if let Command::Balance(changes) = &mut command {
                next = merge_queued(changes, &mut commands, |more| self.identify(more));
            }
            let started = Instant::now();
            self.execute(command);
            debug!(took = ?started.elapsed(), "command completed");
        }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// The expected kernel state.
    pub(crate) fn expected(&mut self) -> Option<Expected> {
        self.reconciler.expected()
    }

    fn execute(&mut self, command: Command) {
        match command {
            // It concludes before it answers.
            Command::Call(Call(work)) => return work(self),
            Command::Apply(plan, answer) => {
                self.apply(plan);
                reply(answer, ());
            }
            Command::Balance(changes) => {
                for change in &changes {
                    self.route_udp_replies(change);
                }
                let written = self.reconciler.balance(&changes);
                self.finish_balancing(written);
            }
            Command::RefuseUntil(end) => {
                let left = end.saturating_duration_since(Instant::now());
                if let Err(error) = renew_deadline(&self.shared.pins, Deadline::Refusals, left) {
                    warn!(%error, "could not keep refusing connections to tasks that have ended");
                }
                return;
            }
            Command::SharePortsWithDocker(ports) => {
                self.reconciler
                    .host_network()
                    .share_ports_with_docker(ports);
            }
            Command::Identify(changes) => self.identify(changes),
            Command::ForgetInherited(Awaited { nodes, blocks }) => {
                self.shared.names.forget_inherited(&blocks);
                let written = self.reconciler.forget_inherited_names(&blocks);
                self.finish_policies(written);
                let written = self.reconciler.drop_unconfirmed(nodes);
                self.finish_balancing(written);
            }
            Command::Reroute(moved) => self.reroute(&moved),
            Command::Isolate(place, reason, answer) => reply(answer, self.isolate(place, reason)),
            Command::LinkGone(ifindex) => self.link_gone(ifindex),
            Command::CheckDevices(suspects) => self.check_devices(&suspects),
            Command::Captures(captures) => {
                if let Err(error) = self.reconciler.set_captures(captures) {
                    self.note_failure(
                        "could not update the endpoints for a packet capture",
                        &error,
                    );
                }
            }
            Command::RemoteListeners(nodes) => {
                if let Err(error) = self.reconciler.set_remote_listeners(nodes) {
                    self.note_failure("could not update the nodes that get multicast", &error);
                }
            }
            Command::Sweep => self.sweep(),
            Command::Refresh => self.refresh(),
        }
        self.conclude();
    }

    /// Follows every command, because nearly any of them can change any table.
    fn conclude(&mut self) {
        self.follow_edge();
        if let Some(tables) = self.reconciler.tables() {
            self.shared.summary_mut().count(tables);
        }
    }

    fn apply(&mut self, plan: Plan) {
        let desired = Arc::new(plan.desired);
        self.forget_flows(&desired);
        self.shared.set_desired(Arc::clone(&desired));
        let directory = self.shared.directory();
        let applied = self
            .reconciler
            .apply_desired(desired, plan.exact, directory.iter());
        drop(directory);
        match applied {
            Ok(changes) => debug!(changes, "applied the cluster state"),
            Err(error) => {
                self.note_failure("could not apply the cluster state", &error);
            }
        }
        self.update_summary();
    }

    /// Clears the flow log of the networks that `desired` no longer has.
    fn forget_flows(&self, desired: &Desired) {
        let before = self.shared.desired();
        let present: BTreeSet<_> = desired.networks.iter().map(|it| it.id).collect();
        let gone = before
            .networks
            .iter()
            .filter(|it| !present.contains(&it.id));
        let gone: Vec<_> = gone.map(|it| it.network.vni).collect();
        if !gone.is_empty()
            && let Err(error) = forget_logged_flows(&self.shared.pins, &gone)
        {
            warn!(%error, "could not clear the flow log of a removed network");
        }
    }

    fn finish_balancing(&mut self, written: Result<usize, OperationError>) {
        match written {
            Ok(changes) => trace!(changes, "applied service changes"),
            Err(error) => {
                self.note_failure("could not apply service changes", &error);
            }
        }
        self.end_flows();
        self.summarise_omissions(&mut self.shared.summary_mut());
    }

    /// Terminates the flows and sockets of backends that were removed from the maps.
    fn end_flows(&mut self) {
        let ended = self.reconciler.take_removed_backends();
        if !ended.is_empty() {
            self.backend_cleanup.ended(&ended);
        }
    }

    fn reroute(&mut self, moved: &[(OverlayAddress, Option<Exact>)]) {
        match self.reconciler.reroute(moved) {
            Ok(changes) => trace!(changes, "updated routes to remote endpoints"),
            Err(error) => {
                self.note_failure("could not update routes to remote endpoints", &error);
            }
        }
    }

    /// Copies the current state of the maps into the shared summary.
    fn update_summary(&self) {
        let is_cut_off = self.reconciler.gateway().is_some_and(|it| it.dns.is_none());
        (self.shared.names.is_cut_off)
            .send_if_modified(|was| std::mem::replace(was, is_cut_off) != is_cut_off);
        let mut summary = self.shared.summary_mut();
        summary.tunnel = self.reconciler.tunnel();
        summary.inner_mtu = self.reconciler.inner_mtu(false);
        summary.encrypted_mtu = self.reconciler.inner_mtu(true);
        summary.transit_pools = self.reconciler.transit_pools();
        summary.gateway_error = self.reconciler.gateway_error().map(str::to_owned);
        summary.xdp = self.reconciler.xdp_status();
        self.summarise_omissions(&mut summary);
        if let Some(tables) = self.reconciler.tables() {
            summary.update(
                tables,
                self.reconciler.underlay_routes(),
                self.shared.settings.encap,
            );
        }
    }

    /// Records the ports and map entries of services that this node could not install.
    fn summarise_omissions(&self, summary: &mut Summary) {
        let refused = self.reconciler.refused_ports();
        summary.refused_ports = refused.map(|(_, reason)| reason.to_owned()).collect();
        summary.ports_elsewhere = self
            .reconciler
            .ports_elsewhere()
            .map(ToString::to_string)
            .collect();
        summary.omitted_entries = self.reconciler.omitted_entries();
    }
}

/// Merges the service changes at the head of the queue, so that each service is written once. The changes of names
/// that come with them are applied meanwhile. Returns the first other command.
fn merge_queued(
    changes: &mut Vec<ServiceChange>,
    queue: &mut mpsc::Receiver<Command>,
    mut identify: impl FnMut(IdentityChanges),
) -> Option<Command> {
    let mut latest: BTreeMap<_, _> = changes.drain(..).collect();
    let mut next = None;
    for _ in 0..queue.len() {
        match queue.try_recv().ok() {
            Some(Command::Balance(later)) => latest.extend(later),
            Some(Command::Identify(changes)) => identify(changes),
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
    use overlay_model::ServiceId;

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

        let next = merge_queued(&mut changes, &mut queue, drop);

        assert_eq!(changes, [removed(1), removed(2)]);
        assert!(matches!(next, Some(Command::Sweep)));
        assert_eq!(queue.len(), 1);
    }
}
