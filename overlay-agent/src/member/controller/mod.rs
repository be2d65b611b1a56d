//! The task that keeps this node's data plane and announcements in sync with the swarm.
//!
//! Input: [`SwarmEvent`]s from the managers, the gossip, endpoints and requests; time. Output: commands to the owner,
//! claims to the gossip, lease requests to the managers. Exits when all event senders are dropped.
//!
//! Events that arrive together form a batch, which results in at most one new plan.

mod endpoints;
#[cfg(test)]
mod fake;
mod idle;
mod inherited;
mod leases;
mod paused;
mod refusals;
#[cfg(test)]
mod tests;
mod traits;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_api::{ApiError, types::Event};
use overlay_datapath::control::{planner::Cluster, policy::IdentityChanges};
use overlay_model::{
    Attachment, Claim, ClusterService, ClusterView, Exact, Lease, NodeId, OverlayAddress, Protocol,
    ServiceChange, ServiceId, TaskState, Vni,
};
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};
use tracing::{error, info, trace};

pub(super) use self::traits::{Announce, Announcement, Leases};
use self::{
    endpoints::{Changes, Endpoints},
    idle::Idle,
    inherited::{Inherited, States},
    paused::Paused,
    refusals::Refusals,
};
use super::{
    claims::claims,
    handle::{Admission, AttachPermit},
    health::Checks,
    tasks::Tasks,
};
use crate::{
    clock::unix_time,
    owner::{Command, Stopping, addresses::LeaseRequest, ask},
};

/// How often to look for unused and lost leases.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(crate) enum SwarmEvent {
    /// The managers' current view.
    View(Arc<ClusterView>),
    /// Nodes that have failed.
    Failed(BTreeSet<NodeId>),
    /// Winning claims of other nodes that changed; `None`: no node claims the address any more.
    Claims(Vec<(OverlayAddress, Option<(NodeId, Claim)>)>),
    /// The gossip has reported what another node knows, and in these networks the claims of all nodes.
    Informed(BTreeSet<Vni>),
    /// Another node's claim has won the address of a local endpoint.
    Lost(OverlayAddress, NodeId),
    /// Nodes that may have failed.
    Suspects(BTreeSet<NodeId>),
    /// The new result of an endpoint's health check.
    Checked(String, TaskState),
    /// The new result of Docker's health check for an endpoint.
    Reported(String, TaskState),
    /// These endpoints will be detached soon; answered once that is announced.
    Drain(Vec<String>, oneshot::Sender<Result<(), ApiError>>),
    /// This endpoint stays after all.
    Resume(String),
    Attached(Arc<Attachment>),
    Detached(Arc<Attachment>),
    Admit(Admission, oneshot::Sender<Result<AttachPermit, ApiError>>),
    /// An attempt to attach to this network has finished, successfully or not.
    Done(Vni),
    /// An endpoint needs an address that no current lease covers.
    Lease(Vni, LeaseRequest, Answer),
}

type Answer = oneshot::Sender<Result<(), ApiError>>;

enum Response {
    Leased(Vni, LeaseRequest, Result<Lease, ApiError>),
    /// For an address that an endpoint has already.
    Recovered(OverlayAddress, Result<Lease, ApiError>),
    Released(Lease, Result<(), ApiError>),
}

pub(crate) struct Controller<L> {
    cluster: Cluster,
    in_use: InUse,
    commands: mpsc::Sender<Command>,
    events: broadcast::Sender<Event>,
    leases: Arc<L>,
    announce: Box<dyn Announce>,
    endpoints: Endpoints,
    /// How many endpoints are being attached to each network.
    attaching: BTreeMap<Vni, usize>,
    /// Networks that have lost an endpoint while another was being attached. Their leases are reviewed when that has finished, because
    /// no node refuses calls to an ended task as long as its address is leased.
    held_back: BTreeSet<Vni>,
    /// Networks whose claims this node receives: local ones, and those behind published ports.
    subscribed: BTreeSet<Vni>,
    /// Nodes that the gossip probes at short intervals.
    watched: BTreeSet<NodeId>,
    /// Published ports on which Docker's swarm also listens, and the index of the view they were read from.
    docker_ports: (u64, BTreeSet<(Protocol, u16)>),
    tasks: Tasks,
    checks: watch::Sender<Checks>,
    /// The claims that this node has announced.
    announced: BTreeMap<OverlayAddress, Claim>,
    pending_requests: JoinSet<Response>,
    /// Requests that wait for a lease.
    waiting: Vec<(Vni, LeaseRequest, Answer)>,
    idle: Idle,
    inherited: Inherited,
    paused: Paused,
    refusals: Refusals,
    /// Whether the last cleanup kept unused leases because no manager answered.
    is_cleanup_deferred: bool,
    /// Addresses of local endpoints that no lease covered at the last cleanup.
    unleased: BTreeSet<OverlayAddress>,
    /// Such addresses that are being requested.
    recovering: BTreeSet<OverlayAddress>,
    batch: Batch,
}

/// Changes that wait to be applied.
#[derive(Default)]
struct Batch {
    /// Whether more than single claims changed.
    is_new_plan: bool,
    /// Whether the view, and so the set of nodes, is new.
    is_new_view: bool,
    /// Whether an endpoint is gone, so that a lease may be unused.
    has_detached: bool,
    moved: Vec<(OverlayAddress, Option<Exact>)>,
    identities: IdentityChanges,
    /// See [`SwarmEvent::Informed`].
    complete: Option<BTreeSet<Vni>>,
    /// Endpoints to isolate, with the reason.
    lost: Vec<(OverlayAddress, String)>,
    /// Answers to send afterwards.
    answers: Vec<Box<dyn FnOnce() + Send>>,
}

/// Whether an endpoint has an address of a lease.
pub(crate) type InUse = Arc<dyn Fn(&Lease) -> bool + Send + Sync>;

pub(crate) struct Environment<L> {
    /// The endpoints that already exist.
    pub(crate) endpoints: BTreeMap<String, Arc<Attachment>>,
    /// The claims with which the gossip has started.
    pub(crate) announced: BTreeMap<OverlayAddress, Claim>,
    pub(crate) in_use: InUse,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) leases: Arc<L>,
    pub(crate) announce: Box<dyn Announce>,
    /// To the task that runs health checks.
    pub(crate) checks: watch::Sender<Checks>,
    /// Which nodes have answered the gossip.
    pub(crate) states: States,
}

impl<L: Leases> Controller<L> {
    /// Continues from the plan that the owner was started with.
    pub(crate) fn new(cluster: Cluster, environment: Environment<L>) -> Self {
        let Environment {
            endpoints,
            announced,
            in_use,
            commands,
            events,
            leases,
            announce,
            checks,
            states,
        } = environment;
        let tasks = Tasks::resumed(endpoints.keys(), cluster.this(), cluster.view());
        let subscribed: BTreeSet<Vni> = announced.keys().map(|place| place.vni).collect();
        for vni in &subscribed {
            announce.send(Announcement::Subscribe(*vni));
        }
        for claim in announced.values() {
            announce.send(Announcement::Claim(claim.clone()));
        }
        let identities = IdentityChanges {
            services: changed_services(&ClusterView::default(), cluster.view()),
            claims: Vec::new(),
        };
        Self {
            cluster,
            commands,
            events,
            leases,
            announce,
            endpoints: Endpoints::new(endpoints.into_values(), announced.keys().copied().collect()),
            attaching: BTreeMap::new(),
            held_back: BTreeSet::new(),
            subscribed,
            watched: BTreeSet::new(),
            docker_ports: (0, BTreeSet::new()),
            tasks,
            checks,
            announced,
            pending_requests: JoinSet::new(),
            waiting: Vec::new(),
            idle: Idle::default(),
            inherited: Inherited::new(states),
            paused: Paused::default(),
            refusals: Refusals::new(),
            is_cleanup_deferred: false,
            unleased: BTreeSet::new(),
            recovering: BTreeSet::new(),
            batch: Batch {
                is_new_plan: true,
                identities,
                ..Batch::default()
            },
            in_use,
        }
    }

    /// Runs until all event senders are dropped or the owner has stopped.
    pub(crate) async fn run(mut self, mut swarm_events: mpsc::UnboundedReceiver<SwarmEvent>) {
        let mut cleanup = tokio::time::interval(CLEANUP_INTERVAL);
        cleanup.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut flushed = self.flush().await;
        while flushed.is_ok() {
            tokio::select! {
                first = swarm_events.recv() => match first {
                    Some(first) => self.handle(first),
                    None => return,
                },
                Some(done) = self.pending_requests.join_next() => match done {
                    Ok(response) => self.handle_response(response),
                    Err(error) => error!(%error, "BUG: a lease request task exited unexpectedly"),
                },
                now = cleanup.tick() => {
                    self.recover_leases();
                    self.clean_up(now.into_std(), true);
                }
                () = self.paused.until_due() => self.end_pauses(),
                () = self.refusals.until_due() => match self.refusals.renew() {
                    Some(end) => {
                        if self.commands.send(Command::RefuseUntil(end.into_std())).await.is_err() {
                            return;
                        }
                        continue;
                    }
                    None => self.cluster.forget_released(),
                },
                () = self.inherited.until_due() => {
                    let awaited = self.inherited.review(self.cluster.view(), self.cluster.this());
                    self.tasks.forget_resumed();
                    if self.commands.send(Command::ForgetInherited(awaited)).await.is_err() {
                        return;
                    }
                }
            }
            while let Ok(more) = swarm_events.try_recv() {
                self.handle(more);
            }
            flushed = self.flush().await;
        }
    }

    fn handle(&mut self, event: SwarmEvent) {
        match event {
            SwarmEvent::View(view) => {
                let before = self.cluster.view();
                let services = changed_services(before, &view);
                let changed: BTreeSet<ServiceId> = services.iter().map(|(id, _)| *id).collect();
                let is_changed =
                    |it: &Attachment| it.service.is_some_and(|id| changed.contains(&id));
                let tasks = self.endpoints.iter().filter(|it| is_changed(it));
                self.tasks.assume_running(tasks, before);
                let replaced = leases::replaced_networks(before, &view);
                let is_takeover = before.is_taken_over_by(view.index);
                let before = Arc::clone(before);
                let is_new = self.cluster.set_view(view);
                if !Arc::ptr_eq(&before, self.cluster.view()) {
                    // Rules know the tasks of a removed service until they have ended.
                    let rest = services
                        .into_iter()
                        .filter(|(id, _)| !self.cluster.is_ending(*id));
                    self.batch.identities.services.extend(rest);
                }
                self.tasks
                    .update_availability(self.cluster.this(), self.cluster.view());
                self.batch.is_new_plan |= is_new;
                self.batch.is_new_view |= is_new;
                let view = self.cluster.view();
                if before.members != view.members || before.networks != view.networks {
                    self.find_removed_networks(&replaced);
                    self.endpoints.touch_all();
                } else if !changed.is_empty() {
                    self.endpoints.touch_where(is_changed);
                }
                if is_takeover {
                    self.recover_leases_now(&replaced);
                }
                self.end_pauses();
            }
            SwarmEvent::Failed(failed) => {
                self.inherited.set_failed(&failed);
                self.paused.set_failed(&failed);
                self.cluster.set_failed(failed);
                self.batch.is_new_plan = true;
            }
            SwarmEvent::Informed(complete) => self.batch.complete = Some(complete),
            SwarmEvent::Suspects(suspects) => self.cluster.set_suspects(suspects),
            SwarmEvent::Checked(endpoint, state) => {
                if self.endpoints.has(&endpoint) {
                    self.endpoints.touch(&endpoint);
                    self.tasks.checked(endpoint, state);
                }
            }
            SwarmEvent::Reported(endpoint, state) => {
                if self.endpoints.has(&endpoint) {
                    self.endpoints.touch(&endpoint);
                    self.tasks.report(endpoint, state);
                }
            }
            SwarmEvent::Drain(endpoints, answer) => {
                for id in &endpoints {
                    self.endpoints.touch(id);
                }
                self.tasks.drain(endpoints);
                self.answer(answer, Ok(()));
            }
            SwarmEvent::Resume(endpoint) => {
                self.endpoints.touch(&endpoint);
                self.tasks.resume(&endpoint);
            }
            SwarmEvent::Claims(mut claims) => {
                self.paused.hold(&mut claims, &self.cluster);
                self.apply_claims(claims);
                self.end_pauses();
            }
            SwarmEvent::Lost(place, winner) => {
                let name = self.cluster.name_of(winner);
                let reason = format!("address {} was claimed by node {name}", place.address);
                self.batch.lost.push((place, reason));
            }
            SwarmEvent::Attached(attachment) => {
                self.recover_leases_of(&attachment);
                self.endpoints.insert(attachment);
            }
            SwarmEvent::Detached(attachment) => {
                self.endpoints.remove(&attachment.id);
                self.tasks.forget(&attachment.id);
                self.batch.has_detached = true;
                if self.is_attaching(attachment.vni) {
                    self.held_back.insert(attachment.vni);
                }
            }
            SwarmEvent::Admit(request, answer) => self.admit(request, answer),
            SwarmEvent::Done(vni) => self.end_attempt(vni),
            SwarmEvent::Lease(vni, request, answer) => self.lease(vni, request, answer),
        }
    }

    fn apply_claims(&mut self, claims: Vec<(OverlayAddress, Option<(NodeId, Claim)>)>) {
        let named = claims
            .iter()
            .map(|(place, winner)| (*place, winner.as_ref().map(|(_, claim)| claim.into())));
        self.batch.identities.claims.extend(named);
        let moved = claims
            .into_iter()
            .filter_map(|(place, winner)| self.cluster.claim(place, winner));
        self.batch.moved.extend(moved);
    }

    fn end_pauses(&mut self) {
        let ended = self.paused.take_ended(&self.cluster);
        self.apply_claims(ended.into_iter().map(|place| (place, None)).collect());
    }

    fn find_removed_networks(&mut self, replaced: &BTreeSet<Vni>) {
        let view = self.cluster.view();
        let affected = self.endpoints.iter().filter(|endpoint| {
            let vni = endpoint.vni;
            endpoint.conflict.is_none()
                && (replaced.contains(&vni) || !view.networks.contains_key(&vni))
        });
        for endpoint in affected {
            let reason = format!("network {} was removed", endpoint.network);
            let place = endpoint.places().next();
            self.batch.lost.extend(place.map(|place| (place, reason)));
        }
    }

    /// Sends the batch to the owner and the gossip, then responds to requests. Fails if the owner has stopped.
    async fn flush(&mut self) -> Result<(), Stopping> {
        let is_overdue = self.is_cleanup_deferred && self.leases.is_reachable();
        if self.batch.has_detached || self.batch.is_new_view || is_overdue {
            // Keep leases for a while, so that a restarting container can reuse its address.
            self.clean_up(Instant::now(), self.batch.is_new_view);
        }
        let present = self.present();
        self.batch.is_new_plan |= self.cluster.set_present(present.clone());
        let batch = mem::take(&mut self.batch);
        if batch.is_new_plan {
            self.touch_new_leases();
        }
        // Before a task gets its first connection, rules must know it.
        if !batch.identities.is_empty() {
            let identify = self.commands.send(Command::Identify(batch.identities));
            identify.await.map_err(|_closed| Stopping)?;
        }
        // Withdrawals first: flows to these endpoints lead nowhere.
        let mut touched = self.apply_endpoint_changes();
        self.share_docker_ports().await?;
        let services = self.cluster.take_services();
        // Tasks on a new node come after the plan with that node; otherwise services do not wait for the plan.
        let (soon, later) = if batch.is_new_view {
            (Vec::new(), services)
        } else {
            (services, Vec::new())
        };
        self.balance(soon).await?;
        if batch.is_new_plan {
            self.apply_plan().await?;
        } else if !batch.moved.is_empty() {
            self.commands
                .send(Command::Reroute(batch.moved))
                .await
                .map_err(|_closed| Stopping)?;
        }
        self.balance(later).await?;
        for (place, reason) in batch.lost {
            self.isolate(place, reason).await?;
        }
        // Endpoints that were just isolated withdraw their claims and receive no new flows.
        touched.extend(self.apply_endpoint_changes());
        let services = self.cluster.take_services();
        self.balance(services).await?;
        self.forget_ended_services().await?;
        self.update_subscriptions(&present | &self.cluster.published());
        self.claim(touched.values());
        batch.answers.into_iter().for_each(|answer| answer());
        // Last, so that the owner has the tasks that were announced.
        let is_complete = batch.complete.map(|it| it.is_superset(&self.subscribed));
        let (view, this) = (self.cluster.view(), self.cluster.this());
        if let Some(awaited) = is_complete.and_then(|it| self.inherited.inform(it, view, this)) {
            let forget = self.commands.send(Command::ForgetInherited(awaited));
            forget.await.map_err(|_closed| Stopping)?;
        }
        Ok(())
    }

    async fn forget_ended_services(&mut self) -> Result<(), Stopping> {
        let ended = self.cluster.take_ended_services().into_iter();
        let changes = IdentityChanges {
            services: ended.map(|id| (id, None)).collect(),
            claims: Vec::new(),
        };
        if changes.is_empty() {
            return Ok(());
        }
        let identify = self.commands.send(Command::Identify(changes));
        identify.await.map_err(|_closed| Stopping)
    }

    /// Notes the endpoints whose claims name another lease than this node has for them now.
    fn touch_new_leases(&mut self) {
        for (place, claim) in &self.announced {
            let lease = self.cluster.own_lease(*place);
            if lease.is_some_and(|lease| lease.index != claim.index) {
                self.endpoints.touch(&claim.endpoint);
            }
        }
    }

    /// Withdraws claims, and updates tasks and health checks. Returns the endpoints for [`Self::claim`], by identifier.
    fn apply_endpoint_changes(&mut self) -> BTreeMap<String, Arc<Attachment>> {
        let changes = self.endpoints.take_changes();
        for place in &changes.vacated {
            self.cluster.vacate(*place);
            if self.announced.remove(place).is_some() {
                self.announce.send(Announcement::Withdraw(*place));
            }
        }
        self.tasks.plan(changes.touched.iter(), &mut self.cluster);
        self.update_checks(&changes);
        let touched = changes.touched.into_iter();
        touched
            .map(|endpoint| (endpoint.id.clone(), endpoint))
            .collect()
    }

    fn update_checks(&self, changes: &Changes) {
        if changes.gone.is_empty() && changes.touched.is_empty() {
            return;
        }
        self.checks.send_if_modified(|checks| {
            let mut is_modified = false;
            for id in &changes.gone {
                is_modified |= checks.remove(id).is_some();
            }
            for endpoint in &changes.touched {
                let before = checks.remove(&endpoint.id);
                let Some(check) = self.tasks.check(endpoint, self.cluster.view()) else {
                    is_modified |= before.is_some();
                    continue;
                };
                is_modified |= before.is_none_or(|before| !before.is_same_as(&check));
                checks.insert(endpoint.id.clone(), check);
            }
            is_modified
        });
    }

    /// Subscribes to exactly these networks.
    fn update_subscriptions(&mut self, networks: BTreeSet<Vni>) {
        for vni in self.subscribed.difference(&networks) {
            info!(network = %vni, "unsubscribing from the network: no longer used on this node");
            self.announce.send(Announcement::Unsubscribe(*vni));
        }
        for vni in networks.difference(&self.subscribed) {
            info!(network = %vni, "subscribing to the network");
            self.announce.send(Announcement::Subscribe(*vni));
        }
        self.subscribed = networks;
    }

    /// Announces those claims of these endpoints that are new or different.
    fn claim<'a>(&mut self, endpoints: impl Iterator<Item = &'a Arc<Attachment>>) {
        for (place, claim) in claims(&self.cluster, &self.tasks, endpoints, &self.announced) {
            if self.announced.get(&place) != Some(&claim) {
                self.announce.send(Announcement::Claim(claim.clone()));
                self.announced.insert(place, claim);
            }
        }
    }

    /// Sends the owner the published ports of Docker's services.
    async fn share_docker_ports(&mut self) -> Result<(), Stopping> {
        let index = self.cluster.view().index;
        if self.docker_ports.0 == index {
            return Ok(());
        }
        let services = self.cluster.view().services.values();
        let docker_services = services.filter(|service| service.is_of_docker());
        let ports = docker_services.flat_map(|service| &service.ports);
        let ports: BTreeSet<_> = ports
            .flat_map(|port| port.ports().map(|published| (port.protocol, published)))
            .collect();
        if ports != self.docker_ports.1 {
            self.commands
                .send(Command::SharePortsWithDocker(ports.clone()))
                .await
                .map_err(|_closed| Stopping)?;
        }
        self.docker_ports = (index, ports);
        Ok(())
    }

    /// Networks with a local endpoint, including those still being attached.
    fn present(&mut self) -> BTreeSet<Vni> {
        self.attaching.retain(|_, count| *count > 0);
        let here = self.endpoints.networks();
        let known = &self.cluster.view().networks;
        here.chain(self.attaching.keys().copied())
            .filter(|vni| known.contains_key(vni))
            .collect()
    }

    async fn apply_plan(&mut self) -> Result<(), Stopping> {
        let Some(plan) = self.cluster.plan() else {
            // The managers have removed this node, which is reported elsewhere. Existing endpoints keep working.
            return Ok(());
        };
        ask(&self.commands, |answer| Command::Apply(plan, answer)).await
    }

    /// Sends changed services to the owner, and watches the nodes that have their tasks.
    async fn balance(&mut self, changes: Vec<ServiceChange>) -> Result<(), Stopping> {
        if changes.is_empty() {
            return Ok(());
        }
        self.refusals.note(&changes);
        self.commands
            .send(Command::Balance(changes))
            .await
            .map_err(|_closed| Stopping)?;
        let servers = self.cluster.servers();
        if servers != self.watched {
            self.announce.send(Announcement::Watch(servers.clone()));
            self.watched = servers;
        }
        Ok(())
    }

    async fn isolate(&mut self, place: OverlayAddress, reason: String) -> Result<(), Stopping> {
        let text = reason.clone();
        let command = |answer| Command::Isolate(place, text, answer);
        let Some(attachment) = ask(&self.commands, command).await? else {
            return Ok(());
        };
        error!(
            endpoint = attachment.name,
            network = attachment.network,
            reason,
            "endpoint disconnected; detach it and attach it again"
        );
        let event = conflict_event(&attachment, place.address);
        if self.events.send(event).is_err() {
            trace!("event dropped: no monitor is connected");
        }
        self.endpoints.insert(attachment);
        Ok(())
    }
}

/// Successive views share the services that have not changed.
fn changed_services(
    before: &ClusterView,
    after: &ClusterView,
) -> Vec<(ServiceId, Option<Arc<ClusterService>>)> {
    let gone = before
        .services
        .keys()
        .filter(|id| !after.services.contains_key(id));
    let changed = after.services.iter().filter(|(id, service)| {
        let former = before.services.get(id);
        former.is_none_or(|former| !Arc::ptr_eq(former, service))
    });
    let changed = changed.map(|(id, service)| (*id, Some(Arc::clone(service))));
    gone.map(|id| (*id, None)).chain(changed).collect()
}

/// The event that `overlay monitor` shows for a lost address.
fn conflict_event(attachment: &Attachment, address: IpAddr) -> Event {
    let now = unix_time();
    Event {
        unix_ns: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
        place: "agent".to_owned(),
        reason: "address-conflict".to_owned(),
        interface: attachment.host_interface.clone(),
        endpoint: Some(attachment.name.clone()),
        network: Some(attachment.network.clone()),
        services: Vec::new(),
        source: Some(address),
        destination: None,
        length: 0,
        sample: 1,
    }
}
