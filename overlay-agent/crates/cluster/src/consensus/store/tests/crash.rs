//! Power cuts, kills and damage at any moment.

use std::sync::Arc;

use openraft::{
    CommittedLeaderId, EntryPayload, RaftLogReader,
    storage::{RaftLogStorage, RaftLogStorageExt},
};
use overlay_model::NodeId;
use proptest::prelude::*;
use tokio::runtime::{Builder, Runtime};

use crate::consensus::{
    StoreError,
    store::{LogStore, Store, testing::Disk},
    types::{CommandBytes, Entry, LogId, RaftId, Vote},
};

const ID: NodeId = NodeId::from_random(7);

#[derive(Clone, Debug)]
enum Operation {
    Append(Vec<usize>),
    Vote,
    Truncate(u64),
    Purge(u64),
    Committed,
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        4 => prop::collection::vec(0_usize..9000, 1..5).prop_map(Operation::Append),
        1 => Just(Operation::Vote),
        1 => (0_u64..5).prop_map(Operation::Truncate),
        1 => (0_u64..5).prop_map(Operation::Purge),
        1 => Just(Operation::Committed),
    ]
}

/// The expected contents of a store.
#[derive(Clone, Debug, Default, PartialEq)]
struct Content {
    entries: Vec<(u64, Vec<u8>)>,
    purged: Option<u64>,
    vote: u64,
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1, RaftId::default()), index)
}

impl Content {
    fn next(&self) -> u64 {
        let purged = self.purged.map_or(0, |purged| purged + 1);
        self.entries.last().map_or(purged, |(index, _)| index + 1)
    }

    async fn apply(&mut self, log: &mut LogStore, operation: &Operation) {
        match operation {
            Operation::Append(sizes) => {
                let first = self.next();
                let rows: Vec<_> = (first..)
                    .zip(sizes)
                    .map(|(index, size)| (index, vec![index as u8; *size]))
                    .collect();
                let entries = rows.iter().map(|(index, bytes)| Entry {
                    log_id: log_id(*index),
                    payload: EntryPayload::Normal(CommandBytes(bytes.clone())),
                });
                log.blocking_append(entries.collect::<Vec<_>>())
                    .await
                    .unwrap();
                self.entries.extend(rows);
            }
            Operation::Vote => {
                self.vote += 1;
                log.save_vote(&Vote::new(self.vote, RaftId::default()))
                    .await
                    .unwrap();
            }
            Operation::Truncate(back) => {
                let since = self.next().saturating_sub(*back);
                log.truncate(log_id(since)).await.unwrap();
                self.entries.retain(|(index, _)| *index < since);
            }
            Operation::Purge(count) => {
                let Some((first, _)) = self.entries.first() else {
                    return;
                };
                let upto = (first + count).min(self.next() - 1);
                log.purge(log_id(upto)).await.unwrap();
                self.purged = Some(upto);
                self.entries.retain(|(index, _)| *index > upto);
            }
            Operation::Committed => {
                let committed = self.entries.last().map(|(index, _)| log_id(*index));
                log.save_committed(committed).await.unwrap();
            }
        }
    }

    async fn of(store: Store) -> Self {
        let mut log = LogStore::new(Arc::new(store));
        let entries = log.try_get_log_entries(..).await.unwrap();
        let bytes = |payload| {
            let EntryPayload::Normal(CommandBytes(bytes)) = payload else {
                panic!("{payload:?}");
            };
            bytes
        };
        let vote = log.read_vote().await.unwrap();
        let state = log.get_log_state().await.unwrap();
        Self {
            entries: entries
                .into_iter()
                .map(|entry| (entry.log_id.index, bytes(entry.payload)))
                .collect(),
            purged: state.last_purged_log_id.map(|id| id.index),
            vote: vote.map_or(0, |vote| vote.leader_id().term),
        }
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().build().unwrap()
}

/// The expected contents after a number of disk events.
struct History {
    disk: Disk,
    before: Vec<u8>,
    steps: Vec<(usize, Content)>,
}

/// Runs the operations on a new store, which stays open.
fn history(operations: &[Operation]) -> (History, Arc<Store>) {
    let disk = Disk::formatted(ID, 1);
    let before = disk.bytes();
    disk.record();
    let store = Arc::new(disk.open(ID).unwrap());
    let mut log = LogStore::new(Arc::clone(&store));
    let mut content = Content::default();
    let mut steps = vec![(0, content.clone())];
    runtime().block_on(async {
        for operation in operations {
            content.apply(&mut log, operation).await;
            steps.push((disk.events(), content.clone()));
        }
    });
    let history = History {
        disk,
        before,
        steps,
    };
    (history, store)
}

fn reopened(disk: &Disk) -> Result<Content, StoreError> {
    let store = disk.open(ID)?;
    Ok(runtime().block_on(Content::of(store)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_power_cut_loses_nothing_that_was_acknowledged(
        operations in prop::collection::vec(operation(), 1..16),
        moments in prop::collection::vec((any::<prop::sample::Index>(), any::<u64>()), 6),
    ) {
        let (history, _open) = history(&operations);
        for (moment, seed) in moments {
            let count = moment.index(history.disk.events() + 1);
            let mut random = seed | 1;
            let disk = history.disk.after_power_cut(&history.before, count, || {
                random ^= random << 13;
                random ^= random >> 7;
                random ^= random << 17;
                random % 2 == 0
            });

            let content = reopened(&disk).unwrap();

            let done = history.steps.iter().rposition(|(events, _)| *events <= count).unwrap();
            let allowed: Vec<_> = history.steps[done..].iter().take(2).map(|(_, content)| content).collect();
            prop_assert!(allowed.contains(&&content), "{content:?}\nis none of {allowed:?}");
        }
    }

    #[test]
    fn damage_is_refused_or_harmless(
        operations in prop::collection::vec(operation(), 1..10),
        closed in any::<bool>(),
        places in prop::collection::vec((any::<prop::sample::Index>(), 0_u8..8), 8),
    ) {
        let (history, store) = history(&operations);
        if closed {
            store.close();
        }
        let bytes = history.disk.bytes();
        let (_, content) = history.steps.last().unwrap();
        for (number, (position, bit)) in places.into_iter().enumerate() {
            let mut damaged = bytes.clone();
            let position = position.index(damaged.len());
            if number % 2 == 0 {
                damaged.truncate(position);
            } else {
                damaged[position] ^= 1 << bit;
            }
            match reopened(&Disk::with_bytes(damaged)) {
                Ok(found) => prop_assert_eq!(&found, content, "byte {} bit {}", position, bit),
                Err(error) => prop_assert!(error.to_string().contains("managers.redb"), "{}", error),
            }
        }
    }
}

#[test]
fn one_bit_of_the_header_can_undo_a_write_and_no_other() {
    let append = Operation::Append(vec![10, 20]);
    let operations = [append.clone(), Operation::Vote, append.clone(), append];
    for closed in [false, true] {
        let (history, store) = history(&operations);
        if closed {
            store.close();
        }
        let bytes = history.disk.bytes();
        let (_, content) = history.steps.last().unwrap();
        let mut undone = Vec::new();
        for position in 0..320 {
            for bit in if position < 32 { 0..8 } else { 3..4 } {
                let mut damaged = bytes.clone();
                damaged[position] ^= 1 << bit;
                if reopened(&Disk::with_bytes(damaged)).is_ok_and(|found| found != *content) {
                    undone.push((position, bit));
                }
            }
        }
        // redb marks the newer of its two commits with one bit, and no checksum covers that bit. The last commit of a
        // closed store changes nothing.
        let expected: &[_] = if closed { &[] } else { &[(9, 0)] };
        assert_eq!(undone, expected, "closed: {closed}");
    }
}
