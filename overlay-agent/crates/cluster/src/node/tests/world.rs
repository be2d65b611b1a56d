//! Hosts that form a swarm, and lose and regain their links, power and addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use overlay_model::{Availability, ClusterView, NetworkId, NodeId, RequestId, Role, chain};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    client::{self, ClientError, ClientOptions, Jitter},
    consensus::{Compaction, Timing},
    manager::{ManagerReply, ManagerRequest, testing::bootstrap},
    node::{
        Begin, Disk, Environment, LocalNode, Node, NodeError, Prepared, Setup,
        backup::{Backup, Successor},
    },
    pki::{Clock, Credentials, testing::NOW},
    server::{Host, Limits, testing::host},
    state::{Change, CreateNetwork, Secret, State},
    underlay::lab::Lab,
};

/// A directory for files in memory: a disk would take two thirds of the time.
const MEMORY: &str = "/dev/shm";

/// Maximum time until an expected state is reached.
pub(super) const TIMEOUT: Duration = Duration::from_mins(4);

/// All hosts by number, and the acknowledged state of the swarm.
pub(super) struct World {
    pub(super) lab: Lab,
    pub(super) hosts: BTreeMap<u64, Machine>,
    /// Number of skipped seconds.
    skipped: Arc<AtomicU64>,
    started: Instant,
    down: watch::Sender<BTreeSet<NodeId>>,
    addresses: u8,
}

pub(super) struct Machine {
    pub(super) address: IpAddr,
    directory: tempfile::TempDir,
    /// The files as the running agent has them: a stop forgets their key.
    disk: Disk,
    running: Option<Running>,
}

struct Running {
    node: Node,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            lab: Lab::default(),
            hosts: BTreeMap::new(),
            skipped: Arc::default(),
            started: Instant::now(),
            down: watch::Sender::default(),
            addresses: 0,
        }
    }

    /// A clock that runs with virtual time.
    pub(super) fn clock(&self) -> Clock {
        let (started, skipped) = (self.started, Arc::clone(&self.skipped));
        Clock::new(move || NOW + started.elapsed().as_secs() + skipped.load(Ordering::Relaxed))
    }

    pub(super) fn skip(&self, days: u64) {
        self.skipped.fetch_add(days * 86_400, Ordering::Relaxed);
    }

    pub(super) fn host(&mut self, number: u64) {
        let address = self.free_address(number);
        let directory = tempfile::tempdir_in(MEMORY).unwrap();
        let machine = Machine {
            address,
            disk: Disk::new(directory.path()),
            directory,
            running: None,
        };
        self.hosts.insert(number, machine);
    }

    fn free_address(&mut self, number: u64) -> IpAddr {
        self.addresses += 1;
        let address = IpAddr::from([10, 0, 0, self.addresses]);
        self.lab.assign(address, number);
        address
    }

    fn environment(&self, number: u64) -> Environment {
        let client_options = ClientOptions {
            underlay: self.lab.host(number),
            timing: client::Timing::default(),
            jitter: Jitter::new(rand::random),
        };
        Environment {
            disk: self.disk(number),
            clock: self.clock(),
            client_options,
            down: self.down.subscribe(),
            occupancy: None,
            timing: Timing::default(),
            compaction: Compaction {
                every: 60,
                keep: 10,
            },
            limits: Limits::default(),
        }
    }

    pub(super) fn disk(&self, number: u64) -> Disk {
        self.hosts[&number].disk.clone()
    }

    pub(super) fn data_dir(&self, number: u64) -> &Path {
        self.hosts[&number].directory.path()
    }

    fn setup(&self, number: u64) -> Setup {
        let Environment {
            disk,
            clock,
            client_options,
            ..
        } = self.environment(number);
        Setup {
            disk,
            clock,
            options: client_options,
        }
    }

    fn itself(&self, number: u64) -> Host {
        host(number, self.hosts[&number].address)
    }

    fn local(&self, number: u64, node: NodeId, role: Role, managers: Vec<SocketAddr>) -> LocalNode {
        let host = self.itself(number);
        LocalNode {
            node,
            hostname: host.hostname,
            listen: "0.0.0.0:2377".parse().unwrap(),
            control: host.control,
            gossip: host.gossip,
            data_path: host.data_path,
            behind: None,
            managers,
            is_manager: role == Role::Manager,
            epoch: None,
            configured: None,
            docker: None,
        }
    }

    async fn run(
        &mut self,
        number: u64,
        (local, credentials): (LocalNode, Credentials),
        how: Begin,
    ) -> Result<(), NodeError> {
        let environment = self.environment(number);
        let (node, living) = Node::start(environment, local, credentials, how).await?;
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(living.run(cancel.clone()));
        let running = Running {
            node,
            cancel,
            tasks,
        };
        self.hosts.get_mut(&number).unwrap().running = Some(running);
        self.notice();
        Ok(())
    }

    pub(super) async fn init(&mut self, number: u64) {
        self.try_init(number).await.unwrap();
    }

    /// The steps of `swarm init` in an agent.
    pub(super) async fn try_init(&mut self, number: u64) -> Result<(), NodeError> {
        let (setup, now) = (self.setup(number), self.clock().now());
        setup.disk.clear(now)?;
        let bootstrap = bootstrap(self.itself(number), now);
        let credentials = bootstrap.credentials.clone();
        let managers = vec![self.itself(number).control];
        let local = self.local(number, credentials.identity().node, Role::Manager, managers);
        setup.init(&bootstrap).inspect_err(|_| setup.undo())?;
        let how = Begin::Init(Box::new(bootstrap));
        let started = self.run(number, (local, credentials), how).await;
        started.inspect_err(|_| setup.undo())
    }

    /// The steps of `swarm join` in an agent, through any manager.
    pub(super) async fn join(&mut self, number: u64, role: Role) -> Result<(), String> {
        let managers = self.managers();
        let tokens = managers.iter().find_map(|(_, node)| {
            let manager = node.managing()?.manager;
            manager.join_tokens()
        });
        let tokens = tokens.ok_or("no manager has a token")?;
        let token = match role {
            Role::Worker => tokens.worker,
            Role::Manager => tokens.manager,
        };
        let known = managers.iter().map(|(_, node)| node.local().control);
        let local = self.local(number, NodeId::from_random(0), role, known.collect());
        let setup = self.setup(number);
        setup
            .disk
            .clear(self.clock().now())
            .map_err(|error| chain(&error))?;
        let joined = setup.join(&token, local, Availability::Active).await;
        let Prepared {
            local, credentials, ..
        } = joined.map_err(|error| chain(&error))?;
        let managers = local.managers.clone();
        if let Err(error) = self
            .run(number, (local, credentials.clone()), Begin::Joined)
            .await
        {
            setup.withdraw(credentials, managers).await;
            return Err(chain(&error));
        }
        Ok(())
    }

    /// The steps of `swarm init --restore` in an agent.
    pub(super) async fn restore(&mut self, number: u64, backup: &Backup) -> Result<(), String> {
        let before = self.id(number);
        let successor = Successor {
            node: before.unwrap_or_else(|| NodeId::from_random(rand::random())),
            host: self.itself(number),
            listen: "0.0.0.0:2377".parse().unwrap(),
            epoch: None,
        };
        let (setup, now) = (self.setup(number), self.clock().now());
        let takeover = backup.take_over(successor, now).unwrap();
        self.end_tasks(number).await;
        let starting = async {
            takeover
                .write(&setup.disk, now)
                .map_err(|error| chain(&error))?;
            let node = (takeover.local, takeover.credentials);
            self.run(number, node, Begin::Restart)
                .await
                .map_err(|error| chain(&error))
        };
        starting.await.inspect_err(|_| {
            if before.is_none() {
                setup.undo();
            }
        })
    }

    /// Removes all members that no host knows of: they joined, and did not hear of it.
    pub(super) async fn remove_unknown_nodes(&self) -> Result<(), String> {
        let known: BTreeSet<_> = self
            .hosts
            .keys()
            .filter_map(|host| self.id(*host))
            .collect();
        let mut refused = None;
        for _attempt in 0..60 {
            let managers = self.managers();
            let view = managers
                .first()
                .map(|(_, node)| node.view().borrow().clone());
            let members = view.iter().flat_map(|view| view.members.keys());
            let strangers: Vec<_> = members.filter(|one| !known.contains(one)).collect();
            refused = None;
            for node in strangers {
                let removing = async {
                    self.set_role_of(*node, Role::Worker).await?;
                    self.remove_node(*node).await
                };
                refused = removing.await.err().or(refused);
            }
            if refused.is_none() {
                break;
            }
            sleep(Duration::from_secs(3)).await;
        }
        refused.map_or(Ok(()), |error| {
            Err(format!("a stranger stays: {}", chain(&error)))
        })
    }

    /// Turns a host on, with its files. If its address has changed, its configuration has the new one. False if it has
    /// never heard of its swarm, and no manager answers: then an agent tries again later.
    pub(super) async fn start(&mut self, number: u64) -> bool {
        if self.is_running(number) {
            return true;
        }
        let (local, credentials) = match self.setup(number).resume().await {
            Ok(Some(prepared)) => (prepared.local, prepared.credentials),
            Ok(None) => return true,
            Err(NodeError::Join(_) | NodeError::Locked) => return false,
            Err(error) => panic!("host {number}: {}", chain(&error)),
        };
        let host = self.itself(number);
        let local = LocalNode {
            control: host.control,
            gossip: host.gossip,
            data_path: host.data_path,
            ..local
        };
        match self.run(number, (local, credentials), Begin::Restart).await {
            Ok(()) => true,
            Err(NodeError::Timeout) => false,
            Err(error) => panic!("host {number}: {}", chain(&error)),
        }
    }

    /// Turns a host off. Nothing that it still sends arrives.
    pub(super) async fn stop(&mut self, number: u64) {
        self.lab.cable(number, false);
        self.end_tasks(number).await;
        let machine = self.hosts.get_mut(&number).unwrap();
        machine.disk = Disk::new(machine.directory.path());
        self.lab.cable(number, true);
        self.notice();
    }

    async fn end_tasks(&mut self, number: u64) {
        let running = self.hosts.get_mut(&number).unwrap().running.take();
        if let Some(mut running) = running {
            running.cancel.cancel();
            while running.tasks.join_next().await.is_some() {}
        }
    }

    /// Gives a host another address, with a restart.
    pub(super) async fn relocate(&mut self, number: u64) {
        let was_running = self.is_running(number);
        self.stop(number).await;
        let before = self.hosts[&number].address;
        self.lab.vacate(before);
        let address = self.free_address(number);
        self.hosts.get_mut(&number).unwrap().address = address;
        if was_running {
            self.start(number).await;
        }
    }

    /// Gives two stopped hosts each other's address.
    pub(super) fn exchange_addresses(&mut self, numbers: [u64; 2]) {
        let [first, second] = numbers.map(|number| self.hosts[&number].address);
        for (number, address) in numbers.into_iter().zip([second, first]) {
            self.lab.assign(address, number);
            self.hosts.get_mut(&number).unwrap().address = address;
        }
    }

    pub(super) fn is_running(&self, number: u64) -> bool {
        self.hosts[&number].running.is_some()
    }

    pub(super) fn node(&self, number: u64) -> Option<Node> {
        let running = self.hosts[&number].running.as_ref();
        running.map(|running| running.node.clone())
    }

    pub(super) fn managers(&self) -> Vec<(u64, Node)> {
        let all = self.hosts.keys();
        let nodes = all.filter_map(|number| Some((*number, self.node(*number)?)));
        nodes
            .filter(|(_, node)| node.managing().is_some())
            .collect()
    }

    /// Updates what the gossip observes.
    pub(super) fn notice(&self) {
        for (number, machine) in &self.hosts {
            let others = self.hosts.keys().filter_map(|other| self.node(*other));
            if let Some(node) = self.node(*number) {
                others.for_each(|other| other.address_observed(node.id(), machine.address));
            }
        }
        let stopped = self
            .hosts
            .keys()
            .filter(|number| !self.is_running(**number));
        let down = stopped.filter_map(|number| Some(self.disk(*number).node().ok()??.node));
        self.down.send_replace(down.collect());
    }

    /// Requests a change on any manager, if possible on one that is to stay one.
    pub(super) async fn change(&self, change: Change) -> Result<ManagerReply, ClientError> {
        let managers = self.managers();
        let stays = |node: &Node| {
            let view = node.view();
            let view = view.borrow();
            let member = view.members.get(&node.id());
            member.is_some_and(|member| member.role == Role::Manager)
        };
        let staying = managers.iter().find(|(_, node)| stays(node));
        let (_, node) = staying.or(managers.first()).ok_or(ClientError::NoManager)?;
        ask(node, ManagerRequest::Change(Box::new(change))).await
    }

    pub(super) async fn create_network(&self, name: &str) -> Result<ManagerReply, ClientError> {
        let spec = CreateNetwork::new(NetworkId::from_random(rand::random()), name);
        self.change(Change::CreateNetwork(Box::new(spec))).await
    }

    pub(super) async fn set_role(
        &self,
        number: u64,
        role: Role,
    ) -> Result<ManagerReply, ClientError> {
        let node = self.id(number).ok_or(ClientError::NoManager)?;
        self.set_role_of(node, role).await
    }

    async fn set_role_of(&self, node: NodeId, role: Role) -> Result<ManagerReply, ClientError> {
        let down = self.down.borrow().clone();
        self.change(Change::SetRole { node, role, down }).await
    }

    pub(super) async fn remove(&self, number: u64) -> Result<ManagerReply, ClientError> {
        let node = self.id(number).ok_or(ClientError::NoManager)?;
        self.remove_node(node).await
    }

    async fn remove_node(&self, node: NodeId) -> Result<ManagerReply, ClientError> {
        let secret = Secret::new(rand::random());
        let change = Change::RemoveNode {
            node,
            force: true,
            is_down: true,
            secret,
        };
        self.change(change).await
    }

    pub(super) fn id(&self, number: u64) -> Option<NodeId> {
        let running = self.node(number).map(|node| node.id());
        running.or_else(|| Some(self.disk(number).node().unwrap()?.node))
    }

    /// Waits until all running nodes agree on the managers and have their intended roles; returns the managers' view.
    pub(super) async fn converged(&self) -> Result<Arc<ClusterView>, String> {
        let mut trouble = String::new();
        let converging = async {
            loop {
                match self.agreement().await {
                    Ok(view) => return view,
                    Err(why) => trouble = why,
                }
                self.notice();
                sleep(Duration::from_secs(1)).await;
            }
        };
        let converged = timeout(TIMEOUT, converging).await;
        converged.map_err(|_elapsed| trouble)
    }

    async fn agreement(&self) -> Result<Arc<ClusterView>, String> {
        let mut newest = None;
        for (number, node) in self.managers() {
            let manager = node.managing().ok_or("it has just ended")?.manager;
            let read = manager.consensus().read(State::view_index).await;
            if let Ok(index) = read {
                newest = Some((number, index, manager));
            }
        }
        let (leader, index, manager) = newest.ok_or("nobody leads")?;
        let voters = manager.consensus().voters();
        let voters: BTreeSet<NodeId> = voters.iter().map(|one| one.0).collect();
        let mut agreed = None;
        for number in self.hosts.keys() {
            let Some(node) = self.node(*number) else {
                continue;
            };
            let view = Arc::clone(&node.view().borrow());
            if view.index < index {
                return Err(format!(
                    "{number} knows {}, and {leader} {index}",
                    view.index
                ));
            }
            let role = view.members.get(&node.id()).map(|member| member.role);
            let is_manager = node.managing().is_some();
            if is_manager != (role == Some(Role::Manager)) {
                return Err(format!(
                    "{number} shall be {role:?}; is a manager: {is_manager}"
                ));
            }
            let managers = view
                .members
                .values()
                .filter(|one| one.role == Role::Manager);
            let managers: BTreeSet<NodeId> = managers.map(|one| one.id).collect();
            if managers != voters {
                return Err(format!("{managers:?} shall vote, and {voters:?} do"));
            }
            for other in self.hosts.keys().filter(|other| self.is_running(**other)) {
                let id = self.id(*other).ok_or("it has just left")?;
                let control = view.members.get(&id).map(|member| member.control);
                if control != Some(self.itself(*other).control) {
                    return Err(format!("{number} looks for {other} at {control:?}"));
                }
            }
            agreed = Some(view);
        }
        agreed.ok_or_else(|| "nobody runs".to_owned())
    }

    pub(super) async fn end(mut self) {
        for number in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.stop(number).await;
        }
    }
}

/// Sends a request to the managers as this node.
pub(super) async fn ask(node: &Node, ask: ManagerRequest) -> Result<ManagerReply, ClientError> {
    let id = RequestId::from_random(rand::random());
    node.client().request(id, &ask).await
}
