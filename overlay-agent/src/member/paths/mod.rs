//! Tests the paths to other nodes with packets, in both directions, and lists what they lose as problems.
//!
//! Input: time, and `doctor`. Output: probes, questions, problems. In the background, a node tests one other node in each
//! audit interval, however large the swarm is.

mod probes;
mod sockets;
mod verdict;

use std::{io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use overlay_gossip::{GossipHandle, NodeState};
use overlay_model::{ClusterView, Member, NodeId};
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::probes::Probes;
use self::{
    probes::Sent,
    verdict::{Path, Tally},
};
use super::questions::{Question, Questions};
use crate::{
    problems::{Kind, Problem},
    shared::Shared,
};

/// How long each round waits for its probes. Only what is lost in all of them counts.
const ROUNDS: [Duration; 4] = [
    Duration::from_millis(10),
    Duration::from_millis(200),
    Duration::from_millis(600),
    Duration::from_millis(1200),
];

/// Long enough for a second SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The most nodes that `doctor` tests. Up to twice as many nodes test all their pairs together.
const AT_ONCE: usize = 16;

#[derive(Debug)]
pub(crate) struct Paths {
    pub(super) this: NodeId,
    pub(super) shared: Arc<Shared>,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
    pub(super) gossip: GossipHandle,
    pub(super) questions: Arc<Questions>,
}

/// The other nodes that are up, by name.
#[derive(Debug, Default)]
pub(crate) struct Tested {
    pub(crate) working: Vec<String>,
    /// Those that could not be tested.
    pub(crate) silent: Vec<String>,
    /// How many were left out.
    pub(crate) others: usize,
}

impl Paths {
    /// Tests the nodes whose paths have a problem, and the next ones.
    pub(crate) async fn test_some(&self) -> Tested {
        let view = self.view.borrow().clone();
        let mut nodes = self.up(&view);
        nodes.sort_by_key(|node| !self.has_problem(node));
        let mut tested = Tested {
            others: nodes.len().saturating_sub(AT_ONCE),
            ..Tested::default()
        };
        nodes.truncate(AT_ONCE);
        let outcomes = join_all(nodes.iter().map(|node| self.test(&view, node))).await;
        for (node, works) in nodes.into_iter().zip(outcomes) {
            match works {
                Some(true) => tested.working.push(node.hostname.clone()),
                Some(false) => {}
                None => tested.silent.push(node.hostname.clone()),
            }
        }
        tested
    }

    /// Never ends.
    pub(super) async fn run(self: Arc<Self>) {
        let interval = self.shared.settings.audit_interval;
        let (mut due, mut turn, mut retries) = (Instant::now() + interval, 0, 0);
        loop {
            let left = due.saturating_duration_since(Instant::now());
            sleep(
                self.shared
                    .problems
                    .next_retry(Kind::Path)
                    .map_or(left, |retry| retry.min(left)),
            )
            .await;
            let view = self.view.borrow().clone();
            let mut nodes = self.up(&view);
            let count = if Instant::now() < due {
                nodes.retain(|node| self.has_problem(node));
                &mut retries
            } else {
                due = Instant::now() + interval;
                &mut turn
            };
            if let Some(next) = usize::checked_rem(*count, nodes.len()) {
                // A path that breaks in the midst of a test seems to lose only some kinds of packets, so a second test names the fault.
                let node = nodes[next];
                let is_faulty = |found: Vec<Problem>| !found.is_empty();
                if self.has_problem(node)
                    || self.find_problems(&view, node).await.is_some_and(is_faulty)
                {
                    self.test(&view, node).await;
                }
            }
            *count += 1;
        }
    }

    /// The other nodes that are up, from the one after this on. Forgets the problems of the rest.
    fn up<'a>(&self, view: &'a ClusterView) -> Vec<&'a Member> {
        let states = self.gossip.states();
        let members = view.members.values().filter(|it| it.id != self.this);
        let mut up: Vec<&Member> = members
            .filter(|it| states.borrow().get(&it.id) == Some(&NodeState::Up))
            .collect();
        for node in self.shared.problems.objects(Kind::Path) {
            if !node
                .parse()
                .is_ok_and(|id: NodeId| up.iter().any(|it| it.id == id))
            {
                self.shared.problems.resolve(Kind::Path, &node);
            }
        }
        let earlier = up.partition_point(|it| it.id < self.this);
        up.rotate_left(earlier);
        up
    }

    fn has_problem(&self, node: &Member) -> bool {
        !self
            .shared
            .problems
            .of(Kind::Path, &node.id.to_string())
            .is_empty()
    }

    /// Whether the path works; `None` if the node takes no part.
    async fn test(&self, view: &ClusterView, node: &Member) -> Option<bool> {
        let problems = self.find_problems(view, node).await;
        let works = problems.as_ref().map(Vec::is_empty);
        self.shared.problems.report(
            Kind::Path,
            &node.id.to_string(),
            problems.unwrap_or_default(),
        );
        works
    }

    async fn find_problems(&self, view: &ClusterView, node: &Member) -> Option<Vec<Problem>> {
        let route = *self.shared.summary().underlay_routes.get(&node.data_path)?;
        let own = view.members.get(&self.this)?;
        let probes = &self.questions.probes;
        probes.reach(view, node).then_some(())?;
        let (mut outbound, mut inbound) = (Tally::default(), Tally::default());
        for (round, wait) in ROUNDS.into_iter().enumerate() {
            let is_measuring = round > 0;
            let theirs = self
                .questions
                .ask::<Option<Sent>>(node.id, Question::StartProbes { is_measuring });
            inbound.add(theirs.await??);
            outbound.add(probes.send(view, node, is_measuring)?);
            sleep(wait).await;
            let ours = self
                .questions
                .ask::<Vec<u64>>(node.id, Question::ReceivedProbes(outbound.missing()));
            outbound.arrived.extend(ours.await?);
            inbound.arrived.extend(probes.arrived(&inbound.missing())?);
            if outbound.is_whole() && inbound.is_whole() {
                break;
            }
        }
        let path = Path {
            nodes: [own, node],
            tallies: [outbound, inbound],
            port: self.shared.settings.port,
            is_esp_in_udp: route.is_esp_in_udp,
        };
        let mut problems = path.problems();
        problems.extend(gossip_stream(own, node).await);
        Some(problems)
    }
}

/// The gossip's datagrams pass, or the node would not have answered. But whole tables travel by TCP.
async fn gossip_stream(from: &Member, to: &Member) -> Option<Problem> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(to.gossip)).await;
    let error = connected
        .unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()))
        .err()?;
    let (port, one, other) = (to.gossip.port(), &from.hostname, &to.hostname);
    Some(Problem::new(
        format!(
            "port {port}/tcp is blocked from {one} to {other} ({}), so names and tasks may be missing",
            error.kind()
        ),
        format!(
            "open port {port}/tcp in all firewalls between {} and {}",
            from.gossip.ip(),
            to.gossip.ip()
        ),
    ))
}
