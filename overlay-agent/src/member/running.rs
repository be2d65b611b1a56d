//! A running member of a cluster.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_api::{ApiError, types::Event};
use overlay_cluster::{
    manager::Manager,
    node::{Begin, Disk, DiskError, LocalNode, Node, NodeError, RoleFault},
    pki::{Clock, Credentials, tls::Tls},
    server::Counters,
    state::{Change, Reply},
};
use overlay_config::Settings;
use overlay_gossip::{self, GossipHandle};
use overlay_model::{ClusterView, Role, chain};
use tokio::{
    sync::{Mutex, broadcast, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    Planes, advice, controller::Leases as _, managers::ManagersClient, paths::Paths,
    questions::Questions, startup,
};
use crate::{
    owner::{self, DataPlaneError},
    problems::Problems,
    supervisor::Supervisor,
};

/// How long a manager that replaces the root CA waits for its own new certificate.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error(transparent)]
    DataPlane(#[from] DataPlaneError),
    #[error(transparent)]
    Node(Box<NodeError>),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("could not start gossip")]
    Gossip(#[from] overlay_gossip::ListenError),
    #[error("this node is not known to the managers")]
    Unknown,
    #[error(
        "its files belong to node {id} of Docker's swarm, and Docker has not confirmed that this host is that node"
    )]
    OtherDockerNode { id: String },
    #[error("this node is a copy of the manager at {original}, which is still running")]
    Copy { original: SocketAddr },
}

impl MemberError {
    /// Whether the node's identity is permanently lost.
    pub(super) fn is_final(&self) -> bool {
        match self {
            Self::Node(error) => error.is_final(),
            Self::Unknown => true,
            Self::DataPlane(_)
            | Self::Disk(_)
            | Self::Gossip(_)
            | Self::OtherDockerNode { .. }
            | Self::Copy { .. } => false,
        }
    }

    pub(super) fn is_of_host(&self) -> bool {
        matches!(self, Self::DataPlane(_) | Self::Disk(_) | Self::Gossip(_))
    }

    /// Whether the node's files do not suffice: its identity is lost or taken, or it needs a manager to finish its join.
    pub(super) fn is_incomplete(&self) -> bool {
        let needs_manager = |error: &NodeError| {
            matches!(
                error,
                NodeError::Join(_) | NodeError::NoView(_) | NodeError::Timeout
            )
        };
        self.is_final()
            || matches!(self, Self::Copy { .. })
            || matches!(self, Self::Node(error) if needs_manager(error))
    }
}

impl From<NodeError> for MemberError {
    fn from(error: NodeError) -> Self {
        Self::Node(Box::new(error))
    }
}

/// Access to a running member and its swarm.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    /// This node's identity and addresses. Its role may have changed since: see [`Self::manager`].
    pub(crate) local: LocalNode,
    pub(crate) node: Node,
    pub(crate) managers: ManagersClient,
    pub(crate) view: watch::Receiver<Arc<ClusterView>>,
    pub(crate) gossip: GossipHandle,
    pub(crate) questions: Arc<Questions>,
    pub(crate) paths: Arc<Paths>,
}

impl Access {
    pub(crate) async fn change(&self, change: Change) -> Result<Reply, ApiError> {
        self.managers.change(change).await
    }
}

/// A running node.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) access: Arc<Access>,
    pub(super) tasks: Supervisor,
}

/// What the agent provides to a member.
#[derive(Clone, Debug)]
pub(super) struct Context {
    pub(super) settings: Settings,
    pub(super) disk: Disk,
    pub(super) planes: Arc<Planes>,
    pub(super) events: broadcast::Sender<Event>,
    pub(super) problems: Arc<Problems>,
    pub(super) clock: Clock,
    /// Locked while the programs are loaded.
    pub(super) loading: Arc<Mutex<()>>,
}

impl Member {
    /// Starts the member. Nothing runs when that fails.
    pub(super) async fn start(
        context: &Context,
        local: LocalNode,
        credentials: Credentials,
        begin: Begin,
    ) -> Result<Self, MemberError> {
        let mut tasks = Supervisor::new(CancellationToken::new());
        let started = startup::start(context, local, credentials, begin, &mut tasks);
        match started.await {
            Ok(access) => Ok(Self {
                access: Arc::new(access),
                tasks,
            }),
            Err(error) => {
                context.planes.send_replace(None);
                if let Err(error) = tasks.stop().await {
                    warn!(
                        error = chain(&error),
                        "could not stop background tasks after a failed start"
                    );
                }
                Err(error)
            }
        }
    }
}

impl Access {
    /// The manager on this node; none on a worker.
    pub(crate) fn manager(&self) -> Option<Manager> {
        self.node.managing().map(|managing| managing.manager)
    }

    /// Why this node is not running as a manager although that is its role.
    pub(crate) fn manager_fault(&self) -> Option<ApiError> {
        let RoleFault { cause, is_log_lost } = self.node.role_fault()?;
        let help = if is_log_lost {
            advice::lost_log(&self.view.borrow(), self.local.node)
        } else {
            "fix the cause; the agent retries every few seconds".to_owned()
        };
        let is_starting = self.manager().is_none();
        is_starting.then(|| ApiError::unavailable(cause).with_help(help))
    }

    /// Counters of the manager's port; none on a worker.
    pub(crate) fn counters(&self) -> Option<Arc<Counters>> {
        self.node.managing().map(|managing| managing.counters)
    }

    /// When a manager last responded, in seconds since the Unix epoch.
    pub(crate) fn last_manager_contact(&self) -> Option<u64> {
        self.node.client().heard()
    }

    /// Whether a manager has sent this node something within the last seconds.
    pub(crate) fn is_in_touch(&self) -> bool {
        self.managers.is_reachable()
    }

    /// This node's role according to the managers.
    pub(crate) fn role(&self) -> Role {
        let view = self.view.borrow();
        let member = view.members.get(&self.local.node);
        member.map_or(Role::Worker, |member| member.role)
    }

    /// Waits until this node has a certificate of this authority, for [`CERTIFICATE_TIMEOUT`] at most.
    pub(crate) async fn wait_for_certificate(&self, manager: &Manager, name: &str) {
        let mut tls = self.node.tls();
        let renewed = async {
            manager.wait_for_authority(name).await;
            let has = |tls: &Arc<Tls>| {
                let own = tls.credentials();
                let signer = own.bundle().signer_of(&own.certificate());
                signer.is_some_and(|signer| signer.to_string() == name)
            };
            tls.wait_for(has).await.is_ok()
        };
        if timeout(CERTIFICATE_TIMEOUT, renewed).await != Ok(true) {
            info!("this node has not received a certificate from the new root CA yet");
        }
    }
}

/// Removes the data plane of a former member.
pub(super) fn remove_plane(settings: &Settings) {
    if let Err(error) = owner::remove_datapath(&settings.run_dir) {
        warn!(
            error = chain(&error),
            "could not fully remove the data plane; run `overlay-agent uninstall` to remove the rest"
        );
    }
    if let Err(error) = owner::remove_xfrm() {
        warn!(
            error = chain(&error),
            "could not remove the xfrm states; run `overlay-agent uninstall` to remove them"
        );
    }
}
