//! The work of the one manager that makes our swarm follow Docker's.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use ipnet::Ipv4Net;
use overlay_cluster::{
    lock::Key,
    manager::ManagerRequest,
    pki::Fingerprint,
    state::{Change, Secret},
};
use overlay_docker::engine::{Engine, EngineNetwork, EngineNode, EngineService};
use overlay_model::{Availability, Member, NodeId, Role};
use tokio::time::Instant;
use tracing::info;

use super::{
    Failure, INVITATIONS, admission,
    invitation::Answer,
    pace::{Heard, Pace},
    plan::{Action, Nodes},
    record::{Admission, Autolock, Record},
    rotation::Rotation,
    tokens,
};
use crate::{clock::unix_time, member::Access, problems::Problem};

/// After this time, invitations are made anew, with the managers' present addresses.
const INVITATION_TIME: Duration = Duration::from_mins(2);

/// How many of an invitation's latest tasks count. Earlier ones may name a former secret, or a failure that is over.
const ANSWERS: usize = 5;

/// How long the agent of a running node may be silent until the node is invited again. It may have lost its files.
const SILENCE: Duration = Duration::from_secs(10);

/// How long another manager may take to say which nodes are connected to it.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// The subnet of invitations, from reserved addresses: Docker's pool stays as it is.
const SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(250, 112, 0, 0), 16);

/// What the coordinator remembers.
#[derive(Default)]
pub(super) struct Memory {
    /// Since when the present invitations are known.
    inviting: Option<Instant>,
    /// The workers that need an invitation, by Docker's identifiers.
    guests: BTreeMap<String, Guest>,
    /// Nodes that were connected to a manager. After a rebuild from an old copy, a node may gossip but trust no manager.
    connected: BTreeSet<NodeId>,
    /// Whether the leader was last told of any invited secret.
    has_invited: bool,
    pub(super) rotation: Rotation,
}

struct Guest {
    silent_since: Instant,
    pace: Pace,
    /// Why it could not join at its last attempt. Docker forgets that during a pause.
    failure: Option<String>,
}

pub(super) struct Coordinator<'a> {
    pub(super) engine: &'a Engine,
    pub(super) access: &'a Access,
    pub(super) nodes: &'a Nodes,
    pub(super) memory: &'a mut Memory,
    pub(super) problems: &'a mut Vec<Problem>,
}

impl Coordinator<'_> {
    /// Returns whether there is more to do soon.
    pub(super) async fn run(
        mut self,
        record: &Record,
        has_autolock: bool,
    ) -> Result<bool, Failure> {
        let since = record.since.unwrap_or_default();
        let mut has_changed = false;
        for (member, action) in self.nodes.actions(since, unix_time().as_secs()) {
            let node = &member.hostname;
            match self.access.managers.change(change(member, action)).await {
                Ok(_) => {
                    info!(node, ?action, "synced a node from Docker");
                    has_changed = true;
                }
                Err(error) => {
                    let what = format!("could not sync node {node} from Docker");
                    self.problems.push(Problem::failed(&what, error));
                }
            }
        }
        self.note_connected().await;
        let invited = self.invite().await;
        self.report_failures();
        let is_inviting = invited?;
        let key = match (has_autolock, record.autolock) {
            (true, None) => Some(Key::new(rand::random())),
            (false, Some(Autolock::Docker)) => None,
            (true, Some(_)) | (false, Some(Autolock::User) | None) => {
                return Ok(is_inviting || has_changed);
            }
        };
        info!(autolock = has_autolock, "synced autolock from Docker");
        self.access
            .managers
            .change(Change::SetAutolock { key })
            .await?;
        Ok(true)
    }

    async fn note_connected(&mut self) {
        let connected = &mut self.memory.connected;
        let ready = self.nodes.ours.iter().filter(|ours| ours.is_ready);
        for manager in ready.clone().filter(|it| it.member.role == Role::Manager) {
            if ready.clone().all(|it| connected.contains(&it.member.id)) {
                return;
            }
            let (id, address) = (manager.member.id, manager.member.control);
            let health = self
                .access
                .node
                .client()
                .health(id, address, HEALTH_TIMEOUT)
                .await;
            connected.extend(health.into_iter().flat_map(|it| it.versions.into_keys()));
        }
    }

    /// The workers of Docker's swarm that need an invitation, and can get one now.
    fn guests(&mut self) -> Vec<EngineNode> {
        let nodes = self.nodes;
        let mut guests = nodes.dockers.clone();
        guests.retain(|node| {
            let can_join = node.is_ready && node.availability == Availability::Active;
            let is_there = nodes.linked(node).is_some_and(|ours| {
                ours.is_ready && self.memory.connected.contains(&ours.member.id)
            });
            node.role == Role::Worker && node.plugin.is_some() && can_join && !is_there
        });
        let (known, now) = (&mut self.memory.guests, Instant::now());
        known.retain(|id, _| guests.iter().any(|node| node.id == *id));
        guests.retain(|node| {
            let guest = known.entry(node.id.clone()).or_insert_with(|| Guest {
                silent_since: now,
                pace: Pace::default(),
                failure: None,
            });
            let is_due = nodes.linked(node).is_none() || now > guest.silent_since + SILENCE;
            is_due && !guest.pace.is_paused(now)
        });
        guests
    }

    fn report_failures(&mut self) {
        let port = self.access.local.control.port();
        let problems = self.nodes.dockers.iter().filter_map(|node| {
            let (name, error) = (&node.hostname, self.memory.guests.get(&node.id)?.failure.as_ref()?);
            Some(Problem::new(
                format!("node {name} of Docker's swarm could not join: {error}"),
                format!(
                    "let it reach the managers at TCP port {port}, upgrade it if it is older than them, or run `overlay doctor` there"
                ),
            ).outage())
        });
        self.problems.extend(problems);
    }

    /// Returns whether invitations are out.
    async fn invite(&mut self) -> Result<bool, Failure> {
        let guests = self.guests();
        let mut admission = admission(self.access, Role::Worker)?;
        // Every reader of Docker's API sees an invitation.
        admission.token = tokens(self.access)?.worker.digest().to_string();
        let Some(network) = self.engine.network(INVITATIONS).await? else {
            self.memory.inviting = None;
            let Some(driver) = guests.iter().find_map(|node| node.plugin.clone()) else {
                return Ok(false);
            };
            let network = EngineNetwork {
                name: INVITATIONS.to_owned(),
                driver,
                subnets: vec![(SUBNET.into(), None)],
                options: admission.pairs(),
                ..EngineNetwork::default()
            };
            self.engine.create_network(&network).await?;
            return Ok(true);
        };
        let since = *self.memory.inviting.get_or_insert_with(Instant::now);
        let mut services = self.engine.services().await?.objects;
        services.retain(|service| service.networks.contains_key(&network.id));
        // Docker shows the options only when it has allocated the network.
        let is_valid =
            Admission::read(&network.options).is_none_or(|it| it.token == admission.token);
        if is_valid && !guests.is_empty() && since.elapsed() < INVITATION_TIME {
            let mut secrets = BTreeSet::new();
            for node in &guests {
                secrets.extend(self.invite_one(node, &network, &services).await?);
            }
            self.let_in(secrets).await?;
            services.retain(|service| guests.iter().all(|it| service_name(it) != service.name));
            for service in &services {
                self.engine.remove_service(&service.id).await?;
            }
            return Ok(true);
        }
        self.let_in(BTreeSet::new()).await?;
        for service in &services {
            self.engine.remove_service(&service.id).await?;
        }
        // Docker refuses that while it still knows the tasks.
        if services.is_empty() {
            self.engine.remove_network(&network.id).await?;
        }
        Ok(true)
    }

    async fn let_in(&mut self, secrets: BTreeSet<Fingerprint>) -> Result<(), Failure> {
        let has_any = !secrets.is_empty();
        if has_any || self.memory.has_invited {
            self.memory.has_invited = has_any;
            self.access
                .managers
                .ask(ManagerRequest::Invite { secrets })
                .await?;
        }
        Ok(())
    }

    /// Returns the secrets with which the node asks to join.
    async fn invite_one(
        &mut self,
        node: &EngineNode,
        network: &EngineNetwork,
        services: &[EngineService],
    ) -> Result<Vec<Fingerprint>, Failure> {
        let name = service_name(node);
        let Some(service) = services.iter().find(|service| service.name == name) else {
            info!(node = node.hostname, "inviting a node of Docker's swarm");
            self.engine
                .create_empty_service(&name, &node.id, &network.id)
                .await?;
            return Ok(Vec::new());
        };
        let mut tasks = self.engine.tasks_of(&service.id).await?;
        tasks.retain(|task| task.node == node.id && !task.error.is_empty());
        tasks.sort_unstable_by_key(|task| task.created_ns);
        let (mut answers, mut secrets, mut failed) = (Vec::new(), Vec::new(), None);
        for task in &tasks[tasks.len().saturating_sub(ANSWERS)..] {
            match Answer::read(&task.error) {
                Some(Answer::Joined(id)) => answers.push(id),
                Some(Answer::Asks(secret)) => secrets.push(secret),
                None => failed = Some(task),
            }
        }
        if let (Some(guest), Some(last)) = (self.memory.guests.get_mut(&node.id), tasks.last()) {
            let heard = match Answer::read(&last.error) {
                Some(Answer::Asks(_)) => Heard::Asks,
                Some(Answer::Joined(_)) | None => Heard::Outcome,
            };
            guest.pace.note(heard, Instant::now());
            guest.failure = failed
                .filter(|_| answers.is_empty())
                .map(|task| task.error.clone());
        }
        // A node may name any identifier, so one that is linked already is not taken over.
        let mut members = self.nodes.ours.iter().map(|ours| &ours.member);
        if let Some(member) =
            members.find(|it| answers.contains(&it.id) && it.docker_node().is_none())
        {
            info!(node = node.hostname, "linking a node to Docker's swarm");
            self.access.link(member.id, &node.id).await?;
        }
        Ok(secrets)
    }
}

fn service_name(node: &EngineNode) -> String {
    format!("{INVITATIONS}-{}", node.id)
}

fn change(member: &Member, action: Action) -> Change {
    let node = member.id;
    match action {
        Action::SetRole(role) => Change::SetRole {
            node,
            role,
            down: BTreeSet::new(),
        },
        Action::SetAvailability(availability) => Change::SetAvailability { node, availability },
        Action::Remove => Change::RemoveNode {
            node,
            force: true,
            is_down: false,
            secret: Secret::new(rand::random()),
        },
    }
}
