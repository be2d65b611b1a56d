//! Encryption of entries and snapshots while autolock is on. Votes and indexes are no secrets.
//!
//! Values are encoded inside their transaction: a conversion waits for all transactions, so none adds cleartext later.

use redb::{Database, Durability, ReadTransaction, ReadableTable as _};
use zeroize::Zeroizing;

use super::{
    database::commit,
    tables::{LOG, META, SNAPSHOT, snapshot},
};
use crate::lock::{Vault, VaultError};

/// A value as it is stored.
pub(super) fn stored_form(vault: &Vault, clear: &[u8]) -> Result<Zeroizing<Vec<u8>>, redb::Error> {
    vault.encode(clear).map_err(corrupted)
}

/// The cleartext of a stored value.
pub(super) fn clear_form(vault: &Vault, stored: &[u8]) -> Result<Zeroizing<Vec<u8>>, redb::Error> {
    vault.decode(stored).map_err(corrupted)
}

fn corrupted(error: VaultError) -> redb::Error {
    redb::Error::Corrupted(error.to_string())
}

/// Whether every value is stored as it would be now.
pub(super) fn is_current(vault: &Vault, from: &ReadTransaction) -> Result<bool, redb::Error> {
    for row in from.open_table(LOG)?.iter()? {
        if !vault.is_current(row?.1.value()) {
            return Ok(false);
        }
    }
    let data = from.open_table(SNAPSHOT)?.get(snapshot::DATA)?;
    Ok(data.is_none_or(|data| vault.is_current(data.value())))
}

/// Copies a store into an empty database, with every value as it would be stored now.
pub(super) fn copy(
    vault: &Vault,
    from: &ReadTransaction,
    to: &Database,
) -> Result<(), redb::Error> {
    let converted = |stored: &[u8]| stored_form(vault, &clear_form(vault, stored)?);
    commit(to, Durability::Immediate, |to| {
        let mut log = to.open_table(LOG)?;
        for row in from.open_table(LOG)?.iter()? {
            let (index, entry) = row?;
            log.insert(index.value(), converted(entry.value())?.as_slice())?;
        }
        for definition in [META, SNAPSHOT] {
            let mut table = to.open_table(definition)?;
            for row in from.open_table(definition)?.iter()? {
                let (name, value) = row?;
                match name.value() {
                    name @ snapshot::DATA => {
                        table.insert(name, converted(value.value())?.as_slice())?
                    }
                    name => table.insert(name, value.value())?,
                };
            }
        }
        Ok(())
    })
}
