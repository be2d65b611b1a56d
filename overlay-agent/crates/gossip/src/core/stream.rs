//! The local replica of one node's changes in one topic.
//!
//! Invariant: of the owner's rows as they were at `head`, exactly those are here that no later change has replaced.
//! Rows of later changes may be here too, and until `base` is reached also rows of the owner's previous run.

use std::{collections::BTreeMap, time::Duration};

use super::{
    topic::Key,
    wire::{Head, Span, SpanMode, WireContent},
};

/// Maximum number of ranges remembered beyond a gap; more are requested again.
const MAX_AHEAD: usize = 256;

/// A stream as far as it is known here.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// Everything up to here is known.
    pub(super) head: Head,
    /// From this position on rows of older epochs are void.
    pub(super) base: u64,
    /// Up to here withdrawals may be missing: they were forgotten here, or by the node that sent the stream.
    pub(super) reaped: u64,
    /// Known ranges beyond a gap: start and end.
    ahead: BTreeMap<u64, u64>,
    pub(super) rows: BTreeMap<Key, Row>,
    /// Rows added since the map was last compacted.
    unpacked: usize,
}

#[derive(Debug)]
pub(super) struct Row {
    /// Position of its last change.
    pub(super) seq: u64,
    /// Whether it is from an earlier epoch.
    pub(super) old: bool,
    pub(super) content: Content,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Content {
    /// See [`WireContent::Claimed`].
    Claimed {
        /// Position of the claim in the managers' log.
        index: u64,
        /// The rest of the claim.
        value: Box<[u8]>,
    },
    /// See [`WireContent::Attending`].
    Attending,
    /// See [`WireContent::Withdrawn`].
    Withdrawn {
        /// Of a network: the last position of the owner's stream in it.
        last: u64,
        /// When it became known here, milliseconds.
        since: u64,
    },
}

#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct Applied {
    /// More is known than before.
    pub(super) is_news: bool,
    /// Something before the span is not known.
    pub(super) is_gap: bool,
    /// Rows whose content has changed.
    pub(super) changed: Vec<Key>,
}

impl Content {
    fn is_withdrawn(&self) -> bool {
        matches!(self, Self::Withdrawn { .. })
    }

    /// Whether a reader sees no difference.
    fn means(&self, other: &Self) -> bool {
        self == other || self.is_withdrawn() && other.is_withdrawn()
    }

    pub(super) fn to_wire(&self) -> WireContent<'_> {
        match self {
            Self::Claimed { index, value } => WireContent::Claimed {
                index: *index,
                value,
            },
            Self::Attending => WireContent::Attending,
            Self::Withdrawn { last, .. } => WireContent::Withdrawn { last: *last },
        }
    }

    fn from_wire(content: WireContent<'_>, now: Duration) -> Self {
        match content {
            WireContent::Claimed { index, value } => Self::Claimed {
                index,
                value: value.into(),
            },
            WireContent::Attending => Self::Attending,
            WireContent::Withdrawn { last } => Self::withdrawn(last, now),
        }
    }

    /// A withdrawal at this moment.
    pub(super) fn withdrawn(last: u64, now: Duration) -> Self {
        Self::Withdrawn {
            last,
            since: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

impl Stream {
    /// An own stream with its first rows.
    pub(super) fn begun(epoch: u64, rows: impl IntoIterator<Item = (Key, Content)>) -> Self {
        let mut stream = Self {
            head: Head { epoch, seq: 0 },
            ..Self::default()
        };
        for (key, content) in rows {
            stream.put(key, content);
        }
        stream.base = stream.head.seq;
        stream
    }

    /// Records an own change.
    pub(super) fn put(&mut self, key: Key, content: Content) {
        self.head.seq += 1;
        let row = Row {
            seq: self.head.seq,
            old: false,
            content,
        };
        self.rows.insert(key, row);
    }

    /// Starts a new epoch with the same rows, without withdrawals.
    pub(super) fn begin_again(&mut self, epoch: u64) {
        let rows = std::mem::take(&mut self.rows);
        let live = rows
            .into_iter()
            .filter(|(_, row)| !row.content.is_withdrawn())
            .map(|(key, row)| (key, row.content));
        *self = Self::begun(epoch, live);
    }

    /// The content of a row, unless it is withdrawn.
    pub(super) fn get(&self, key: &Key) -> Option<&Content> {
        self.rows
            .get(key)
            .map(|row| &row.content)
            .filter(|content| !content.is_withdrawn())
    }

    /// Every row that is not withdrawn.
    pub(super) fn live(&self) -> impl Iterator<Item = (Key, &Content)> {
        self.rows
            .iter()
            .filter(|(_, row)| !row.content.is_withdrawn())
            .map(|(key, row)| (*key, &row.content))
    }

    /// Whether everything is known with which the owner's current epoch began.
    pub(super) fn is_complete(&self) -> bool {
        self.head.seq >= self.base
    }

    pub(super) fn apply(&mut self, span: &Span<'_>, now: Duration) -> Applied {
        let mut applied = Applied::default();
        if span.epoch < self.head.epoch {
            return applied;
        }
        if span.epoch > self.head.epoch {
            if span.after > 0 {
                applied.is_gap = true;
                return applied;
            }
            self.turn_to(span.epoch, span.base);
            applied.is_news = true;
        } else if span.mode == SpanMode::Whole {
            self.drop_unlisted(span, &mut applied.changed);
        }
        if span.mode == SpanMode::Whole {
            self.reaped = self.reaped.max(span.upto);
        }
        self.insert(span, now, &mut applied.changed);
        applied.is_news |= self.advance(span.after, span.upto);
        applied.is_gap = span.upto > self.head.seq;
        if self.is_complete() {
            self.drop_old(&mut applied.changed);
        }
        applied
    }

    fn turn_to(&mut self, epoch: u64, base: u64) {
        self.head = Head { epoch, seq: 0 };
        self.base = base;
        self.reaped = 0;
        self.ahead.clear();
        for row in self.rows.values_mut() {
            row.old = true;
        }
    }

    fn insert(&mut self, span: &Span<'_>, now: Duration, changed: &mut Vec<Key>) {
        for received in &span.rows {
            let known = self.rows.get(&received.key);
            if known.is_some_and(|row| !row.old && row.seq >= received.seq)
                || known.is_none() && received.seq <= self.head.seq
            {
                continue;
            }
            let content = Content::from_wire(received.content, now);
            let is_change = match known {
                Some(row) => !row.content.means(&content),
                None => !content.is_withdrawn(),
            };
            if is_change {
                changed.push(received.key);
            }
            let row = Row {
                seq: received.seq,
                old: false,
                content,
            };
            if self.rows.insert(received.key, row).is_none() {
                self.unpacked += 1;
            }
        }
    }

    /// Returns whether anything in the range was unknown.
    fn advance(&mut self, after: u64, upto: u64) -> bool {
        if upto <= self.head.seq {
            return false;
        }
        if after > self.head.seq {
            let is_new = self.ahead.get(&after).is_none_or(|known| *known < upto);
            if is_new && self.ahead.len() < MAX_AHEAD {
                self.ahead.insert(after, upto);
            }
            return is_new;
        }
        self.head.seq = upto;
        while let Some((start, end)) = self.ahead.pop_first() {
            if start > self.head.seq {
                self.ahead.insert(start, end);
                break;
            }
            self.head.seq = self.head.seq.max(end);
        }
        true
    }

    fn drop_unlisted(&mut self, span: &Span<'_>, changed: &mut Vec<Key>) {
        let is_listed = |key: &Key| span.rows.iter().any(|row| row.key == *key);
        self.drop_if(changed, |key, row| {
            !row.old && row.seq > span.after && row.seq <= span.upto && !is_listed(key)
        });
    }

    fn drop_old(&mut self, changed: &mut Vec<Key>) {
        self.drop_if(changed, |_, row| row.old);
    }

    fn drop_if(&mut self, changed: &mut Vec<Key>, gone: impl Fn(&Key, &Row) -> bool) {
        self.rows.retain(|key, row| {
            let is_gone = gone(key, row);
            if is_gone && !row.content.is_withdrawn() {
                changed.push(*key);
            }
            !is_gone
        });
    }

    /// The owner has withdrawn everything and stopped at `last`.
    pub(super) fn finish(&mut self, last: Head) -> Applied {
        let mut applied = Applied::default();
        if last < self.head {
            return applied;
        }
        applied.is_news = last > self.head;
        if last.epoch > self.head.epoch {
            self.turn_to(last.epoch, 0);
        }
        self.drop_if(&mut applied.changed, |_, row| {
            row.old || row.seq <= last.seq
        });
        self.advance(0, last.seq);
        self.reaped = self.reaped.max(last.seq);
        applied
    }

    /// Forgets withdrawals before `limit`, milliseconds.
    pub(super) fn reap(&mut self, limit: u64) {
        let head = self.head.seq;
        let mut reaped = self.reaped;
        self.rows.retain(|_, row| {
            let is_due = matches!(row.content, Content::Withdrawn { since, .. } if since < limit)
                && row.seq <= head;
            if is_due && !row.old {
                reaped = reaped.max(row.seq);
            }
            !is_due
        });
        self.reaped = reaped;
        // A map that was filled in ascending order is half empty.
        if self.unpacked * 4 > self.rows.len() {
            self.rows = std::mem::take(&mut self.rows).into_iter().collect();
            self.unpacked = 0;
        }
    }
}
