//! Consensus: a log that a majority of managers has on disk before any of them applies it, and the state that results
//! from it. openraft implements the protocol, redb the storage.
//!
//! `Consensus` is one manager's instance. It owns one task, the supervisor, which runs openraft, reports the leader,
//! and restarts openraft after a failure of the store. openraft has its own tasks, which end with it. Messages of other
//! managers arrive by `Consensus::receive` and are sent by a `Transport`.

mod error;
mod machine;
mod manager;
mod membership;
mod message;
mod network;
mod options;
mod propose;
mod receive;
mod store;
mod supervisor;
#[cfg(test)]
mod tests;
mod transport;
mod types;
mod voters;

pub(crate) use error::MAYBE;
pub use error::{
    MembershipError, OpenError, ProposeError, ReceiveError, StoreError, TransportError,
};
pub use machine::{SnapshotError, StateMachine};
pub use manager::{Consensus, Start};
pub use membership::{Convergence, Participant};
pub use options::{Compaction, Options, Timing};
pub use propose::Leader;
pub(crate) use store::FILE as LOG_FILE;
pub use store::{
    begin_alone, continuation_index, first_index, generation, latest_state, next_generation,
};
pub use transport::{RaftCall, Transport};
