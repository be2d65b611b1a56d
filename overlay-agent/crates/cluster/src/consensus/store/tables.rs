//! Tables of the store. Values are encoded with postcard.

use redb::TableDefinition;

use super::Written;

/// The format that this version writes and reads.
pub(super) const FORMAT: u32 = 1;

/// Single values by name.
pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// Entries by index.
pub(super) const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
/// The newest snapshot: its metadata, and the bytes.
pub(super) const SNAPSHOT: TableDefinition<&str, &[u8]> = TableDefinition::new("snapshot");
/// Written and removed again to check for free space.
pub(super) const PROBE: TableDefinition<u64, &[u8]> = TableDefinition::new("probe");

/// Keys of `META`.
pub(super) mod meta {
    /// `FORMAT` when the file was created; four bytes, little endian, in all future formats.
    pub(in super::super) const FORMAT: &str = "format";
    pub(in super::super) const NODE: &str = "node";
    pub(in super::super) const EPOCH: &str = "epoch";
    pub(in super::super) const VOTE: &str = "vote";
    pub(in super::super) const COMMITTED: &str = "committed";
    pub(in super::super) const PURGED: &str = "purged";
}

/// Keys of `SNAPSHOT`.
pub(super) mod snapshot {
    pub(in super::super) const META: &str = "meta";
    pub(in super::super) const DATA: &str = "data";
}

pub(super) fn encode<T: Written>(value: &T) -> Result<Vec<u8>, redb::Error> {
    postcard::to_stdvec(&value.form())
        .map_err(|error| redb::Error::Corrupted(format!("could not encode a value: {error}")))
}

pub(super) fn decode<T: Written>(what: &str, bytes: &[u8]) -> Result<T, redb::Error> {
    match postcard::take_from_bytes(bytes) {
        Ok((form, [])) => Ok(T::from_form(form)),
        Ok(_) => Err(redb::Error::Corrupted(format!("{what} has trailing bytes"))),
        Err(error) => Err(redb::Error::Corrupted(format!(
            "could not decode {what}: {error}"
        ))),
    }
}
