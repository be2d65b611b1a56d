//! The task that follows the swarm.
//!
//! Input: [`SwarmEvent`]s of managers, gossip, endpoints and requests; time. Output: commands to the owner, claims to
//! the gossip, requests for leases to the managers. Ends when all senders of events are gone.
//!
//! Events that arrive together are handled together: one plan, one command.

mod announce;
mod endpoints;
mod leases;
mod regain;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_api::{ApiError, types::Event};
use overlay_datapath::control::planner::Cluster;
use overlay_model::{
    Attachment, Claim, ClusterView, Exact, Lease, NodeId, Place, Protocol, ServiceChange,
    ServiceId, TaskState, Vni,
};
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    task::JoinSet,
    time::{MissedTickBehavior, sleep},
};
use tracing::{error, trace, warn};

use self::endpoints::Endpoints;
use super::{
    Announce, Leases, claims::unannounced_aliases, health::Checks, idle::Idle, tasks::Tasks,
};
use crate::{
    clock::unix_time,
    owner::{Command, Stopping, addresses::LeaseRequest, ask},
};

/// Time between two searches for unused leases.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(15);

/// How long after its start a node uses what an earlier agent knew of other nodes' tasks. By then these nodes have
/// announced their tasks.
const INHERITED_STATE_LIFETIME: Duration = Duration::from_secs(10);

/// An input of the follower.
#[derive(Debug)]
pub(crate) enum SwarmEvent {
    /// The managers' current view.
    View(Arc<ClusterView>),
    /// The nodes that do not answer.
    Failed(BTreeSet<NodeId>),
    /// Winning claims of other nodes that changed; `None`: no node claims the address any more.
    Claims(Vec<(Place, Option<(NodeId, Claim)>)>),
    /// A node has won an address that an endpoint here has.
    Lost(Place, NodeId),
    /// Nodes that may have failed.
    Suspects(BTreeSet<NodeId>),
    /// The new result of an endpoint's health check.
    Checked(String, TaskState),
    /// The new result of Docker's health check for an endpoint.
    Reported(String, TaskState),
    /// These endpoints will be detached soon; answered once that is announced.
    Drain(Vec<String>, oneshot::Sender<Result<(), ApiError>>),
    Attached(Arc<Attachment>),
    Detached(Arc<Attachment>),
    /// An endpoint is to be attached to the network of this name, by itself or as a task of a service.
    Admit(
        String,
        Option<ServiceId>,
        oneshot::Sender<Result<Vni, ApiError>>,
    ),
    /// An attempt to attach to this network is over, whether it succeeded or not.
    Done(Vni),
    /// An endpoint needs an address that no lease has.
    Lease(Vni, LeaseRequest, Answer),
}

type Answer = oneshot::Sender<Result<(), ApiError>>;

enum Response {
    Leased(Vni, LeaseRequest, Result<Lease, ApiError>),
    GivenBack(Lease, Result<(), ApiError>),
}

pub(crate) struct Follower<L> {
    cluster: Cluster,
    in_use: InUse,
    commands: mpsc::Sender<Command>,
    events: broadcast::Sender<Event>,
    leases: Arc<L>,
    announce: Box<dyn Announce>,
    endpoints: Endpoints,
    /// How many endpoints are being attached to each network.
    arriving: BTreeMap<Vni, usize>,
    /// Networks whose claims this node receives: those here, and those of published ports.
    attended: BTreeSet<Vni>,
    /// Nodes that the gossip probes at short intervals.
    watched: BTreeSet<NodeId>,
    /// Ports at which Docker's swarm listens, too, by this index of the managers' view.
    lent: (u64, BTreeSet<(Protocol, u16)>),
    tasks: Tasks,
    checks: watch::Sender<Checks>,
    /// The claims that this node has announced.
    announced: BTreeMap<Place, Claim>,
    pending_requests: JoinSet<Response>,
    /// Requests that wait for a lease.
    waiting: Vec<(Vni, LeaseRequest, Answer)>,
    idle: Idle,
    /// Addresses of endpoints here that were in no lease at the last cleanup.
    unleased: BTreeSet<Place>,
    step: Step,
}

/// Changes that wait to be applied.
#[derive(Default)]
struct Step {
    /// Whether more than single claims changed.
    is_new_plan: bool,
    /// Whether the view, and so the set of nodes, is new.
    is_new_view: bool,
    /// Whether an endpoint is gone, so that a lease may be unused.
    has_detached: bool,
    moved: Vec<(Place, Option<Exact>)>,
    /// Endpoints to cut off, and why.
    lost: Vec<(Place, String)>,
    /// Answers to send afterwards.
    answers: Vec<Box<dyn FnOnce() + Send>>,
}

/// Whether an endpoint has an address of a lease.
pub(crate) type InUse = Arc<dyn Fn(&Lease) -> bool + Send + Sync>;

/// The inputs and outputs of a follower.
pub(crate) struct Environment<L> {
    /// The endpoints that are there already.
    pub(crate) endpoints: BTreeMap<String, Arc<Attachment>>,
    /// The claims with which the gossip has started.
    pub(crate) announced: BTreeMap<Place, Claim>,
    pub(crate) in_use: InUse,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) leases: Arc<L>,
    pub(crate) announce: Box<dyn Announce>,
    /// To the task that runs health checks.
    pub(crate) checks: watch::Sender<Checks>,
}

impl<L: Leases> Follower<L> {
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
        } = environment;
        let tasks = Tasks::resumed(endpoints.keys(), cluster.this(), cluster.view());
        let attended: BTreeSet<Vni> = announced.keys().map(|place| place.vni).collect();
        for vni in &attended {
            announce.attend(*vni);
        }
        for claim in announced.values() {
            announce.claim(claim.clone());
        }
        Self {
            cluster,
            commands,
            events,
            leases,
            announce,
            endpoints: Endpoints::new(endpoints.into_values(), announced.keys().copied().collect()),
            arriving: BTreeMap::new(),
            attended,
            watched: BTreeSet::new(),
            lent: (0, BTreeSet::new()),
            tasks,
            checks,
            announced,
            pending_requests: JoinSet::new(),
            waiting: Vec::new(),
            idle: Idle::default(),
            unleased: BTreeSet::new(),
            step: Step {
                is_new_plan: true,
                ..Step::default()
            },
            in_use,
        }
    }

    /// Runs until all senders of events are gone, or the owner has ended.
    pub(crate) async fn run(mut self, mut swarm_events: mpsc::UnboundedReceiver<SwarmEvent>) {
        let mut cleanup = tokio::time::interval(CLEANUP_INTERVAL);
        cleanup.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut inherited_lifetime = std::pin::pin!(sleep(INHERITED_STATE_LIFETIME));
        let mut has_inherited_state = true;
        let mut settled = self.settle().await;
        while settled.is_ok() {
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
                    self.regain();
                    self.clean_up(now.into_std(), true);
                }
                () = &mut inherited_lifetime, if has_inherited_state => {
                    has_inherited_state = false;
                    self.tasks.forget_resumed();
                    if self.commands.send(Command::ForgetInherited).await.is_err() {
                        return;
                    }
                }
            }
            while let Ok(more) = swarm_events.try_recv() {
                self.handle(more);
            }
            settled = self.settle().await;
        }
    }

    fn handle(&mut self, event: SwarmEvent) {
        match event {
            SwarmEvent::View(view) => {
                let before = self.cluster.view();
                self.tasks.assume_running(self.endpoints.iter(), before);
                let replaced = regain::replaced(before, &view);
                let is_takeover = before.is_taken_over_by(view.index);
                let is_new = self.cluster.set_view(view);
                self.tasks
                    .update_availability(self.cluster.this(), self.cluster.view());
                self.step.is_new_plan |= is_new;
                self.step.is_new_view |= is_new;
                self.find_removed_networks(&replaced);
                self.endpoints.touch_all();
                if is_takeover {
                    self.regain_at_once(&replaced);
                }
            }
            SwarmEvent::Failed(failed) => {
                self.cluster.set_failed(failed);
                self.step.is_new_plan = true;
            }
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
            SwarmEvent::Claims(claims) => {
                let moved = claims
                    .into_iter()
                    .filter_map(|(place, winner)| self.cluster.claim(place, winner));
                self.step.moved.extend(moved);
            }
            SwarmEvent::Lost(place, winner) => {
                let name = self.cluster.name_of(winner);
                let reason = format!("address {} was claimed by node {name}", place.address);
                self.step.lost.push((place, reason));
            }
            SwarmEvent::Attached(attachment) => {
                if let Some(warning) = unannounced_aliases(&attachment) {
                    warn!("{warning}");
                }
                self.endpoints.insert(attachment);
            }
            SwarmEvent::Detached(attachment) => {
                self.endpoints.remove(&attachment.id);
                self.tasks.forget(&attachment.id);
                self.step.has_detached = true;
            }
            SwarmEvent::Admit(network, service, answer) => self.admit(&network, service, answer),
            SwarmEvent::Done(vni) => {
                if let Some(arriving) = self.arriving.get_mut(&vni) {
                    *arriving = arriving.saturating_sub(1);
                }
            }
            SwarmEvent::Lease(vni, request, answer) => self.lease(vni, request, answer),
        }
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
            let vni = endpoint.vni;
            let address = endpoint.addresses().next();
            self.step
                .lost
                .extend(address.map(|address| (Place { vni, address }, reason)));
        }
    }

    /// Sends what has changed to the owner and the gossip, then the answers. Fails when the owner has ended.
    async fn settle(&mut self) -> Result<(), Stopping> {
        if self.step.has_detached || self.step.is_new_view {
            // A container that restarts finds its address still here.
            self.clean_up(Instant::now(), self.step.is_new_view);
        }
        let present = self.present();
        self.step.is_new_plan |= self.cluster.set_present(present.clone());
        let step = mem::take(&mut self.step);
        if step.is_new_plan {
            self.endpoints.touch_all();
        }
        // Withdrawals first: flows to these endpoints lead nowhere.
        let mut touched = self.apply_endpoint_changes();
        self.lend().await?;
        let services = self.cluster.take_services();
        // Tasks on a new node come after the plan with that node; otherwise services do not wait for the plan.
        let (soon, later) = if step.is_new_view {
            (Vec::new(), services)
        } else {
            (services, Vec::new())
        };
        self.balance(soon).await?;
        if step.is_new_plan {
            self.follow().await?;
        } else if !step.moved.is_empty() {
            let sent = self.commands.send(Command::Reroute(step.moved)).await;
            sent.map_err(|_closed| Stopping)?;
        }
        self.balance(later).await?;
        for (place, reason) in step.lost {
            self.cut_off(place, reason).await?;
        }
        // Endpoints that were just cut off claim nothing, and take no new flows.
        touched.extend(self.apply_endpoint_changes());
        let services = self.cluster.take_services();
        self.balance(services).await?;
        self.attend(&present | &self.cluster.published());
        self.claim(touched.values());
        step.answers.into_iter().for_each(|answer| answer());
        Ok(())
    }

    /// Tells the owner at which ports Docker's swarm listens for the tasks of our services.
    async fn lend(&mut self) -> Result<(), Stopping> {
        let index = self.cluster.view().index;
        if self.lent.0 == index {
            return Ok(());
        }
        let services = self.cluster.view().services.values();
        let of_docker = services.filter(|service| service.is_of_docker());
        let ports = of_docker.flat_map(|service| &service.ports);
        let ports: BTreeSet<_> = ports
            .flat_map(|port| port.ports().map(|published| (port.protocol, published)))
            .collect();
        if ports != self.lent.1 {
            let sent = self.commands.send(Command::Lend(ports.clone())).await;
            sent.map_err(|_closed| Stopping)?;
        }
        self.lent = (index, ports);
        Ok(())
    }

    /// Networks with an endpoint here, or with one that is being attached.
    fn present(&mut self) -> BTreeSet<Vni> {
        self.arriving.retain(|_, count| *count > 0);
        let here = self.endpoints.networks();
        let known = &self.cluster.view().networks;
        here.chain(self.arriving.keys().copied())
            .filter(|vni| known.contains_key(vni))
            .collect()
    }

    async fn follow(&mut self) -> Result<(), Stopping> {
        let Some(plan) = self.cluster.plan() else {
            // Existing endpoints go on. The managers have removed this node; it reports that elsewhere.
            return Ok(());
        };
        ask(&self.commands, |answer| Command::Apply(plan, answer)).await
    }

    /// Sends changed services to the owner, and watches the nodes that have their tasks.
    async fn balance(&mut self, changes: Vec<ServiceChange>) -> Result<(), Stopping> {
        if changes.is_empty() {
            return Ok(());
        }
        let sent = self.commands.send(Command::Balance(changes)).await;
        sent.map_err(|_closed| Stopping)?;
        let servers = self.cluster.servers();
        if servers != self.watched {
            self.announce.watch(servers.clone());
            self.watched = servers;
        }
        Ok(())
    }

    async fn cut_off(&mut self, place: Place, reason: String) -> Result<(), Stopping> {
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
