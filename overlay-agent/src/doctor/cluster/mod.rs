//! Checks of the cluster, as this node knows it. [`Report`] has everything that is known; the checks send no
//! requests.

mod agents;
mod managers;
mod nodes;
mod own;
pub(super) mod survey;
#[cfg(test)]
mod tests;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use overlay_api::{
    ApiError,
    types::{Check, ManagerStatus, NodeState, Reachability, ServiceStatus},
};
use overlay_cluster::{consensus::Participant, pki::Validity, service::DuplicateNode};
use overlay_model::{NodeId, Role};
pub(super) use own::certificate;

/// The cluster as one node knows it at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    /// This node.
    pub(crate) this: NodeId,
    /// The version of its agent.
    pub(crate) version: String,
    /// Its clock, seconds since 1970.
    pub(crate) now: u64,
    /// The validity of its certificate, if it has one.
    pub(crate) certificate: Option<Validity>,
    /// The role that it has now.
    pub(crate) does: Role,
    /// Every node that it knows, itself included.
    pub(crate) nodes: Vec<KnownNode>,
    /// What it knows as a manager.
    pub(crate) managing: Option<ManagerReport>,
    /// Why it does not run as the manager that it should be, and what to do.
    pub(crate) manager_fault: Option<ApiError>,
    /// Address of the machine of which this one is a copy.
    pub(crate) original: Option<IpAddr>,
}

/// A node as another one knows it.
#[derive(Clone, Debug)]
pub(crate) struct KnownNode {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// The role that the managers want for it.
    pub(crate) role: Role,
    pub(crate) state: NodeState,
    /// It left the swarm by itself, and the managers still list it.
    pub(crate) has_left: bool,
    /// Its address as a manager.
    pub(crate) control: SocketAddr,
    /// Its gossip address.
    pub(crate) gossip: SocketAddr,
    /// The last report of its agent.
    pub(crate) word: Option<AgentReport>,
    /// How long ago it was last connected to this manager.
    pub(crate) seen: Option<Duration>,
    /// How it has just answered at its port as a manager; `None` for workers and for this node.
    pub(crate) port: Option<PortState>,
    /// What it has just said of its log and its disk; `None` for workers.
    pub(crate) as_manager: Option<ManagerStatus>,
}

/// What an agent reports of itself.
#[derive(Clone, Debug)]
pub(crate) struct AgentReport {
    /// Its version; `None`: an older one, which does not report it.
    pub(crate) version: Option<String>,
    /// Seconds by which its clock is ahead of this node's; negative: behind.
    pub(crate) ahead: Option<i64>,
}

/// How a manager answers this node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum PortState {
    /// It sends this node updates.
    Open,
    /// It does not know this node.
    Unknown,
    /// It sends no updates now, for this reason.
    Busy(String),
    /// It does not answer, for this reason.
    Closed(String),
}

/// What only managers know.
#[derive(Clone, Debug, Default)]
pub(crate) struct ManagerReport {
    pub(crate) leader: Option<NodeId>,
    /// All nodes that have the log or are getting it.
    pub(crate) voters: Vec<Participant>,
    /// Why this manager cannot write.
    pub(crate) fault: Option<String>,
    /// When the root certificate ends, seconds since 1970.
    pub(crate) root_ends: Option<u64>,
    /// Nodes that run on more than one machine.
    pub(crate) duplicates: Vec<DuplicateNode>,
    /// Services and their tasks, if they could be counted.
    pub(crate) services: Vec<(String, ServiceStatus)>,
    /// With autolock: files that were set aside, or why this manager's files do not follow the setting.
    pub(crate) autolock: Option<Result<Vec<PathBuf>, String>>,
}

/// All checks of the cluster.
pub(crate) fn findings(report: &Report) -> Vec<Check> {
    let mut checks = own::membership(report);
    checks.extend(managers::findings(report));
    checks.push(nodes::nodes(report));
    checks.extend(nodes::gossip(report));
    checks.extend(nodes::services(report));
    checks.extend(agents::copies(report));
    checks.push(agents::clocks(report));
    checks.push(agents::versions(report));
    checks.push(certificate(report.certificate, report.now));
    checks.extend(own::root(report));
    checks.extend(own::autolock(report));
    checks
}

impl Report {
    /// The nodes that are part of the cluster.
    fn members(&self) -> impl Iterator<Item = &KnownNode> {
        self.nodes.iter().filter(|node| !node.has_left)
    }

    fn managers(&self) -> impl Iterator<Item = &KnownNode> {
        self.members().filter(|node| node.role == Role::Manager)
    }

    /// All members that are up, without this node.
    fn others(&self) -> impl Iterator<Item = &KnownNode> {
        self.members()
            .filter(|node| node.id != self.this && !node.is_away())
    }

    fn name(&self, node: NodeId) -> String {
        let mut nodes = self.nodes.iter();
        let node_is = nodes.find(|known| known.id == node);
        node_is.map_or_else(|| node.to_string(), |known| known.name.clone())
    }

    /// Whether the managers have a majority, as far as this node knows.
    fn is_led(&self) -> bool {
        if let Some(managing) = &self.managing {
            return managing.leader.is_some();
        }
        let present = self.managers().filter(|manager| !manager.is_away());
        present.count() * 2 > self.managers().count()
    }
}

impl KnownNode {
    /// Whether it answers no other node, nor this one as a manager.
    fn is_away(&self) -> bool {
        self.state != NodeState::Ready && !self.answers_here()
    }

    /// Whether it is away, or runs without following the log.
    fn takes_no_part(&self) -> bool {
        let is_out = |it: &ManagerStatus| {
            it.problem.is_some() && it.reachability == Reachability::Unreachable
        };
        self.is_away() || self.as_manager.as_ref().is_some_and(is_out)
    }

    /// Whether it answers this node as a manager, but not the gossip.
    fn is_gossip_unreachable(&self) -> bool {
        self.state.is_away() && self.answers_here()
    }

    fn answers_here(&self) -> bool {
        match &self.port {
            Some(PortState::Open | PortState::Unknown | PortState::Busy(_)) => true,
            Some(PortState::Closed(_)) | None => false,
        }
    }
}

/// `a, b and c`; only the first few of many.
fn list<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    listed(all, "and")
}

/// `a, b or c`.
fn any_of<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    listed(all, "or")
}

fn listed<T: ToString>(all: impl IntoIterator<Item = T>, last: &str) -> String {
    const SHOWN: usize = 5;
    let all: Vec<String> = all.into_iter().map(|one| one.to_string()).collect();
    match all.as_slice() {
        [] => "none".to_owned(),
        [only] => only.clone(),
        [first @ .., end] if all.len() <= SHOWN => format!("{} {last} {end}", first.join(", ")),
        [..] => format!(
            "{} {last} {} more",
            all[..SHOWN].join(", "),
            all.len() - SHOWN
        ),
    }
}

/// A time in its largest unit.
fn span(seconds: u64) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / MINUTE),
        7_200..172_800 => format!("{} h", seconds / HOUR),
        _ => format!("{} days", seconds / DAY),
    }
}
