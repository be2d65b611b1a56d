//! Selects the part of a stream that another node lacks.

use std::collections::VecDeque;

use overlay_model::NodeId;

use super::{
    stream::{Row, Stream},
    topic::{Key, Topic},
    wire::{self, Head, Span, SpanMode, WireRow},
};

/// The position up to which another node knows a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    /// Void if the stream has another epoch by now.
    pub(super) epoch: u64,
    after: u64,
    mode: SpanMode,
}

/// What of a stream still has to be sent to another node.
#[derive(Debug)]
pub(super) struct Plan {
    /// Void if the stream has another epoch by now.
    pub(super) epoch: u64,
    pub(super) is_done: bool,
    mode: SpanMode,
    after: u64,
    upto: u64,
    rows: VecDeque<(u64, Key)>,
}

impl Cursor {
    /// Starts after a position.
    pub(super) fn after(epoch: u64, after: u64) -> Self {
        Self {
            epoch,
            after,
            mode: SpanMode::Epidemic,
        }
    }
}

impl Stream {
    /// Where to start for a node that knows the stream up to `have`; `None`: it lacks nothing.
    pub(super) fn cursor(&self, have: Head) -> Option<Cursor> {
        if have >= self.head {
            return None;
        }
        let is_same = have.epoch == self.head.epoch;
        // Also a node that begins anew must know that withdrawals are missing: others may ask it later.
        let is_forgotten = if is_same { have.seq } else { 0 } < self.reaped;
        Some(Cursor {
            epoch: self.head.epoch,
            after: if is_same && !is_forgotten {
                have.seq
            } else {
                0
            },
            mode: if is_forgotten {
                SpanMode::Whole
            } else {
                SpanMode::Epidemic
            },
        })
    }

    /// Everything after a cursor as it is now, to be sent in parts.
    pub(super) fn plan(&self, cursor: Cursor) -> Plan {
        let mut rows: Vec<(u64, Key)> = self
            .rows
            .iter()
            .filter(|(_, row)| !row.old && row.seq > cursor.after && row.seq <= self.head.seq)
            .map(|(key, row)| (row.seq, *key))
            .collect();
        rows.sort_unstable();
        Plan {
            epoch: cursor.epoch,
            mode: cursor.mode,
            after: cursor.after,
            upto: self.head.seq,
            rows: rows.into(),
            is_done: false,
        }
    }

    /// The next part of a plan, at most `limit` bytes or one row. Rows that have changed since the plan was made are
    /// left out: they are sent as changes.
    pub(super) fn part<'a>(
        &'a self,
        topic: Topic,
        owner: NodeId,
        plan: &mut Plan,
        limit: usize,
    ) -> Span<'a> {
        let mut span = self.span(topic, owner, (plan.after, plan.upto), plan.mode);
        let mut size = wire::SPAN_SIZE;
        while let Some((seq, key)) = plan.rows.front().copied() {
            let row = self.rows.get(&key).filter(|row| !row.old && row.seq == seq);
            if let Some(row) = row.map(|row| row.to_wire(key)) {
                size += wire::row_size(&row);
                if size > limit && !span.rows.is_empty() {
                    span.upto = seq - 1;
                    break;
                }
                span.rows.push(row);
            }
            plan.rows.pop_front();
        }
        plan.after = span.upto;
        plan.is_done = plan.rows.is_empty();
        span
    }

    /// A span with the given rows as they are now, without those that changed after `upto`.
    pub(super) fn span_of<'a>(
        &'a self,
        topic: Topic,
        owner: NodeId,
        range: (u64, u64),
        mode: SpanMode,
        keys: &[Key],
    ) -> Span<'a> {
        let mut span = self.span(topic, owner, range, mode);
        span.rows = keys
            .iter()
            .filter_map(|key| Some((*key, self.rows.get(key)?)))
            .filter(|(_, row)| !row.old && row.seq > range.0 && row.seq <= range.1)
            .map(|(key, row)| row.to_wire(key))
            .collect();
        span
    }

    fn span(
        &self,
        topic: Topic,
        owner: NodeId,
        (after, upto): (u64, u64),
        mode: SpanMode,
    ) -> Span<'static> {
        Span {
            topic,
            owner,
            epoch: self.head.epoch,
            base: self.base,
            after,
            upto,
            mode,
            rows: Vec::new(),
        }
    }
}

impl Row {
    fn to_wire(&self, key: Key) -> WireRow<'_> {
        WireRow {
            key,
            seq: self.seq,
            content: self.content.to_wire(),
        }
    }
}
