//! Changes that still have to be passed on.

use overlay_model::NodeId;

use super::{
    topic::{Key, Topic},
    wire::SpanMode,
};

/// Maximum number of items. A node that misses others finds that out by comparing digests.
const MAX_ITEMS: usize = 1024;

/// A range of a stream. Its rows are read when it is sent, so what has changed meanwhile is not sent twice.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) topic: Topic,
    pub(super) owner: NodeId,
    /// Void if the stream has another epoch by now.
    pub(super) epoch: u64,
    /// Start and end, as in a span.
    pub(super) range: (u64, u64),
    pub(super) mode: SpanMode,
    /// The rows that changed.
    pub(super) keys: Vec<Key>,
    /// How many more times it is sent.
    pub(super) left: u8,
}

/// Items of one topic in sending order: own ones first, then those sent least often.
#[derive(Debug, Default)]
pub(super) struct Queue {
    items: Vec<Item>,
}

impl Queue {
    /// Adds an item unless it is already there.
    pub(super) fn push(&mut self, item: Item) {
        let is_same = |known: &Item| {
            known.owner == item.owner && known.epoch == item.epoch && known.range == item.range
        };
        if item.left == 0 || self.items.iter().any(is_same) {
            return;
        }
        if self.items.len() >= MAX_ITEMS {
            self.items.pop();
        }
        self.items.push(item);
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Sorts the items into the order in which `this` node sends them.
    pub(super) fn order(&mut self, this: NodeId) {
        self.items
            .sort_by_key(|item| (item.owner != this, u8::MAX - item.left));
    }

    /// Sends the items in order. `size` sends one and returns its bytes, or `None` if it is void. No item is sent after
    /// `limit` bytes.
    pub(super) fn send(&mut self, limit: usize, mut size: impl FnMut(&Item) -> Option<usize>) {
        let mut sent = 0;
        self.items.retain_mut(|item| {
            if sent >= limit {
                return true;
            }
            let Some(bytes) = size(item) else {
                return false;
            };
            if sent > 0 && sent + bytes > limit {
                sent = limit;
                return true;
            }
            sent += bytes;
            item.left -= 1;
            item.left > 0
        });
    }

    /// Forgets the items of a node.
    pub(super) fn forget(&mut self, owner: NodeId) {
        self.items.retain(|item| item.owner != owner);
    }
}
