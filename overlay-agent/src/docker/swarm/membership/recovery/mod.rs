//! Decides when a manager of Docker's swarm rebuilds ours. Pure.
//!
//! A manager that finds no leader notes its doubt in the record. Any manager that has one takes the doubt back. If none
//! does, the first to replace the record gets the next generation and builds it, and all earlier ones end. Nothing is
//! written while all is well, and no clocks are compared.
//!
//! A leader that has lost entries builds the next generation at once.

#[cfg(test)]
mod simulation;

use std::time::Duration;

use overlay_cluster::consensus::next_generation;

use super::record::{Phase, Record};

/// How long an election may take before it is doubted.
const ELECTION_TIME: Duration = Duration::from_secs(5);

/// The same after a doubt was taken back: this host probably cannot reach a swarm that works.
const DOUBT_AGAIN_TIME: Duration = Duration::from_secs(30);

/// How long the other managers have to answer a doubt. Each reads the record every five seconds at least.
const ANSWER_TIME: Duration = Duration::from_secs(8);

/// How long another manager may take to build a generation.
const BUILD_TIME: Duration = Duration::from_secs(30);

/// How much longer a host without a log waits, as one with a log may know more than the copy. Also the pause before a
/// failed build is tried again.
const DEFERENCE: Duration = Duration::from_secs(3);

/// What a manager of Docker's swarm has of ours.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Own {
    /// The latest generation that it knows.
    pub(super) generation: u64,
    /// Position in its log, if it is a manager and has a leader.
    pub(super) led_index: Option<u64>,
    pub(super) has_log: bool,
    /// Whether this manager leads, and a node knows entries that its log lacks.
    pub(super) is_set_back: bool,
}

/// The record, as it was just read.
#[derive(Clone, Copy)]
pub(super) struct Observed<'a> {
    pub(super) record: &'a Record,
    /// Docker's version of the config.
    pub(super) version: u64,
    /// This host's node ID in Docker's swarm.
    pub(super) node: &'a str,
    pub(super) own: Own,
    /// Time since any fixed moment.
    pub(super) now: Duration,
    /// Seconds since 1970.
    pub(super) clock: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// The swarm works: make the record say so.
    Publish,
    /// Try to become one of the record's managers.
    Follow,
    Doubt,
    /// Replace the record to get this generation, then build it.
    Build(u64),
}

/// What a manager remembers between its decisions. Start anew whenever the record cannot be read: nobody could answer a
/// doubt meanwhile.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recovery {
    /// The record's version, and since when it is known.
    known: Option<(u64, Duration)>,
    /// Since when this host has no leader.
    alone_since: Option<Duration>,
    /// The generation that it has seen doubted since then.
    doubted: Option<u64>,
}

impl Recovery {
    pub(super) fn decide(&mut self, observed: Observed<'_>) -> Step {
        let Observed {
            record,
            version,
            node,
            own,
            now,
            clock,
        } = observed;
        let next = next_generation(record.generation.max(own.generation), clock);
        // A log behind the record has lost changes, as after a restore of this host's disk.
        if own.generation >= record.generation && own.led_index >= Some(record.index) {
            *self = Self::default();
            return if own.is_set_back {
                Step::Build(next)
            } else {
                Step::Publish
            };
        }
        self.known.take_if(|(known, _)| *known != version);
        let (_, known_since) = *self.known.get_or_insert((version, now));
        let unchanged = now.saturating_sub(known_since);
        let alone = now.saturating_sub(*self.alone_since.get_or_insert(now));
        let deference = if own.has_log {
            Duration::ZERO
        } else {
            DEFERENCE
        };
        let limit = match &record.phase {
            Phase::Working => {
                let is_repeated = self.doubted == Some(record.generation);
                let limit = if is_repeated {
                    DOUBT_AGAIN_TIME
                } else {
                    ELECTION_TIME
                };
                if alone < limit || unchanged < ELECTION_TIME {
                    return Step::Follow;
                }
                // The answer may come before this host reads the record again.
                (self.doubted, self.alone_since) = (Some(record.generation), Some(now));
                return Step::Doubt;
            }
            Phase::Doubted => {
                if self.doubted != Some(record.generation) || alone >= DOUBT_AGAIN_TIME {
                    self.alone_since = Some(now);
                }
                self.doubted = Some(record.generation);
                ANSWER_TIME + deference
            }
            Phase::Building(builder) if builder == node => DEFERENCE,
            Phase::Building(_) => BUILD_TIME + deference,
        };
        if unchanged < limit {
            return Step::Follow;
        }
        Step::Build(next)
    }
}
