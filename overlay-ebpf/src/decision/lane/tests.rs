//! Two nodes with one connection. Their tunnel loses nothing, and their lane is disturbed.

use std::{collections::BTreeMap, vec::Vec};

use overlay_common::lane::Watch;
use proptest::prelude::*;

use super::*;

const MILLISECOND: u64 = SECOND / 1000;
const SEGMENT: u32 = 1000;
const WINDOW: u32 = 8 * SEGMENT;
const TIMEOUT: u64 = 201 * MILLISECOND;
const PORTS: u32 = (600 << 16) + 7946;

/// What happens to the packets in the lane.
#[derive(Clone, Copy, Debug)]
enum Mood {
    Calm,
    DropsAll,
    DropsFrom(usize),
    DropsData,
    DropsOneIn(u64),
    Duplicates,
    Reorders,
    Resets,
    /// The node loses its maps at the start.
    Restarts(usize),
}

#[derive(Clone, Copy, Debug)]
enum Message {
    Offer(Terms),
    Tunnel(Segment),
    Lane(Segment),
}

/// TCP with cumulative acknowledgements, and no other recovery than its timeout.
struct Container {
    unacknowledged: u32,
    next: u32,
    /// The end of what it has to send.
    end: u32,
    expected: u32,
    /// Segments that have arrived early.
    early: Vec<u32>,
    echo: u32,
    /// When the wait for an acknowledgement has begun, and when it ends with a retransmission.
    waiting: u64,
    due: u64,
    longest_wait: u64,
}

struct Node {
    container: Container,
    lane: Lane,
    history: History,
    watch: Watch,
}

struct World {
    nodes: [Node; 2],
    /// By the time of their arrival and their number, with their receiver.
    messages: BTreeMap<(u64, u64), (usize, Message)>,
    sent: u64,
    in_lanes: u64,
    mood: Mood,
    now: u64,
}

impl World {
    fn new(starts: [u32; 2]) -> Self {
        let node = |place: usize| Node {
            container: Container {
                unacknowledged: starts[place],
                next: starts[place],
                end: starts[place],
                expected: starts[1 - place],
                early: Vec::new(),
                echo: 1,
                waiting: 0,
                due: 0,
                longest_wait: 0,
            },
            lane: Lane::new_zeroed(),
            history: History::new_zeroed(),
            watch: Watch::new_zeroed(),
        };
        Self {
            nodes: [0, 1].map(node),
            messages: BTreeMap::new(),
            sent: 0,
            in_lanes: 0,
            mood: Mood::Calm,
            now: SECOND,
        }
    }

    fn terms(place: usize, first: u32, peers_first: u32) -> Terms {
        let mut terms = Terms::new_zeroed();
        terms.connection.source.words[1] = place as u64;
        terms.connection.destination.words[1] = 1 - place as u64;
        (terms.first, terms.peers_first) = (first, peers_first);
        terms
    }

    fn post(&mut self, to: usize, message: Message, delay: u64) {
        self.sent += 1;
        self.messages
            .insert((self.now + delay * MILLISECOND, self.sent), (to, message));
    }

    fn post_in_lane(&mut self, from: usize, segment: Segment) {
        let (to, message, chance) = (
            1 - from,
            Message::Lane(segment),
            self.sent.wrapping_mul(0x9e37_79b9) >> 8,
        );
        self.sent += 1;
        match self.mood {
            Mood::DropsAll => {}
            Mood::DropsFrom(place) if place == from => {}
            Mood::DropsData if segment.length != 0 => {}
            Mood::DropsOneIn(count) if chance % count == 0 => {}
            Mood::Resets => self.post(
                from,
                Message::Lane(Segment {
                    flags: Tcp::RST,
                    ..Segment::default()
                }),
                1,
            ),
            Mood::Duplicates => [1, 1 + chance % 50]
                .into_iter()
                .for_each(|it| self.post(to, message, it)),
            Mood::Reorders => self.post(to, message, 1 + chance % 20),
            Mood::Calm
            | Mood::Restarts(_)
            | Mood::DropsFrom(_)
            | Mood::DropsData
            | Mood::DropsOneIn(_) => self.post(to, message, 1),
        }
    }

    fn post_control(&mut self, from: usize) {
        let lane = &self.nodes[from].lane;
        let flags = crate::departure::lane::flags_of(lane.state);
        let segment = Segment {
            sequence: lane.sent.wrapping_sub((flags & Tcp::SYN != 0).into()),
            acknowledged: lane.seen,
            flags,
            is_suitable: true,
            ..Segment::default()
        };
        self.post_in_lane(from, segment);
    }

    fn transmit(&mut self, from: usize, sequence: u32, length: u32) {
        let (node, now) = (&mut self.nodes[from], self.now);
        let mut segment = Segment {
            sequence,
            acknowledged: node.container.expected,
            length,
            timestamps: [(now / MILLISECOND) as u32, node.container.echo],
            flags: Tcp::ACK,
            is_suitable: true,
            is_overdue: node.container.due > node.container.waiting + TIMEOUT,
        };
        if node.lane.is_live(now) {
            match send(&mut node.lane, &mut node.history, &mut segment, now) {
                Way::Lane => {
                    assert!(
                        !is_after(segment.acknowledged, node.lane.seen),
                        "a firewall would drop it"
                    );
                    self.in_lanes += 1;
                    return self.post_in_lane(
                        from,
                        Segment {
                            is_suitable: false,
                            ..segment
                        },
                    );
                }
                Way::TunnelAndReset => self.post_control(from),
                Way::Tunnel => {}
            }
        } else if history::is_sample(sequence.wrapping_mul(32), 32 * length)
            && history::is_busy(&mut node.watch, 1)
            && history::may_offer(&node.history, now)
        {
            let terms = Self::terms(from, sequence, segment.acknowledged);
            offer(&mut node.lane, &mut node.history, &terms, now);
            self.post(1 - from, Message::Offer(terms), 2);
        }
        self.post(1 - from, Message::Tunnel(segment), 2);
    }

    fn arrive(&mut self, at: usize, message: Message) {
        let (Node { lane, history, .. }, now) = (&mut self.nodes[at], self.now);
        match message {
            Message::Offer(terms) if !lane.is_live(now) || yields(lane) => {
                call(
                    lane,
                    &Self::terms(at, terms.peers_first, terms.first),
                    PORTS,
                    now,
                );
                self.post_control(at);
            }
            Message::Tunnel(segment) => self.deliver(at, segment),
            Message::Lane(segment) if lane.is_live(now) => {
                let arrival = if segment.flags == Tcp::SYN && is_syn_of(lane, &segment) {
                    answer(lane, &segment, PORTS, now)
                } else if lane.ports == PORTS {
                    receive(lane, history, &segment, now)
                } else {
                    Arrival::Foreign
                };
                match arrival {
                    // A late ACK of an earlier handshake has other ports in reality.
                    Arrival::Deliver if segment.is_suitable && segment.flags == Tcp::ACK => {}
                    Arrival::Deliver => self.deliver(at, segment),
                    Arrival::Reply => self.post_control(at),
                    Arrival::Consume | Arrival::Foreign => {}
                }
            }
            Message::Offer(_) | Message::Lane(_) => {}
        }
    }

    fn deliver(&mut self, at: usize, segment: Segment) {
        assert_eq!(
            segment.flags,
            Tcp::ACK,
            "only the other container's packets may arrive"
        );
        let (container, now) = (&mut self.nodes[at].container, self.now);
        assert!(!is_after(segment.acknowledged, container.next));
        container.echo = container.echo.max(segment.timestamps[0]);
        if is_after(segment.acknowledged, container.unacknowledged) {
            container.longest_wait = container.longest_wait.max(now - container.waiting);
            (container.unacknowledged, container.waiting, container.due) =
                (segment.acknowledged, now, now + TIMEOUT);
        }
        if segment.length != 0 {
            container.early.push(segment.sequence);
            while container.early.contains(&container.expected) {
                container.expected = container.expected.wrapping_add(SEGMENT);
            }
            container
                .early
                .retain(|it| is_after(*it, container.expected));
            let next = container.next;
            self.transmit(at, next, 0);
        }
    }

    fn tick(&mut self) {
        self.now += MILLISECOND;
        while let Some(entry) = self
            .messages
            .first_entry()
            .filter(|it| it.key().0 <= self.now)
        {
            let (to, message) = entry.remove();
            self.arrive(to, message);
        }
        for place in 0..2 {
            let (container, now) = (&mut self.nodes[place].container, self.now);
            let (first, next) = (container.unacknowledged, container.next);
            if first == next {
                (container.waiting, container.due) = (now, now + TIMEOUT);
            }
            if now >= container.due {
                container.due = now + 2 * (now - container.waiting);
                let segments = (0..next.wrapping_sub(first)).step_by(SEGMENT as usize);
                segments
                    .for_each(|offset| self.transmit(place, first.wrapping_add(offset), SEGMENT));
            } else if next != container.end && next.wrapping_sub(first) < WINDOW {
                container.next = next.wrapping_add(SEGMENT);
                self.transmit(place, next, SEGMENT);
            }
        }
    }

    /// Gives each container so many more segments to send.
    fn run(&mut self, mood: Mood, segments: [u32; 2], milliseconds: u64) {
        self.mood = mood;
        if let Mood::Restarts(place) = mood {
            self.nodes[place].lane.zero();
        }
        for (node, count) in self.nodes.iter_mut().zip(segments) {
            node.container.end = node.container.end.wrapping_add(count * SEGMENT);
        }
        (0..milliseconds).for_each(|_| self.tick());
    }

    fn is_done(&self) -> bool {
        self.nodes
            .iter()
            .all(|it| it.container.unacknowledged == it.container.end)
    }
}

fn mood() -> impl Strategy<Value = Mood> {
    prop_oneof![
        4 => Just(Mood::Calm),
        1 => Just(Mood::DropsAll),
        1 => (0..2_usize).prop_map(Mood::DropsFrom),
        1 => Just(Mood::DropsData),
        1 => (2..50_u64).prop_map(Mood::DropsOneIn),
        1 => Just(Mood::Duplicates),
        1 => Just(Mood::Reorders),
        1 => Just(Mood::Resets),
        1 => (0..2_usize).prop_map(Mood::Restarts),
    ]
}

proptest! {
    #[test]
    fn all_data_arrives_after_one_retransmission_of_each_end(
        starts: [u32; 2],
        periods in prop::collection::vec((mood(), prop::array::uniform2(prop_oneof![0..3_u32, 0..400_u32]), 1..700_u64), 1..12),
    ) {
        let mut world = World::new(starts);
        for (mood, segments, milliseconds) in periods {
            world.run(mood, segments, milliseconds);
            world.nodes.iter_mut().for_each(|it| it.history.zero());
        }
        let end = world.now + 20 * SECOND;
        while !world.is_done() && world.now < end {
            world.tick();
        }

        prop_assert!(world.is_done());
        for node in &world.nodes {
            prop_assert!(node.container.longest_wait < LONGEST_WAIT, "{} ms", node.container.longest_wait / MILLISECOND);
        }
    }
}

/// One timeout and its round trip.
const LONGEST_WAIT: u64 = TIMEOUT + 60 * MILLISECOND;

#[test]
fn a_calm_path_carries_nearly_all_in_one_lane() {
    let mut world = World::new([u32::MAX - 100_000, 5]);

    world.run(Mood::Calm, [1000, 0], 1100);

    assert!(
        world.is_done() && world.in_lanes > 1900,
        "{}",
        world.in_lanes
    );
    assert_eq!(
        [world.nodes[0].history.lanes, world.nodes[0].history.stalls],
        [1, 0]
    );
}

#[test]
fn a_path_that_always_breaks_lanes_costs_less_than_a_second_an_hour() {
    for mood in [
        Mood::DropsData,
        Mood::DropsFrom(0),
        Mood::DropsFrom(1),
        Mood::Resets,
    ] {
        let mut world = World::new([0, 0]);
        let mut stalls = Vec::new();
        for _hour in 0..3 {
            let (before, end) = (world.nodes[0].history.stalls, world.now + 3600 * SECOND);
            while world.now < end {
                world.run(Mood::Calm, [100, 0], 50);
                world.run(mood, [0, 0], 400);
                assert!(world.is_done());
                world.now += 20 * SECOND;
            }
            stalls.push(world.nodes[0].history.stalls - before);
        }
        assert_eq!(stalls, [4, 1, 0], "{mood:?}");
    }
}

#[test]
fn a_container_that_has_ended_is_no_fault_of_the_path() {
    let mut world = World::new([0, 0]);
    world.run(Mood::Calm, [1000, 0], 100);
    assert_eq!(world.nodes[0].lane.state, OPEN);

    for _ in 0..3000 {
        world.messages.clear();
        world.tick();
    }

    assert_eq!(
        [world.nodes[0].lane.state, world.nodes[0].history.strikes],
        [STALLED, 0]
    );
}

#[test]
fn offers_without_an_answer_become_rare() {
    let mut history = History::new_zeroed();
    let mut offers_in_an_hour = |hour: u64| {
        let seconds = (1..=3600).map(|second| (hour * 3600 + second) * SECOND);
        let offers = seconds.filter(|now| {
            history::may_offer(&history, *now)
                .then(|| history::note_offer(&mut history, *now))
                .is_some()
        });
        offers.count()
    };

    assert_eq!([0, 1].map(&mut offers_in_an_hour), [32, 11]);
}

#[test]
fn a_connection_of_the_host_takes_a_lanes_ports() {
    let mut world = World::new([0, 0]);
    world.run(Mood::Calm, [1000, 0], 100);

    for (Node { lane, history, .. }, flags) in
        world.nodes.iter_mut().zip([Tcp::SYN, Tcp::SYN | Tcp::ACK])
    {
        let syn = Segment {
            sequence: 77,
            flags,
            ..Segment::default()
        };
        assert_eq!(receive(lane, history, &syn, world.now), Arrival::Foreign);
        assert!(!lane.is_live(world.now));
    }
}

#[test]
fn an_entry_that_two_cpus_have_written_opens_no_lane() {
    let (mut lane, mut history) = (Lane::new_zeroed(), History::new_zeroed());
    offer(&mut lane, &mut history, &World::terms(0, 5, 9), SECOND);
    let syn = Segment {
        sequence: 8,
        flags: Tcp::SYN,
        is_suitable: true,
        ..Segment::default()
    };
    assert_eq!(answer(&mut { lane }, &syn, PORTS, SECOND), Arrival::Reply);

    lane.terms.connection.ports ^= 1;

    assert_eq!(answer(&mut lane, &syn, PORTS, SECOND), Arrival::Consume);
}
