//! Makes our swarm follow Docker's: forms it, and has each host enter and leave it. `coordinator` is the part of the
//! managers. docs/internals/docker-swarm.md has the whole.

mod coordinator;
mod invitation;
mod plan;
mod record;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use overlay_api::{
    ApiError,
    types::{
        Addresses, HostAddress, HostPort, JoinToken, NodeState, SwarmInit, SwarmJoin, SwarmLeave,
    },
};
use overlay_cluster::{manager::ManagerRequest, state::Secret};
use overlay_config::Cluster;
use overlay_docker::{
    engine::{Engine, EngineConfig, EngineError, LocalNode},
    is_our_driver,
};
use overlay_model::{Availability, Member, NodeId, Role};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tracing::{debug, info};

pub(super) use self::invitation::{INVITATIONS, Invitation, Invited};
use self::{
    coordinator::{Coordinator, Memory},
    plan::{Nodes, Ours},
    record::{Admission, CONFIG, Record},
};
use super::{driver::DockerDriver, unreadable};
use crate::{
    agent::{
        Agent,
        docker::problems::{Kind, Problem},
    },
    clock::unix_time,
    status::nodes,
    swarm::Access,
};

/// Time between two looks: Docker sends no event when this node joins, or is promoted.
const INTERVAL: Duration = Duration::from_secs(5);

/// The same while something is under way.
const BUSY_INTERVAL: Duration = Duration::from_millis(300);

/// How long a manager may take to form the swarm, until another one tries.
const FORMING_TIME: Duration = Duration::from_mins(2);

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
pub(super) async fn run(driver: Arc<DockerDriver>, mut invited: mpsc::UnboundedReceiver<Invited>) {
    let mut membership = Membership {
        agent: &driver.agent,
        engine: None,
        was_linked: false,
        forming: None,
        memory: Memory::default(),
        problems: Vec::new(),
    };
    loop {
        let is_busy = membership.look().await;
        let problems = std::mem::take(&mut membership.problems);
        driver.records.problems.set(Kind::Node, problems);
        tokio::select! {
            () = sleep(if is_busy { BUSY_INTERVAL } else { INTERVAL }) => {}
            () = driver.nodes_changed.notified() => {}
            Some((Invitation(admission), answer)) = invited.recv() => {
                let accepted = membership.accept(&admission).await;
                // Docker may have given up; it asks again.
                drop(answer.send(accepted.map_err(ApiError::from)));
            }
        }
    }
}

struct Membership<'a> {
    agent: &'a Agent,
    engine: Option<Engine>,
    /// Whether this node followed one of Docker's when it was last in the managers' view.
    was_linked: bool,
    /// Since when another manager is known to form the swarm.
    forming: Option<Instant>,
    memory: Memory,
    /// Those of the look that is under way.
    problems: Vec<Problem>,
}

impl Membership<'_> {
    /// Returns whether to look again soon.
    async fn look(&mut self) -> bool {
        // A static cluster has no members.
        if self.agent.lifecycle.is_none() {
            return false;
        }
        match self.step().await {
            Ok(is_busy) => return is_busy,
            // Another check reports that.
            Err(Failure::Docker(error @ EngineError::Unreachable { .. })) => {
                debug!(%error, "could not inspect Docker's swarm");
                self.engine = None;
            }
            Err(failure) => {
                let problem = Problem::failed("could not follow Docker's swarm", failure.into());
                self.problems.push(problem);
            }
        }
        false
    }

    async fn engine(&mut self) -> Result<Engine, EngineError> {
        if let Some(engine) = &self.engine {
            return Ok(engine.clone());
        }
        let engine = Engine::connect(&self.agent.settings.docker.engine).await?;
        Ok(self.engine.insert(engine).clone())
    }

    async fn step(&mut self) -> Result<bool, Failure> {
        let engine = self.engine().await?;
        let own = engine.local_node().await?;
        self.leave_if_outdated(&own).await?;
        let Some(id) = &own.id else {
            return Ok(false);
        };
        match self.agent.access() {
            Ok(access) if own.is_manager => self.manage(&engine, id, &access).await,
            Ok(_) => Ok(false),
            Err(_) if self.agent.is_resuming() => Ok(false),
            Err(_) if own.is_manager => self.enter(&engine, &own).await,
            Err(_) => {
                self.problems.push(Problem::new(
                    "this node is in Docker's swarm, but cannot run tasks on networks of this driver yet",
                    "create such a network; if there is one, run `overlay doctor` on a manager",
                ));
                Ok(false)
            }
        }
    }

    /// Leaves a swarm that has removed this node, or follows a swarm of Docker's in which this host no longer is the same
    /// node.
    async fn leave_if_outdated(&mut self, own: &LocalNode) -> Result<(), ApiError> {
        let Ok(access) = self.agent.access() else {
            return Ok(());
        };
        let view = access.view.borrow().clone();
        let member = view.members.get(&access.local.node);
        if let Some(member) = member {
            self.was_linked = member.docker_node().is_some();
        }
        // A manager's log may be newer than that of those who refuse it, so it is never deleted by force.
        let force = access.role() == Role::Worker;
        let link = member.and_then(Member::docker_node);
        let is_other_node = own.id.is_some() && link != own.id.as_deref();
        let managers = view.members.values().filter(|it| it.role == Role::Manager);
        // The only manager goes on with a new swarm of Docker's, as after `docker swarm init`.
        let goes_on = own.is_manager && managers.map(|it| it.id).eq([access.local.node]);
        if !self.was_linked || goes_on || !(access.node.is_removed() || is_other_node) {
            return Ok(());
        }
        drop(access);
        info!("leaving the swarm because this node has left Docker's swarm");
        self.agent.lifecycle()?.leave(SwarmLeave { force }).await?;
        self.was_linked = false;
        Ok(())
    }

    /// On a worker of Docker's swarm.
    async fn accept(&mut self, admission: &Admission) -> Result<NodeId, Failure> {
        let own = self.engine().await?.local_node().await?;
        self.leave_if_outdated(&own).await?;
        if !self.agent.is_resuming() {
            self.join(admission, &own).await?;
        }
        let access = self.agent.access()?;
        check_same_swarm(admission, &access)?;
        Ok(access.local.node)
    }

    /// On a manager of Docker's swarm that is in no swarm of ours: joins it, or forms it.
    async fn enter(&mut self, engine: &Engine, own: &LocalNode) -> Result<bool, Failure> {
        let Some(config) = engine.config(CONFIG).await? else {
            self.forming = None;
            return self.form(engine, own).await;
        };
        if let Some(record) = Record::read(&config.labels) {
            self.join(&record.admission, own).await?;
        } else if self.forming.get_or_insert_with(Instant::now).elapsed() > FORMING_TIME {
            engine.remove_config(&config.id).await?;
        }
        Ok(true)
    }

    async fn form(&mut self, engine: &Engine, own: &LocalNode) -> Result<bool, Failure> {
        let networks = engine.networks().await?.objects.into_iter();
        let networks = networks.filter(|network| is_our_driver(&network.driver));
        let Some(first) = networks.min_by_key(|network| network.created_ns) else {
            return Ok(false);
        };
        let started = unix_time().saturating_sub(self.agent.started.elapsed());
        if first.created_ns < started.as_nanos().cast_signed() {
            // A swarm that was formed by hand may have it.
            self.problems.push(Problem::new(
                format!("Docker's swarm has the network {}, but this node is not part of an overlay swarm", first.name),
                "run `overlay swarm update --follow-docker` on a manager of both swarms; if there is none, join or \
                 create a swarm on this node first",
            ));
            return Ok(false);
        }
        match engine.create_config(CONFIG, &BTreeMap::new()).await {
            Err(EngineError::Refused { status: 409, .. }) => return Ok(true),
            created => created?,
        }
        info!(
            network = first.name,
            "initialising a swarm for Docker's first network"
        );
        let request = SwarmInit {
            addresses: self.addresses(own),
            ..SwarmInit::default()
        };
        if let Err(error) = self.agent.lifecycle()?.init(request).await {
            engine.remove_config(CONFIG).await?;
            return Err(error.into());
        }
        let access = self.agent.access()?;
        let id = own.id.as_deref().unwrap_or_default();
        access.link(access.local.node, id).await?;
        Ok(true)
    }

    async fn join(&self, admission: &Admission, own: &LocalNode) -> Result<(), ApiError> {
        let mut joined = Err(ApiError::bad_request(
            "Docker's swarm lists no overlay manager",
        ));
        for manager in &admission.managers {
            info!(%manager, "joining the overlay swarm");
            let request = SwarmJoin {
                token: JoinToken::new(admission.token.clone()),
                remote: manager.to_string(),
                addresses: self.addresses(own),
                gossip_port: None,
                availability: Availability::Active,
            };
            joined = self.agent.lifecycle()?.join(request).await.map(drop);
            if joined.is_ok() {
                break;
            }
        }
        joined
    }

    /// The address that Docker advertises, unless the configuration names one.
    fn addresses(&self, own: &LocalNode) -> Addresses {
        let is_configured = matches!(
            &self.agent.settings.cluster,
            Cluster::Swarm(swarm) if swarm.advertise.is_some() || !swarm.listen.ip().is_unspecified()
        );
        let advertise = own
            .address
            .filter(|_| !is_configured)
            .map(|address| HostPort {
                host: HostAddress::Address(address),
                port: None,
            });
        Addresses {
            advertise,
            ..Addresses::default()
        }
    }

    /// On a manager of Docker's swarm, `id`, that is a member of ours.
    async fn manage(
        &mut self,
        engine: &Engine,
        id: &str,
        access: &Access,
    ) -> Result<bool, Failure> {
        let members = nodes::members(access).into_iter();
        let ours = members.map(|(member, is_present)| Ours {
            is_ready: is_present && nodes::state(access, member.id) == NodeState::Ready,
            member,
        });
        let ours: Vec<Ours> = ours.collect();
        let config: Option<EngineConfig> = engine.config(CONFIG).await?;
        let record = config.as_ref().and_then(|it| Record::read(&it.labels));
        if let Some(record) = &record {
            check_same_swarm(&record.admission, access)?;
        }
        let listing = engine.nodes().await?;
        let is_complete = listing.unreadable.is_empty();
        self.problems.extend(unreadable("node", &listing));
        let dockers = listing.objects;
        let nodes = Nodes { ours, dockers };
        let follows = record.is_some() || self.was_linked;
        self.problems.extend(nodes.differences(follows));
        let mut managers = nodes.dockers.iter().filter(|it| it.role == Role::Manager);
        let Some(own) = managers
            .find(|it| it.id == id)
            .filter(|_| follows && is_complete)
        else {
            return Ok(false);
        };
        let this = access.local.node;
        if access.role() == Role::Worker {
            // None of our managers may be left among Docker's, so this node does not wait for them.
            let Some(record) = record else {
                return Ok(false);
            };
            let token = Secret::new(record.admission.token);
            access
                .managers
                .ask(ManagerRequest::Promote { token })
                .await?;
        } else if nodes.linked(own).is_none_or(|ours| ours.member.id != this) {
            access.link(this, id).await?;
        } else if nodes.coordinator() == Some(this) {
            let coordinator = Coordinator {
                engine,
                access,
                nodes: &nodes,
                memory: &mut self.memory,
                problems: &mut self.problems,
            };
            return coordinator.run(config).await;
        } else {
            self.memory = Memory::default();
            return Ok(false);
        }
        Ok(true)
    }
}

fn swarm_id(access: &Access) -> String {
    let identity = access.node.tls().borrow().credentials().identity();
    identity.cluster.to_string()
}

fn check_same_swarm(admission: &Admission, access: &Access) -> Result<(), ApiError> {
    if admission.swarm == swarm_id(access) {
        return Ok(());
    }
    Err(ApiError::conflict("this node is part of a different overlay swarm than Docker's managers")
        .with_help(format!(
            "run `overlay swarm leave --force` on this node; or, if the other swarm is gone, `docker config rm {CONFIG}`"
        )))
}
