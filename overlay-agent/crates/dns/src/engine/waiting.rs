//! The queries that wait for an engine's reply. Each has an identifier of its own in its namespace, which the engine keeps in
//! the reply, and also if it hands the query on.

use std::collections::BTreeMap;

use overlay_model::NamespaceId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{exchange::Question, wire::header};

#[derive(Debug, Default)]
pub(super) struct Waiting(Mutex<BTreeMap<(NamespaceId, [u8; 2]), Query>>);

#[derive(Debug)]
struct Query {
    question: Question,
    /// `None` once it has its reply.
    reply: Option<oneshot::Sender<Vec<u8>>>,
}

/// A query that waits until this is dropped.
#[derive(Debug)]
pub(super) struct Entry<'a> {
    all: &'a Waiting,
    namespace: NamespaceId,
    pub(super) id: [u8; 2],
}

impl Waiting {
    /// The responder's quota leaves most identifiers free.
    pub(super) fn add(
        &self,
        namespace: NamespaceId,
        question: &Question,
    ) -> (Entry<'_>, oneshot::Receiver<Vec<u8>>) {
        let (sender, receiver) = oneshot::channel();
        let (question, reply) = (question.clone(), Some(sender));
        let mut queries = self.0.lock();
        let id = loop {
            let id = rand::random();
            if !queries.contains_key(&(namespace, id)) {
                break id;
            }
        };
        queries.insert((namespace, id), Query { question, reply });
        let all = self;
        (Entry { all, namespace, id }, receiver)
    }

    /// Whether a waiting query has this identifier and question.
    pub(super) fn contains(&self, namespace: NamespaceId, other: &Question) -> bool {
        let queries = self.0.lock();
        let query = header::id(&other.message).and_then(|id| queries.get(&(namespace, id)));
        query
            .is_some_and(|it| header::has_question(&it.question.message, &other.message, other.end))
    }

    /// Ignores a reply for which no query waits.
    pub(super) fn deliver(&self, namespace: NamespaceId, reply: Vec<u8>) {
        let mut queries = self.0.lock();
        if let Some(id) = header::id(&reply)
            && let Some(query) = queries.get_mut(&(namespace, id))
            && let Some(reply) = query.question.accept(reply, id)
            && let Some(sender) = query.reply.take()
        {
            // A query over TCP takes no datagram.
            drop(sender.send(reply));
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&(self.namespace, self.id));
    }
}
