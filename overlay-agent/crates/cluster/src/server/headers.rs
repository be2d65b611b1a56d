//! Headers in which agents identify themselves on port 2377.
//!
//! | header | what |
//! |---|---|
//! | `overlay-version` | the agent's version |
//! | `overlay-clock` | its clock, seconds since 1970 |
//! | `overlay-commands` | the newest [`COMMANDS`] that it understands |
//! | `overlay-run`, `overlay-run-seconds` | a number that its process has chosen, and how long that has run |
//! | `overlay-timeout-ms` (requests) | the request's [deadline](super::deadline) |
//! | `overlay-original` (responses) | the address of the original machine, if the client is a copy of it |
//!
//! Nodes send them with each request, managers with each response to a node. They are only
//! informative: a client with a node's key can send anything, but only about that node.

use std::{
    net::IpAddr,
    str::FromStr,
    sync::OnceLock,
    time::{Duration, Instant},
};

use hyper::header::{HeaderMap, HeaderValue};

const VERSION: &str = "overlay-version";
const CLOCK: &str = "overlay-clock";
const RUN: &str = "overlay-run";
const LASTED: &str = "overlay-run-seconds";
const ORIGINAL: &str = "overlay-original";
const KNOWN: &str = "overlay-commands";
const TIMEOUT: &str = "overlay-timeout-ms";

/// The generation of commands in the managers' log. A manager that does not understand a command stops, so one of a newer
/// generation may only be proposed when all managers know it.
pub const COMMANDS: u32 = 9;

/// The oldest release whose nodes work with those of this one, and from which a running node can be upgraded.
pub const OLDEST_RELEASE: &str = "0.7.0";

/// The [`COMMANDS`] of that release.
pub(crate) const OLDEST_COMMANDS: u32 = 8;

/// The longest version that is accepted.
const MAX_VERSION: usize = 64;

/// What an agent reports about itself.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct AgentInfo {
    /// Its version.
    pub version: Option<String>,
    /// Its clock, seconds since 1970.
    pub clock: Option<u64>,
    pub(super) run: Option<Run>,
}

/// One process of an agent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Run {
    pub(super) number: u64,
    pub(super) lasted: Duration,
}

impl AgentInfo {
    /// Reads the headers of a request or response. Invalid values are ignored.
    pub(crate) fn read(headers: &HeaderMap) -> Self {
        let version = headers
            .get(VERSION)
            .and_then(|value| value.to_str().ok())
            .filter(|text| (1..=MAX_VERSION).contains(&text.len()));
        let lasted = read(headers, LASTED).unwrap_or_default();
        Self {
            version: version.map(str::to_owned),
            clock: read(headers, CLOCK),
            run: read(headers, RUN).map(|number| Run {
                number,
                lasted: Duration::from_secs(lasted),
            }),
        }
    }

    /// Seconds by which its clock is ahead of one that shows `now`; negative: behind.
    pub fn ahead(&self, now: u64) -> Option<i64> {
        self.clock?.checked_signed_diff(now)
    }
}

/// Adds the headers that identify this agent.
pub(crate) fn add_agent(headers: &mut HeaderMap, clock: u64) {
    static BEGUN: OnceLock<(u64, Instant)> = OnceLock::new();
    let (run, begun) = BEGUN.get_or_init(|| (rand::random(), Instant::now()));
    let version = HeaderValue::from_static(env!("CARGO_PKG_VERSION"));
    headers.insert(VERSION, version);
    headers.insert(CLOCK, clock.into());
    headers.insert(KNOWN, COMMANDS.into());
    headers.insert(RUN, (*run).into());
    headers.insert(LASTED, begun.elapsed().as_secs().into());
}

/// Adds the time from the last event on the connection until the client gives up.
pub(crate) fn add_timeout(headers: &mut HeaderMap, timeout: Duration) {
    let milliseconds = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    headers.insert(TIMEOUT, milliseconds.into());
}

pub(super) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    read(headers, TIMEOUT).map(Duration::from_millis)
}

/// The newest [`COMMANDS`] that the sender understands.
pub(crate) fn commands(headers: &HeaderMap) -> u32 {
    read(headers, KNOWN).unwrap_or(1)
}

/// Whether the sender reports a generation before [`OLDEST_COMMANDS`].
pub(super) fn is_outdated(headers: &HeaderMap) -> bool {
    read(headers, KNOWN).is_some_and(|commands: u32| commands < OLDEST_COMMANDS)
}

/// The address of the original, if the manager reports that this client is a copy.
pub(crate) fn original(headers: &HeaderMap) -> Option<IpAddr> {
    read(headers, ORIGINAL)
}

fn read<T: FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Adds the address of the original for a copy.
pub(super) fn add_original(headers: &mut HeaderMap, original: IpAddr) {
    if let Ok(original) = original.to_string().parse() {
        headers.insert(ORIGINAL, original);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    #[test]
    fn an_agent_is_known_by_its_headers() {
        let mut headers = HeaderMap::new();
        add_agent(&mut headers, NOW);

        let received = AgentInfo::read(&headers);

        assert_eq!(received.version.as_deref(), Some(env!("CARGO_PKG_VERSION")));
        assert_eq!(received.ahead(NOW + 5), Some(-5));
        assert!(received.run.is_some());
        assert_eq!([&headers, &HeaderMap::new()].map(commands), [COMMANDS, 1]);
        assert_eq!(AgentInfo::read(&HeaderMap::new()), AgentInfo::default());
    }

    #[test]
    fn nonsense_counts_as_nothing() {
        let mut headers = HeaderMap::new();
        headers.insert(VERSION, "x".repeat(65).parse().unwrap());
        headers.insert(CLOCK, "-1".parse().unwrap());
        headers.insert(RUN, "99999999999999999999".parse().unwrap());
        headers.insert(ORIGINAL, "here".parse().unwrap());

        assert_eq!(AgentInfo::read(&headers), AgentInfo::default());
        assert_eq!(original(&headers), None);
    }
}
