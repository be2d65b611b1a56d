//! Swarms that were off for longer than their certificates are valid: managers and workers on loopback, with a
//! simulated calendar.

use std::{
    net::{SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    client::{self, Client, ClientError, ClientOptions, Join},
    pki::{Credentials, SecretKey, renewal_reason, testing::DAY, tls::Tls},
    server::{ErrorKind, Host, Limits, Renewed, Server},
};

/// Days that a swarm runs with its certificates, then days that it is off. 18 days are enough if the certificates were
/// about to be renewed.
const OFF: [(u64, u64); 3] = [(73, 18), (0, 91), (0, 400)];

/// How long a manager without a valid certificate waits for the others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The time that all clocks show.
#[derive(Clone)]
struct Calendar(Arc<AtomicU64>);

impl Calendar {
    fn clock(&self) -> Clock {
        let now = Arc::clone(&self.0);
        Clock::new(move || now.load(Ordering::Relaxed))
    }

    fn pass(&self, days: u64) {
        self.0.fetch_add(days * DAY, Ordering::Relaxed);
    }
}

/// A node that keeps its port, certificate and log while it is off.
struct Node {
    clock: Clock,
    port: TcpListener,
    directory: tempfile::TempDir,
    tls: watch::Sender<Arc<Tls>>,
    client: Client,
    managing: Option<Managing>,
}

struct Managing {
    manager: Manager,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

fn port() -> TcpListener {
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    port.set_nonblocking(true).unwrap();
    port
}

fn at(number: u8, port: &TcpListener) -> Host {
    Host {
        control: port.local_addr().unwrap(),
        ..host(number)
    }
}

impl Node {
    fn new(clock: Clock, port: TcpListener, own: Credentials, managers: Vec<SocketAddr>) -> Self {
        let tls = watch::Sender::new(Arc::new(Tls::new(own, clock.clone()).unwrap()));
        Self {
            client: Client::new(tls.subscribe(), managers, ClientOptions::tcp(jitter())),
            directory: tempfile::tempdir().unwrap(),
            managing: None,
            clock,
            port,
            tls,
        }
    }

    fn own(&self) -> Credentials {
        self.tls.borrow().credentials().clone()
    }

    fn id(&self) -> NodeId {
        self.own().identity().node
    }

    fn manager(&self) -> &Manager {
        &self.managing.as_ref().unwrap().manager
    }

    /// Starts it as a manager.
    async fn turn_on(&mut self, start: Start) {
        let address = self.port.local_addr().unwrap();
        let options = options(self.directory.path(), self.id(), address);
        let link = Link::new(self.client.clone());
        let consensus = Consensus::start(start, options, link).await.unwrap();
        let (_, down) = watch::channel(BTreeSet::new());
        let manager = Manager::new(consensus, self.clock.clone(), down);
        let (behind, tls) = (Arc::new(manager.clone()), self.tls.subscribe());
        let server = Server::new(behind, tls, self.clock.clone(), Limits::default());
        let listener = tokio::net::TcpListener::from_std(self.port.try_clone().unwrap());
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(server.serve(listener.unwrap(), cancel.clone()));
        let (tending, ending) = (run_leader_tasks(manager.clone()), cancel.clone());
        tasks.spawn(async move {
            ending.run_until_cancelled(tending).await;
        });
        self.managing = Some(Managing {
            manager,
            cancel,
            tasks,
        });
    }

    async fn turn_off(&mut self) {
        let Some(mut managing) = self.managing.take() else {
            return;
        };
        managing.cancel.cancel();
        while managing.tasks.join_next().await.is_some() {}
        managing.manager.consensus().shutdown().await;
    }

    /// What a node does when its certificate is not valid: it asks the managers, and a manager then issues its own. The
    /// request gets only a short time, because there is no leader until all have certificates.
    async fn renew(&self) -> Result<(), ClientError> {
        let own = self.own();
        if renewal_reason(&own.identity(), None, self.clock.now(), u32::MAX).is_none() {
            return Ok(());
        }
        let asking = self.client.renew(own.key().request()?);
        let usable =
            |new: Renewed| Credentials::new(own.key().clone(), &new.certificate, new.bundle);
        let new = match &self.managing {
            None => usable(asking.await?).unwrap(),
            Some(Managing { manager, .. }) => match timeout(TIMEOUT, asking).await {
                Ok(Ok(new)) => usable(new).unwrap(),
                Ok(Err(_)) | Err(_) => manager.certify(&own).unwrap(),
            },
        };
        self.use_from_now_on(new);
        Ok(())
    }

    fn use_from_now_on(&self, own: Credentials) {
        let tls = Tls::new(own, self.clock.clone()).unwrap();
        self.tls.send_replace(Arc::new(tls));
    }

    async fn ask(&self, ask: ManagerRequest) -> Result<ManagerReply, ClientError> {
        let id = RequestId::from_random(rand::random());
        self.client.request(id, &ask).await
    }

    /// A request that every node may send, and that a majority must store.
    async fn report(&self) -> Result<ManagerReply, ClientError> {
        let own = self.own();
        let authority = own.bundle().signer_of(&own.certificate()).unwrap();
        let authority = authority.to_string();
        self.ask(ManagerRequest::ReportCertificate { authority })
            .await
    }
}

struct Swarm {
    calendar: Calendar,
    managers: Vec<Node>,
}

impl Swarm {
    async fn begin() -> Self {
        let calendar = Calendar(Arc::new(AtomicU64::new(NOW)));
        let port = port();
        let host = at(1, &port);
        let address = host.control;
        let bootstrap = bootstrap(host, NOW);
        let own = bootstrap.credentials.clone();
        let mut first = Node::new(calendar.clock(), port, own, vec![address]);
        first.turn_on(Start::Init { epoch: 1 }).await;
        first.manager().init(&bootstrap).await.unwrap();
        Self {
            calendar,
            managers: vec![first],
        }
    }

    async fn join(&self, number: u8, role: Role) -> Node {
        let tokens = self.managers[0].manager().join_tokens().unwrap();
        let port = port();
        let request = Join {
            id: RequestId::from_random(number.into()),
            token: match role {
                Role::Worker => tokens.worker,
                Role::Manager => tokens.manager,
            },
            key: SecretKey::generate().unwrap(),
            host: at(number, &port),
        };
        let clock = self.calendar.clock();
        let joined = client::join(
            request,
            self.addresses(),
            clock.clone(),
            ClientOptions::tcp(jitter()),
        );
        let joined = joined.await.unwrap();
        Node::new(clock, port, joined.credentials, joined.managers)
    }

    async fn add_manager(&mut self, number: u8) {
        let mut new = self.join(number, Role::Manager).await;
        new.turn_on(Start::Join).await;
        self.managers.push(new);
        self.converged().await;
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        let ports = self.managers.iter().map(|manager| &manager.port);
        ports.map(|port| port.local_addr().unwrap()).collect()
    }

    /// Waits until exactly the managers vote.
    async fn converged(&self) {
        for manager in &self.managers {
            manager.client.set_managers(self.addresses());
        }
        let mut expected: Vec<_> = self.managers.iter().map(Node::id).collect();
        expected.sort_unstable();
        for _attempt in 0..600 {
            let has_converged = |manager: &Node| {
                let voters = manager.manager().consensus().voters();
                voters
                    .iter()
                    .map(|(id, _)| *id)
                    .eq(expected.iter().copied())
            };
            if self.managers.iter().all(has_converged) {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
        panic!("who votes does not follow from who is a manager");
    }

    /// Turns everything off for some days, and on again.
    async fn sleep(&mut self, days: u64) {
        join_all(self.managers.iter_mut().map(Node::turn_off)).await;
        self.calendar.pass(days);
        let starting = self.managers.iter_mut();
        join_all(starting.map(|manager| manager.turn_on(Start::Restart))).await;
    }

    async fn end(mut self) {
        join_all(self.managers.iter_mut().map(Node::turn_off)).await;
    }
}

fn refusal(answer: Result<ManagerReply, ClientError>) -> ErrorKind {
    let error = answer.unwrap_err();
    let refusal = error.refusal().map(|refusal| refusal.kind);
    refusal.unwrap_or_else(|| panic!("{error}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swarm_of_one_comes_back_after_any_time_and_its_worker_follows() {
    let mut swarm = Swarm::begin().await;
    let worker = swarm.join(2, Role::Worker).await;
    worker.report().await.unwrap();

    for (before, off) in OFF {
        swarm.calendar.pass(before);
        swarm.sleep(off).await;
        let manager = &swarm.managers[0];
        let error = worker.renew().await.unwrap_err();
        assert!(matches!(error, ClientError::Untrusted { .. }), "{error}");

        manager.renew().await.unwrap();
        assert_eq!(refusal(worker.report().await), ErrorKind::Unauthenticated);
        worker.renew().await.unwrap();

        worker.report().await.unwrap();
        manager.report().await.unwrap();
    }
    swarm.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_managers_come_back_after_any_time_and_who_was_removed_stays_out() {
    let mut swarm = Swarm::begin().await;
    for number in 2..=4 {
        swarm.add_manager(number).await;
    }
    let worker = swarm.join(5, Role::Worker).await;
    let removed = swarm.join(6, Role::Worker).await;
    // One manager is off and does not learn what is decided about it.
    let mut demoted = swarm.managers.pop().unwrap();
    demoted.turn_off().await;
    let first = &swarm.managers[0];
    let (node, down) = (demoted.id(), BTreeSet::new());
    let role = Role::Worker;
    let change = Change::SetRole { node, role, down };
    first
        .ask(ManagerRequest::Change(Box::new(change)))
        .await
        .unwrap();
    swarm.converged().await;
    for node in [demoted.id(), removed.id()] {
        let change = Change::RemoveNode {
            node,
            force: true,
            is_down: false,
            secret: crate::state::Secret::new(rand::random()),
        };
        first
            .ask(ManagerRequest::Change(Box::new(change)))
            .await
            .unwrap();
    }

    for (before, off) in OFF {
        swarm.calendar.pass(before);
        swarm.sleep(off).await;
        // Its log says that it is a manager, and so does the certificate that it issues before any other node has one.
        demoted.turn_on(Start::Restart).await;
        let own = demoted.manager().certify(&demoted.own()).unwrap();
        demoted.use_from_now_on(own);
        demoted.client.set_managers(swarm.addresses());
        let renewed = join_all(swarm.managers.iter().map(Node::renew)).await;
        assert!(renewed.iter().all(Result::is_ok), "{renewed:?}");
        worker.renew().await.unwrap();

        for node in swarm.managers.iter().chain([&worker]) {
            node.report().await.unwrap();
        }
        assert_eq!(refusal(demoted.report().await), ErrorKind::Forbidden);
        let error = removed.renew().await.unwrap_err();
        assert_eq!(error.refusal().unwrap().kind, ErrorKind::Forbidden);
        demoted.turn_off().await;
    }
    swarm.end().await;
}
