//! The work of the one manager that makes our swarm follow Docker's.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use ipnet::Ipv4Net;
use overlay_api::{ApiError, refusals};
use overlay_cluster::{
    manager::rotated_token,
    pki::JoinTokens,
    state::{Change, Secret},
};
use overlay_docker::engine::{Engine, EngineConfig, EngineNetwork, EngineNode, EngineService};
use overlay_model::{Availability, Member, Role};
use tokio::time::Instant;
use tracing::info;

use super::{
    Failure,
    invitation::{INVITATIONS, joined_as},
    plan::{Action, Nodes},
    record::{Admission, CONFIG, Record},
    swarm_id,
};
use crate::{agent::docker::problems::Problem, clock::unix_time, swarm::Access};

/// The longest time for which the token in an invitation is valid.
const INVITATION_TIME: Duration = Duration::from_mins(2);

/// How long the agent of a running node may be silent until the node is invited again. It may have lost its files.
const SILENCE: Duration = Duration::from_secs(30);

/// The subnet of invitations, from reserved addresses: Docker's pool stays as it is.
const SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(250, 112, 0, 0), 16);

/// What the coordinator remembers.
#[derive(Default)]
pub(super) struct Memory {
    /// Since when the present invitations are known.
    inviting: Option<Instant>,
    /// Since when the agents of Docker's nodes are silent.
    silent: BTreeMap<String, Instant>,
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
    pub(super) async fn run(mut self, config: Option<EngineConfig>) -> Result<bool, Failure> {
        let since = self.publish(config).await?;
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
        Ok(self.invite().await? || has_changed)
    }

    fn tokens(&self) -> Result<JoinTokens, ApiError> {
        let tokens = self.access.manager().and_then(|it| it.join_tokens());
        tokens.ok_or_else(refusals::no_leader)
    }

    async fn rotate(&self, role: Role) -> Result<(), ApiError> {
        let (change, _) = rotated_token(role, &self.tokens()?.worker);
        self.access.managers.change(change).await.map(drop)
    }

    fn admission(&self, role: Role) -> Result<Admission, ApiError> {
        let tokens = self.tokens()?;
        let token = match role {
            Role::Worker => tokens.worker,
            Role::Manager => tokens.manager,
        };
        let members = self.nodes.ours.iter().map(|ours| &ours.member);
        let managers = members.filter(|member| member.role == Role::Manager);
        Ok(Admission {
            swarm: swarm_id(self.access),
            token: token.reveal().to_string(),
            managers: managers.map(|member| member.control).collect(),
        })
    }

    /// Tells Docker's managers how to become ours. Returns since when our swarm follows.
    async fn publish(&self, config: Option<EngineConfig>) -> Result<u64, Failure> {
        let before = config.as_ref().and_then(|it| Record::read(&it.labels));
        let mut admission = self.admission(Role::Manager)?;
        if let Some(Record { admission: old, .. }) = &before
            && old.token == admission.token
            && !old
                .managers
                .iter()
                .all(|it| admission.managers.contains(it))
        {
            // A former manager has seen it.
            self.rotate(Role::Manager).await?;
            admission = self.admission(Role::Manager)?;
        }
        let since = before.as_ref().map_or(unix_time().as_secs(), |it| it.since);
        let record = Record { admission, since };
        match config {
            Some(_) if before.as_ref() == Some(&record) => {}
            Some(config) => {
                self.engine
                    .relabel_config(&config, &record.labels())
                    .await?;
            }
            None => self.engine.create_config(CONFIG, &record.labels()).await?,
        }
        Ok(since)
    }

    /// The workers of Docker's swarm that need an invitation, and can get one.
    fn guests(&mut self) -> Vec<EngineNode> {
        let nodes = self.nodes;
        let mut guests = nodes.dockers.clone();
        guests.retain(|node| {
            let can_join = node.is_ready && node.availability == Availability::Active;
            let is_there = nodes.linked(node).is_some_and(|ours| ours.is_ready);
            node.role == Role::Worker && node.plugin.is_some() && can_join && !is_there
        });
        let silent = &mut self.memory.silent;
        silent.retain(|id, _| guests.iter().any(|node| node.id == *id));
        guests.retain(|node| {
            let since = silent.entry(node.id.clone()).or_insert_with(Instant::now);
            nodes.linked(node).is_none() || since.elapsed() > SILENCE
        });
        guests
    }

    /// Returns whether invitations are out.
    async fn invite(&mut self) -> Result<bool, Failure> {
        let guests = self.guests();
        let admission = self.admission(Role::Worker)?;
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
            for node in &guests {
                self.invite_one(node, &network, &services).await?;
            }
            return Ok(true);
        }
        if is_valid {
            self.rotate(Role::Worker).await?;
        }
        for service in &services {
            self.engine.remove_service(&service.id).await?;
        }
        // Docker refuses that while it still knows the tasks.
        if services.is_empty() {
            self.engine.remove_network(&network.id).await?;
        }
        Ok(true)
    }

    async fn invite_one(
        &mut self,
        node: &EngineNode,
        network: &EngineNetwork,
        services: &[EngineService],
    ) -> Result<(), Failure> {
        let name = format!("{INVITATIONS}-{}", node.id);
        let Some(service) = services.iter().find(|service| service.name == name) else {
            info!(node = node.hostname, "inviting a node of Docker's swarm");
            return Ok(self
                .engine
                .create_empty_service(&name, &node.id, &network.id)
                .await?);
        };
        let mut tasks = self.engine.tasks_of(&service.id).await?;
        tasks.retain(|task| task.node == node.id && !task.error.is_empty());
        let answers: BTreeSet<_> = tasks.iter().filter_map(|it| joined_as(&it.error)).collect();
        // A node may name any identifier, so one that is linked already is not taken over.
        let mut members = self.nodes.ours.iter().map(|ours| &ours.member);
        if let Some(member) =
            members.find(|it| answers.contains(&it.id) && it.docker_node().is_none())
        {
            info!(node = node.hostname, "linking a node to Docker's swarm");
            self.access.link(member.id, &node.id).await?;
        } else if let Some(task) = tasks.first().filter(|_| answers.is_empty()) {
            self.problems.push(Problem::new(
                format!(
                    "node {} of Docker's swarm could not join: {}",
                    node.hostname, task.error
                ),
                "run `overlay doctor` there",
            ));
        }
        Ok(())
    }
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
