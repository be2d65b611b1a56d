//! When direct routing to a peer pauses, because connections get no answer although probes return. Pure.
//!
//! A sender cannot tell a firewall between the nodes from a container that does not answer. So the path is blamed first, and pauses. If the
//! same connections then get no answer through the tunnel either, the pause ends, and they do not count for a while.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    ops::Range,
    time::{Duration, Instant},
};

use super::planner::direct_routing::Obstacle;

/// The first and the longest pause of direct routing.
const PAUSES: [Duration; 2] = [Duration::from_secs(15), Duration::from_hours(1)];

/// The same for the time in which the stalls of a [`Target`] do not count.
const EXCUSES: [Duration; 2] = [Duration::from_secs(30), Duration::from_mins(8)];

/// An excuse grows if it recurs within this time. A client that retries rarely needs several pauses to get the next one.
const EXCUSE_MEMORY: Duration = Duration::from_hours(1);

/// The factor by which a period grows. A pause does so if it recurs within this many times its length.
const GROWTH: u32 = 4;

/// It takes two stalls this far apart to blame the path. A single lost packet is no reason, and neither is a single burst.
const APART: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(15);

/// The part of a pause in which stalls clear the path. Before it, the peer still routes directly. After it, they are another fault.
/// It must see the next attempt of a client that retries often enough to make the first pause grow.
const TRIAL: Range<Duration> = Duration::from_secs(4)..Duration::from_secs(90);

/// The most time between the first report of a connection and the transmission before it.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stalled connection is remembered. Its transmissions in a trial are repeated within that time.
const MEMORY: Duration = Duration::from_mins(1);

/// Limits the memory that a port scan can take.
const MAX_CONNECTIONS: usize = 4096;

/// A connection of a local container that gets no answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Stall {
    pub source: SocketAddr,
    pub destination: SocketAddr,
    /// Its retransmission timeouts in a row.
    pub timeouts: u32,
}

/// The connections from one container to one port of another. A client with a short timeout makes a new one for each attempt.
type Target = (IpAddr, SocketAddr);

#[derive(Clone, Copy, Debug)]
struct Period {
    start: Instant,
    length: Duration,
}

impl Period {
    fn after(previous: Option<&Self>, [first, longest]: [Duration; 2], start: Instant) -> Self {
        let length = previous.map_or(first, |it| longest.min(it.length * GROWTH));
        Self { start, length }
    }

    fn is_running(&self, now: Instant) -> bool {
        now < self.start + self.length
    }

    fn is_recent(&self, now: Instant) -> bool {
        now < self.start + self.length * (1 + GROWTH)
    }

    fn is_trial_at(&self, time: Instant) -> bool {
        self.is_running(time) && TRIAL.contains(&time.saturating_duration_since(self.start))
    }
}

/// What is known about the connections to one peer.
#[derive(Debug, Default)]
pub struct Fallback {
    /// The timeouts of each stalled connection, and when it reached that number.
    connections: BTreeMap<(SocketAddr, SocketAddr), (u32, Instant)>,
    /// The first recent stall of each target: on the direct path, and in the latest trial.
    direct: BTreeMap<Target, Instant>,
    in_trial: BTreeMap<Target, Instant>,
    excuses: BTreeMap<Target, Period>,
    /// The recent pauses by destination port. Firewalls filter ports, and unrelated stalls must not add up.
    pauses: BTreeMap<u16, Period>,
    /// The latest pause, and its cause.
    latest: Option<(Period, Target)>,
}

impl Fallback {
    /// `is_direct` says whether the connection's subnet is routed directly now.
    pub fn note(&mut self, stall: Stall, is_direct: bool, now: Instant) {
        let Some(sent) = self.unanswered_since(stall, now) else {
            return;
        };
        let target = (stall.source.ip(), stall.destination);
        if self
            .excuses
            .get(&target)
            .is_some_and(|it| it.is_running(now))
        {
            return;
        }
        let is_repeated = |stalls: &mut BTreeMap<Target, Instant>| {
            now.duration_since(*stalls.entry(target).or_insert(now)) >= APART.start
        };
        if self
            .latest
            .is_some_and(|(pause, _)| pause.is_trial_at(sent))
        {
            if is_repeated(&mut self.in_trial) {
                self.excuse(target, now);
            }
        } else if is_direct && self.obstacle(now).is_none() && is_repeated(&mut self.direct) {
            self.pause(target, now);
        }
    }

    /// When the transmission that has timed out was sent at the earliest. `None` if the report is nothing new, or if that is unknown.
    fn unanswered_since(&mut self, stall: Stall, now: Instant) -> Option<Instant> {
        let key = (stall.source, stall.destination);
        let before = self.connections.get(&key).copied();
        let is_known = before.is_some_and(|(timeouts, _)| timeouts == stall.timeouts);
        if is_known || before.is_none() && self.connections.len() >= MAX_CONNECTIONS {
            return None;
        }
        self.connections.insert(key, (stall.timeouts, now));
        match before {
            Some((timeouts, at)) if timeouts < stall.timeouts => Some(at),
            _ if stall.timeouts <= 2 => now.checked_sub(FIRST_TIMEOUT),
            _ => None,
        }
    }

    fn pause(&mut self, target: Target, now: Instant) {
        let pause = Period::after(self.pauses.get(&target.1.port()), PAUSES, now);
        self.pauses.insert(target.1.port(), pause);
        self.latest = Some((pause, target));
        self.direct.clear();
        self.in_trial.clear();
    }

    fn excuse(&mut self, target: Target, now: Instant) {
        let excuse = Period::after(self.excuses.get(&target), EXCUSES, now);
        self.excuses.insert(target, excuse);
        if let Some((pause, _)) = self.latest.as_mut().filter(|(_, cause)| *cause == target) {
            pause.length = pause.length.min(now.duration_since(pause.start));
            self.pauses.remove(&target.1.port());
        }
    }

    /// Why direct routing pauses, if it does.
    pub fn obstacle(&self, now: Instant) -> Option<Obstacle> {
        let (pause, (_, destination)) = self.latest.filter(|(pause, _)| pause.is_running(now))?;
        Some(Obstacle::Unanswered {
            destination,
            pause_s: pause.length.as_secs(),
        })
    }

    /// Forgets what no longer matters. Call it before the stalls of this time are noted.
    pub fn expire(&mut self, now: Instant) {
        self.connections.retain(|_, (_, at)| now < *at + MEMORY);
        self.direct.retain(|_, at| now < *at + APART.end);
        self.in_trial.retain(|_, at| now < *at + MEMORY);
        self.excuses.retain(|_, it| now < it.start + EXCUSE_MEMORY);
        self.pauses.retain(|_, it| it.is_recent(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds after which Linux repeats a SYN: from 6.5 on, and before.
    const LINEAR: &[u64] = &[1, 2, 3, 4, 5, 7, 11, 19, 35];
    const DOUBLING: &[u64] = &[1, 3, 7, 15, 31];

    /// Opens a connection every `interval` seconds.
    #[derive(Clone, Copy)]
    struct Client {
        port: u16,
        interval: u64,
        retries: &'static [u64],
        /// Otherwise only the direct path drops its packets.
        is_ignored: bool,
    }

    const BLOCKED: Client = Client {
        port: 5432,
        interval: 1,
        retries: LINEAR,
        is_ignored: false,
    };

    const IGNORED: Client = Client {
        port: 80,
        is_ignored: true,
        ..BLOCKED
    };

    /// Whether the path is direct, for each second.
    fn simulate(clients: &[Client], seconds: u64) -> Vec<bool> {
        let (start, mut fallback) = (Instant::now() + MEMORY, Fallback::default());
        let (mut path, mut waiting) = (Vec::new(), Vec::<(Client, u64)>::new());
        let mut is_direct = true;
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            fallback.expire(now);
            let starting = clients.iter().filter(|it| second % it.interval == 0);
            waiting.extend(starting.map(|it| (*it, second)));
            waiting.retain(|(client, opened)| {
                let age = second - opened;
                let retry = client.retries.iter().position(|it| *it == age);
                if let Some(retry) = retry {
                    let stall = Stall {
                        source: ([10, 1, 0, 2], 32768 + *opened as u16).into(),
                        destination: ([10, 1, 0, 3], client.port).into(),
                        timeouts: retry as u32 + 1,
                    };
                    fallback.note(stall, is_direct, now);
                }
                let is_answered = (age == 0 || retry.is_some()) && !is_direct && !client.is_ignored;
                !is_answered && Some(&age) < client.retries.last()
            });
            is_direct = fallback.obstacle(now).is_none();
            path.push(is_direct);
        }
        path
    }

    fn stretches(path: &[bool], is_direct: bool) -> Vec<usize> {
        let all = path.chunk_by(bool::eq);
        all.filter(|it| it[0] == is_direct)
            .map(<[_]>::len)
            .collect()
    }

    #[test]
    fn a_blocked_port_gets_the_tunnel_for_growing_times() {
        for retries in [LINEAR, DOUBLING, &[1]] {
            let path = simulate(&[Client { retries, ..BLOCKED }], 9000);

            assert_eq!(stretches(&path, false)[..6], [15, 60, 240, 960, 3600, 3600]);
            assert!(stretches(&path, true).iter().all(|it| *it <= 4));
        }
    }

    #[test]
    fn containers_that_do_not_answer_rarely_cost_the_direct_path() {
        for interval in [1, 15, 30, 60, 70, 120] {
            // A client that gives up after 7 s is gone before a trial has seen enough of it.
            for (retries, limit) in [(LINEAR, 360), (DOUBLING, 360), (&LINEAR[..6], 1200)] {
                let clients = [80, 81, 82].map(|port| Client {
                    port,
                    interval,
                    retries,
                    ..IGNORED
                });
                let path = simulate(&clients, 3600);

                let paused: usize = stretches(&path, false).iter().sum();
                assert!(
                    paused < limit,
                    "{paused} s with {interval} s and {retries:?}"
                );
            }
        }
    }

    #[test]
    fn such_containers_do_not_hide_a_blocked_port() {
        let path = simulate(&[IGNORED, BLOCKED], 3600);

        assert!(stretches(&path, true).iter().all(|it| *it <= 4));
    }

    #[test]
    fn single_lost_packets_change_nothing() {
        let client = Client {
            interval: 20,
            retries: &[1],
            ..IGNORED
        };

        assert_eq!(stretches(&simulate(&[client], 600), false), [0; 0]);
    }
}
