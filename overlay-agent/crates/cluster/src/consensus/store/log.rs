//! The log and the vote.

use std::{
    fmt::Debug,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use openraft::{
    AnyError, LogState, OptionalSend, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{
    super::{
        StoreError,
        types::{Entry, LogId, StorageError, TypeConfig, Vote},
    },
    Store, Written,
    encryption::{clear_form, stored_form},
    tables::{LOG, META, decode, encode, meta},
};
use crate::lock::Vault;

/// Maximum number of bytes of entries read at once; a single entry may be longer.
const BATCH: usize = 1 << 20;

#[derive(Clone)]
pub(crate) struct LogStore {
    store: Arc<Store>,
}

impl LogStore {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self { store }
    }

    /// Reads the store on a blocking thread.
    async fn read<R: Send + 'static>(
        &self,
        look: impl FnOnce(&ReadTransaction) -> Result<R, redb::Error> + Send + 'static,
    ) -> Result<R, StorageError> {
        let reading = Arc::clone(&self.store).spawn_blocking(move |store| store.read(look));
        reading.await.map_err(|error| unreadable(&error))
    }

    /// Changes the store on a blocking thread. Returns when the change is durable.
    async fn write(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error> + Send + 'static,
    ) -> Result<(), StorageError> {
        let writing = Arc::clone(&self.store).spawn_blocking(move |store| store.write(change));
        writing.await.map_err(|error| unwritable(&error))
    }

    async fn entries(
        &self,
        range: (Bound<u64>, Bound<u64>),
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let vault = self.store.vault();
        self.read(move |transaction| {
            let mut entries = Vec::new();
            let mut size = 0;
            for item in transaction.open_table(LOG)?.range(range)? {
                let (index, bytes) = item?;
                let bytes = bytes.value();
                size += bytes.len();
                if size > limit && !entries.is_empty() {
                    break;
                }
                entries.push(entry(&vault, index.value(), bytes)?);
            }
            Ok(entries)
        })
        .await
    }
}

pub(super) fn single<T: Written>(
    transaction: &ReadTransaction,
    name: &'static str,
) -> Result<Option<T>, redb::Error> {
    let table = transaction.open_table(META)?;
    let bytes = table.get(name)?;
    bytes.map(|bytes| decode(name, bytes.value())).transpose()
}

pub(super) fn entry(vault: &Vault, index: u64, stored: &[u8]) -> Result<Entry, redb::Error> {
    let entry: Entry = decode(&format!("entry {index}"), &clear_form(vault, stored)?)?;
    if entry.log_id.index == index {
        Ok(entry)
    } else {
        Err(redb::Error::Corrupted(format!(
            "entry {index} contains index {}",
            entry.log_id.index
        )))
    }
}

pub(super) fn last_log_id(
    vault: &Vault,
    transaction: &ReadTransaction,
) -> Result<Option<LogId>, redb::Error> {
    let table = transaction.open_table(LOG)?;
    match table.last()? {
        Some((index, bytes)) => Ok(Some(entry(vault, index.value(), bytes.value())?.log_id)),
        None => single(transaction, meta::PURGED),
    }
}

fn unencodable(error: &redb::Error) -> StorageError {
    StorageIOError::write(AnyError::new(error)).into()
}

fn unreadable(error: &StoreError) -> StorageError {
    StorageIOError::read_logs(AnyError::new(error)).into()
}

fn unwritable(error: &StoreError) -> StorageError {
    StorageIOError::write_logs(AnyError::new(error)).into()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.entries(range, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let range = (Bound::Included(start), Bound::Excluded(end));
        self.entries(range, BATCH).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let vault = self.store.vault();
        self.read(move |transaction| {
            Ok(LogState {
                last_purged_log_id: single(transaction, meta::PURGED)?,
                last_log_id: last_log_id(&vault, transaction)?,
            })
        })
        .await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = encode(vote).map_err(|error| unencodable(&error))?;
        self.write(move |transaction| {
            transaction.open_table(META)?.insert(meta::VOTE, &*vote)?;
            Ok(())
        })
        .await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.read(|from| single(from, meta::VOTE)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let committed = committed
            .as_ref()
            .map(encode)
            .transpose()
            .map_err(|error| unencodable(&error))?;
        Arc::clone(&self.store)
            .spawn_blocking(move |store| {
                store.write_unsynced(|transaction| {
                    let mut table = transaction.open_table(META)?;
                    match committed {
                        Some(bytes) => table.insert(meta::COMMITTED, &*bytes)?,
                        None => table.remove(meta::COMMITTED)?,
                    };
                    Ok(())
                })
            })
            .await
            .map_err(|error| unwritable(&error))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        self.read(|from| single(from, meta::COMMITTED)).await
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let rows = entries
            .into_iter()
            .map(|entry| Ok((entry.log_id.index, encode(&entry)?)))
            .collect::<Result<Vec<_>, redb::Error>>()
            .map_err(|error| unencodable(&error))?;
        let vault = self.store.vault();
        self.write(move |transaction| {
            let mut table = transaction.open_table(LOG)?;
            for (index, bytes) in &rows {
                table.insert(index, stored_form(&vault, bytes)?.as_slice())?;
            }
            Ok(())
        })
        .await?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        self.write(move |transaction| {
            transaction
                .open_table(LOG)?
                .retain_in(since.index.., |_, _| false)?;
            Ok(())
        })
        .await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let purged = encode(&upto).map_err(|error| unencodable(&error))?;
        self.write(move |transaction| {
            transaction
                .open_table(META)?
                .insert(meta::PURGED, &*purged)?;
            transaction
                .open_table(LOG)?
                .retain_in(..=upto.index, |_, _| false)?;
            Ok(())
        })
        .await
    }
}
