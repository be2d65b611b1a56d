//! The replicated state of the managers: a deterministic state machine over the entries of their log.
//!
//! Times, identifiers and random bits are part of the commands, so every manager that applies the same entries has the
//! same state. This module has no clock, no random numbers and no I/O, and does not know how consensus works.

mod answers;
mod command;
mod cooldown;
mod definition;
mod docker;
mod entry;
mod family;
mod history;
mod leases;
mod maintenance;
mod members;
mod networks;
mod options;
mod pool;
mod refusal;
mod reply;
mod ring;
mod secret;
mod services;
mod settings;
mod takeover;
#[cfg(test)]
mod tests;
mod times;
mod trust;
mod view;

use std::{collections::BTreeMap, net::IpAddr};

pub use overlay_model::Pool;
use overlay_model::{ClusterId, ClusterNetwork, ClusterService, NodeId};
use serde::{Deserialize, Serialize};

use self::{
    answers::Answers,
    docker::OfTasks,
    entry::Entry,
    history::{History, Touch},
    networks::Networks,
    ring::Ring,
    services::Services,
    settings::Settings,
};
pub use self::{
    command::{Authority, Change, Command, CreateNetwork, Init, Join, Request},
    family::Family,
    leases::policy,
    maintenance::{Maintenance, Schedule},
    members::NodeRecord,
    options::{
        ENCRYPTED, MTU, VNI, check_direct_routing, check_new_network, check_node_options,
        encrypted, encrypts_nevertheless, is_supported, misspelt_options, normalise,
        only_docker_encrypts, without_effect,
    },
    pool::smallest_free,
    refusal::{ChangeRefusal, RefusalKind},
    reply::Reply,
    secret::Secret,
    services::{CreateService, HealthEdit, PortPattern, ServiceEdit, ServiceRefusal},
    settings::Autolock,
    times::Times,
    trust::Trust,
    view::{ViewChange, ViewDelta, ViewGap, ViewUpdate},
};

/// Ports that data paths may use, as in Docker.
const DATA_PATH_PORTS: std::ops::RangeInclusive<u16> = 1024..=49151;

/// The state of the managers. A snapshot is its serialized form.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// Position in the log of the last command.
    applied: u64,
    /// `None` before `swarm init`.
    cluster: Option<Cluster>,
    answers: Answers,
    history: History,
    #[serde(skip)]
    of_tasks: OfTasks,
}

/// The state from `swarm init` on.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
struct Cluster {
    id: ClusterId,
    pools: Vec<Pool>,
    data_path_port: u16,
    members: BTreeMap<NodeId, NodeRecord>,
    /// Nodes that left or were removed, and when; their addresses wait to be reaped.
    gone: BTreeMap<NodeId, u64>,
    networks: Networks,
    ring: Ring,
    trust: Trust,
    #[serde(default)]
    times: Times,
    #[serde(default)]
    services: Services,
    /// Whether there is an ingress network, or was one that a user removed.
    #[serde(default)]
    had_ingress: bool,
    #[serde(default, skip_serializing_if = "Settings::is_default")]
    settings: Settings,
}

impl State {
    /// Applies the entry of the log at `index`. Every manager returns the same reply. A repeated request gets the same
    /// reply and changes nothing.
    ///
    /// # Errors
    /// The reason for the refusal. A refused command changes nothing.
    pub fn apply(&mut self, index: u64, command: Command) -> Result<Reply, ChangeRefusal> {
        let Command::V1(request) = command;
        let cluster = self.cluster.as_ref();
        let settled = if cluster.is_some_and(|it| it.is_about_tasks(&request.change)) {
            self.settled()
        } else {
            index
        };
        (self.applied, self.of_tasks) = (index, OfTasks(index.saturating_sub(settled)));
        if let Some(answer) = self.answers.get(request.id) {
            return answer.clone();
        }
        let mut entry = Entry {
            vips: request.vips,
            has_former_rules: !request.has_new_rules && request.change.needs_new_rules(),
            has_dnsrr_ports: request.has_dnsrr_ports,
            overlaps_ingress: request.overlaps_ingress,
            ..Entry::new(index, request.at)
        };
        let answer = self.change(&mut entry, request.change);
        if answer.is_ok() {
            if entry.breaks_history {
                self.history.restart(index);
            } else {
                self.history.record(index, entry.touched);
            }
        }
        self.answers.keep(request.id, answer.clone());
        answer
    }

    /// Position in the log of the last command.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The cluster's identifier; `None` before `swarm init`.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.as_ref().map(|cluster| cluster.id)
    }

    /// Default address pools, in the order in which they are used.
    pub fn pools(&self) -> &[Pool] {
        self.cluster.as_ref().map_or(&[], |cluster| &cluster.pools)
    }

    /// The certificate authority and the secrets in join tokens; `None` before `swarm init`.
    pub fn trust(&self) -> Option<&Trust> {
        self.cluster.as_ref().map(|cluster| &cluster.trust)
    }

    /// Every node, including those that left and were not removed.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.cluster
            .iter()
            .flat_map(|cluster| cluster.members.values())
    }

    /// A node that was not removed.
    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.cluster.as_ref()?.members.get(&id)
    }

    /// Finds a node by identifier, otherwise by host name, otherwise by the unique beginning of its identifier.
    ///
    /// # Errors
    /// No node matches, or several do.
    pub fn find_node(&self, text: &str) -> Result<&NodeRecord, ChangeRefusal> {
        if let Some(node) = text.parse().ok().and_then(|id| self.node(id)) {
            return Ok(node);
        }
        let is_named = |node: &&NodeRecord| node.member.hostname == text;
        let has_prefix =
            |node: &&NodeRecord| !text.is_empty() && node.member.id.to_string().starts_with(text);
        let mut candidates: Vec<&NodeRecord> = self.nodes().filter(is_named).collect();
        if candidates.is_empty() {
            candidates = self.nodes().filter(has_prefix).collect();
        }
        let node = text.to_owned();
        match candidates.as_slice() {
            [only] => Ok(only),
            [] => Err(ChangeRefusal::NoNode { node }),
            several => {
                let count = several.len();
                Err(ChangeRefusal::AmbiguousNode { node, count })
            }
        }
    }

    /// When the gossip keys were last rotated, seconds since 1970; `None` before `swarm init`.
    pub fn keys_rotated(&self) -> Option<u64> {
        self.cluster.as_ref().map(|cluster| cluster.ring.rotated())
    }

    /// The oldest and the newest generation of the gossip keys; `None` before `swarm init`.
    pub fn key_generations(&self) -> Option<std::ops::RangeInclusive<u32>> {
        let keys = &self.cluster.as_ref()?.ring.keys().keys;
        Some(keys.first()?.number..=keys.last()?.number)
    }

    /// The chosen intervals and lifetimes.
    pub fn times(&self) -> Times {
        self.cluster
            .as_ref()
            .map(|cluster| cluster.times)
            .unwrap_or_default()
    }

    /// Every network, by VNI.
    pub fn networks(&self) -> impl Iterator<Item = &ClusterNetwork> {
        self.cluster
            .iter()
            .flat_map(|cluster| cluster.networks.iter())
            .map(|(_, record)| &record.network)
    }

    /// Finds a network by identifier, otherwise by name, otherwise by the unique beginning of its identifier.
    ///
    /// # Errors
    /// No network matches, or several do.
    pub fn find_network(&self, text: &str) -> Result<&ClusterNetwork, ChangeRefusal> {
        let cluster = self.cluster.as_ref().ok_or(ChangeRefusal::NoCluster)?;
        cluster.networks.find(text)
    }

    /// Every service, by identifier.
    pub fn services(&self) -> impl Iterator<Item = &ClusterService> {
        self.cluster
            .iter()
            .flat_map(|cluster| cluster.services.iter())
    }

    /// Finds a service by identifier, otherwise by name, otherwise by the unique beginning of its identifier.
    ///
    /// # Errors
    /// No service matches, or several do.
    pub fn find_service(&self, text: &str) -> Result<&ClusterService, ChangeRefusal> {
        let cluster = self.cluster.as_ref().ok_or(ChangeRefusal::NoCluster)?;
        Ok(cluster.services.find(text)?)
    }

    /// Nodes without a reported certificate of the authority that signs now. While there are any, finishing a rotation
    /// would disconnect them.
    pub fn uncertified(&self) -> impl Iterator<Item = NodeId> {
        self.cluster.iter().flat_map(Cluster::uncertified)
    }

    fn change(&mut self, entry: &mut Entry, change: Change) -> Result<Reply, ChangeRefusal> {
        match (change, &mut self.cluster) {
            (Change::Init(_), Some(_)) => Err(ChangeRefusal::ClusterExists),
            (Change::Init(init), none) => {
                *none = Some(Cluster::new(entry, *init)?);
                Ok(Reply::Done)
            }
            (_, None) => Err(ChangeRefusal::NoCluster),
            (change, Some(cluster)) => cluster.change(entry, change),
        }
    }
}

impl Cluster {
    fn new(entry: &mut Entry, init: Init) -> Result<Self, ChangeRefusal> {
        let port = init.data_path_port;
        if !DATA_PATH_PORTS.contains(&port) {
            return Err(ChangeRefusal::DataPathPort { port });
        }
        entry.touch([Touch::DataPathPort, Touch::Keys, Touch::Roots]);
        let mut cluster = Self {
            id: init.cluster,
            data_path_port: port,
            members: BTreeMap::new(),
            gone: BTreeMap::new(),
            networks: Networks::default(),
            ring: Ring::new(&init.gossip_secret, entry.at),
            trust: Trust::new(&init)?,
            times: Times::default(),
            pools: pool::complete(init.pools, init.cluster)?,
            services: Services::default(),
            had_ingress: false,
            settings: Settings::default(),
        };
        if let Some(id) = init.ingress {
            cluster.create_network(entry, &CreateNetwork::ingress(id, init.host_routes))?;
        }
        Ok(cluster)
    }

    fn change(&mut self, entry: &mut Entry, change: Change) -> Result<Reply, ChangeRefusal> {
        let done = match change {
            Change::Init(_) => Err(ChangeRefusal::ClusterExists),
            Change::ForceNewCluster { node } => self.force_new(entry, node),
            Change::Join(join) => self.join(entry, *join),
            Change::Leave { node, force, down } => self.leave(entry, node, force, &down),
            Change::SetRole { node, role, down } => self.set_role(entry, node, role, &down),
            Change::SetAvailability { node, availability } => {
                self.set_availability(entry, node, availability)
            }
            Change::SetLabels { node, add, remove } => self.set_labels(entry, node, add, &remove),
            Change::RemoveNode {
                node,
                force,
                is_down,
                secret,
            } => self.remove_node(entry, node, force || is_down, &secret),
            Change::RotateToken { role, secret } => self.trust.rotate_token(role, secret),
            Change::StartAuthorityRotation { next, bundle } => {
                entry.touch([Touch::Roots]);
                self.trust.start_rotation(next, bundle)
            }
            Change::ReportCertificate { node, authority } => {
                self.report_certificate(node, authority)
            }
            Change::FinishAuthorityRotation { force } => {
                entry.touch([Touch::Roots]);
                self.finish_authority_rotation(force)
            }
            Change::RotateKeys { secret } => {
                self.ring.rotate(&secret, entry.at);
                entry.touch([Touch::Keys]);
                Ok(())
            }
            Change::RetireKeys { oldest } => {
                entry.touch([Touch::Keys]);
                self.ring.retire(oldest)
            }
            Change::SetTimes(times) => self.times.change(times),
            Change::SetWorkerNetworks { limit } => {
                self.settings.worker_networks = Some(limit);
                Ok(())
            }
            Change::SetAutolock { key } => {
                let index = entry.index;
                self.settings.autolock = Autolock { key, index };
                Ok(())
            }
            Change::RemoveNetwork { network, endpoints } => {
                self.remove_network(entry, network, endpoints)
            }
            Change::UpdateNetwork { network, options } => {
                self.update_network(entry, network, options)
            }
            Change::UpdateService { service, edit } => self.update_service(entry, service, *edit),
            Change::RemoveService { service } => self.remove_service(entry, service),
            Change::CreateService(spec) => return self.create_service(entry, *spec),
            Change::CreateNetwork(spec) => return self.create_network(entry, &spec),
            Change::LeaseBlocks {
                node,
                network,
                families,
            } => return self.lease_blocks(entry, node, network, &families),
            Change::LeaseAddress {
                node,
                network,
                address,
            } => return self.lease_address(entry, node, network, address),
            Change::GiveBack {
                node,
                network,
                blocks,
            } => return self.give_back(entry, node, network, &blocks),
            Change::Reap { after } => return Ok(self.reap(entry, after)),
        };
        done.map(|()| Reply::Done)
    }

    /// Size of the outer headers, bytes: Ethernet, VXLAN, UDP, and IP of the nodes' address family.
    fn overhead(&self) -> u32 {
        match self.present_members().next().map(|member| member.data_path) {
            Some(IpAddr::V6(_)) => 70,
            Some(IpAddr::V4(_)) | None => 50,
        }
    }
}
