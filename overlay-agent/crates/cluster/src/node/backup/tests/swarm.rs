//! A manager on loopback, and nodes that watch it.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use overlay_model::{ClusterView, NetworkId, RequestId, Role};
use tokio::{
    net::TcpListener,
    sync::watch::{self, Receiver},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{
    client::{Client, ClientOptions, Watch, Watched},
    consensus::Start,
    manager::{
        Manager, ManagerRequest, jitter,
        testing::{self, alone, bootstrap, joining, options},
    },
    node::{Disk, backup::keep},
    pki::{
        Credentials,
        testing::{NOW, clock},
    },
    server::{Caller, Host, Limits, Managers as _, Server, testing::fixed},
    state::{Change, CreateNetwork, ViewUpdate},
};

/// Host `number`, with this address as a manager.
pub(super) fn host(number: u8, control: SocketAddr) -> Host {
    Host {
        control,
        ..testing::host(number)
    }
}

/// A free port of this host.
pub(super) async fn port() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// The only manager of a swarm.
pub(super) struct Running {
    pub(super) manager: Manager,
    pub(super) credentials: Credentials,
    pub(super) address: SocketAddr,
    cancel: CancellationToken,
    serving: JoinSet<()>,
}

impl Running {
    /// Creates a swarm on host 1.
    pub(super) async fn init(directory: &Path) -> Self {
        let listener = port().await;
        let bootstrap = bootstrap(host(1, listener.local_addr().unwrap()), NOW);
        let credentials = bootstrap.credentials.clone();
        let start = Start::Init { epoch: 7 };
        let running = Self::start(directory, start, credentials, listener).await;
        running.manager.init(&bootstrap).await.unwrap();
        running
    }

    pub(super) async fn start(
        directory: &Path,
        start: Start,
        credentials: Credentials,
        listener: TcpListener,
    ) -> Self {
        let address = listener.local_addr().unwrap();
        let options = options(directory, credentials.identity().node, address);
        let manager = alone(start, options).await;
        let tls = fixed(credentials.clone());
        let server = Server::new(Arc::new(manager.clone()), tls, clock(), Limits::default());
        let cancel = CancellationToken::new();
        let mut serving = JoinSet::new();
        serving.spawn(server.serve(listener, cancel.clone()));
        Self {
            manager,
            credentials,
            address,
            cancel,
            serving,
        }
    }

    /// Stops the manager, as if its host was lost.
    pub(super) async fn stop(mut self) {
        self.cancel.cancel();
        while self.serving.join_next().await.is_some() {}
        self.manager.consensus().shutdown().await;
    }

    pub(super) fn client(&self, credentials: &Credentials) -> Client {
        client(credentials, self.address)
    }

    pub(super) async fn change(&self, change: Change) {
        let node = self.credentials.identity().node;
        let caller = Caller {
            node,
            role: Role::Manager,
        };
        let id = RequestId::from_random(rand::random());
        let ask = ManagerRequest::Change(Box::new(change));
        self.manager.request(caller, id, ask).await.unwrap();
    }

    pub(super) async fn create(&self, number: u128, name: &str) {
        let spec = CreateNetwork::new(NetworkId::from_random(number), name);
        self.change(Change::CreateNetwork(Box::new(spec))).await;
    }

    /// Joins worker `number`.
    pub(super) async fn join(&self, number: u8) -> Credentials {
        let (joining, key) = joining(number, Role::Worker);
        let joined = self.manager.join(joining).await.unwrap();
        Credentials::new(key, &joined.certificate, joined.bundle).unwrap()
    }
}

pub(super) fn client(credentials: &Credentials, manager: SocketAddr) -> Client {
    Client::new(
        fixed(credentials.clone()),
        vec![manager],
        ClientOptions::tcp(jitter()),
    )
}

/// A worker that watches the swarm and keeps a backup.
pub(super) struct Worker {
    pub(super) disk: Disk,
    pub(super) view: Receiver<Arc<ClusterView>>,
    _tasks: JoinSet<()>,
}

impl Worker {
    pub(super) fn start(directory: &Path, credentials: &Credentials, manager: SocketAddr) -> Self {
        let client = client(credentials, manager);
        let disk = Disk::new(directory);
        disk.save_view(&ClusterView::default()).unwrap();
        let (view, seen) = watch::channel(Arc::default());
        let mut tasks = JoinSet::new();
        let node = credentials.identity().node;
        tasks.spawn(keep(client.clone(), disk.clone(), node, seen.clone()));
        tasks.spawn(sync_view(client, view));
        Self {
            disk,
            view: seen,
            _tasks: tasks,
        }
    }

    /// Waits until the view fulfils a condition.
    pub(super) async fn sees(&mut self, wanted: impl FnMut(&Arc<ClusterView>) -> bool) {
        let seen = timeout(Duration::from_secs(30), self.view.wait_for(wanted)).await;
        drop(seen.unwrap().unwrap());
    }
}

async fn sync_view(client: Client, view: watch::Sender<Arc<ClusterView>>) {
    let mut copy = ClusterView::default();
    let mut changes: Watch<ViewUpdate> = client.watch(None);
    loop {
        if let Watched::Change(change) = changes.next().await {
            change.change.apply_to(&mut copy).unwrap();
            view.send_replace(Arc::new(copy.clone()));
        }
    }
}
