//! A manager's file: the log, its vote, and the newest snapshot, in one redb database.
//!
//! Commits have two phases: an unreadable page of the newest commit is then recognised as damage, and never mistaken
//! for an interrupted commit. So an opened store has everything that was acknowledged.

mod database;
mod encryption;
mod epoch;
mod force;
mod form;
mod log;
mod machine;
mod medium;
mod snapshot_buffer;
mod tables;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use self::force::{
    begin_alone, continuation_index, first_index, generation, latest_state, next_generation,
};
pub(crate) use self::medium::FILE;
#[cfg(test)]
pub(super) use self::testing::Disk;
pub(super) use self::{
    database::Store,
    epoch::Epoch,
    form::Written,
    log::LogStore,
    machine::{Machine, MachineStore},
    medium::{FileMedium, Medium},
    snapshot_buffer::SnapshotBuffer,
};
