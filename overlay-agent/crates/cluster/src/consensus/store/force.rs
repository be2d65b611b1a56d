//! Restarts the log with a single voter, from the manager's own state or from a backup.
//!
//! The new index is so far after the last entry that everything this manager writes is newer than anything that a node
//! knows from the lost managers, including entries that only they had.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
};

use openraft::CommittedLeaderId;
use overlay_model::NodeId;
use redb::{Durability, WriteTransaction};

use super::{
    super::{
        SnapshotError, StateMachine, StoreError,
        types::{Entry, LogId, Membership, Peer, RaftId, SnapshotMeta, StoredMembership, Vote},
    },
    FileMedium, Medium as _, Store,
    database::{commit, fill},
    encryption::stored_form,
    log::{entry, last_log_id, single},
    machine::{Payload, prepare, stored},
    snapshot_buffer::LIMIT,
    tables::{LOG, META, SNAPSHOT, encode, meta, snapshot},
};
use crate::lock::Vault;

/// More than the number of entries that a manager can write without the others' knowledge.
const INDEX_GAP: u64 = 1 << 32;

/// 2026-01-01, seconds since 1970.
const EPOCH: u64 = 1_767_225_600;

/// A clock later than 2094 counts as wrong.
const LATEST: u64 = 1 << 31;

/// The index at which a log continues after the last known entry `last`. `now` is in seconds since 1970.
///
/// The clock is included because one copy may be continued more than once: a swarm restored from a backup today is
/// ahead of one restored from the same backup yesterday, and of everything that one has written since.
pub fn continuation_index(last: u64, now: u64) -> u64 {
    let by_clock = now.saturating_sub(EPOCH).min(LATEST) * INDEX_GAP;
    last.saturating_add(INDEX_GAP).max(by_clock)
}

/// The generation of the log that has this index. A new swarm has generation 0, and each takeover begins a later one.
pub const fn generation(index: u64) -> u64 {
    index / INDEX_GAP
}

/// The index at which a generation begins.
pub const fn first_index(generation: u64) -> u64 {
    generation.saturating_mul(INDEX_GAP)
}

/// A generation that is later than this one. `now` is in seconds since 1970.
pub fn next_generation(last: u64, now: u64) -> u64 {
    generation(continuation_index(first_index(last), now))
}

/// The start of a log without entries of other managers: a state, and the only voter.
struct InitialLog {
    id: RaftId,
    peer: Peer,
    epoch: u64,
    term: u64,
    index: u64,
    state: Vec<u8>,
}

/// The complete data of a manager.
struct Latest<S> {
    state: S,
    last: Option<LogId>,
    vote: Option<Vote>,
}

impl Store {
    /// Makes this manager the only one, in its state and among the voters.
    ///
    /// First applies every entry, including those that this manager did not know to be committed: they may have been.
    /// The new epoch excludes the previous managers.
    ///
    /// # Errors
    /// Nothing has changed.
    pub(crate) fn force_single_voter<S: StateMachine>(
        &self,
        id: RaftId,
        peer: Peer,
        (epoch, now): (u64, u64),
    ) -> Result<(), StoreError> {
        let Latest {
            mut state,
            last,
            vote,
        } = self.latest::<S>()?;
        let voted = vote.map_or(0, |vote| vote.leader_id().term);
        let index = continuation_index(last.map_or(0, |last| last.index), now);
        state
            .continue_alone(index, NodeId::from(id))
            .map_err(|reason| StoreError::Alone {
                reason: reason.to_string(),
            })?;
        let initial = InitialLog {
            id,
            peer,
            epoch,
            term: voted.max(last.map_or(0, |last| last.leader_id.term)) + 1,
            index,
            state: state.snapshot().map_err(self.unusable("create"))?,
        };
        initial.check(self.path())?;
        self.write(|transaction| initial.write(&self.vault(), transaction))
    }

    /// This manager's data, with every entry of the log applied.
    fn latest<S: StateMachine>(&self) -> Result<Latest<S>, StoreError> {
        let (mut state, covered) = match stored(self)? {
            Some((meta, bytes)) => {
                let state = S::restore(&bytes).map_err(self.unusable("read"))?;
                (state, meta.last_log_id)
            }
            None => (S::default(), None),
        };
        let vault = self.vault();
        let (entries, last, vote) = self.read(|transaction| {
            let vote: Option<Vote> = single(transaction, meta::VOTE)?;
            let next = covered.map_or(0, |covered| covered.index + 1);
            let mut entries: Vec<Entry> = Vec::new();
            for (item, index) in transaction.open_table(LOG)?.range(next..)?.zip(next..) {
                let (position, bytes) = item?;
                if position.value() != index {
                    return Err(redb::Error::Corrupted(format!("entry {index} is missing")));
                }
                entries.push(entry(&vault, index, bytes.value())?);
            }
            Ok((
                entries,
                last_log_id(&vault, transaction)?.max(covered),
                vote,
            ))
        })?;
        for entry in entries {
            let prepared = prepare::<S::Command>(entry)?;
            if let Payload::Command(command) = prepared.payload {
                // A refusal is a reply, and no client waits for it.
                drop(state.apply(prepared.id.index, command));
            }
        }
        Ok(Latest { state, last, vote })
    }

    fn unusable(&self, operation: &'static str) -> impl Fn(SnapshotError) -> StoreError {
        let path = self.path().to_owned();
        move |error| StoreError::Snapshot {
            operation,
            path: path.clone(),
            reason: error.to_string(),
        }
    }
}

/// The state of a stopped manager, with every entry of its log applied.
///
/// # Errors
/// There is no log, or it cannot be read.
pub fn latest_state<S: StateMachine>(
    data_dir: &Path,
    vault: &Vault,
    node: NodeId,
) -> Result<S, StoreError> {
    let store = Store::open(FileMedium::new(data_dir, vault), node)?;
    Ok(store.latest()?.state)
}

/// Creates the file of a manager with this address that is the only one and starts with a state: the one at `index` of
/// its log. `epoch` is 64 random bits, not zero.
///
/// # Errors
/// There is no new file; an existing one is unchanged.
pub fn begin_alone<S: StateMachine>(
    data_dir: &Path,
    vault: &Vault,
    (id, address): (NodeId, SocketAddr),
    epoch: u64,
    (index, state): (u64, &S),
) -> Result<(), StoreError> {
    let medium = FileMedium::new(data_dir, vault);
    let path = medium.path().to_owned();
    let state = state.snapshot().map_err(|error| StoreError::Snapshot {
        operation: "create",
        path: path.clone(),
        reason: error.to_string(),
    })?;
    let initial = InitialLog {
        id: id.into(),
        peer: Peer::at(address),
        epoch: epoch.max(1),
        term: 1,
        index,
        state,
    };
    initial.check(&path)?;
    medium.create(|database| {
        fill(database, id, initial.epoch)?;
        commit(database, Durability::Immediate, |transaction| {
            initial.write(vault, transaction)
        })
    })
}

impl InitialLog {
    fn check(&self, path: &Path) -> Result<(), StoreError> {
        if self.state.len() <= LIMIT {
            return Ok(());
        }
        Err(StoreError::Snapshot {
            operation: "save",
            path: path.to_owned(),
            reason: format!(
                "its size of {} bytes exceeds the limit of {LIMIT}",
                self.state.len()
            ),
        })
    }

    /// Writes a snapshot and no entry. The snapshot already contains the voter: managers that get it later never learn
    /// of the previous ones.
    fn write(&self, vault: &Vault, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        let last = LogId::new(CommittedLeaderId::new(self.term, self.id), self.index);
        let voters = vec![BTreeSet::from([self.id])];
        let membership = Membership::new(voters, BTreeMap::from([(self.id, self.peer)]));
        let description = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
            snapshot_id: format!("{last}-alone"),
        };
        transaction.open_table(LOG)?.retain(|_, _| false)?;
        let mut table = transaction.open_table(SNAPSHOT)?;
        table.insert(snapshot::META, &*encode(&description)?)?;
        table.insert(snapshot::DATA, stored_form(vault, &self.state)?.as_slice())?;
        let mut table = transaction.open_table(META)?;
        table.insert(meta::PURGED, &*encode(&last)?)?;
        table.insert(meta::COMMITTED, &*encode(&last)?)?;
        table.insert(meta::VOTE, &*encode(&Vote::new(self.term, self.id))?)?;
        table.insert(meta::EPOCH, &*encode(&self.epoch)?)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_goes_on_further_than_anybody_has_heard_and_later_ones_further_still() {
        let (early, now) = (1_000, EPOCH + 100_000);

        assert_eq!(
            continuation_index(7, early),
            7 + INDEX_GAP,
            "the clock may be wrong"
        );
        assert!(continuation_index(7, now) > continuation_index(7, now - 1) + 1_000_000_000);
        let again = continuation_index(continuation_index(7, now), now);
        assert!(again >= continuation_index(7, now) + INDEX_GAP);
        assert!(continuation_index(7, u64::MAX) < u64::MAX / 2 + 2);
    }
}
