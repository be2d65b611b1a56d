//! The gossip as one state machine: bytes, timers and requests in, [`Effect`]s out. It has no socket and no clock;
//! `now` is the time since any fixed moment and never goes back.
//!
//! See [`Gossip`] for the inputs, [`Effect`] and [`Event`] for the outputs, and `docs/internals/gossip.md` for the
//! protocol.
//!
//! An exchange works in turns, so neither side waits for the other to read. Write what `next_frame` returns until it
//! returns `None`. Stop if `Exchange::is_over`; otherwise read one frame, pass it to `handle_frame`, and start again.
//! The stream must keep frames apart.

mod admission;
mod delta;
mod effect;
mod error;
mod exchange;
mod fingerprint;
#[cfg(any(test, feature = "forge"))]
pub mod forge;
mod gossip;
mod identity;
mod ledger;
mod membership;
mod outcome;
mod outcomes;
mod queue;
mod repair;
mod settings;
mod silence;
#[cfg(test)]
mod sim;
mod spread;
mod stream;
#[cfg(test)]
mod stream_tests;
mod sync;
mod table;
mod timer;
mod topic;
mod value;
mod watch;
mod wire;

pub use effect::{Changes, Counters, Effect, Event};
pub use error::{ClaimError, Refused};
pub use exchange::Exchange;
pub use gossip::Gossip;
pub use settings::{Pace, Settings};
pub use timer::Timer;
pub use wire::Kind;

/// Largest frame of an exchange, bytes before encryption.
pub const FRAME: usize = 60_000;
