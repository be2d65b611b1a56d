//! Gathers the [`Report`], probing every manager.

use std::{collections::BTreeMap, path::PathBuf};

use futures_util::future::join_all;
use overlay_api::types::Check;
use overlay_cluster::{
    client::{Client, ClientError, Greeted},
    manager::Manager,
    pki::Clock,
    server::{AgentInfo, ErrorKind, Managers as _},
};
use overlay_model::{ClusterService, Role, TaskState, chain};
use tokio::time::Instant;

use super::{AgentReport, KnownNode, KnownService, ManagerReport, PortState, Report};
use crate::{
    agent::Agent,
    doctor::{self, docker_swarm::ready_nodes},
    member::{
        Access, Lifecycle,
        greeting::{client, credentials},
    },
    status::{self, managers::observed_nodes},
};

/// The checks of a node that could not rejoin its swarm.
pub(in crate::doctor) fn resuming(lifecycle: &Lifecycle) -> Vec<Check> {
    let certificate = credentials(lifecycle.disk()).map(|own| own.identity().validity);
    doctor::resuming(
        lifecycle.unavailable_error(),
        certificate,
        Clock::system().now(),
    )
}

pub(in crate::doctor) async fn survey(agent: &Agent, access: &Access) -> Report {
    let now = Clock::system().now();
    let credentials = credentials(access.node.disk());
    let certificate = credentials.as_ref().map(|own| own.identity().validity);
    let client = credentials.and_then(client);
    let mut nodes = nodes(access);
    let greeting = async {
        if let Some(client) = &client {
            greet(client, access, &mut nodes).await;
        }
    };
    let ((), observed, ready) =
        tokio::join!(greeting, observed_nodes(access), ready_nodes(agent, access));
    let mut observed: BTreeMap<_, _> = observed.into_iter().map(|it| (it.id, it)).collect();
    for node in &mut nodes {
        node.is_ready_in_docker = ready.contains(&node.id);
        let Some(observed) = observed.remove(&node.id) else {
            continue;
        };
        node.manager_status = observed.manager_status;
        // Since its last request here, a worker may have been upgraded and turned to another manager.
        if let (Role::Worker, Some(agent)) = (node.role, &mut node.agent) {
            agent.version = observed.description.engine_version;
        }
    }
    let managing = match access.manager() {
        Some(manager) => Some(ManagerReport {
            services: counted_services(agent, access).await,
            ..managing(access, &manager)
        }),
        None => None,
    };
    Report {
        this: access.local.node,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        now,
        certificate,
        follows_docker: access.node.local().docker.is_some(),
        role: if managing.is_some() {
            Role::Manager
        } else {
            Role::Worker
        },
        nodes,
        managing,
        manager_fault: access.manager_fault(),
        original: client.and_then(|client| client.original()),
    }
}

async fn counted_services(agent: &Agent, access: &Access) -> Vec<KnownService> {
    let services = status::services::with_all_tasks(agent, access)
        .await
        .unwrap_or_default();
    let excused = agent.docker.findings.excused.lock().clone();
    let known = services.into_iter().map(|(service, mut tasks)| {
        let count = tasks.len();
        tasks.retain(|task| match task.state {
            TaskState::Running | TaskState::Unhealthy => true,
            TaskState::Starting => task.error.is_some(),
            TaskState::Draining => false,
        });
        KnownService {
            name: service.name.clone(),
            status: status::services::counted(&tasks),
            is_excused: tasks.len() < count || excused.contains(&service.name, Instant::now()),
            is_of_docker: service.labels.contains_key(ClusterService::OF_DOCKER),
        }
    });
    known.collect()
}

/// The nodes, with the reports of those that have contacted this manager.
fn nodes(access: &Access) -> Vec<KnownNode> {
    let manager = access.manager();
    let mut known_agents = manager
        .map(|manager| manager.known_agents().latest())
        .unwrap_or_default();
    status::nodes::members(access)
        .into_iter()
        .map(|(member, is_present)| {
            let agent = known_agents.remove(&member.id);
            KnownNode {
                id: member.id,
                name: member.hostname,
                role: member.role,
                state: status::nodes::state(access, member.id),
                is_ready_in_docker: false,
                has_left: !is_present,
                control: member.control,
                gossip: member.gossip,
                seen: agent.as_ref().map(|agent| agent.seen),
                agent: agent.map(|agent| AgentReport {
                    version: agent.version,
                    ahead: agent.ahead,
                }),
                port: None,
                manager_status: None,
            }
        })
        .collect()
}

/// Probes all other managers in parallel.
async fn greet(client: &Client, access: &Access, nodes: &mut [KnownNode]) {
    let index = access.view.borrow().index;
    let this = access.local.node;
    let others = nodes.iter_mut().filter(|node| {
        let is_manager = node.role == Role::Manager && !node.has_left;
        is_manager && node.id != this
    });
    let asking = others.map(async |node| {
        let (port_state, greeting) = port_state(client.greet(node.control, index).await);
        let now = Clock::system().now();
        node.port = Some(port_state);
        if let Some(greeting) = greeting {
            node.agent = Some(AgentReport {
                ahead: greeting.ahead(now),
                version: greeting.version,
            });
        }
    });
    join_all(asking).await;
}

fn port_state(greeted: Result<Greeted, ClientError>) -> (PortState, Option<AgentInfo>) {
    match greeted {
        Ok(Greeted { greeting, refusal }) => {
            let port_state = match refusal.as_ref().and_then(ClientError::refusal) {
                None => PortState::Open,
                Some(refusal) if refusal.kind == ErrorKind::Forbidden => PortState::Unknown,
                Some(refusal) => PortState::Busy(refusal.error.clone()),
            };
            (port_state, Some(greeting))
        }
        Err(ClientError::Connect { source, .. }) => (PortState::Closed(chain(&source)), None),
        Err(ClientError::TimedOut { .. }) => (PortState::Closed("timed out".to_owned()), None),
        Err(error) => (PortState::Closed(chain(&error)), None),
    }
}

fn managing(access: &Access, manager: &Manager) -> ManagerReport {
    let consensus = manager.consensus();
    ManagerReport {
        leader: status::nodes::leader(access),
        voters: consensus.progress(),
        fault: consensus.fault().map(|fault| chain(&fault)),
        root_expiry: manager.root().map(|(_, ends, _)| ends),
        duplicates: manager.duplicates(),
        ahead: manager.node_ahead(),
        services: Vec::new(),
        autolock: autolock(access),
    }
}

/// `None` if autolock is off and the files are not encrypted.
fn autolock(access: &Access) -> Option<Result<Vec<PathBuf>, String>> {
    let disk = access.node.disk();
    let files = access.node.autolock().borrow().clone();
    match files {
        Ok(_) => disk.vault().encrypts().then(|| Ok(disk.set_aside())),
        Err(why) => Some(Err(why)),
    }
}
