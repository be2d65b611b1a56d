//! Tracks queries in flight to container engines, to recognise one that the engine forwards back to us.
//!
//! An engine keeps the identifier of a query that it hands on. Equal queries of one namespace get the same identifier
//! here, so that a client's own query is hardly ever taken for one that comes back.

use std::collections::BTreeMap;

use overlay_model::NamespaceId;
use parking_lot::{Mutex, MutexGuard};

use crate::{exchange::Question, wire::header};

#[derive(Debug, Default)]
pub(super) struct UnderWay(Mutex<BTreeMap<Topic, Equals>>);

/// What equal queries have in common.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Topic {
    namespace: NamespaceId,
    /// Name, type and class, in lower case.
    question: Vec<u8>,
}

/// Equal queries.
#[derive(Clone, Copy, Debug)]
struct Equals {
    id: [u8; 2],
    count: usize,
}

/// A query that is under way until this is dropped.
#[derive(Debug)]
pub(super) struct Entry<'a> {
    all: &'a UnderWay,
    topic: Topic,
    /// The identifier under which the engine gets it.
    pub(super) id: [u8; 2],
}

impl UnderWay {
    /// Whether this query is one of those under way.
    pub(super) fn contains(&self, namespace: NamespaceId, question: &Question) -> bool {
        let topic = Topic::new(namespace, question);
        let equals = self.lock().get(&topic).copied();
        equals.is_some_and(|equals| header::id(&question.message) == Some(equals.id))
    }

    pub(super) fn add(&self, namespace: NamespaceId, question: &Question) -> Entry<'_> {
        let topic = Topic::new(namespace, question);
        let mut all = self.lock();
        let equals = all.entry(topic.clone()).or_insert_with(|| Equals {
            id: rand::random(),
            count: 0,
        });
        equals.count += 1;
        Entry {
            all: self,
            topic,
            id: equals.id,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Topic, Equals>> {
        self.0.lock()
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        if let Some(equals) = all.get_mut(&self.topic) {
            equals.count -= 1;
            if equals.count == 0 {
                all.remove(&self.topic);
            }
        }
    }
}

impl Topic {
    fn new(namespace: NamespaceId, question: &Question) -> Self {
        let section = question.message.get(header::LENGTH..question.end);
        Self {
            namespace,
            question: section.unwrap_or_default().to_ascii_lowercase(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::NAMESPACE;

    fn question(id: [u8; 2], name: u8) -> Question {
        let rest = b"\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x01";
        let message = [&id[..], &rest[..], &[name], b"\x00\x00\x01\x00\x01"].concat();
        Question {
            end: message.len(),
            message,
            is_tcp: false,
        }
    }

    #[test]
    fn a_query_is_known_by_its_namespace_name_and_identifier_while_an_equal_one_is_under_way() {
        let under_way = UnderWay::default();
        let first = under_way.add(NAMESPACE, &question([0, 1], b'a'));
        let second = under_way.add(NAMESPACE, &question([0, 2], b'A'));
        let (id, other_id) = (first.id, [first.id[0], !first.id[1]]);
        let elsewhere = NamespaceId {
            inode: 2,
            ..NAMESPACE
        };

        assert_eq!(second.id, id);
        assert!(under_way.contains(NAMESPACE, &question(id, b'a')));
        assert!(!under_way.contains(NAMESPACE, &question(other_id, b'a')));
        assert!(!under_way.contains(NAMESPACE, &question(id, b'b')));
        assert!(!under_way.contains(elsewhere, &question(id, b'a')));
        drop(first);
        assert!(under_way.contains(NAMESPACE, &question(id, b'a')));
        drop(second);
        assert!(under_way.lock().is_empty());
    }
}
