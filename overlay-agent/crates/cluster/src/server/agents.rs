//! Tracks the agents that send requests to a manager: what they report, their addresses, and whether two machines run
//! as the same node.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::HeaderMap;
use overlay_model::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::{AgentInfo, ErrorKind, Managers, OLDEST_RELEASE, ServerError};

/// Maximum number of remembered runs per node.
const MAX_RUNS: usize = 4;

/// How long two runs of one node must overlap to count as two machines: the connections of a dead host may stay open
/// for up to a minute.
const MIN_OVERLAP: Duration = Duration::from_mins(2);

/// The latest information about an agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KnownAgent {
    /// Its source address.
    pub from: IpAddr,
    /// Its version, if it has sent one.
    pub version: Option<String>,
    /// Seconds by which its clock was ahead of this manager's; negative: behind.
    pub ahead: Option<i64>,
    /// Time since its last request.
    pub last_request: Duration,
    /// Time since it was last connected; zero while it is connected.
    pub seen: Duration,
}

/// Several machines with the identity of one node: a disk was copied.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DuplicateNode {
    pub node: NodeId,
    /// The machine at the address that the managers have for the node.
    pub original: Option<IpAddr>,
    /// The other machines; all of them if none or several are at such an address.
    pub copies: Vec<IpAddr>,
}

/// The agents that sent requests to a manager. The table holds at most all members, and forgets them when they are
/// removed.
#[derive(Debug, Default)]
pub struct KnownAgents(Mutex<BTreeMap<NodeId, Vec<AgentRun>>>);

/// One run of a node's agent.
#[derive(Clone, Debug)]
struct AgentRun {
    run: Option<u64>,
    from: IpAddr,
    version: Option<String>,
    ahead: Option<i64>,
    began: Instant,
    last_request: Instant,
    seen: Instant,
    connections: usize,
}

/// A connection of a node.
#[derive(Debug)]
pub(super) struct AgentConnection {
    known_agents: Arc<KnownAgents>,
    node: NodeId,
    from: IpAddr,
    /// The run of the agent at the other end, once it has sent a request.
    run: OnceLock<Option<u64>>,
}

impl AgentConnection {
    /// Records a new connection of a node.
    pub(super) fn new(known_agents: &Arc<KnownAgents>, node: NodeId, from: IpAddr) -> Self {
        Self {
            known_agents: Arc::clone(known_agents),
            node,
            from,
            run: OnceLock::new(),
        }
    }

    /// Handles the headers of a request while the clock shows `now`. Returns the address of the original machine if the
    /// client is a copy of it.
    pub(super) fn ask(
        &self,
        managers: &impl Managers,
        headers: &HeaderMap,
        now: u64,
    ) -> Option<IpAddr> {
        let Some(registered) = managers.registered_addresses(self.node) else {
            self.known_agents.forget(self.node);
            return None;
        };
        let greeting = AgentInfo::read(headers);
        if self.known_agents.note(self, &greeting, now) {
            self.known_agents
                .keep(|node| managers.registered_addresses(node).is_some());
        }
        self.known_agents.original(self, &registered)
    }
}

/// The refusal for a copy. It must not get addresses that the original may return, must not vote, and must not make the
/// original leave.
pub(super) fn refuse_copy(original: IpAddr) -> ServerError {
    let error = format!("this machine is a clone of the node at {original}");
    ServerError::new(ErrorKind::Conflict, error)
        .with_help("run `overlay swarm leave --force` on this machine, then join again")
}

/// The refusal for a node that precedes [`OLDEST_RELEASE`].
pub(crate) fn refuse_outdated() -> ServerError {
    let error = format!("this cluster needs overlay {OLDEST_RELEASE} or later on all nodes");
    ServerError::new(ErrorKind::Conflict, error).with_help("upgrade overlay on this host")
}

impl Drop for AgentConnection {
    fn drop(&mut self) {
        let Some(run) = self.run.get() else { return };
        if let Some(agents) = self.known_agents.lock().get_mut(&self.node)
            && let Some(agent) = agents.iter_mut().find(|agent| agent.run == *run)
        {
            agent.connections = agent.connections.saturating_sub(1);
            agent.seen = Instant::now();
        }
    }
}

impl KnownAgents {
    /// The latest information about each node, including connected ones.
    pub fn latest(&self) -> BTreeMap<NodeId, KnownAgent> {
        let nodes = self.lock();
        let latest = nodes.iter().filter_map(|(node, agents)| {
            let agent = agents.iter().max_by_key(|agent| agent.last_request)?;
            let is_here = agents.iter().any(|agent| agent.connections > 0);
            let seen = agents.iter().map(|agent| agent.seen).max()?;
            let known = KnownAgent {
                from: agent.from,
                version: agent.version.clone(),
                ahead: agent.ahead,
                last_request: agent.last_request.elapsed(),
                seen: if is_here {
                    Duration::ZERO
                } else {
                    seen.elapsed()
                },
            };
            Some((*node, known))
        });
        latest.collect()
    }

    /// Nodes that currently run on several machines.
    pub fn duplicates(
        &self,
        registered_addresses: impl Fn(NodeId) -> Option<[IpAddr; 3]>,
    ) -> Vec<DuplicateNode> {
        let nodes = self.lock().clone();
        let duplicates = nodes.into_iter().filter_map(|(node, agents)| {
            let registered = registered_addresses(node)?;
            let is_clone = |agent: &&AgentRun| agents.iter().any(|other| agent.overlaps(other));
            let sources = agents.iter().filter(is_clone).map(|agent| agent.from);
            let (originals, away): (Vec<_>, Vec<_>) =
                sources.partition(|from| registered.contains(from));
            match (originals.as_slice(), away.as_slice()) {
                ([], []) => None,
                ([original], [_, ..]) => Some(DuplicateNode {
                    node,
                    original: Some(*original),
                    copies: away,
                }),
                _ => Some(DuplicateNode {
                    node,
                    original: None,
                    copies: [originals, away].concat(),
                }),
            }
        });
        duplicates.collect()
    }

    /// Records a request. Returns whether the node was unknown before.
    fn note(&self, connection: &AgentConnection, greeting: &AgentInfo, now: u64) -> bool {
        let run = greeting.run.map(|run| run.number);
        let lasted = greeting.run.map(|run| run.lasted).unwrap_or_default();
        let is_first = connection.run.set(run).is_ok();
        let moment = Instant::now();
        let mut nodes = self.lock();
        let is_new = !nodes.contains_key(&connection.node);
        let agents = nodes.entry(connection.node).or_default();
        let known = agents.iter().position(|agent| agent.run == run);
        let (connections, began) = match known.map(|position| agents.swap_remove(position)) {
            Some(agent) => (agent.connections, agent.began),
            None => (0, moment.checked_sub(lasted).unwrap_or(moment)),
        };
        if agents.len() >= MAX_RUNS {
            agents.sort_by_key(|agent| (agent.connections > 0, agent.last_request));
            agents.remove(0);
        }
        agents.push(AgentRun {
            run,
            from: connection.from,
            version: greeting.version.clone(),
            ahead: greeting.ahead(now),
            began,
            last_request: moment,
            seen: moment,
            connections: connections + usize::from(is_first),
        });
        is_new
    }

    /// The address of the original machine, if the client is a copy of it.
    fn original(&self, connection: &AgentConnection, registered: &[IpAddr]) -> Option<IpAddr> {
        let nodes = self.lock();
        let agents = nodes.get(&connection.node)?;
        let run = connection.run.get()?;
        let this = agents.iter().find(|agent| agent.run == *run)?;
        if registered.contains(&this.from) {
            return None;
        }
        let original = agents
            .iter()
            .filter(|other| registered.contains(&other.from))
            .find(|other| this.overlaps(other))?;
        Some(original.from)
    }

    fn forget(&self, node: NodeId) {
        self.lock().remove(&node);
    }

    fn keep(&self, is_member: impl Fn(NodeId) -> bool) {
        let known: Vec<NodeId> = self.lock().keys().copied().collect();
        for node in known.into_iter().filter(|node| !is_member(*node)) {
            self.forget(node);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<AgentRun>>> {
        self.0.lock()
    }
}

impl AgentRun {
    /// Whether another run exists at the same time at another address.
    fn overlaps(&self, other: &Self) -> bool {
        let is_other = self.run != other.run && self.from != other.from;
        let has_runs = self.run.is_some() && other.run.is_some();
        let end = self.end().min(other.end());
        let overlap = end.saturating_duration_since(self.began.max(other.began));
        is_other && has_runs && overlap >= MIN_OVERLAP && end.elapsed() < MIN_OVERLAP
    }

    /// A closed connection does not show when its host stopped.
    fn end(&self) -> Instant {
        if self.connections > 0 {
            Instant::now()
        } else {
            self.last_request
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::server::headers::Run;

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const AWAY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 9));
    const NOW: u64 = 1_800_000_000;

    fn node(number: u128) -> NodeId {
        NodeId::from_random(number)
    }

    fn greeting(run: u64, lasted: u64) -> AgentInfo {
        AgentInfo {
            version: Some("1.2.3".to_owned()),
            clock: Some(NOW + 7),
            run: Some(Run {
                number: run,
                lasted: Duration::from_secs(lasted),
            }),
        }
    }

    /// A connection on which a run of node 1 has just sent a request.
    fn connect(
        known_agents: &Arc<KnownAgents>,
        from: IpAddr,
        run: u64,
        lasted: u64,
    ) -> AgentConnection {
        let connection = AgentConnection::new(known_agents, node(1), from);
        known_agents.note(&connection, &greeting(run, lasted), NOW);
        connection
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_remembers_when_a_node_was_there_last() {
        let known_agents = Arc::default();
        let connection = connect(&known_agents, HOME, 1, 0);
        advance(Duration::from_secs(30)).await;
        let present = known_agents.latest().remove(&node(1)).unwrap();
        drop(connection);
        advance(Duration::from_secs(30)).await;
        let gone = known_agents.latest().remove(&node(1)).unwrap();

        assert_eq!((present.ahead, present.seen.as_secs()), (Some(7), 0));
        assert_eq!((gone.last_request.as_secs(), gone.seen.as_secs()), (60, 30));
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_makes_no_copy() {
        let known_agents = Arc::default();
        // A host that lost power leaves a connection open.
        let left = connect(&known_agents, HOME, 1, 1_000);
        let moved = connect(&known_agents, AWAY, 2, 0);
        advance(Duration::from_mins(1)).await;
        drop(left);
        advance(Duration::from_mins(10)).await;

        assert_eq!(known_agents.original(&moved, &[HOME]), None);
        assert_eq!(known_agents.duplicates(|_| Some([HOME; 3])), []);
    }

    #[tokio::test(start_paused = true)]
    async fn two_machines_at_one_time_are_original_and_copy() {
        let known_agents = Arc::default();
        let original = connect(&known_agents, HOME, 1, 0);
        advance(Duration::from_mins(5)).await;
        let copy = connect(&known_agents, AWAY, 2, 130);

        assert_eq!(known_agents.original(&copy, &[HOME]), Some(HOME));
        assert_eq!(known_agents.original(&original, &[HOME]), None);
        let found = DuplicateNode {
            node: node(1),
            original: Some(HOME),
            copies: vec![AWAY],
        };
        assert_eq!(known_agents.duplicates(|_| Some([HOME; 3])), [found]);
        // Once one of them is gone, there is nothing to report any more.
        drop(copy);
        advance(MIN_OVERLAP).await;
        assert_eq!(known_agents.duplicates(|_| Some([HOME; 3])), []);
        let _back = connect(&known_agents, AWAY, 2, 250);
        // If the managers have another address, it is unknown which of them is the original.
        let nowhere = known_agents.duplicates(|_| Some([IpAddr::from([10, 0, 0, 5]); 3]));
        assert_eq!(nowhere[0].original, None);
        assert_eq!(nowhere[0].copies.len(), 2);
    }

    #[test]
    fn no_node_has_many_entries() {
        let known_agents = Arc::default();
        let first = connect(&known_agents, HOME, 0, 0);
        for run in 1..100 {
            drop(connect(&known_agents, HOME, run, 0));
        }

        let agents = known_agents.lock().get(&node(1)).unwrap().clone();
        assert_eq!(agents.len(), MAX_RUNS);
        assert!(agents.iter().any(|agent| agent.run == Some(0)));
        drop(first);
        known_agents.keep(|_| false);
        assert!(known_agents.latest().is_empty());
    }
}
