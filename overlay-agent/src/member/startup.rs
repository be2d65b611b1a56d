//! Starts the background tasks that run while this node is a swarm member.
//!
//! | task | input | output |
//! |---|---|---|
//! | `node` (`cluster::node`) | managers, 2377/tcp, time | the view; certificates; on a manager, responses and Raft log entries |
//! | `watcher` | the view | the view, to the gossip, the controller and all other tasks |
//! | `gossip` | port 7946 | updates |
//! | `relay::receive` | updates | [`SwarmEvent`]s |
//! | `relay::send` | the controller's announcements | claims and subscriptions, to the gossip |
//! | `controller` | [`SwarmEvent`]s, time | commands to the owner, announcements, lease requests |
//! | `observed_addresses` | nodes that gossip from an unexpected address | more addresses at which to try managers |
//! | `ping` | nodes that the gossip suspects, the answers of their hosts | hosts that are up although their agents do not respond |
//! | `health` | the desired checks, time | [`SwarmEvent`]s, failure reasons |
//! | `groups::announce` | the multicast groups of endpoints | claims, to the gossip |
//! | `groups::follow` | the groups of other nodes, the view | commands to the owner |
//! | `messages` | messages from other agents | the same, to the next task or to whoever has asked |
//! | `questions` | queries about policies, flows, probes, health checks and findings | responses |
//! | `paths` | time | probes, problems |
//! | `occupancy` | queries from the local manager | the node that has an endpoint at an address |
//! | `encryption` | the view, local networks, messages from peers, xfrm changes | xfrm states and policies, messages |
//! | `backup` (`cluster::node::backup`, some workers) | the view, time | the managers' state, sealed, on disk |
//!
//! `upkeep` starts the tasks of the data plane.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use overlay_cluster::{
    client::ClientOptions,
    consensus::{Compaction, Timing},
    manager::{self, Occupancy},
    node::{self, Begin, LocalNode, Node, backup},
    pki::Credentials,
    server::Limits,
};
use overlay_config::Settings;
use overlay_datapath::control::planner::Cluster;
use overlay_gossip::{
    self, GossipHandle, GossipRunner, GossipSettings, Known, Pace, Update, UserMessage, next_epoch,
};
use overlay_model::{Claim, ClusterId, ClusterView, NodeId, OverlayAddress};
use tokio::sync::{mpsc, watch};
use tracing::{info, trace};

use super::{
    Handle, Plane, SwarmEvent,
    claims::claims,
    contact,
    controller::{Controller, Environment},
    encryption::{self, Encryption},
    groups, health,
    kept_rules::KeptRules,
    managers::ManagersClient,
    occupancy,
    paths::{Paths, Probes},
    ping,
    questions::{self, Questions},
    relay::{self, Announcer},
    running::{Access, Context, MemberError},
    tasks, watcher,
};
use crate::{
    owner::{Command, DataPlaneError, EndpointChange, Store},
    shared::Shared,
    supervisor::Supervisor,
    upkeep,
};

const QUEUED_REQUESTS: usize = 16;

/// Queue length for messages from other nodes.
const QUEUED_MESSAGES: usize = 64;

/// `down` holds the nodes that do not respond.
fn environment(
    context: &Context,
    local: &LocalNode,
    down: watch::Receiver<BTreeSet<NodeId>>,
    occupancy: Occupancy,
) -> node::Environment {
    node::Environment {
        disk: context.disk.clone(),
        clock: context.clock.clone(),
        client_options: ClientOptions {
            underlay: local.underlay(),
            ..ClientOptions::tcp(manager::jitter())
        },
        down,
        occupancy: Some(occupancy),
        timing: Timing::default(),
        compaction: Compaction::default(),
        limits: Limits::default(),
    }
}

/// Starts all tasks. If one fails to start, the caller stops those already running.
pub(super) async fn start(
    context: &Context,
    mut local: LocalNode,
    credentials: Credentials,
    begin: Begin,
    tasks: &mut Supervisor,
) -> Result<Access, MemberError> {
    let cluster_id = credentials.identity().cluster;
    let (down, down_now) = watch::channel(BTreeSet::new());
    let (occupancy, addresses) = mpsc::channel(occupancy::QUESTIONS);
    let environment = environment(context, &local, down_now, occupancy);
    local.epoch = Some(next_epoch(local.epoch));
    let (node, node_task) = Node::start(environment, local, credentials, begin).await?;
    tasks.spawn_graceful("node", node_task.run(tasks.token()));
    let local = &node.local();
    let mut views = node.view();
    let view = Arc::clone(&views.borrow_and_update());
    let mut rules = KeptRules::new(&context.settings.run_dir, &view);
    let view = watcher::with_chosen_addresses(rules.pass(view), None);

    let (mut cluster, own_claims, listening) = initial_cluster(context, local, view)?;
    let joined = groups::wanted(&listening, cluster.view());
    let group_claims = joined.iter().copied().map(groups::claim);
    let claims = own_claims.values().cloned().chain(group_claims).collect();
    let (listening, listening_now) = watch::channel(listening);
    let bound = bind_gossip(local, cluster_id, cluster.view(), claims).await?;
    let (gossip_runner, gossip, updates) = bound;
    let (events, event_queue) = mpsc::unbounded_channel();
    let settings = plane_settings(context, local, cluster.view());
    let (shared, commands) =
        start_plane(context, settings, &mut cluster, &events, listening, tasks).await?;

    let (view, view_now) = watch::channel(Arc::clone(cluster.view()));
    let managers = ManagersClient::new(node.client().clone(), view_now.clone());
    let (announcer, announcements) =
        Announcer::new(Arc::clone(&shared.names), Arc::clone(&shared.task_states));
    let subscribed = announcer.subscribed();
    let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
    let encryption = Encryption {
        requests,
        view: view_now.clone(),
    };
    let names = Arc::clone(&shared.names);
    names.view(cluster.view());
    let directory = Arc::clone(&shared);
    let (checks, wanted) = watch::channel(health::Checks::new());
    let controller = Controller::new(
        cluster,
        Environment {
            endpoints: shared.directory().all(),
            announced: own_claims,
            in_use: Arc::new(move |lease| directory.directory().uses(lease)),
            commands: commands.clone(),
            events: context.events.clone(),
            leases: Arc::new(managers.clone()),
            announce: Box::new(announcer),
            checks,
            states: gossip.states(),
        },
    );
    let handle = Handle::new(events.clone(), Some(node.clone()), Some(encryption));
    let plane = Arc::new(Plane {
        shared,
        commands,
        swarm: Some(handle),
    });
    context.planes.send_replace(Some(Arc::clone(&plane)));

    let (others, paths) = exchange_messages(tasks, &gossip, &plane, (local.node, &view_now));
    let states = Arc::clone(&plane.shared.task_states);
    let inputs = encryption::Inputs {
        this: local.node,
        cluster: cluster_id.to_string(),
        run: local.epoch.unwrap_or_default(),
        disk: context.disk.clone(),
        plane: Arc::clone(&plane),
        gossip: gossip.clone(),
        view: view_now.clone(),
        subscribed,
        requests: queue,
        others,
    };
    tasks.spawn("encryption", encryption::run(inputs));
    tasks.spawn_graceful("gossip", Box::pin(gossip_runner.run(tasks.token())));
    tasks.spawn("controller", controller.run(event_queue));
    tasks.spawn("health", health::run(wanted, events.clone(), states));
    let probes = ping::run(gossip.clone(), view_now.clone(), local.node);
    tasks.spawn("ping", probes);
    let problems = Arc::clone(&context.problems);
    let outgoing = relay::send(announcements, gossip.clone(), events.clone(), problems);
    tasks.spawn("relay::send", outgoing);
    let listeners = share_groups(tasks, (listening_now, joined), &view_now, &gossip, &plane);
    let incoming = relay::receive(updates, events.clone(), down, listeners, Arc::clone(&names));
    tasks.spawn("relay::receive", incoming);
    let watcher = watcher::forward((views, rules), view, gossip.clone(), events, names);
    tasks.spawn("watcher", watcher);
    info!(node = %local.node, manager = local.is_manager, "running as a cluster member");
    let access = Access {
        local: local.clone(),
        node,
        managers,
        view: view_now,
        gossip,
        questions: Arc::clone(&paths.questions),
        paths,
    };
    serve_node(tasks, &access, &plane, addresses);
    Ok(access)
}

/// Runs the tasks that talk to other agents. Returns the channel for their messages.
fn exchange_messages(
    tasks: &mut Supervisor,
    gossip: &GossipHandle,
    plane: &Arc<Plane>,
    (this, view): (NodeId, &watch::Receiver<Arc<ClusterView>>),
) -> (mpsc::Sender<UserMessage>, Arc<Paths>) {
    let (others, mut messages) = mpsc::channel(QUEUED_MESSAGES);
    let (ask, asked) = mpsc::channel(QUEUED_MESSAGES);
    let probes = Probes::new(Arc::clone(&plane.shared));
    let questions = Arc::new(Questions::new(gossip.clone(), probes));
    tasks.spawn(
        "questions",
        questions::answer(
            asked,
            Arc::clone(&questions),
            Arc::clone(plane),
            view.clone(),
        ),
    );
    let taker = Arc::clone(&questions);
    tasks.spawn("messages", async move {
        while let Some(message) = messages.recv().await {
            taker.take(message, &ask);
        }
    });
    let paths = Arc::new(Paths {
        this,
        shared: Arc::clone(&plane.shared),
        view: view.clone(),
        gossip: gossip.clone(),
        questions,
    });
    tasks.spawn("paths", Arc::clone(&paths).run());
    (others, paths)
}

/// Runs the tasks for multicast groups. Returns the channel for those of other nodes.
fn share_groups(
    tasks: &mut Supervisor,
    (own, claimed): (watch::Receiver<groups::Own>, BTreeSet<OverlayAddress>),
    view: &watch::Receiver<Arc<ClusterView>>,
    gossip: &GossipHandle,
    plane: &Plane,
) -> watch::Sender<groups::Listeners> {
    let (listeners, listeners_now) = watch::channel(groups::Listeners::new());
    tasks.spawn(
        "groups::announce",
        groups::announce(
            own,
            claimed,
            view.clone(),
            gossip.clone(),
            Arc::clone(&plane.shared.problems),
        ),
    );
    tasks.spawn(
        "groups::follow",
        groups::follow(listeners_now, view.clone(), plane.commands.clone()),
    );
    listeners
}

/// Runs the tasks that serve the managers.
fn serve_node(
    tasks: &mut Supervisor,
    access: &Access,
    plane: &Plane,
    addresses: occupancy::Questions,
) {
    let Access { node, gossip, .. } = access;
    let problems = Arc::clone(&plane.shared.problems);
    tasks.spawn("contact", contact::watch(access.clone(), problems));
    let observed_addresses = forward_observed_addresses(gossip.clone(), node.clone());
    tasks.spawn("observed_addresses", observed_addresses);
    let backup = backup::keep(
        node.client().clone(),
        node.disk().clone(),
        node.id(),
        node.view(),
    );
    tasks.spawn("backup", backup);
    let here = (node.id(), Arc::clone(&plane.shared));
    let answers = occupancy::answer(addresses, gossip.clone(), here);
    tasks.spawn("occupancy", answers);
}

/// A node that gossips from an address other than the one in the view may be a manager that has moved.
async fn forward_observed_addresses(gossip: GossipHandle, node: Node) {
    let mut observed_addresses = gossip.observed_addresses();
    while observed_addresses.changed().await.is_ok() {
        for (id, address) in &*observed_addresses.borrow_and_update() {
            node.address_observed(*id, address.ip());
        }
    }
}

async fn bind_gossip(
    local: &LocalNode,
    cluster: ClusterId,
    view: &Arc<ClusterView>,
    claims: Vec<Claim>,
) -> Result<(GossipRunner, GossipHandle, mpsc::Receiver<Update>), MemberError> {
    let known = Known {
        keys: view.keys.clone(),
        members: watcher::gossip_addresses(view),
        leases: Arc::clone(view),
        claims,
    };
    let settings = GossipSettings {
        cluster: cluster.to_string(),
        node: local.node,
        listen: SocketAddr::new(local.listen.ip(), local.gossip.port()),
        advertise: local.gossip,
        epoch: local.epoch.unwrap_or_default(),
        pace: Pace::default(),
        limits: overlay_gossip::Limits::default(),
    };
    Ok(GossipRunner::bind(settings, known).await?)
}

/// The cluster with the endpoints saved by the previous agent, their claims, and those that listen to groups.
fn initial_cluster(
    context: &Context,
    local: &LocalNode,
    view: Arc<ClusterView>,
) -> Result<(Cluster, BTreeMap<OverlayAddress, Claim>, groups::Own), MemberError> {
    let mut cluster = Cluster::new(local.node, view);
    let here = Store::open(&context.settings.data_dir, &context.settings.run_dir)
        .and_then(|store| store.load())
        .map_err(DataPlaneError::from)?;
    cluster.set_present(here.iter().map(|endpoint| endpoint.vni).collect());
    let here: Vec<_> = here.into_iter().map(Arc::new).collect();
    let endpoints = here.iter().map(|endpoint| &endpoint.id);
    let resumed = tasks::Tasks::resumed(endpoints, cluster.this(), cluster.view());
    resumed.plan(here.iter(), &mut cluster);
    let claims = claims(&cluster, &resumed, here.iter(), &BTreeMap::new());
    let mut listening = groups::Own::new();
    for endpoint in here {
        groups::note(&mut listening, &EndpointChange::Attached(endpoint));
    }
    Ok((cluster, claims, listening))
}

/// The agent's settings, with what follows from its membership.
fn plane_settings(context: &Context, local: &LocalNode, view: &ClusterView) -> Settings {
    let mut settings = context.settings.clone();
    settings.port = view.data_path_port;
    settings.lane_port = local.gossip.port();
    settings.encryption.force_udp |= local.behind.is_some();
    settings.translated_address = local.behind.map(|_| local.data_path);
    settings
}

async fn start_plane(
    context: &Context,
    settings: Settings,
    cluster: &mut Cluster,
    swarm_events: &mpsc::UnboundedSender<SwarmEvent>,
    listening: watch::Sender<groups::Own>,
    tasks: &mut Supervisor,
) -> Result<(Arc<Shared>, mpsc::Sender<Command>), MemberError> {
    let mut plan = cluster.plan().ok_or(MemberError::Unknown)?;
    plan.services = cluster.take_services();
    let swarm_events = swarm_events.clone();
    let on_change = Box::new(move |change| {
        listening.send_if_modified(|own| groups::note(own, &change));
        let event = match change {
            EndpointChange::Attached(endpoint) => SwarmEvent::Attached(endpoint),
            EndpointChange::Detached(endpoint) => SwarmEvent::Detached(endpoint),
        };
        if swarm_events.send(event).is_err() {
            trace!("endpoint change dropped: the node is stopping");
        }
    });
    let _loading = context.loading.lock().await;
    Ok(upkeep::start(
        settings,
        plan,
        on_change,
        (context.events.clone(), Arc::clone(&context.problems)),
        tasks,
    )
    .await?)
}
