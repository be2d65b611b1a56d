//! Nodes over kernels in memory, whose messages are lost, duplicated and reordered.

mod faults;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use overlay_model::RingKey;
use proptest::prelude::*;

use super::*;
use crate::xfrm::{PolicyAction, StateId, fake::FakeKernel};

const PORT: u16 = 4789;
const MARK: u32 = 0xe500_0000;

fn node(index: usize) -> NodeId {
    NodeId::from_random(index as u128 + 1)
}

fn address(index: usize) -> IpAddr {
    IpAddr::from([192, 0, 2, u8::try_from(index).unwrap() + 1])
}

fn ring(newest: u32) -> KeyRing {
    let key = |number: u32| RingKey {
        number,
        secret: [u8::try_from(number).unwrap(); 32],
    };
    let oldest = newest.saturating_sub(2).max(1);
    KeyRing {
        primary: (newest - 1).max(1),
        keys: (oldest..=newest).map(key).collect(),
    }
}

struct Simulation {
    nodes: Vec<XfrmController<FakeKernel>>,
    addresses: Vec<IpAddr>,
    /// The newest key generation that each node knows.
    rings: Vec<u32>,
    messages: Vec<(usize, usize, Outgoing)>,
    needs_udp: BTreeSet<usize>,
    /// Whether a node has changed `needs_udp`. States are lost until its peers know.
    has_switched: bool,
    now: Duration,
    run: u64,
    seed: u64,
    /// SPIs of the states that a node lost by a fault: peers may still encrypt with them until they hear of it.
    lost: BTreeMap<usize, BTreeSet<u32>>,
}

impl Simulation {
    fn new(count: usize) -> Self {
        let mut simulation = Self {
            nodes: Vec::new(),
            addresses: (0..count).map(address).collect(),
            rings: vec![3; count],
            messages: Vec::new(),
            needs_udp: BTreeSet::new(),
            has_switched: false,
            now: Duration::ZERO,
            run: 0,
            seed: 0,
            lost: BTreeMap::new(),
        };
        for index in 0..count {
            let fresh = simulation.keeper(index, FakeKernel::default(), BTreeMap::new());
            simulation.nodes.push(fresh);
        }
        for index in 0..count {
            simulation.turn(index);
        }
        simulation
    }

    fn keeper(
        &mut self,
        index: usize,
        kernel: FakeKernel,
        kept: BTreeMap<NodeId, SavedExchange>,
    ) -> XfrmController<FakeKernel> {
        self.run += 1;
        self.seed += 1_000_000;
        let mut next = self.seed;
        let identity = Identity {
            this: node(index),
            local: self.addresses[index],
            port: PORT,
            mark: MARK,
            run: self.run,
            needs_udp: self.needs_udp.contains(&index),
        };
        let random = Box::new(move || {
            next += 1;
            next
        });
        let schedule = Schedule::new("test", ring(self.rings[index]));
        let mut keeper =
            XfrmController::new(kernel, identity, schedule, kept, random, self.now).unwrap();
        let others = (0..self.rings.len()).filter(|other| *other != index);
        let peer = |other: usize| Peer {
            address: self.addresses[other],
            number: Some(u32::try_from(other).unwrap() + 1),
        };
        keeper.set_peers(EncryptionPeers {
            peers: others.clone().map(|it| (node(it), peer(it))).collect(),
            wanted: others.map(node).collect(),
            guards: true,
        });
        keeper
    }

    fn turn(&mut self, index: usize) {
        let messages = self.nodes[index].turn(self.now, |_kept| Ok(()));
        for mut message in messages.expect("the fake does all") {
            let to = (0..self.rings.len())
                .find(|it| node(*it) == message.to)
                .unwrap();
            message.keys = KeyMessage::decoded(&message.keys.encoded()).unwrap();
            self.messages.push((index, to, message));
        }
        self.check();
    }

    /// The SPI with which a node encrypts for another: that of its policy, if the state exists.
    fn encrypting_spi(&mut self, from: usize, to: usize) -> Option<u32> {
        let kernel = self.nodes[from].kernel();
        let mut policies = kernel.policies.iter();
        let (_, action) = policies.find(|(key, _)| key.destination == Some(self.addresses[to]))?;
        let PolicyAction::Encrypt(spi) = *action else {
            return None;
        };
        let id = StateId {
            destination: self.addresses[to],
            spi,
        };
        kernel.states.contains_key(&id).then_some(spi)
    }

    fn directions(&self) -> Vec<(usize, usize)> {
        let count = self.nodes.len();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to).collect()
    }

    /// Every packet that is encrypted can be decrypted, by a state that identifies the sender.
    fn check(&mut self) {
        if self.nodes.len() < self.rings.len() {
            return;
        }
        for (from, to) in self.directions() {
            let Some(spi) = self.encrypting_spi(from, to) else {
                continue;
            };
            if self.has_switched || self.is_lost(to, spi) {
                continue;
            }
            let id = StateId {
                destination: self.addresses[to],
                spi,
            };
            let there = self.nodes[to].kernel().states.get(&id).copied();
            let there = there.unwrap_or_else(|| panic!("{to} cannot open what {from} seals"));
            assert_eq!(there.source, self.addresses[from]);
            assert_eq!(there.mark, Some(MARK | (u32::try_from(from).unwrap() + 1)));
        }
        let mut all = BTreeSet::new();
        for keeper in &mut self.nodes {
            let kernel = keeper.kernel();
            assert_eq!(kernel.reused, 0, "a key began anew");
            let outbound = kernel.used.iter().filter(|(is_outbound, _)| *is_outbound);
            for (_, key) in outbound {
                assert!(all.insert(key.clone()), "two nodes seal with one key");
            }
        }
    }

    fn deliver(&mut self, index: usize, duplicates: bool) {
        if self.messages.is_empty() {
            return;
        }
        let index = index % self.messages.len();
        let (from, to, message) = if duplicates {
            self.messages[index].clone()
        } else {
            self.messages.remove(index)
        };
        // The two messages are lost independently.
        if index % 4 != 3 {
            self.nodes[to].hear_transport(node(from), message.transport, self.now);
        }
        self.nodes[to].hear(node(from), &message.keys, self.now);
        self.turn(to);
    }

    fn is_lost(&self, index: usize, spi: u32) -> bool {
        let lost = self.lost.get(&index);
        lost.is_some_and(|names| names.contains(&spi))
    }

    /// Records that the states of a node are about to be lost by a fault.
    fn record_loss(&mut self, index: usize) {
        let states = &self.nodes[index].kernel().states;
        let names: Vec<u32> = states.keys().map(|id| id.spi).collect();
        self.lost.entry(index).or_default().extend(names);
    }

    fn flush(&mut self, index: usize) {
        self.record_loss(index);
        self.nodes[index].kernel().states.clear();
        self.nodes[index].audit().unwrap();
        self.turn(index);
    }

    /// Restarts the agent, and with `kernel` the machine.
    fn restart(&mut self, index: usize, kernel: bool) {
        let kept = self.nodes[index].saved().clone();
        if kernel {
            self.record_loss(index);
        }
        let mut old = std::mem::take(self.nodes[index].kernel());
        if kernel {
            old.states.clear();
            old.policies.clear();
        }
        self.nodes[index] = self.keeper(index, old, kept);
        self.turn(index);
    }

    /// Restarts the agent with the other choice about UDP.
    fn switch_transport(&mut self, index: usize) {
        if !self.needs_udp.remove(&index) {
            self.needs_udp.insert(index);
        }
        self.has_switched = true;
        self.restart(index, false);
    }

    fn update_ring(&mut self, index: usize) {
        let newest = *self.rings.iter().max().unwrap();
        self.rings[index] = newest;
        self.nodes[index].set_ring(ring(newest));
        self.turn(index);
    }

    /// Time passes without a new key ring.
    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            (0..self.nodes.len()).for_each(|index| self.turn(index));
            while !self.messages.is_empty() {
                self.deliver(0, false);
            }
            self.now += Duration::from_secs(1);
        }
    }

    fn is_converged(&self) -> bool {
        let newest = *self.rings.iter().max().unwrap();
        let is_known = self.rings.iter().all(|known| *known == newest);
        is_known
            && self.directions().into_iter().all(|(here, there)| {
                let exchange = self.nodes[here].exchange(node(there));
                exchange.is_some_and(|exchange| exchange.is_converged(newest - 1))
            })
    }

    fn has_lost_state(&mut self) -> bool {
        let mut ways = self.directions().into_iter();
        ways.any(|(from, to)| {
            let encrypting_spi = self.encrypting_spi(from, to);
            encrypting_spi.is_none_or(|spi| self.is_lost(to, spi))
        })
    }

    /// Time passes without faults until all nodes agree.
    fn converge(&mut self) {
        for _ in 0..200 {
            for index in 0..self.nodes.len() {
                self.update_ring(index);
            }
            while !self.messages.is_empty() {
                self.deliver(0, false);
            }
            self.now += Duration::from_secs(1);
            if self.is_converged() && !self.has_lost_state() {
                return;
            }
        }
        panic!("the nodes never agree");
    }
}

#[derive(Clone, Debug)]
enum Event {
    Deliver(usize),
    Double(usize),
    Lose(usize),
    Wait(u64),
    Flush(usize),
    FlushPolicies(usize),
    Restart(usize),
    Reboot(usize),
    Rotate(usize),
    Hear(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => any::<usize>().prop_map(Event::Deliver),
        2 => any::<usize>().prop_map(Event::Double),
        3 => any::<usize>().prop_map(Event::Lose),
        4 => (0_u64..30_000).prop_map(Event::Wait),
        1 => any::<usize>().prop_map(Event::Flush),
        1 => any::<usize>().prop_map(Event::FlushPolicies),
        1 => any::<usize>().prop_map(Event::Restart),
        1 => any::<usize>().prop_map(Event::Reboot),
        2 => any::<usize>().prop_map(Event::Rotate),
        3 => any::<usize>().prop_map(Event::Hear),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn what_is_sealed_can_be_opened_and_no_key_begins_twice(
        count in 2_usize..4,
        events in proptest::collection::vec(event(), 0..150),
    ) {
        let mut simulation = Simulation::new(count);
        for event in events {
            match event {
                Event::Deliver(index) => simulation.deliver(index, false),
                Event::Double(index) => simulation.deliver(index, true),
                Event::Lose(index) => if !simulation.messages.is_empty() {
                    let index = index % simulation.messages.len();
                    simulation.messages.remove(index);
                },
                Event::Wait(ms) => {
                    simulation.now += Duration::from_millis(ms);
                    (0..count).for_each(|index| simulation.turn(index));
                }
                Event::Flush(index) => simulation.flush(index % count),
                Event::FlushPolicies(index) => {
                    let index = index % count;
                    simulation.nodes[index].kernel().policies.clear();
                    simulation.nodes[index].audit().unwrap();
                    simulation.turn(index);
                    prop_assert!(simulation.nodes[index].kernel().policies.len() >= 2);
                }
                Event::Restart(index) => simulation.restart(index % count, false),
                Event::Reboot(index) => simulation.restart(index % count, true),
                // Rotating faster than the nodes agree would drop a key in use, by design.
                Event::Rotate(index) => if simulation.is_converged() && simulation.rings[0] < 200 {
                    simulation.rings[index % count] += 1;
                    simulation.update_ring(index % count);
                },
                Event::Hear(index) => simulation.update_ring(index % count),
            }
        }
        simulation.converge();
        for (from, to) in simulation.directions() {
            prop_assert!(simulation.encrypting_spi(from, to).is_some());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn both_sides_use_udp_if_either_needs_it(
        steps in proptest::collection::vec((0_usize..8, any::<usize>()), 0..60),
    ) {
        let mut simulation = Simulation::new(3);
        for (kind, index) in steps {
            match kind {
                0 => simulation.switch_transport(index % 3),
                1 => simulation.restart(index % 3, false),
                _ => simulation.deliver(index, false),
            }
        }

        simulation.advance(30);

        simulation.has_switched = false;
        simulation.check();
        for (from, to) in simulation.directions() {
            let spi = simulation.encrypting_spi(from, to).unwrap();
            let id = StateId { destination: address(to), spi };
            let is_needed = [from, to].iter().any(|it| simulation.needs_udp.contains(it));
            for side in [from, to] {
                prop_assert_eq!(simulation.nodes[side].kernel().states[&id].udp.is_some(), is_needed);
            }
        }
    }
}
