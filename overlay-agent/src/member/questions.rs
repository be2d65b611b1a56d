//! Asks other nodes about their policies, flows, probes, health checks, findings, explanations and containers.
//!
//! Questions and answers travel over the gossip, whose datagrams are small and may be lost. So an answer comes in parts,
//! and the asking node repeats its question with the number of the first part that it lacks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use overlay_api::{
    ApiError,
    types::{Check, Explain, Explanation},
};
use overlay_cluster::server::COMMANDS;
use overlay_gossip::{GossipHandle, NodeState, UserMessage};
use overlay_model::{ClusterView, Member, NodeId, OverlayAddress, Role};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tracing::debug;

use super::{
    Plane,
    deferred::Deferred,
    flow_log,
    migration::{Action, Leg, Report},
    paths::Probes,
    policies, task_failures,
};

/// The first bytes of these messages. The encryption's begin with 1.
const QUESTION: u8 = 17;
const PART: u8 = 18;

/// Bytes of an answer in one datagram.
const PART_LENGTH: usize = 1000;
/// Parts that are sent for one question.
const WINDOW: u16 = 8;
/// So that all their parts fit into the queue of messages.
const NODES_AT_ONCE: usize = 6;

const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// Questions in a row without a new part, after which a node counts as silent.
const ATTEMPTS: u32 = 5;
/// Time between two questions to a node that is at work.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long an answer is kept for the rest of its parts.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// How many are kept for one node: those that it may be fetching, and as many whose last parts it may have lost.
const KEPT_FOR_A_NODE: usize = 2 * NODES_AT_ONCE;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// The generation of commands that the node knows.
    Generation,
    /// The policy of its endpoint with this address.
    Subject(OverlayAddress),
    Flows,
    /// Why the health checks of its tasks fail.
    TaskFailures,
    /// It sends the asking node probes, and says which.
    StartProbes {
        is_measuring: bool,
    },
    /// Which of these probes have arrived.
    ReceivedProbes(Vec<u64>),
    /// What its `doctor` finds for the request with this number, once that is known. Only for managers.
    Findings(u64),
    /// The same for its `explain`.
    Explanation(u64, Explain),
    /// The same for its part of a migration.
    Migration(u64, Action, Leg),
}

#[derive(Debug, Serialize, Deserialize)]
struct Asking {
    id: u64,
    first: u16,
    question: Question,
}

#[derive(Debug, Eq, PartialEq)]
struct Part {
    id: u64,
    index: u16,
    count: u16,
    bytes: Vec<u8>,
}

impl Part {
    fn encoded(&self) -> Vec<u8> {
        let (index, count) = (self.index.to_be_bytes(), self.count.to_be_bytes());
        [
            &[PART][..],
            &self.id.to_be_bytes(),
            &index,
            &count,
            &self.bytes,
        ]
        .concat()
    }

    fn decoded(message: &[u8]) -> Option<Self> {
        let (id, rest) = message.strip_prefix(&[PART])?.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (count, bytes) = rest.split_first_chunk()?;
        Some(Self {
            id: u64::from_be_bytes(*id),
            index: u16::from_be_bytes(*index),
            count: u16::from_be_bytes(*count),
            bytes: bytes.to_vec(),
        })
    }
}

#[derive(Debug)]
pub(crate) struct Questions {
    gossip: GossipHandle,
    open: Mutex<BTreeMap<(NodeId, u64), mpsc::Sender<Part>>>,
    turns: Semaphore,
    /// The nodes that are known to run this release. None returns to an older one.
    upgraded: Mutex<BTreeSet<NodeId>>,
    pub(crate) diagnoses: Arc<Deferred<(), Vec<Check>>>,
    pub(crate) explanations: Arc<Deferred<Explain, Result<Explanation, ApiError>>>,
    pub(crate) migrations: Arc<Deferred<(Action, Leg), Result<Report, ApiError>>>,
    pub(super) probes: Probes,
}

impl Questions {
    pub(super) fn new(gossip: GossipHandle, probes: Probes) -> Self {
        Self {
            gossip,
            probes,
            open: Mutex::default(),
            turns: Semaphore::new(NODES_AT_ONCE),
            upgraded: Mutex::default(),
            diagnoses: Deferred::new(),
            explanations: Deferred::new(),
            migrations: Deferred::new(),
        }
    }

    /// `None` if the node does not answer.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        question: Question,
    ) -> Option<T> {
        let _turn = self.turns.acquire().await.ok()?;
        let (id, (sender, mut parts)) = (rand::random(), mpsc::channel(WINDOW.into()));
        {
            let mut open = self.open.lock();
            open.retain(|_, sender| !sender.is_closed());
            open.insert((node, id), sender);
        }
        let (mut answer, mut next, mut attempts) = (Vec::new(), 0_u16, 0);
        while attempts < ATTEMPTS {
            attempts += 1;
            let first = next;
            let mut message = vec![QUESTION];
            serde_json::to_writer(
                &mut message,
                &Asking {
                    id,
                    first,
                    question: question.clone(),
                },
            )
            .ok()?;
            self.gossip.say(node, message).await.ok()?;
            while next - first < WINDOW
                && let Ok(Some(part)) = timeout(RETRY_INTERVAL, parts.recv()).await
            {
                if part.index == next && part.index < part.count {
                    answer.extend(part.bytes);
                    (next, attempts) = (next + 1, 0);
                    if next == part.count {
                        return serde_json::from_slice(&answer).ok();
                    }
                }
            }
        }
        None
    }

    /// The same for a question whose answer is [deferred](Deferred). It has no time limit.
    pub(crate) async fn ask_until_done<T: DeserializeOwned>(
        &self,
        node: NodeId,
        question: Question,
    ) -> Option<T> {
        loop {
            match self.ask::<Option<T>>(node, question.clone()).await? {
                Some(answer) => return Some(answer),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The name of a node that is up, and says that it runs an older release than `this` one.
    pub(crate) async fn older_node(&self, this: NodeId, view: &ClusterView) -> Option<String> {
        let states = self.gossip.states().borrow().clone();
        let unknown = view.members.values().filter(|it| {
            it.id != this
                && !matches!(
                    states.get(&it.id),
                    Some(NodeState::Failed | NodeState::Left)
                )
                && !self.upgraded.lock().contains(&it.id)
        });
        let ask = async |node: &Member| {
            if self.ask::<u32>(node.id, Question::Generation).await? < COMMANDS {
                return Some(node.hostname.clone());
            }
            self.upgraded.lock().insert(node.id);
            None
        };
        let asked: Vec<_> = unknown.map(ask).collect();
        join_all(asked).await.into_iter().flatten().next()
    }

    /// Takes a message if it is a part of an answer, or passes it to [`answer`] if it is a question.
    pub(super) fn take(&self, (from, message): UserMessage, asked: &mpsc::Sender<UserMessage>) {
        let is_queued = if let Some(part) = Part::decoded(&message) {
            let sender = self.open.lock().get(&(from, part.id)).cloned();
            sender.is_some_and(|sender| sender.try_send(part).is_ok())
        } else {
            message.first() == Some(&QUESTION) && asked.try_send((from, message)).is_ok()
        };
        if !is_queued {
            debug!(%from, "ignoring a late, excess or unknown message");
        }
    }
}

/// The answers of several parts, by the node that asks and the number of its question.
#[derive(Default)]
struct LongAnswers(BTreeMap<(NodeId, u64), LongAnswer>);

struct LongAnswer {
    bytes: Vec<u8>,
    asked: Instant,
    has_unsent_parts: bool,
}

impl LongAnswers {
    fn keep(&mut self, key: (NodeId, u64), bytes: Vec<u8>) {
        let own = self.0.range((key.0, 0)..=(key.0, u64::MAX));
        if own.clone().count() >= KEPT_FOR_A_NODE
            && let Some((&spare, _)) = own.min_by_key(|(_, it)| (it.has_unsent_parts, it.asked))
        {
            self.0.remove(&spare);
        }
        let answer = LongAnswer {
            bytes,
            asked: Instant::now(),
            has_unsent_parts: true,
        };
        self.0.insert(key, answer);
    }

    /// `None` if the answer is not kept.
    fn parts(&mut self, key: (NodeId, u64), first: u16) -> Option<Vec<Part>> {
        self.0.retain(|_, it| it.asked.elapsed() < KEPT_FOR);
        let answer = self.0.get_mut(&key)?;
        let parts = window(key.1, &answer.bytes, first);
        answer.asked = Instant::now();
        answer.has_unsent_parts &= parts.iter().all(|part| part.index + 1 < part.count);
        Some(parts)
    }
}

/// The parts that are sent for one question; none if there are too many to count.
fn window(id: u64, bytes: &[u8], first: u16) -> Vec<Part> {
    let count = u16::try_from(bytes.len().div_ceil(PART_LENGTH)).unwrap_or(0);
    let parts = (0..count).zip(bytes.chunks(PART_LENGTH));
    let part = |(index, bytes): (u16, &[u8])| Part {
        id,
        index,
        count,
        bytes: bytes.to_vec(),
    };
    parts
        .skip(first.into())
        .take(WINDOW.into())
        .map(part)
        .collect()
}

/// Answers the questions of other nodes. Exits when the sender is dropped.
pub(super) async fn answer(
    mut asked: mpsc::Receiver<UserMessage>,
    questions: Arc<Questions>,
    plane: Arc<Plane>,
    view: watch::Receiver<Arc<ClusterView>>,
) {
    let gossip = &questions.gossip;
    let mut kept = LongAnswers::default();
    while let Some((from, message)) = asked.recv().await {
        let Some(Ok(Asking {
            id,
            first,
            question,
        })) = message.get(1..).map(serde_json::from_slice)
        else {
            continue;
        };
        let view = view.borrow().clone();
        let parts = match kept.parts((from, id), first) {
            Some(parts) => parts,
            None if first > 0 => continue,
            None => match written(&questions, &plane, &view, (from, question)).await {
                None => continue,
                Some(bytes) if bytes.len() <= PART_LENGTH => window(id, &bytes, first),
                Some(bytes) => {
                    kept.keep((from, id), bytes);
                    kept.parts((from, id), first).unwrap_or_default()
                }
            },
        };
        for part in parts {
            if gossip.say(from, part.encoded()).await.is_err() {
                return;
            }
        }
    }
}

/// The answer as JSON.
async fn written(
    questions: &Questions,
    plane: &Plane,
    view: &ClusterView,
    (from, question): (NodeId, Question),
) -> Option<Vec<u8>> {
    let shared = &plane.shared;
    let is_from_manager = view
        .members
        .get(&from)
        .is_some_and(|it| it.role == Role::Manager);
    let written = match question {
        Question::Generation => serde_json::to_vec(&COMMANDS),
        Question::Subject(at) => serde_json::to_vec(&policies::subject_at(shared, at)),
        Question::Flows => serde_json::to_vec(&flow_log::of_node(plane).await.ok()?),
        Question::TaskFailures => {
            serde_json::to_vec(&task_failures::shortened(shared.task_states.failures()))
        }
        Question::StartProbes { is_measuring } => {
            let to = view.members.get(&from)?;
            serde_json::to_vec(&questions.probes.send(view, to, is_measuring))
        }
        Question::ReceivedProbes(numbers) => {
            serde_json::to_vec(&questions.probes.arrived(&numbers)?)
        }
        Question::Findings(_) | Question::Explanation(..) | Question::Migration(..)
            if !is_from_manager =>
        {
            return None;
        }
        Question::Findings(number) => {
            serde_json::to_vec(&questions.diagnoses.poll((from, number), ()))
        }
        Question::Explanation(number, call) => {
            serde_json::to_vec(&questions.explanations.poll((from, number), call))
        }
        Question::Migration(number, action, leg) => {
            serde_json::to_vec(&questions.migrations.poll((from, number), (action, leg)))
        }
    };
    written.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_answer_can_be_fetched_whatever_else_its_node_asks_meanwhile() {
        let (mut kept, node) = (LongAnswers::default(), NodeId::from_random(1));
        let long = |id: u64| vec![id as u8; usize::from(WINDOW) * PART_LENGTH + 1];
        let mut begin = |id, bytes| {
            kept.keep((node, id), bytes);
            kept.parts((node, id), 0).unwrap();
        };
        let slow = 1..NODES_AT_ONCE as u64;
        for id in slow.clone() {
            begin(id, long(id));
        }
        for id in 100..200 {
            begin(id, vec![0; PART_LENGTH + 1]);
        }

        for id in slow {
            let rest = kept.parts((node, id), WINDOW).unwrap();
            let rest: Vec<_> = rest.into_iter().map(|it| (it.index, it.bytes)).collect();
            assert_eq!(rest, [(WINDOW, vec![id as u8])]);
        }
        assert_eq!(kept.0.len(), KEPT_FOR_A_NODE);
    }

    #[test]
    fn a_part_is_read_again_unless_its_header_is_cut() {
        let part = Part {
            id: u64::MAX,
            index: 2,
            count: 300,
            bytes: b"text".to_vec(),
        };

        let message = part.encoded();

        assert!((0..13).all(|length| Part::decoded(&message[..length]).is_none()));
        assert_eq!(Part::decoded(&message), Some(part));
    }
}
