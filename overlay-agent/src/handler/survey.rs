//! What this node can find out about its cluster now, for the doctor and for the first line of the status. Every manager
//! is asked whether it answers.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::join_all;
use overlay_api::types::Check;
use overlay_cluster::{
    client::{Client, ClientError, ClientOptions, Greeted, Timing},
    manager::{Manager, jitter},
    node::Disk,
    pki::{Clock, Credentials, tls::Tls},
    service::{AgentInfo, ErrorKind, Managers as _},
};
use overlay_model::{Member, Role, chain};
use tokio::sync::watch;
use tracing::debug;

use super::{AgentHandler, managers::observed_nodes, roster};
use crate::{
    doctor::{self, AgentReport, KnownNode, ManagerReport, PortState, Report},
    swarm::{Access, Lifecycle},
};

/// How long a manager may take to answer the doctor.
const PATIENCE: Duration = Duration::from_secs(3);

/// What is wrong with a node that could not take up its part.
pub(super) fn resuming(life: &Lifecycle) -> Vec<Check> {
    let certificate = credentials(life.disk()).map(|own| own.identity().validity);
    doctor::resuming(life.absence(), certificate, Clock::system().now())
}

impl AgentHandler {
    /// Services with too few tasks, if this node is a manager.
    pub(super) async fn short_services(&self, access: &Access) -> Option<u64> {
        if access.view.borrow().services.is_empty() {
            return None;
        }
        let services = self.services().await.ok()?;
        let short = services
            .iter()
            .filter(|service| service.service_status.is_short());
        Some(short.count() as u64)
    }

    /// The nodes that do not understand this generation of commands: other managers that answer, and workers that
    /// are connected to this one.
    pub(super) async fn older_nodes(&self, access: &Access, generation: u32) -> Vec<Member> {
        let client = credentials(access.node.disk()).and_then(client);
        let known = access.manager().map(|it| it.known_agents().latest());
        let view = access.view.borrow().clone();
        let others = view
            .members
            .values()
            .filter(|member| member.id != access.local.node);
        let asking = others.map(async |member| {
            let commands = if member.role == Role::Manager {
                let greeted = client.as_ref()?.greet(member.control, view.index).await;
                greeted.ok()?.greeting.commands
            } else {
                let agent = known.as_ref()?.get(&member.id);
                agent.filter(|agent| agent.seen.is_zero())?.commands
            };
            (commands < Some(generation)).then(|| member.clone())
        });
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// Everything that can be known of the cluster here and now.
    pub(super) async fn survey(&self, access: &Access) -> Report {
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
        let ((), observed) = tokio::join!(greeting, observed_nodes(access));
        let observed = observed.into_iter();
        let mut observed: BTreeMap<_, _> = observed
            .filter_map(|it| Some((it.id, it.manager_status?)))
            .collect();
        for node in &mut nodes {
            node.as_manager = observed.remove(&node.id);
        }
        let managing = match access.manager() {
            Some(manager) => Some(ManagerReport {
                services: self.counted_services().await,
                ..managing(access, &manager)
            }),
            None => None,
        };
        Report {
            this: access.local.node,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            now,
            certificate,
            does: if managing.is_some() {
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

    async fn counted_services(&self) -> Vec<(String, overlay_api::types::ServiceStatus)> {
        let services = self.services().await.unwrap_or_default().into_iter();
        services
            .map(|service| (service.spec.name, service.service_status))
            .collect()
    }
}

/// The nodes, and what those said that asked this manager.
fn nodes(access: &Access) -> Vec<KnownNode> {
    let manager = access.manager();
    let mut known_agents = manager
        .map(|manager| manager.known_agents().latest())
        .unwrap_or_default();
    let known = roster::members(access).into_iter();
    let known = known.map(|(member, is_present)| {
        let visitor = known_agents.remove(&member.id);
        KnownNode {
            id: member.id,
            name: member.hostname,
            role: member.role,
            state: roster::state(access, member.id),
            has_left: !is_present,
            control: member.control,
            gossip: member.gossip,
            seen: visitor.as_ref().map(|visitor| visitor.seen),
            word: visitor.map(|visitor| AgentReport {
                version: visitor.version,
                ahead: visitor.ahead,
            }),
            port: None,
            as_manager: None,
        }
    });
    known.collect()
}

/// Asks every other manager at once.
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
            node.word = Some(AgentReport {
                ahead: greeting.ahead(now),
                version: greeting.version,
            });
        }
    });
    join_all(asking).await;
}

/// What a manager's answer means.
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
        Err(ClientError::Connect { source, .. }) => (PortState::Closed(source.to_string()), None),
        Err(ClientError::TimedOut { .. }) => (PortState::Closed("no answer".to_owned()), None),
        Err(error) => (PortState::Closed(chain(&error)), None),
    }
}

fn managing(access: &Access, manager: &Manager) -> ManagerReport {
    let consensus = manager.consensus();
    ManagerReport {
        leader: roster::leader(access),
        voters: consensus.progress(),
        fault: consensus.fault().map(|fault| chain(&fault)),
        root_ends: manager.root().map(|(_, ends, _)| ends),
        duplicates: manager.duplicates(),
        services: Vec::new(),
        autolock: autolock(access),
    }
}

/// `None` if autolock is off, and the files agree.
fn autolock(access: &Access) -> Option<Result<Vec<PathBuf>, String>> {
    let disk = access.node.disk();
    let files = access.node.autolock().borrow().clone();
    match files {
        Ok(_) => disk.vault().encrypts().then(|| Ok(disk.set_aside())),
        Err(why) => Some(Err(why)),
    }
}

fn credentials(disk: &Disk) -> Option<Credentials> {
    let loaded = disk.certificates().load();
    let report = |error: &overlay_cluster::pki::FileError| {
        debug!(error = chain(error), "the doctor finds no certificate");
    };
    loaded.inspect_err(report).ok().flatten()
}

/// A client for one question to each manager.
fn client(credentials: Credentials) -> Option<Client> {
    let tls = Tls::new(credentials, Clock::system()).ok()?;
    let tls = watch::Sender::new(Arc::new(tls)).subscribe();
    let timing = Timing {
        connect: PATIENCE,
        answer: PATIENCE,
        ..Timing::default()
    };
    let way = ClientOptions {
        timing,
        ..ClientOptions::tcp(jitter())
    };
    Some(Client::new(tls, Vec::new(), way))
}
