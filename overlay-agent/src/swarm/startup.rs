//! The tasks that run as long as this node is a member of a swarm.
//!
//! | task | takes | gives |
//! |---|---|---|
//! | `cluster::node` | managers, 2377/tcp, time | the view; certificates; on a manager answers and log entries |
//! | `watcher` | the view | the view, to the gossip, the follower and all other tasks |
//! | `gossip` | port 7946 | updates |
//! | `relay` (two) | updates; the follower's announcements | [`SwarmEvent`]s; claims |
//! | `observed_addresses` | nodes whose gossip address is not the managers' one | addresses where the client tries managers |
//! | `hosts` | suspicions of the gossip, ICMP echo replies | hosts that run though their agents are silent |
//! | `health` | the wanted checks, time | [`SwarmEvent`]s, why checks fail |
//! | `task_failures` | questions of other nodes, why checks fail | answers |
//! | `occupancy` | questions of the manager here | which node has an endpoint at an address |
//! | `task_networks` | the view, the endpoints, time | endpoints that follow their services |
//! | `encryption` | the view, networks here, messages of nodes, xfrm changes | xfrm states and policies, messages |
//! | `cluster::node::backup::keep` (some workers) | the view, time | the managers' state, sealed, on disk |
//! | `follower` and the data plane | see `agent` | |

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
    service::Limits,
};
use overlay_config::Settings;
use overlay_datapath::control::planner::Cluster;
use overlay_gossip::{
    self, GossipHandle, GossipService, GossipSettings, Known, Pace, Update, next_epoch,
};
use overlay_model::{Claim, ClusterId, ClusterView, NodeId, Place};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{
    Follower, Handle, SwarmEvent,
    claims::claims,
    encryption::{self, Encryption},
    follower::Environment,
    hosts,
    managers::ManagersClient,
    member::{Access, Context, MemberError},
    occupancy,
    relay::{self, Announcer},
    task_failures, task_networks, tasks, watcher,
};
use crate::{
    Error, health,
    owner::Command,
    plane::{self, BackgroundTasks, Plane, spawn_until},
    shared::Shared,
    store::Store,
};

/// Requests to the encryption task that may wait.
const QUEUED_REQUESTS: usize = 16;

/// Messages of other nodes about their tasks that may wait.
const QUEUED_MESSAGES: usize = 64;

/// What the node's part of the swarm works with. `down` has the nodes that do not answer.
fn environment(
    context: &Context,
    local: &LocalNode,
    down: watch::Receiver<BTreeSet<NodeId>>,
    occupancy: Occupancy,
) -> node::Environment {
    node::Environment {
        disk: context.disk.clone(),
        clock: context.clock.clone(),
        way: ClientOptions {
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

/// Starts all tasks. If one fails to start, `cancel` ends those that run already.
pub(super) async fn start(
    context: &Context,
    mut local: LocalNode,
    credentials: Credentials,
    begin: Begin,
    tasks: &mut BackgroundTasks,
    cancel: &CancellationToken,
) -> Result<Access, Error> {
    let cluster_id = credentials.identity().cluster;
    let (down, down_now) = watch::channel(BTreeSet::new());
    let (occupancy, addresses) = mpsc::channel(occupancy::QUESTIONS);
    let environment = environment(context, &local, down_now, occupancy);
    local.epoch = Some(next_epoch(local.epoch));
    let started = Node::start(environment, local, credentials, begin).await;
    let (node, node_task) = started.map_err(MemberError::from)?;
    run_out(tasks, "node", node_task.run(cancel.clone()));
    let local = &node.local();
    let mut views = node.view();
    let view = watcher::with_chosen_addresses(Arc::clone(&views.borrow_and_update()));

    let (mut cluster, own_claims) = initial_cluster(context, local, view)?;
    let claims = own_claims.values().cloned().collect();
    let bound = bind_gossip(local, cluster_id, cluster.view(), claims).await?;
    let (service, gossip, updates) = bound;
    let (swarm_events, event_queue) = mpsc::unbounded_channel();
    let plane = start_plane(context, &mut cluster, &swarm_events, cancel).await?;
    let (shared, commands, plane_tasks) = plane;
    tasks.spawn(watch_plane(plane_tasks, cancel.clone()));

    let (view, view_now) = watch::channel(Arc::clone(cluster.view()));
    let managers = ManagersClient::new(node.client().clone(), view_now.clone());
    let (announcer, announcements) =
        Announcer::new(Arc::clone(&shared.names), Arc::clone(&shared.task_states));
    let attended = announcer.attended();
    let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
    let encryption = Encryption {
        is_translated: local.behind.is_some(),
        requests,
        view: view_now.clone(),
    };
    let names = Arc::clone(&shared.names);
    names.view(cluster.view());
    let directory = Arc::clone(&shared);
    let (checks, wanted) = watch::channel(health::Checks::new());
    let follower = Follower::new(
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
        },
    );
    let handle = Handle::new(swarm_events.clone()).with_node(node.clone());
    let plane = Arc::new(Plane {
        shared,
        commands,
        swarm: Some(handle.with_encryption(encryption)),
    });
    context.planes.send_replace(Some(Arc::clone(&plane)));

    let (questions, asked) = mpsc::channel(QUEUED_MESSAGES);
    let states = Arc::clone(&plane.shared.task_states);
    let answers = task_failures::exchange(asked, gossip.clone(), states);
    run_as(tasks, cancel, "task failures", answers);
    let inputs = encryption::Inputs {
        this: local.node,
        cluster: cluster_id.to_string(),
        run: local.epoch.unwrap_or_default(),
        disk: context.disk.clone(),
        plane: Arc::clone(&plane),
        gossip: gossip.clone(),
        view: view_now.clone(),
        attended,
        requests: queue,
        others: questions,
    };
    run_as(tasks, cancel, "encryption", encryption::run(inputs));
    run_out(tasks, "gossip", Box::pin(service.run(cancel.clone())));
    run_as(tasks, cancel, "follower", follower.run(event_queue));
    let task_states = Arc::clone(&plane.shared.task_states);
    let health_checks = health::check(wanted, swarm_events.clone(), task_states);
    run_as(tasks, cancel, "checks", health_checks);
    let probes = hosts::probe(gossip.clone(), view_now.clone(), local.node);
    run_as(tasks, cancel, "hosts", probes);
    let outgoing = relay::send(announcements, gossip.clone(), swarm_events.clone());
    run_as(tasks, cancel, "words", outgoing);
    let incoming = relay::receive(updates, swarm_events.clone(), down, Arc::clone(&names));
    run_as(tasks, cancel, "updates", incoming);
    let watcher = watcher::forward(views, view, gossip.clone(), swarm_events, names);
    run_as(tasks, cancel, "watcher", watcher);
    serve_node(tasks, cancel, &node, &gossip, &plane, addresses);
    let task_networks = task_networks::follow(plane, view_now.clone());
    run_as(tasks, cancel, "tenancy", task_networks);
    info!(node = %local.node, manager = local.is_manager, "takes part in the swarm");
    Ok(Access {
        local: local.clone(),
        node,
        managers,
        view: view_now,
        gossip,
    })
}

/// Runs a task that never ends by itself, until `cancel`.
fn run_as(
    tasks: &mut BackgroundTasks,
    cancel: &CancellationToken,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    spawn_until(tasks, cancel.clone(), async move {
        task.await;
        Ok(name)
    });
}

/// Runs a task that ends by itself after `cancel`, when it has cleaned up.
fn run_out(
    tasks: &mut BackgroundTasks,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    tasks.spawn(async move {
        task.await;
        Ok(name)
    });
}

/// Runs the tasks that serve the managers.
fn serve_node(
    tasks: &mut BackgroundTasks,
    cancel: &CancellationToken,
    node: &Node,
    gossip: &GossipHandle,
    plane: &Plane,
    addresses: occupancy::Questions,
) {
    let observed_addresses = forward_sightings(gossip.clone(), node.clone());
    run_as(tasks, cancel, "sightings", observed_addresses);
    let backup = backup::keep(
        node.client().clone(),
        node.disk().clone(),
        node.id(),
        node.view(),
    );
    run_as(tasks, cancel, "managers' backup", backup);
    let here = (node.id(), Arc::clone(&plane.shared));
    let answers = occupancy::answer(addresses, gossip.clone(), here);
    run_as(tasks, cancel, "occupancy", answers);
}

/// A node that gossips at another address than the managers say may be a manager that has moved.
async fn forward_sightings(gossip: GossipHandle, node: Node) {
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
) -> Result<(GossipService, GossipHandle, mpsc::Receiver<Update>), Error> {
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
    let bound = GossipService::bind(settings, known).await;
    Ok(bound.map_err(MemberError::from)?)
}

/// The cluster with the endpoints that an earlier agent left here, and the claims for them.
fn initial_cluster(
    context: &Context,
    local: &LocalNode,
    view: Arc<ClusterView>,
) -> Result<(Cluster, BTreeMap<Place, Claim>), Error> {
    let mut cluster = Cluster::new(local.node, view);
    let here = Store::open(&context.settings.data_dir)?.load()?;
    cluster.set_present(here.iter().map(|endpoint| endpoint.vni).collect());
    let here: Vec<_> = here.into_iter().map(Arc::new).collect();
    let endpoints = here.iter().map(|endpoint| &endpoint.id);
    let resumed = tasks::Tasks::resumed(endpoints, cluster.this(), cluster.view());
    resumed.plan(here.iter(), &mut cluster);
    let claims = claims(&cluster, &resumed, here.iter(), &BTreeMap::new());
    Ok((cluster, claims))
}

async fn start_plane(
    context: &Context,
    cluster: &mut Cluster,
    swarm_events: &mpsc::UnboundedSender<SwarmEvent>,
    cancel: &CancellationToken,
) -> Result<(Arc<Shared>, mpsc::Sender<Command>, BackgroundTasks), Error> {
    let mut plan = cluster.plan().ok_or(MemberError::Unknown)?;
    plan.services = cluster.take_services();
    let settings = Settings {
        port: cluster.view().data_path_port,
        ..context.settings.clone()
    };
    plane::start(
        settings,
        plan,
        swarm_events.clone(),
        context.events.clone(),
        cancel,
    )
    .await
}

/// Ends when a part of the data plane does.
async fn watch_plane(
    mut tasks: BackgroundTasks,
    cancel: CancellationToken,
) -> Result<&'static str, Error> {
    while let Some(ended) = tasks.join_next().await {
        let ended = ended.unwrap_or(Err(Error::TaskEnded {
            task: "task that panicked",
        }))?;
        if !cancel.is_cancelled() {
            return Err(Error::TaskEnded { task: ended });
        }
    }
    Ok("data plane")
}
