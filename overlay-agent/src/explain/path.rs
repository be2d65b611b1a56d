//! What the agent's test packets have shown about the path to another node.

use std::net::IpAddr;

use overlay_model::{BackendEntry, Protocol};

use super::steps::Steps;
use crate::{
    problems::{Blocked, Kind, Problem},
    shared::Shared,
};

/// How a packet travels between nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Carriage {
    pub(super) is_encrypted: bool,
    /// `None` if any will do.
    pub(super) protocol: Option<Protocol>,
}

impl Carriage {
    fn is_stopped_by(self, problem: &Problem) -> bool {
        match problem.blocked {
            Some(Blocked::Unencrypted) => !self.is_encrypted,
            Some(Blocked::Encrypted) => self.is_encrypted,
            Some(Blocked::Tcp) => self.protocol == Some(Protocol::Tcp),
            None => false,
        }
    }
}

/// As [`walk`], for the nodes of a service's tasks.
pub(super) fn to_tasks(
    shared: &Shared,
    tasks: &[BackendEntry],
    carriage: Carriage,
    steps: &mut Steps,
) -> bool {
    let peers = shared.summary().peer_ids.clone();
    let address =
        |task: &BackendEntry| Some(*peers.iter().find(|(_, id)| Some(**id) == task.peer)?.0);
    let mut nodes: Vec<Option<IpAddr>> = tasks.iter().map(address).collect();
    nodes.sort_unstable();
    nodes.dedup();
    walk(shared, &nodes, carriage, steps)
}

/// Returns whether the packet reaches one of these nodes, which are given by their underlay addresses. `None` is this node.
pub(super) fn walk(
    shared: &Shared,
    nodes: &[Option<IpAddr>],
    carriage: Carriage,
    steps: &mut Steps,
) -> bool {
    let zone = shared.names.zone();
    let (mut blocked, mut others) = (Vec::new(), Vec::new());
    for address in nodes.iter().flatten() {
        let members = zone
            .view()
            .members
            .values()
            .filter(|it| it.data_path == *address);
        let problems = members.flat_map(|it| shared.problems.of(Kind::Path, &it.id.to_string()));
        let (stopping, rest): (Vec<_>, Vec<_>) = problems
            .map(|it| it.problem)
            .partition(|it| carriage.is_stopped_by(it));
        blocked.extend(stopping.into_iter().next());
        others.extend(rest.into_iter().filter(|it| it.blocked.is_none()));
    }
    let describe = |problem: &Problem| format!("{}; {}", problem.detail, problem.remedy);
    if let Some(first) = blocked.first().filter(|_| blocked.len() == nodes.len()) {
        return steps.stop("path", describe(first));
    }
    for problem in blocked.iter().chain(&others) {
        steps.note("path", describe(problem));
    }
    true
}
