//! Checks of the cluster, as seen from this node. They send no requests: [`Report`] has all they need.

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
use overlay_cluster::{consensus::Participant, pki::Validity, server::DuplicateNode};
use overlay_model::{NodeId, Role};
pub(super) use own::certificate;

pub(crate) use self::agents::is_unsupported;

/// A snapshot of one node's view of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) this: NodeId,
    pub(crate) version: String,
    /// Seconds since the Unix epoch.
    pub(crate) now: u64,
    pub(crate) certificate: Option<Validity>,
    /// The current role, which may differ from the desired one.
    pub(crate) role: Role,
    /// Whether the swarm follows Docker's, so that Docker's commands change it.
    pub(crate) follows_docker: bool,
    /// Includes this node.
    pub(crate) nodes: Vec<KnownNode>,
    /// `None` on a worker.
    pub(crate) managing: Option<ManagerReport>,
    /// Why this node's manager is not running although it should, and what to do.
    pub(crate) manager_fault: Option<ApiError>,
    /// The address of the machine that this one was cloned from.
    pub(crate) original: Option<IpAddr>,
}

/// A node as another one knows it.
#[derive(Clone, Debug)]
pub(crate) struct KnownNode {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// The desired role.
    pub(crate) role: Role,
    pub(crate) state: NodeState,
    /// Docker counts it as ready. Only known on Docker's managers.
    pub(crate) is_ready_in_docker: bool,
    /// It left the swarm by itself, and the managers still list it.
    pub(crate) has_left: bool,
    /// The address of its manager port.
    pub(crate) control: SocketAddr,
    pub(crate) gossip: SocketAddr,
    /// The last report of its agent.
    pub(crate) agent: Option<AgentReport>,
    /// How long ago it was last connected to this manager.
    pub(crate) seen: Option<Duration>,
    /// The result of probing its manager port; `None` for workers and for this node.
    pub(crate) port: Option<PortState>,
    /// The state of its log and disk, as just reported; `None` for workers.
    pub(crate) manager_status: Option<ManagerStatus>,
}

#[derive(Clone, Debug)]
pub(crate) struct AgentReport {
    pub(crate) version: Option<String>,
    /// Seconds by which its clock is ahead of this node's; negative: behind.
    pub(crate) ahead: Option<i64>,
}

/// How a manager responds to this node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum PortState {
    /// It sends this node updates.
    Open,
    /// It does not know this node.
    Unknown,
    /// It responds but sends no updates, for this reason.
    Busy(String),
    /// It is unreachable, for this reason.
    Closed(String),
}

/// What only managers know.
#[derive(Clone, Debug, Default)]
pub(crate) struct ManagerReport {
    pub(crate) leader: Option<NodeId>,
    /// The Raft members, including those that are still catching up.
    pub(crate) voters: Vec<Participant>,
    /// Why this manager cannot write.
    pub(crate) fault: Option<String>,
    /// Seconds since the Unix epoch.
    pub(crate) root_expiry: Option<u64>,
    /// Nodes that run on more than one machine.
    pub(crate) duplicates: Vec<DuplicateNode>,
    /// A node that knows entries which the log has lost.
    pub(crate) ahead: Option<NodeId>,
    /// Services and their tasks, if they could be counted.
    pub(crate) services: Vec<KnownService>,
    /// With autolock: files that were set aside, or why the setting could not be applied.
    pub(crate) autolock: Option<Result<Vec<PathBuf>, String>>,
}

#[derive(Clone, Debug)]
pub(crate) struct KnownService {
    pub(crate) name: String,
    /// Without the tasks that come and go as planned.
    pub(crate) status: ServiceStatus,
    /// Whether it needs no task at present.
    pub(crate) is_excused: bool,
    /// Whether Docker's swarm starts its tasks.
    pub(crate) is_of_docker: bool,
}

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
    /// The program that changes the swarm's nodes.
    fn program(&self) -> &'static str {
        if self.follows_docker {
            "docker"
        } else {
            "overlay"
        }
    }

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
        self.nodes
            .iter()
            .find(|known| known.id == node)
            .map_or_else(|| node.to_string(), |known| known.name.clone())
    }

    /// Whether the managers have a quorum, as far as this node knows.
    fn has_quorum(&self) -> bool {
        if let Some(managing) = &self.managing {
            return managing.leader.is_some();
        }
        let present = self.managers().filter(|manager| !manager.is_away());
        present.count() * 2 > self.managers().count()
    }
}

impl KnownNode {
    /// Whether it is unreachable both by gossip and at its manager port.
    fn is_away(&self) -> bool {
        self.state != NodeState::Ready && !self.is_manager_port_reachable()
    }

    /// Whether it is down, or runs without following the Raft log.
    fn is_unavailable(&self) -> bool {
        let is_out = |it: &ManagerStatus| {
            it.problem.is_some() && it.reachability == Reachability::Unreachable
        };
        self.is_away() || self.manager_status.as_ref().is_some_and(is_out)
    }

    /// Whether it does not know of its vote yet.
    fn is_new_manager(&self) -> bool {
        let status = self.manager_status.as_ref();
        status.is_some_and(|it| it.reachability == Reachability::Unknown)
    }

    /// Whether it is reachable at its manager port, but not by gossip.
    fn is_gossip_unreachable(&self) -> bool {
        self.state.is_away() && self.is_manager_port_reachable()
    }

    fn is_manager_port_reachable(&self) -> bool {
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

/// Formats a duration in a single unit.
fn duration(seconds: u64) -> String {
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
