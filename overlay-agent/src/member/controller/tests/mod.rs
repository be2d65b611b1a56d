use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

mod recovery;
mod restart;
mod tasks;

use overlay_api::{ErrorKind, types::Event};
use overlay_datapath::control::planner::{
    Cluster, Plan,
    testing::{self as services, member},
};
use overlay_model::{
    Attachment, Availability, Claim, ClusterNetwork, ClusterService, ClusterView, Exact, Lease,
    NetworkId, NodeId, OverlayAddress, PublishMode, ServiceChange, TaskState, Vni,
};
use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, mpsc, watch},
    task::JoinSet,
    time,
};

use super::{
    Controller, Environment, SwarmEvent,
    fake::{FakeAnnounce, FakeLeases},
    idle,
};
use crate::{
    member::{Handle, claims::claims, tasks::Tasks},
    owner::{Command, addresses::LeaseRequest},
    shared::Directory,
    testing::{attachment, blue},
};

fn id(number: u8) -> NodeId {
    NodeId::from_random(number.into())
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn network(name: &str, vni: Vni, attachable: bool) -> ClusterNetwork {
    ClusterNetwork {
        attachable,
        ..services::network(name, vni, "10.1.0.0/24")
    }
}

/// Nodes 1 (this one) and 2; networks `blue`, and `tasks`, which is not attachable.
fn view(index: u64) -> ClusterView {
    let tasks = Vni::try_from(4097).unwrap();
    ClusterView {
        index,
        members: [1, 2].map(|number| (id(number), member(number))).into(),
        networks: BTreeMap::from([
            (blue(), network("blue", blue(), true)),
            (tasks, network("tasks", tasks, false)),
        ]),
        data_path_port: 4789,
        ..ClusterView::default()
    }
}

fn lease(block: &str, node: u8, index: u64) -> Lease {
    Lease {
        vni: blue(),
        block: block.parse().unwrap(),
        node: id(node),
        index,
    }
}

fn place(address: &str) -> OverlayAddress {
    OverlayAddress {
        vni: blue(),
        address: ip(address),
    }
}

/// Records the commands to the owner.
#[derive(Debug, Default)]
struct FakeOwner {
    plans: Vec<Plan>,
    moved: Vec<(OverlayAddress, Option<Exact>)>,
    isolated: Vec<String>,
    balanced: Vec<ServiceChange>,
    has_forgotten_inherited: bool,
    directory: Directory,
}

impl FakeOwner {
    fn execute(&mut self, command: Command) {
        match command {
            Command::Apply(plan, answer) => {
                self.plans.push(plan);
                answer.send(()).unwrap();
            }
            Command::Reroute(moved) => self.moved.extend(moved),
            Command::Balance(changes) => self.balanced.extend(changes),
            Command::Identify(_) | Command::RefuseUntil(_) => {}
            Command::ForgetInherited(_) => self.has_forgotten_inherited = true,
            Command::Isolate(place, reason, answer) => {
                let found = self.directory.at(place).cloned();
                let isolate = found.map(|found| {
                    Arc::new(Attachment {
                        conflict: Some(reason.clone()),
                        ..(*found).clone()
                    })
                });
                self.isolated.push(reason);
                answer.send(isolate).unwrap();
            }
            Command::Call(_)
            | Command::SharePortsWithDocker(_)
            | Command::LinkGone(..)
            | Command::CheckDevices(_)
            | Command::Captures(_)
            | Command::RemoteListeners(_)
            | Command::Sweep
            | Command::Refresh => panic!("{command:?}"),
        }
    }
}

struct World {
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    handle: Handle,
    owner: Arc<Mutex<FakeOwner>>,
    leases: Arc<FakeLeases>,
    announce: FakeAnnounce,
    events: broadcast::Receiver<Event>,
    _tasks: JoinSet<()>,
}

impl World {
    /// A controller with this view and these endpoints.
    fn new(view: ClusterView, endpoints: &[Attachment]) -> Self {
        let cluster = Cluster::new(id(1), Arc::new(view));
        Self::resumed(cluster, endpoints, BTreeMap::new())
    }

    /// The same after the data plane has started with this cluster, and the gossip with these claims.
    fn resumed(
        cluster: Cluster,
        endpoints: &[Attachment],
        announced: BTreeMap<OverlayAddress, Claim>,
    ) -> Self {
        let mut directory = Directory::default();
        for endpoint in endpoints {
            directory.insert(endpoint.clone());
        }
        let endpoints = directory.all();
        let owner = Arc::new(Mutex::new(FakeOwner {
            directory,
            ..FakeOwner::default()
        }));
        let leases = Arc::new(FakeLeases::default());
        leases.state().node = 1;
        leases.state().index = cluster.view().index;
        let announce = FakeAnnounce::default();
        let (commands, mut queue) = mpsc::channel(16);
        let (sender, events) = broadcast::channel(16);
        let (swarm_events, event_queue) = mpsc::unbounded_channel();
        let environment = Environment {
            endpoints,
            announced,
            in_use: Arc::new({
                let owner = Arc::clone(&owner);
                move |lease: &Lease| owner.lock().directory.uses(lease)
            }),
            commands,
            events: sender,
            leases: Arc::clone(&leases),
            announce: Box::new(announce.clone()),
            checks: watch::channel(BTreeMap::new()).0,
            states: watch::channel(BTreeMap::new()).1,
        };
        let controller = Controller::new(cluster, environment);
        let mut tasks = JoinSet::new();
        tasks.spawn(controller.run(event_queue));
        let executor = Arc::clone(&owner);
        tasks.spawn(async move {
            while let Some(command) = queue.recv().await {
                executor.lock().execute(command);
            }
        });
        Self {
            handle: Handle::new(swarm_events.clone(), None, None),
            swarm_events,
            owner,
            leases,
            announce,
            events,
            _tasks: tasks,
        }
    }

    fn send(&self, event: SwarmEvent) {
        self.swarm_events.send(event).unwrap();
    }

    /// Lets everything that is ready run; takes no time.
    async fn run_until_idle(&self) {
        for _ in 0..64 {
            tokio::task::yield_now().await;
        }
    }

    fn plan(&self) -> Plan {
        self.owner.lock().plans.last().unwrap().clone()
    }

    fn attach(&self, number: u8) {
        let attachment = Arc::new(attachment(number));
        self.owner.lock().directory.insert(Arc::clone(&attachment));
        self.send(SwarmEvent::Attached(attachment));
    }

    fn detach(&self, number: u8) {
        let attachment = self.owner.lock().directory.remove(&attachment(number).id);
        self.send(SwarmEvent::Detached(attachment.unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_network_exists_from_its_first_endpoint_to_its_last() {
    let world = World::new(view(5), &[]);
    world.run_until_idle().await;
    assert!(world.plan().desired.networks.is_empty());

    world.leases.state().free = vec!["10.1.0.0/26".parse().unwrap()];
    let permit = world.handle.admit("blue", None).await.unwrap();
    assert_eq!(world.plan().desired.networks.len(), 1, "before it attaches");
    let request = LeaseRequest::Any { is_ipv4: true };
    world.handle.lease(permit.vni(), request).await.unwrap();
    let block = "10.1.0.0/26".parse().unwrap();
    let plan = world.plan();
    assert_eq!(plan.desired.this_node().unwrap().blocks[&blue()], [block]);
    world.attach(1);
    drop(permit);
    world.run_until_idle().await;
    assert_eq!(
        world.announce.take(),
        ["subscribe 4096", "claim 4096 10.1.0.2 for c1 by 6"]
    );

    world.attach(2);
    world.detach(1);
    world.run_until_idle().await;
    assert_eq!(
        world.announce.take(),
        ["withdraw 4096 10.1.0.2", "claim 4096 10.1.0.3 for c2 by 6"]
    );
    assert_eq!(world.plan().desired.networks.len(), 1);

    world.detach(2);
    world.run_until_idle().await;
    assert_eq!(
        world.announce.take(),
        ["withdraw 4096 10.1.0.3", "unsubscribe 4096"]
    );
    let plan = world.plan();
    assert!(plan.desired.networks.is_empty());
    assert!(plan.desired.this_node().unwrap().blocks.is_empty());
}

async fn assert_network_came_and_went(world: &World) {
    world.run_until_idle().await;

    assert!(world.plan().desired.networks.is_empty());
    assert_eq!(
        world.announce.take(),
        ["subscribe 4096", "unsubscribe 4096"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_attempt_leaves_no_network_behind() {
    let world = World::new(view(5), &[]);

    drop(world.handle.admit("blue", None).await.unwrap());

    assert_network_came_and_went(&world).await;
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_does_not_wait_for_its_permit_leaves_no_network_behind() {
    let world = World::new(view(5), &[]);

    tokio::select! {
        biased;
        _ = world.handle.admit("blue", None) => panic!("the controller has not run yet"),
        () = std::future::ready(()) => {}
    }

    assert_network_came_and_went(&world).await;
}

#[tokio::test(start_paused = true)]
async fn an_address_that_is_vacated_during_an_attachment_is_released_right_after_it() {
    let mut view = view(5);
    view.leases.extend([lease("10.1.0.2/32", 1, 3)]);
    let world = World::new(view, &[attachment(1)]);
    let permit = world.handle.admit("blue", None).await.unwrap();
    world.detach(1);
    world.run_until_idle().await;
    assert!(world.leases.state().returned.is_empty());

    drop(permit);
    world.run_until_idle().await;

    assert_eq!(world.leases.state().returned.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_is_not_admitted_gets_the_reason() {
    let world = World::new(view(5), &[]);

    let unknown = world.handle.admit("red", None).await.unwrap_err();
    assert_eq!(unknown.kind, ErrorKind::NotFound);
    let tasks = world.handle.admit("tasks", None).await.unwrap_err();
    assert!(
        tasks
            .error
            .ends_with("network tasks not manually attachable"),
        "{tasks}"
    );

    for availability in [Availability::Pause, Availability::Drain] {
        let mut view = view(6);
        view.members.get_mut(&id(1)).unwrap().availability = availability;
        let world = World::new(view, &[]);
        let refused = world.handle.admit("blue", None).await.unwrap_err();
        assert!(
            refused.error.contains(&availability.to_string()),
            "{refused}"
        );
        assert!(refused.help.is_some());
    }
    world.send(SwarmEvent::View(Arc::new(ClusterView {
        members: BTreeMap::new(),
        ..view(9)
    })));
    let removed = world.handle.admit("blue", None).await.unwrap_err();
    assert!(removed.error.contains("was removed"), "{removed}");
}

#[tokio::test(start_paused = true)]
async fn endpoints_that_are_attached_together_share_a_lease() {
    let world = World::new(view(5), &[]);
    world.leases.state().free = vec!["10.1.0.0/26".parse().unwrap()];
    let _permit = world.handle.admit("blue", None).await.unwrap();
    let request = LeaseRequest::Any { is_ipv4: true };

    let (first, second) = tokio::join!(
        world.handle.lease(blue(), request),
        world.handle.lease(blue(), request)
    );

    assert_eq!((first, second), (Ok(()), Ok(())));
    assert_eq!(world.leases.state().asked, 1);
}

#[tokio::test(start_paused = true)]
async fn an_error_from_the_managers_reaches_the_user() {
    let world = World::new(view(5), &[]);
    let _permit = world.handle.admit("blue", None).await.unwrap();
    let any = LeaseRequest::Any { is_ipv4: true };

    let full = world.handle.lease(blue(), any).await.unwrap_err();
    assert_eq!(full.error, "the network is full");

    world.leases.state().is_unreachable = true;
    let exact = LeaseRequest::Exact(ip("10.1.0.9"));
    let away = world.handle.lease(blue(), exact).await.unwrap_err();
    assert_eq!(away.error, "no manager answers");
}

#[tokio::test(start_paused = true)]
async fn an_address_in_use_is_rejected_and_its_endpoint_named() {
    let world = World::new(view(5), &[]);
    let _permit = world.handle.admit("blue", None).await.unwrap();
    let web = Claim {
        origin: overlay_model::policy::Origin::Plain,
        aliases: Vec::new(),
        task: None,
        vni: blue(),
        address: ip("10.1.0.9"),
        name: "web".to_owned(),
        endpoint: "ab".to_owned(),
        mac: None,
        index: 3,
    };
    world.send(SwarmEvent::Claims(vec![(
        place("10.1.0.9"),
        Some((id(2), web)),
    )]));

    let exact = LeaseRequest::Exact(ip("10.1.0.9"));
    let refused = world.handle.lease(blue(), exact).await.unwrap_err();

    assert_eq!(
        refused.error,
        "10.1.0.9 is in use by endpoint web on node n2"
    );
    assert_eq!(world.leases.state().asked, 0);
}

#[tokio::test(start_paused = true)]
async fn one_claim_is_one_change() {
    let mut view = view(5);
    view.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1), lease("10.1.0.64/26", 2, 2)]);
    let world = World::new(view, &[attachment(1)]);
    world.run_until_idle().await;
    let plans = world.owner.lock().plans.len();
    let claim = |address: &str| Claim {
        origin: overlay_model::policy::Origin::Plain,
        aliases: Vec::new(),
        task: None,
        vni: blue(),
        address: ip(address),
        name: "web".to_owned(),
        endpoint: "ab".to_owned(),
        mac: None,
        index: 3,
    };

    let in_block = (place("10.1.0.70"), Some((id(2), claim("10.1.0.70"))));
    let outside = (place("10.1.0.200"), Some((id(2), claim("10.1.0.200"))));
    world.send(SwarmEvent::Claims(vec![in_block, outside]));
    world.run_until_idle().await;

    let owner = world.owner.lock();
    let exact = Exact {
        node: ip("192.0.2.2"),
        mac: None,
    };
    assert_eq!(owner.moved, [(place("10.1.0.200"), Some(exact))]);
    assert_eq!(owner.plans.len(), plans);
}

#[tokio::test(start_paused = true)]
async fn the_routes_of_a_failed_node_go_and_come_back() {
    let mut view = view(5);
    view.leases = BTreeSet::from([lease("10.1.0.64/26", 2, 2)]);
    let world = World::new(view, &[attachment(1)]);
    let blocks = |plan: Plan| plan.desired.node_at(ip("192.0.2.2")).unwrap().blocks.len();

    world.send(SwarmEvent::Failed([id(2)].into()));
    world.run_until_idle().await;
    assert_eq!(blocks(world.plan()), 0);

    world.send(SwarmEvent::Failed(BTreeSet::new()));
    world.run_until_idle().await;
    assert_eq!(blocks(world.plan()), 1);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_lost_its_address_is_isolated_and_reported() {
    let mut view = view(5);
    view.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1)]);
    let mut world = World::new(view, &[attachment(1), attachment(2)]);
    world.run_until_idle().await;
    world.announce.take();

    world.send(SwarmEvent::Lost(place("10.1.0.2"), id(2)));
    world.run_until_idle().await;

    let reason = "address 10.1.0.2 was claimed by node n2";
    assert_eq!(world.owner.lock().isolated, [reason]);
    assert_eq!(world.announce.take(), ["withdraw 4096 10.1.0.2"]);
    let event = world.events.try_recv().unwrap();
    assert_eq!(event.reason, "address-conflict");
    assert_eq!(event.endpoint.as_deref(), Some("c1"));
}

#[tokio::test(start_paused = true)]
async fn endpoints_of_a_removed_network_are_isolated() {
    let mut before = view(5);
    before.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1)]);
    let world = World::new(before, &[attachment(1)]);
    world.run_until_idle().await;
    world.announce.take();

    let mut after = view(6);
    after.networks.remove(&blue());
    world.send(SwarmEvent::View(Arc::new(after)));
    world.run_until_idle().await;

    assert_eq!(world.owner.lock().isolated, ["network blue was removed"]);
    assert_eq!(
        world.announce.take(),
        ["withdraw 4096 10.1.0.2", "unsubscribe 4096"]
    );
}

#[tokio::test(start_paused = true)]
async fn unused_leases_are_released_after_a_while_and_not_at_once() {
    let mut view = view(5);
    let block = lease("10.1.0.0/26", 1, 1);
    view.leases = BTreeSet::from([block]);
    let world = World::new(view, &[attachment(1)]);
    world.detach(1);
    world.run_until_idle().await;

    time::sleep(idle::KEEP_UNUSED / 2).await;
    assert!(world.leases.state().returned.is_empty());

    world.leases.state().is_unreachable = true;
    time::sleep(idle::KEEP_UNUSED).await;
    assert!(world.leases.state().returned.is_empty());

    world.leases.state().is_unreachable = false;
    time::sleep(idle::KEEP_UNUSED + Duration::from_mins(1)).await;
    assert_eq!(world.leases.state().returned, [block]);
}

#[tokio::test(start_paused = true)]
async fn unused_addresses_are_released_as_soon_as_the_network_has_hardly_any_left() {
    let mut tight = view(5);
    tight.leases = BTreeSet::from([
        lease("10.1.0.0/29", 1, 1),
        lease("10.1.0.8/29", 1, 2),
        lease("10.1.0.64/26", 2, 3),
        lease("10.1.0.128/25", 2, 4),
    ]);
    let mut scarce = ClusterView {
        index: 7,
        ..tight.clone()
    };
    let rest = [lease("10.1.0.16/28", 2, 6), lease("10.1.0.32/27", 2, 7)];
    scarce.leases.extend(rest);
    let world = World::new(tight, &[attachment(1)]);
    world.run_until_idle().await;
    assert!(world.leases.state().returned.is_empty());

    world.send(SwarmEvent::View(Arc::new(scarce)));
    world.run_until_idle().await;

    let returned = world.leases.state().returned.clone();
    let returned: BTreeSet<_> = returned.iter().map(|it| it.block.to_string()).collect();
    let unused = ["10.1.0.0/31", "10.1.0.3/32", "10.1.0.4/30", "10.1.0.8/29"];
    assert_eq!(returned, unused.map(String::from).into());
    let used = "10.1.0.2/32".parse().unwrap();
    let plan = world.plan();
    assert_eq!(plan.desired.this_node().unwrap().blocks[&blue()], [used]);
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_scarce_addresses_while_no_manager_answers() {
    let mut scarce = view(5);
    scarce.leases = BTreeSet::from([lease("10.1.0.0/24", 1, 1)]);
    let world = World::new(scarce, &[attachment(1), attachment(2)]);
    world.leases.state().is_unreachable = true;

    world.detach(2);
    time::sleep(Duration::from_mins(1)).await;

    let whole = "10.1.0.0/24".parse().unwrap();
    for plan in &world.owner.lock().plans {
        assert_eq!(plan.desired.this_node().unwrap().blocks[&blue()], [whole]);
    }
}
