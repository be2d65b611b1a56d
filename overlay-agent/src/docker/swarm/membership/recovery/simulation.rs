//! Managers that decide with [`Recovery`] beside a model of Docker's store and of Raft, in virtual time. Every step is one
//! read or one write, and any host may be killed, wiped or cut off between two steps.

use std::collections::BTreeSet;

use overlay_cluster::consensus::first_index;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;

const TICK: Duration = Duration::from_millis(500);

/// How long after the last fault exactly one swarm must work.
const LIMIT: Duration = Duration::from_mins(1);

/// 2026-12-01, seconds since 1970.
const BEGIN: u64 = 1_796_083_200;

const HISTORIES: u64 = 2000;

/// One generation's Raft.
struct Log {
    generation: u64,
    voters: BTreeSet<usize>,
}

/// What a host does at its next step.
#[derive(Clone, Default)]
enum Next {
    #[default]
    Read,
    /// The version that it has read, the new record, and whether it builds afterwards.
    Write(u64, Box<Record>, bool),
    /// For so many more steps.
    Build(u64, u32),
}

#[derive(Clone, Default)]
struct Host {
    is_down: bool,
    /// Hosts on the same side reach each other's managers' port.
    side: bool,
    is_cut_from_docker: bool,
    /// An index of [`World::logs`].
    log: Option<usize>,
    /// The generation that it was told to follow.
    follows: u64,
    recovery: Recovery,
    next: Next,
}

struct World {
    now: Duration,
    random: StdRng,
    record: Record,
    version: u64,
    /// Docker's last backup.
    backup: Record,
    hosts: Vec<Host>,
    logs: Vec<Log>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(1..=5);
        let manager = Host {
            log: Some(0),
            ..Host::default()
        };
        let voters = (0..count).collect();
        Self {
            now: Duration::ZERO,
            random,
            record: Record::default(),
            version: 1,
            backup: Record::default(),
            hosts: vec![manager; count],
            logs: vec![Log {
                generation: 0,
                voters,
            }],
        }
    }

    /// The log of a host whose manager runs.
    fn running(&self, host: usize) -> Option<usize> {
        let Host {
            is_down,
            log,
            follows,
            ..
        } = self.hosts[host];
        log.filter(|log| !is_down && self.logs[*log].generation >= follows)
    }

    /// The log in which a host has a leader.
    fn led(&self, host: usize) -> Option<usize> {
        let log = self.running(host)?;
        let voters = &self.logs[log].voters;
        let is_near = |other: &&usize| {
            self.running(**other) == Some(log) && self.hosts[**other].side == self.hosts[host].side
        };
        (voters.iter().filter(is_near).count() * 2 > voters.len()).then_some(log)
    }

    /// The logs that have a leader.
    fn working(&self) -> BTreeSet<usize> {
        (0..self.hosts.len())
            .filter_map(|host| self.led(host))
            .collect()
    }

    fn tick(&mut self) {
        self.now += TICK;
        let first = self.random.random_range(0..self.hosts.len());
        for host in (first..self.hosts.len()).chain(0..first) {
            if !self.hosts[host].is_down {
                self.step(host);
            }
        }
    }

    fn step(&mut self, host: usize) {
        let is_cut = self.hosts[host].is_cut_from_docker;
        self.hosts[host].next = match self.hosts[host].next.clone() {
            Next::Read if !is_cut => self.read(host),
            Next::Write(version, record, builds) if !is_cut && version == self.version => {
                (self.record, self.version) = (*record, version + 1);
                if builds {
                    Next::Build(self.record.generation, self.random.random_range(0..25))
                } else {
                    Next::Read
                }
            }
            Next::Build(generation, 0) => {
                self.hosts[host].log = Some(self.logs.len());
                self.hosts[host].follows = 0;
                self.logs.push(Log {
                    generation,
                    voters: [host].into(),
                });
                Next::Read
            }
            Next::Build(generation, steps) => Next::Build(generation, steps - 1),
            Next::Read | Next::Write(..) => {
                if is_cut {
                    self.hosts[host].recovery = Recovery::default();
                }
                Next::Read
            }
        };
    }

    fn read(&mut self, host: usize) -> Next {
        self.hosts[host].follows = self.record.generation;
        let log = self.hosts[host].log;
        let generation = log.map_or(0, |log| self.logs[log].generation);
        let (node, mut record) = (host.to_string(), self.record.clone());
        let observed = Observed {
            record: &self.record,
            version: self.version,
            node: &node,
            own: Own {
                generation,
                led_index: self.led(host).map(|_| first_index(generation)),
                has_log: log.is_some(),
                is_set_back: false,
            },
            now: self.now,
            clock: BEGIN + self.now.as_secs(),
        };
        let step = self.hosts[host].recovery.decide(observed);
        match step {
            Step::Follow => self.join(host),
            Step::Publish => {
                (record.generation, record.index) = (generation, first_index(generation));
                record.phase = Phase::Working;
            }
            Step::Doubt => record.phase = Phase::Doubted,
            Step::Build(next) => (record.generation, record.phase) = (next, Phase::Building(node)),
        }
        if record == self.record {
            return Next::Read;
        }
        Next::Write(self.version, record.into(), matches!(step, Step::Build(_)))
    }

    /// Becomes a voter of the record's generation, if a manager of that is in reach and has a leader.
    fn join(&mut self, host: usize) {
        let near = (0..self.hosts.len()).filter(|it| self.hosts[*it].side == self.hosts[host].side);
        let mut led = near.filter_map(|other| self.led(other));
        if let Some(log) = led.find(|log| self.logs[*log].generation == self.record.generation) {
            self.logs[log].voters.insert(host);
            self.hosts[host].log = Some(log);
        }
    }

    fn disturb(&mut self) {
        let place = self.random.random_range(0..self.hosts.len());
        let host = &mut self.hosts[place];
        let restarted = Host {
            log: host.log,
            side: host.side,
            is_cut_from_docker: host.is_cut_from_docker,
            ..Host::default()
        };
        match self.random.random_range(0..8) {
            0 | 1 => *host = restarted,
            2 => {
                *host = Host {
                    is_down: true,
                    ..restarted
                }
            }
            3 => {
                *host = Host {
                    log: None,
                    ..restarted
                }
            }
            4 => host.side ^= true,
            5 => host.is_cut_from_docker ^= true,
            6 => self.backup = self.record.clone(),
            _ => (self.record, self.version) = (self.backup.clone(), self.version + 1),
        }
    }

    /// Docker has a leader again, and at least one of its managers runs an agent. Hosts that are down stay so, and the
    /// managers' port may stay blocked.
    fn settle(&mut self) {
        for host in &mut self.hosts {
            host.is_cut_from_docker = false;
        }
        self.hosts[0].is_down = false;
    }
}

#[test]
fn no_history_ends_with_two_swarms_or_none() {
    for seed in 0..HISTORIES {
        let mut world = World::new(seed);
        let odds = world.random.random_range(1..60);
        for _ in 0..world.random.random_range(1..400) {
            if world.random.random_range(0..odds) == 0 {
                world.disturb();
            }
            world.tick();
        }
        world.settle();
        let end = world.now + LIMIT;
        while world.now < end {
            world.tick();
        }

        let working = world.working();
        assert_eq!(working.len(), 1, "seed {seed}");
        while world.now < end + 3 * LIMIT {
            world.tick();
            assert_eq!(world.working(), working, "seed {seed}: it is rebuilt again");
        }
    }
}

#[test]
fn a_swarm_that_works_is_never_rebuilt_and_nothing_is_written_at_rest() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        for _ in 0..200 {
            world.tick();
        }
        assert_eq!(world.version, 1);

        world.hosts.push(Host {
            side: true,
            ..Host::default()
        });
        for _ in 0..600 {
            world.tick();
        }

        assert_eq!(world.logs.len(), 1);
        // A doubt and its answer, twice a minute.
        assert!((3..=23).contains(&world.version), "{}", world.version);
    }
}
