//! Random histories of one swarm: managers join and leave, nodes crash, move, and are cut off. The simulation of
//! `overlay-cluster` does the same thousands of times; here the agents, links and clocks are real.
//!
//! `OVERLAY_SWARM_HISTORIES` sets their number, `OVERLAY_SEED` the first seed.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use overlay_tests::{
    Container, Swarm, interrupt,
    setting::number,
    swarm::{await_reply, text},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::Value;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Number of histories without `OVERLAY_SWARM_HISTORIES`.
const FEW: u64 = 2;

/// How long the swarm may take to recover after a history.
const RECOVERY: Duration = Duration::from_mins(2);

#[derive(Clone, Copy, Debug)]
enum Step {
    Promote(usize),
    Demote(usize),
    Crash(usize),
    Restart(usize),
    CutOff(usize, Duration),
    Move(usize),
    Rejoin(usize),
    Create,
}

impl Step {
    fn random(random: &mut SmallRng) -> Self {
        let place = random.random_range(0..NAMES.len());
        match random.random_range(0..16) {
            0..4 => Self::Promote(place),
            4..7 => Self::Demote(place),
            7 => Self::Crash(place),
            8 => Self::Restart(place),
            9 | 10 => Self::CutOff(place, Duration::from_millis(random.random_range(200..6000))),
            11 => Self::Move(place),
            12 => Self::Rejoin(place),
            _ => Self::Create,
        }
    }
}

struct World {
    swarm: Swarm,
    /// The present address of each host.
    addresses: Vec<IpAddr>,
    guests: Vec<Option<(Container, IpAddr)>>,
    /// Networks whose creation was acknowledged.
    made: BTreeSet<String>,
    /// The steps so far, for the message of a failure.
    history: Vec<String>,
    /// Makes names and addresses unique.
    count: u8,
}

impl World {
    fn new() -> Self {
        let swarm = Swarm::start(&NAMES, 1).expect("a swarm");
        swarm.network("blue", &[]).expect("a network");
        let addresses = swarm.hosts().iter().map(|host| host.machine().address());
        Self {
            addresses: addresses.collect(),
            guests: NAMES.iter().map(|_| None).collect(),
            made: BTreeSet::from(["blue".to_owned()]),
            history: Vec::new(),
            count: 0,
            swarm,
        }
    }

    fn next(&mut self) -> u8 {
        self.count += 1;
        self.count
    }

    /// Runs a command on one host after the other until it succeeds. Which hosts refuse it depends on the history.
    fn run_anywhere(&self, arguments: &[&str]) -> Option<String> {
        let mut hosts = self.swarm.hosts().iter();
        hosts.find_map(|host| host.overlay(arguments).ok())
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Promote(place) => drop(self.run_anywhere(&["node", "promote", NAMES[place]])),
            Step::Demote(place) => drop(self.run_anywhere(&["node", "demote", NAMES[place]])),
            Step::Crash(place) => {
                let host = self.swarm.host_mut(place);
                host.kill_agent().expect("a kill");
                host.start_agent().expect("a start");
            }
            Step::Restart(place) => {
                let host = self.swarm.host_mut(place);
                host.restart_agent().expect("a restart");
            }
            Step::CutOff(place, time) => {
                let host = self.swarm[place].namespace();
                host.ip(&["link set eth0 down"]).expect("a cut");
                interrupt::pause(time).expect("no interruption");
                host.ip(&["link set eth0 up"]).expect("a return");
            }
            Step::Move(place) => {
                let last = 100 + self.next() % 150;
                let address = format!("192.0.2.{last}");
                let before = format!("address del {}/24 dev eth0", self.addresses[place]);
                let after = format!("address add {address}/24 dev eth0");
                let host = self.swarm[place].namespace();
                host.ip(&[&before, &after]).expect("another address");
                self.addresses[place] = address.parse().expect("an address");
            }
            Step::Rejoin(place) => self.rejoin(place),
            Step::Create => {
                let name = format!("n{}", self.next());
                if self.run_anywhere(&["network", "create", &name]).is_some() {
                    self.made.insert(name);
                }
            }
        }
    }

    /// A node leaves and joins again as a new one, unless the others need it.
    fn rejoin(&mut self, place: usize) {
        let host = &self.swarm[place];
        if host.overlay(&["swarm", "leave"]).is_err() {
            return;
        }
        self.guests[place] = None;
        let joined = interrupt::wait_until(RECOVERY, || {
            let token = self.run_anywhere(&["swarm", "join-token", "--quiet", "worker"]);
            let Some(token) = token else { return false };
            let own = self.addresses[place].to_string();
            self.addresses.iter().any(|manager| {
                let manager = format!("{manager}:2377");
                let join = [
                    "swarm",
                    "join",
                    "--token",
                    token.trim(),
                    "--advertise-addr",
                    &own,
                    &manager,
                ];
                *manager != own && host.overlay(&join).is_ok()
            })
        });
        assert!(
            joined.expect("no interruption"),
            "{} does not join",
            NAMES[place]
        );
    }

    /// The first problem that a manager reports.
    fn problem(&self, place: usize) -> Option<String> {
        let host = &self.swarm[place];
        let Ok(nodes) = host.overlay_json(&["node", "ls"]) else {
            return None;
        };
        let nodes = nodes.as_array()?;
        let name = |node: &Value| {
            text(node, &["description", "hostname"])
                .unwrap_or("?")
                .to_owned()
        };
        let leaders = nodes
            .iter()
            .filter(|node| node["manager_status"]["leader"] == true);
        if leaders.count() != 1 {
            return Some("no leader, or several".to_owned());
        }
        for (place, name_here) in NAMES.iter().enumerate() {
            let is_here = |node: &&Value| {
                name(node) == *name_here
                    && node["status"]["state"] == "ready"
                    && node["status"]["addr"] == self.addresses[place].to_string()
            };
            if nodes.iter().filter(is_here).count() != 1 {
                return Some(format!("{name_here} is not there"));
            }
        }
        let networks = host.overlay_json(&["network", "ls"]).ok()?;
        let known: BTreeSet<&str> = networks
            .as_array()?
            .iter()
            .filter_map(|network| network["name"].as_str())
            .collect();
        let lost = self.made.iter().find(|made| !known.contains(made.as_str()));
        lost.map(|lost| format!("{lost} is lost"))
    }

    /// Creates a container. After a change of its address a node may refuse for a moment.
    fn guest(&mut self, place: usize) -> (Container, IpAddr) {
        let mut made = None;
        let attached = interrupt::wait_until(RECOVERY, || {
            let name = format!("g{}", self.next());
            made = self.swarm.guest(place, "blue", &name).ok();
            made.is_some()
        });
        attached.expect("no interruption");
        let (guest, eth0) = made.expect("a container");
        (guest, eth0.need_v4().expect("an address").into())
    }

    /// Waits until the swarm has recovered, and checks it with packets.
    fn check(&mut self) {
        let is_well = || {
            let answers = |place: &usize| self.swarm[*place].overlay(&["node", "ls"]).is_ok();
            let managers: Vec<usize> = (0..NAMES.len()).filter(answers).collect();
            !managers.is_empty() && managers.iter().all(|place| self.problem(*place).is_none())
        };
        let well = interrupt::wait_until(RECOVERY, is_well).expect("no interruption");
        let troubles: Vec<_> = (0..NAMES.len()).map(|place| self.problem(place)).collect();
        assert!(well, "{troubles:?} after {:#?}", self.history);
        for place in 0..NAMES.len() {
            if self.guests[place].is_none() {
                self.guests[place] = Some(self.guest(place));
            }
        }
        let guests: Vec<&(Container, IpAddr)> = self.guests.iter().flatten().collect();
        let addresses: BTreeSet<IpAddr> = guests.iter().map(|(_, address)| *address).collect();
        let history = &self.history;
        assert_eq!(
            addresses.len(),
            NAMES.len(),
            "an address is given twice after {history:#?}"
        );
        for (place, (from, _)) in guests.iter().enumerate() {
            let (to, address) = guests[(place + 1) % guests.len()];
            let replied = await_reply(from, *address, RECOVERY);
            let (from, to) = (from.name(), to.name());
            assert!(replied.is_ok(), "from {from} to {to} after {history:#?}");
        }
    }
}

#[test]
fn a_swarm_is_well_after_whatever_happens_to_its_managers() {
    let (count, first) = (
        number("OVERLAY_SWARM_HISTORIES", FEW),
        number("OVERLAY_SEED", 1),
    );
    let mut world = World::new();
    world.check();
    for seed in first..first + count {
        let mut random = SmallRng::seed_from_u64(seed);
        let length = random.random_range(3..8);
        let steps: Vec<Step> = (0..length).map(|_| Step::random(&mut random)).collect();
        world.history.push(format!("{seed}: {steps:?}"));
        for step in steps {
            world.take(step);
        }
        world.check();
    }
}
