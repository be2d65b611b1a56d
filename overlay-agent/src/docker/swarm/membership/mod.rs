//! Makes our swarm follow Docker's: forms it, rebuilds it, and has each host enter and leave it.

mod coordinator;
mod invitation;
mod leases;
mod manager;
mod pace;
mod plan;
mod record;
mod recovery;
mod rotation;
mod seal;
mod settings;
mod store;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::select_ok;
use overlay_api::{
    ApiError, ErrorKind, refusals,
    types::{JoinToken, SwarmJoin},
};
use overlay_cluster::{
    manager::{Manager, rotated_token},
    pki::{self, JoinTokens, RootDigest},
    state::State,
};
use overlay_config::Cluster;
use overlay_docker::{
    engine::{EngineError, LocalNode},
    files,
};
use overlay_model::{Availability, Member, Role};
use tokio::{
    net::TcpStream,
    sync::mpsc,
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::{debug, info};

use self::{
    invitation::Answer,
    manager::Managing,
    record::{Admission, CONFIG},
    settings::Host,
};
pub(in crate::docker) use self::{
    invitation::{Invitation, Invited},
    store::restore_policy,
};
use super::joining;
pub(super) use crate::agent::docker::joining::INVITATIONS;
use crate::{
    agent::{Agent, docker::Standing},
    member::{Access, Lifecycle, stored_key},
    problems::{Kind, Problem},
};

/// Time between two comparisons: Docker sends no event when this node joins, leaves, or is promoted.
const INTERVAL: Duration = Duration::from_secs(5);

/// The same while something is under way.
const BUSY_INTERVAL: Duration = Duration::from_millis(300);

/// How long a manager may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the managers usually need to hear of an invited node's secret. They count earlier attempts as refused tokens.
const HEARING_TIME: Duration = Duration::from_secs(1);

enum Failure {
    Docker(EngineError),
    Swarm(ApiError),
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        Self::Docker(error)
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Swarm(error)
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Docker(error) => Self::internal(&error),
            Failure::Swarm(error) => error,
        }
    }
}

/// Never ends.
pub(in crate::docker) async fn run(
    agent: Arc<Agent>,
    mut invited: mpsc::UnboundedReceiver<Invited>,
) {
    // A static cluster has no members.
    let (Some(lifecycle), Cluster::Swarm(configured)) = (&agent.lifecycle, &agent.settings.cluster)
    else {
        return std::future::pending().await;
    };
    let mut membership = Membership {
        agent: &agent,
        lifecycle,
        configured,
        managing: Managing::default(),
        followed: None,
        secret: None,
        is_contested: false,
        is_asked: false,
        set_back: None,
        problems: Vec::new(),
    };
    let comparisons = &agent.docker.comparisons;
    loop {
        let began = Instant::now();
        membership.is_asked = comparisons.wants_cluster.swap(false, Ordering::Relaxed);
        let is_busy = membership.compare().await;
        let problems = std::mem::take(&mut membership.problems);
        agent.problems.set(Kind::Node, problems);
        comparisons.finished.send_replace(Some(began));
        tokio::select! {
            () = sleep(if is_busy { BUSY_INTERVAL } else { INTERVAL }) => {}
            () = comparisons.wanted.notified() => {}
            () = leases::contested(lifecycle) => membership.is_contested = true,
            Some((Invitation(admission), answer)) = invited.recv() => {
                // Docker asks again if it has given up.
                if !answer.is_closed() {
                    let accepted = membership.accept(&admission).await.map_err(ApiError::from);
                    agent.docker.progress.note_answer(accepted.as_ref().err());
                    drop(answer.send(accepted));
                }
            }
        }
    }
}

struct Membership<'a> {
    agent: &'a Agent,
    lifecycle: &'a Lifecycle,
    configured: &'a overlay_config::SwarmSettings,
    managing: Managing,
    /// What the record has last said about Docker's secrets.
    followed: Option<rotation::Followed>,
    /// The secret with which this host asks to join, and when it chose that.
    secret: Option<(u128, Instant)>,
    /// Whether leases are to be [moved](leases).
    is_contested: bool,
    /// Whether `overlay setup` has asked for the running comparison.
    is_asked: bool,
    /// When this host last rebuilt the swarm because a node was ahead of its log.
    set_back: Option<Instant>,
    /// The problems that the running comparison has found.
    problems: Vec<Problem>,
}

impl Membership<'_> {
    /// Returns whether to compare again soon.
    async fn compare(&mut self) -> bool {
        match self.step().await {
            Ok(is_busy) => return is_busy,
            // Another check reports that.
            Err(Failure::Docker(error @ EngineError::Unreachable { .. })) => {
                debug!(%error, "could not inspect Docker's swarm");
                self.managing = Managing::default();
            }
            Err(failure) => {
                let problem = Problem::failed("could not follow Docker's swarm", failure.into());
                self.problems.push(problem);
            }
        }
        false
    }

    async fn step(&mut self) -> Result<bool, Failure> {
        let engine = self.agent.docker.client.engine().await?;
        let own = engine.local_node().await?;
        self.agent.docker.progress.note_role(own.is_manager);
        if own.is_inactive || own.id.is_some() && !own.is_manager {
            stored_key::set(&self.agent.settings.run_dir, None);
        }
        let Some(host) = self.check_node(&own).await? else {
            return Ok(false);
        };
        if own.is_manager {
            return Box::pin(self.manage(&engine, &own, host)).await;
        }
        self.managing = Managing::default();
        match self.lifecycle.access() {
            Ok(access) if access.node.local().docker.is_some() => {
                find_managers(&access, &own).await;
            }
            Err(_) if !self.agent.is_resuming() => {
                self.problems.push(match self.agent.docker.progress.standing() {
                    Standing::Failed(error) => Problem::failed("this node could not join", error).outage(),
                    _ if joining::is_rejecting(self.agent) => Problem::new(
                        "this node rejects tasks on networks of this driver, because no manager has invited it to the cluster",
                        "run `overlay doctor` on a manager",
                    ).outage(),
                    Standing::Uninvited | Standing::Invited => Problem::new(
                        "this node has not joined yet; it does so once a manager has formed the cluster",
                        "run `overlay setup` on a manager",
                    ),
                });
            }
            Ok(_) | Err(_) => {}
        }
        Ok(false)
    }

    /// Ends a membership that belongs to another node of Docker's or was removed, and gives any other Docker's addresses.
    /// `None` while Docker is in no swarm, or is locked.
    async fn check_node(&self, own: &LocalNode) -> Result<Option<Host>, ApiError> {
        let lifecycle = self.lifecycle;
        if let Some(linked) = lifecycle.docker_node()
            && own.id.as_ref().map_or(own.is_inactive, |id| *id != linked)
            // Docker also reports no swarm when it has failed to start one.
            && files::node_id(&own.root) != Some(linked)
        {
            info!("leaving the cluster because this host has left Docker's swarm");
            lifecycle.abandon().await?;
        }
        let Some(id) = &own.id else {
            self.agent.docker.progress.leave_swarm();
            return Ok(None);
        };
        lifecycle.confirm(id).await;
        let host = Host::read(id, own, self.configured)?;
        if lifecycle.docker_node().as_ref() != Some(id) {
            return Ok(Some(host));
        }
        let is_removed =
            |access: Arc<Access>| access.node.is_removed() && led_index(&access).is_none();
        if lifecycle.access().is_ok_and(is_removed) {
            info!("leaving the cluster because its managers have removed this node");
            lifecycle.abandon().await?;
        } else {
            lifecycle.follow(&host.docker).await?;
        }
        Ok(Some(host))
    }

    /// On a worker of Docker's swarm.
    async fn accept(&mut self, admission: &Admission) -> Result<Answer, Failure> {
        let own = self
            .agent
            .docker
            .client
            .engine()
            .await?
            .local_node()
            .await?;
        let host = self.check_node(&own).await?;
        let host =
            host.ok_or_else(|| ApiError::unavailable("this host has left Docker's swarm"))?;
        let follows = self.lifecycle.docker_node().is_some();
        let is_outdated = match self.lifecycle.access() {
            Ok(access) => {
                follows && (admission.swarm != swarm_id(&access) || distrusts(&access, admission))
            }
            // A worker cannot read the unlock key, and needs none.
            Err(_) => {
                self.lifecycle.is_incomplete() || follows && self.lifecycle.disk().is_locked()
            }
        };
        if is_outdated {
            info!("joining the cluster anew, because this node's files do not fit it");
            self.lifecycle.abandon().await?;
        }
        if !self.agent.is_resuming()
            && let Some(secret) = self.join_invited(admission, host).await?
        {
            return Ok(Answer::Asks(secret));
        }
        let access = self.lifecycle.access()?;
        check_same_swarm(&admission.swarm, &access)?;
        Ok(Answer::Joined(access.local.node))
    }

    /// Joins, or names the secret that the managers must accept first.
    async fn join_invited(
        &mut self,
        admission: &Admission,
        host: Host,
    ) -> Result<Option<pki::Fingerprint>, ApiError> {
        let root = admission.root().ok_or_else(|| {
            ApiError::bad_request("the invitation does not name the cluster's root certificate")
        })?;
        let is_new = self.secret.is_none();
        let (secret, chosen) = *self
            .secret
            .get_or_insert_with(|| (rand::random(), Instant::now()));
        let own = pki::JoinToken::from_random(root, secret);
        if is_new {
            return Ok(Some(own.fingerprint()));
        }
        sleep_until(chosen + HEARING_TIME).await;
        let admission = Admission {
            token: own.reveal().to_string(),
            ..admission.clone()
        };
        match self.join(&admission, host).await {
            Ok(()) => self.secret = None,
            Err(error) if error.kind == ErrorKind::Forbidden => return Ok(Some(own.fingerprint())),
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    async fn join(&self, admission: &Admission, host: Host) -> Result<(), ApiError> {
        let manager = reachable(&admission.managers).await?;
        info!(%manager, "joining the cluster");
        let request = SwarmJoin {
            token: JoinToken::new(admission.token.clone()),
            remote: manager.to_string(),
            addresses: host.addresses,
            gossip_port: None,
            availability: Availability::Active,
        };
        self.lifecycle
            .join(request, Some(host.docker))
            .await
            .map(drop)
    }
}

/// A worker cannot read the record. If its managers are not Docker's, one of Docker's may have rebuilt the swarm.
async fn find_managers(access: &Access, own: &LocalNode) {
    let view = access.view.borrow().clone();
    let is_dockers = |member: &Member| {
        member
            .docker_node()
            .is_some_and(|id| own.managers.contains_key(id))
    };
    let mut managers = view.members.values().filter(|it| it.role == Role::Manager);
    if access.is_in_touch() && managers.all(is_dockers) {
        return;
    }
    let addresses = own.managers.iter().map(|(id, address)| {
        let mut members = view.members.values();
        let known = members.find(|member| member.docker_node() == Some(id));
        SocketAddr::new(
            *address,
            known.map_or(access.local.control, |it| it.control).port(),
        )
    });
    access.node.look_for_successor(addresses.collect()).await;
}

/// The first of these managers to accept a connection. A request would wait much longer for those that are gone.
async fn reachable(managers: &[SocketAddr]) -> Result<SocketAddr, ApiError> {
    let connecting = managers.iter().map(|manager| {
        Box::pin(async move { TcpStream::connect(manager).await.map(|_| *manager) })
    });
    if !managers.is_empty()
        && let Ok(Ok((manager, _))) = timeout(CONNECT_TIMEOUT, select_ok(connecting)).await
    {
        return Ok(manager);
    }
    let managers: Vec<String> = managers.iter().map(ToString::to_string).collect();
    Err(ApiError::unavailable(format!(
        "no manager of the overlay cluster answers at {}",
        managers.join(", ")
    ))
    .with_help("open this TCP port between the hosts; if it is open, start the agent on a manager"))
}

/// Position in this manager's log, if it votes and has a leader.
fn led_index(access: &Access) -> Option<u64> {
    let manager = access.manager().filter(Manager::has_vote)?;
    let has_leader = manager.consensus().leader().borrow().is_some();
    has_leader.then(|| manager.consensus().with_state(State::applied))
}

/// Whether the managers have a root certificate that this node does not know, and none has proved that it follows from
/// this node's. The swarm was then rebuilt from a copy that is older than a rotation.
fn distrusts(access: &Access, admission: &Admission) -> bool {
    let tls = access.node.tls().borrow().clone();
    let mut roots = tls.credentials().bundle().roots().iter();
    !access.is_in_touch()
        && admission
            .root()
            .is_some_and(|theirs| roots.all(|root| RootDigest::of(root) != theirs))
}

fn tokens(access: &Access) -> Result<JoinTokens, ApiError> {
    let tokens = access.manager().and_then(|it| it.join_tokens());
    tokens.ok_or_else(refusals::no_leader)
}

async fn rotate_token(access: &Access, role: Role) -> Result<(), ApiError> {
    let (change, _) = rotated_token(role, &tokens(access)?.worker);
    access.managers.change(change).await.map(drop)
}

/// On a manager.
fn admission(access: &Access, role: Role) -> Result<Admission, ApiError> {
    let tokens = tokens(access)?;
    let token = match role {
        Role::Worker => tokens.worker,
        Role::Manager => tokens.manager,
    };
    let manager = access.manager().ok_or_else(refusals::not_a_manager)?;
    let managers = |state: &State| state.managers().map(|node| node.member.control).collect();
    Ok(Admission {
        swarm: swarm_id(access),
        token: token.reveal().to_string(),
        managers: manager.consensus().with_state(managers),
    })
}

fn swarm_id(access: &Access) -> String {
    let identity = access.node.tls().borrow().credentials().identity();
    identity.cluster.to_string()
}

fn check_same_swarm(swarm: &str, access: &Access) -> Result<(), ApiError> {
    if swarm == swarm_id(access) {
        return Ok(());
    }
    Err(ApiError::conflict("this node is part of a different overlay cluster than Docker's managers")
        .with_help(format!(
            "run `overlay swarm leave --force` on this node; or, if the other cluster is gone, `docker config rm {CONFIG}`"
        )))
}
