//! Exchanges the reasons for failing health checks with other nodes. Older releases do not respond.
//!
//! The messages travel over the gossip and may be lost, in which case a listing lacks a reason.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use overlay_gossip::{GossipHandle, UserMessage};
use overlay_model::{Claim, NodeId};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};
use tracing::debug;

use crate::shared::TaskStates;

/// The first byte of these messages; those of the encryption begin with 1.
const KIND: u8 = 16;

/// How long a listing waits for other nodes.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Reasons in one message, so that it fits a datagram.
const REASONS_PER_MESSAGE: usize = 3;

/// The maximum number of reasons in a response.
const MAX_REASONS: usize = 100;

/// In bytes.
const MAX_REASON_LENGTH: usize = 160;

#[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
enum Message {
    /// Why do health checks fail at your node?
    Question,
    /// Some reasons, by endpoint.
    Answer {
        /// How many more messages belong to this answer.
        left: u16,
        failures: Vec<(String, String)>,
    },
}

impl Message {
    fn encoded(&self) -> Vec<u8> {
        let mut bytes = vec![KIND];
        // Writing text to memory cannot fail.
        drop(serde_json::to_writer(&mut bytes, self));
        bytes
    }

    fn decoded(bytes: &[u8]) -> Option<Self> {
        let [KIND, rest @ ..] = bytes else {
            return None;
        };
        serde_json::from_slice(rest).ok()
    }
}

/// The answer to a question, in as many messages as it takes.
fn answers(failures: BTreeMap<String, String>) -> Vec<Message> {
    let failures = failures.into_iter().take(MAX_REASONS);
    let failures: Vec<(String, String)> = failures
        .map(|(endpoint, mut reason)| {
            reason.truncate(reason.floor_char_boundary(MAX_REASON_LENGTH));
            (endpoint, reason)
        })
        .collect();
    let mut parts: Vec<_> = failures
        .chunks(REASONS_PER_MESSAGE)
        .map(<[_]>::to_vec)
        .collect();
    if parts.is_empty() {
        parts.push(Vec::new());
    }
    let lefts = (0..u16::try_from(parts.len()).unwrap_or(u16::MAX)).rev();
    let parts = parts.into_iter().zip(lefts);
    parts
        .map(|(failures, left)| Message::Answer { left, failures })
        .collect()
}

/// Responds to queries from other nodes and records their responses. Exits when the sender is dropped.
pub(super) async fn exchange(
    mut messages: mpsc::Receiver<UserMessage>,
    gossip: GossipHandle,
    states: Arc<TaskStates>,
) {
    while let Some((from, message)) = messages.recv().await {
        match Message::decoded(&message) {
            Some(Message::Question) => {
                for answer in answers(states.failures()) {
                    if gossip.say(from, answer.encoded()).await.is_err() {
                        return;
                    }
                }
            }
            Some(Message::Answer { left, failures }) => {
                states.record(from, failures, left == 0);
            }
            None => debug!(%from, "could not decode a message from another node"),
        }
    }
}

/// The failure reasons for the endpoints that these nodes claim. Omits nodes that do not respond in time.
pub(crate) async fn ask(
    gossip: &GossipHandle,
    states: &TaskStates,
    nodes: &BTreeSet<NodeId>,
    claims: &[(NodeId, Claim)],
) -> BTreeMap<String, String> {
    if nodes.is_empty() {
        return BTreeMap::new();
    }
    let mut answers = states.expect(nodes);
    for node in nodes {
        let question = Message::Question.encoded();
        if gossip.say(*node, question).await.is_err() {
            return BTreeMap::new();
        }
    }
    let all = answers.wait_for(|answers| nodes.iter().all(|node| answers.is_complete(*node)));
    if timeout(RESPONSE_TIMEOUT, all).await.is_err() {
        debug!("timed out waiting for nodes to report why their tasks are not ready");
    }
    let answers = answers.borrow();
    answers.of(nodes, claims)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_takes_as_many_messages_as_it_needs() {
        let failures = (0..9).map(|number| (format!("{number:064}"), "é".repeat(500)));

        let answers = answers(failures.collect());

        let lefts = answers.iter().map(|message| match message {
            Message::Answer { left, failures } => (*left, failures.len()),
            Message::Question => panic!("a question"),
        });
        assert_eq!(lefts.collect::<Vec<_>>(), [(2, 3), (1, 3), (0, 3)]);
        for message in &answers {
            let bytes = message.encoded();
            assert!(bytes.len() < 1_100, "{}", bytes.len());
            assert_eq!(Message::decoded(&bytes).as_ref(), Some(message));
        }
        assert_eq!(super::answers(BTreeMap::new()).len(), 1);
        assert_eq!(Message::decoded(&[1, 2, 3]), None);
    }
}
