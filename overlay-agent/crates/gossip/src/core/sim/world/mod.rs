//! The nodes, the wires between them, and the clock.

mod agreement;
mod leases;
mod sessions;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use overlay_model::{Claim, ClusterView, NodeId, Vni};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use self::sessions::Session;
use super::super::{Effect, Event, Gossip, Pace, Settings, Timer};

/// Node by number; numbers begin at 0.
pub(crate) fn node(number: usize) -> NodeId {
    NodeId::from_random(1 + number as u128)
}

/// Network by number; numbers begin at 0.
pub(crate) fn vni(number: usize) -> Vni {
    Vni::try_from(4096 + u32::try_from(number).unwrap()).unwrap()
}

fn number(node: NodeId) -> usize {
    usize::try_from(node.bits()).unwrap() - 1
}

pub(super) fn address(number: usize) -> SocketAddr {
    let number = u32::try_from(number).unwrap();
    (std::net::Ipv4Addr::from(0x0aff_0000 + number), 7946).into()
}

/// A run of a node.
pub(crate) struct Run {
    pub(crate) gossip: Gossip,
    /// Timers and datagrams of earlier runs are void.
    run_id: u32,
}

/// Properties of the network.
#[derive(Clone, Debug)]
pub(crate) struct Wires {
    /// Chance that a datagram is lost.
    pub(crate) loss: f64,
    /// Shortest and longest one-way delay, microseconds.
    pub(crate) delay: (u64, u64),
}

enum Happening {
    Datagram {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    Timer {
        at: usize,
        run_id: u32,
        timer: Timer,
    },
    Exchange {
        from: usize,
        to: usize,
        run_id: u32,
    },
    View {
        at: usize,
        run_id: u32,
    },
    /// The host of a node has answered.
    Echo {
        at: usize,
        run_id: u32,
        of: usize,
    },
    /// One side's turn of an exchange.
    Frames {
        session: u64,
        by_first: bool,
        frames: Vec<Vec<u8>>,
    },
}

/// Bytes and datagrams that a node has sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) datagrams: u64,
    pub(crate) bytes: u64,
    pub(crate) stream_bytes: u64,
    pub(crate) exchanges: u64,
}

/// The simulated cluster.
pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) rng: StdRng,
    pub(crate) wires: Wires,
    pub(crate) pace: Pace,
    pub(crate) runs: Vec<Option<Run>>,
    pub(crate) traffic: Vec<Traffic>,
    /// Events since the last call that took them: when, where, what.
    pub(crate) events: Vec<(Duration, usize, Event)>,
    /// What node 0 receives, if that is recorded.
    pub(crate) captured: Option<Vec<Vec<u8>>>,
    /// The managers' view, for its leases.
    pub(crate) view: Arc<ClusterView>,
    /// Nodes that the managers know.
    members: BTreeMap<NodeId, SocketAddr>,
    /// The side of the split that each node is on.
    sides: BTreeMap<usize, u32>,
    /// Two nodes that do not reach each other, although they reach all others.
    cut: Option<(usize, usize)>,
    /// Hosts that run without their agents.
    hosts: BTreeSet<usize>,
    last_run_id: u32,
    queue: BinaryHeap<Reverse<(Duration, u64)>>,
    happenings: BTreeMap<u64, Happening>,
    sessions: BTreeMap<u64, Session>,
    serial: u64,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: Duration::from_secs(1),
            rng: StdRng::seed_from_u64(seed),
            wires: Wires {
                loss: 0.0,
                delay: (300, 1000),
            },
            pace: Pace::default(),
            runs: Vec::new(),
            traffic: Vec::new(),
            events: Vec::new(),
            captured: None,
            view: Arc::default(),
            members: BTreeMap::new(),
            sides: BTreeMap::new(),
            cut: None,
            hosts: BTreeSet::new(),
            last_run_id: 0,
            queue: BinaryHeap::new(),
            happenings: BTreeMap::new(),
            sessions: BTreeMap::new(),
            serial: 0,
        }
    }

    /// A world with this number of nodes that know each other.
    pub(crate) fn converged(seed: u64, nodes: usize) -> Self {
        let mut world = Self::new(seed);
        for number in 0..nodes {
            world.admit(number);
        }
        for number in 0..nodes {
            world.boot(number, Vec::new());
        }
        world.run_for(Duration::from_secs(10));
        world.events.clear();
        world
    }

    /// Adds a node to those that the managers know.
    pub(crate) fn admit(&mut self, number: usize) {
        self.members.insert(node(number), address(number));
        while self.runs.len() <= number {
            self.runs.push(None);
            self.traffic.push(Traffic::default());
        }
        self.spread_view();
    }

    /// Removes a node from those that the managers know.
    pub(crate) fn remove(&mut self, number: usize) {
        self.members.remove(&node(number));
        self.spread_view();
    }

    /// Every running node gets the members and the leases soon.
    pub(crate) fn spread_view(&mut self) {
        for at in 0..self.runs.len() {
            if let Some(run_id) = self.runs[at].as_ref().map(|run| run.run_id) {
                let delay = Duration::from_micros(self.rng.random_range(1_000..200_000));
                self.schedule(delay, Happening::View { at, run_id });
            }
        }
    }

    /// A node starts with these claims.
    pub(crate) fn boot(&mut self, number: usize, claims: Vec<Claim>) {
        let epoch = u64::try_from(self.now.as_millis()).unwrap() + 1;
        self.boot_as(number, claims, epoch);
    }

    /// A node starts with this epoch.
    pub(crate) fn boot_as(&mut self, number: usize, claims: Vec<Claim>, epoch: u64) {
        self.last_run_id += 1;
        let settings = Settings {
            node: node(number),
            address: address(number),
            epoch,
            seed: self.rng.random(),
            pace: self.pace.clone(),
        };
        let (mut gossip, errors) = Gossip::new(settings, claims);
        assert!(errors.is_empty(), "{errors:?}");
        let mut effects = Vec::new();
        gossip.members_known(&self.members, self.now, &mut effects);
        gossip.leases_known(Arc::clone(&self.view), self.now, &mut effects);
        gossip.start(self.now, &mut effects);
        self.runs[number] = Some(Run {
            gossip,
            run_id: self.last_run_id,
        });
        self.carry_out(number, effects);
    }

    /// A node is gone without notice.
    pub(crate) fn crash(&mut self, number: usize) {
        self.runs[number] = None;
        self.hosts.remove(&number);
    }

    /// An agent is gone; its host still runs.
    pub(crate) fn silence(&mut self, number: usize) {
        self.runs[number] = None;
        self.hosts.insert(number);
    }

    /// Puts a node on a side; only nodes on one side reach each other.
    pub(crate) fn split(&mut self, number: usize, side: u32) {
        self.sides.insert(number, side);
    }

    /// All nodes reach each other again.
    pub(crate) fn heal(&mut self) {
        self.sides.clear();
    }

    /// Cuts the connection between these two nodes.
    pub(crate) fn cut(&mut self, one: usize, other: usize) {
        self.cut = Some((one, other));
    }

    /// Restores that connection.
    pub(crate) fn mend(&mut self) {
        self.cut = None;
    }

    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        let side = |number| self.sides.get(&number).copied().unwrap_or(0);
        let is_cut = self.cut == Some((from, to)) || self.cut == Some((to, from));
        side(from) == side(to) && !is_cut
    }

    pub(crate) fn alive(&self) -> Vec<usize> {
        (0..self.runs.len())
            .filter(|number| self.runs[*number].is_some())
            .collect()
    }

    pub(crate) fn gossip(&self, number: usize) -> &Gossip {
        &self.runs[number].as_ref().expect("runs").gossip
    }

    pub(crate) fn gossip_mut(&mut self, number: usize) -> &mut Gossip {
        &mut self.runs[number].as_mut().expect("runs").gossip
    }

    /// Does something at a node and carries out the effects.
    pub(crate) fn at<T>(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut Gossip, Duration, &mut Vec<Effect>) -> T,
    ) -> T {
        let mut effects = Vec::new();
        let now = self.now;
        let result = act(self.gossip_mut(number), now, &mut effects);
        self.carry_out(number, effects);
        result
    }

    fn schedule(&mut self, after: Duration, happening: Happening) {
        self.serial += 1;
        self.queue.push(Reverse((self.now + after, self.serial)));
        self.happenings.insert(self.serial, happening);
    }

    fn delay(&mut self) -> Duration {
        let (least, most) = self.wires.delay;
        Duration::from_micros(self.rng.random_range(least..=most))
    }

    fn carry_out(&mut self, at: usize, effects: Vec<Effect>) {
        let Some(run_id) = self.runs[at].as_ref().map(|run| run.run_id) else {
            return;
        };
        for effect in effects {
            match effect {
                Effect::Send { to, datagram, .. } => {
                    assert!(datagram.len() <= self.pace.datagram, "{}", datagram.len());
                    self.traffic[at].datagrams += 1;
                    self.traffic[at].bytes += datagram.len() as u64;
                    let to = number(to);
                    if self.reaches(at, to) && !self.rng.random_bool(self.wires.loss) {
                        let delay = self.delay();
                        let bytes = datagram;
                        self.schedule(
                            delay,
                            Happening::Datagram {
                                from: at,
                                to,
                                bytes,
                            },
                        );
                    }
                }
                Effect::StartTimer { timer, after } => {
                    self.schedule(after, Happening::Timer { at, run_id, timer });
                }
                Effect::Exchange { with, .. } => {
                    // A connection and its handshake: two round trips.
                    let delay = self.delay() * 4;
                    let to = number(with);
                    self.schedule(
                        delay,
                        Happening::Exchange {
                            from: at,
                            to,
                            run_id,
                        },
                    );
                }
                Effect::Event(Event::HostSuspect(host)) => {
                    let of = number(host);
                    let goes_on = self.runs[of].is_some() || self.hosts.contains(&of);
                    if goes_on && self.reaches(at, of) && !self.rng.random_bool(self.wires.loss) {
                        let delay = self.delay() * 2;
                        self.schedule(delay, Happening::Echo { at, run_id, of });
                    }
                }
                Effect::Event(event) => self.events.push((self.now, at, event)),
            }
        }
    }

    /// How long ago that was.
    pub(crate) fn since(&self, then: Duration) -> Duration {
        self.now.saturating_sub(then)
    }

    /// Lets time pass.
    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        self.run_until(end, |_| false);
    }

    /// Lets time pass until a condition holds, checked after each step of `grain`, at most until `end`. Returns whether
    /// it holds.
    pub(crate) fn wait(
        &mut self,
        grain: Duration,
        most: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> bool {
        let end = self.now + most;
        while self.now < end {
            if holds(self) {
                return true;
            }
            self.run_for(grain);
        }
        holds(self)
    }

    fn run_until(&mut self, end: Duration, stop: impl Fn(&Self) -> bool) {
        while let Some(Reverse((when, serial))) = self.queue.peek().copied() {
            if when > end || stop(self) {
                break;
            }
            self.queue.pop();
            self.now = when;
            if let Some(happening) = self.happenings.remove(&serial) {
                self.happen(happening);
            }
        }
        self.now = end;
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Datagram { from, to, bytes } => {
                if self.runs[to].is_some() && self.reaches(from, to) {
                    self.capture(to, std::slice::from_ref(&bytes));
                    self.at(to, |gossip, now, effects| {
                        match gossip.handle_datagram(node(from), &bytes, now, effects) {
                            Ok(()) | Err(super::super::Refused::Stranger { .. }) => {}
                            Err(error) => panic!("{error} from {from} at {to}: {bytes:?}"),
                        }
                    });
                }
            }
            Happening::Timer { at, run_id, timer } => {
                if self.is_current_run(at, run_id) {
                    self.at(at, |gossip, now, effects| {
                        gossip.handle_timer(timer, now, effects);
                    });
                }
            }
            Happening::Exchange { from, to, run_id } => {
                if self.is_current_run(from, run_id) {
                    self.exchange(from, to);
                }
            }
            Happening::Echo { at, run_id, of } => {
                if self.is_current_run(at, run_id) {
                    self.at(at, |gossip, _, _| gossip.host_answered(node(of)));
                }
            }
            Happening::Frames {
                session,
                by_first,
                frames,
            } => self.read(session, by_first, &frames),
            Happening::View { at, run_id } => {
                if self.is_current_run(at, run_id) {
                    let members = self.members.clone();
                    self.at(at, |gossip, now, effects| {
                        gossip.members_known(&members, now, effects);
                    });
                    self.show_leases(at);
                }
            }
        }
    }

    fn capture(&mut self, at: usize, messages: &[Vec<u8>]) {
        if let Some(captured) = &mut self.captured
            && at == 0
        {
            captured.extend_from_slice(messages);
        }
    }

    fn is_current_run(&self, at: usize, run_id: u32) -> bool {
        self.runs[at]
            .as_ref()
            .is_some_and(|run| run.run_id == run_id)
    }
}
