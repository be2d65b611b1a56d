//! Whatever users, agents, engines and the network between the hosts do, in any order: afterwards all containers that
//! should run talk, and nothing else is left.
//!
//! `OVERLAY_STEPS` sets the number of steps, `OVERLAY_SEED` chooses them.

use std::{
    collections::BTreeSet,
    fmt,
    io::{Write as _, stderr},
    time::Duration,
};

use overlay_tests::{interrupt, setting::number};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use crate::scene::{A, B, Scene};

const NETWORKS: [&str; 2] = ["blue", "red"];

const NAMES: [&str; 6] = ["one", "two", "three", "four", "five", "six"];

/// How long the hosts do not reach each other.
const CUT: Duration = Duration::from_secs(4);

/// What should be there of a container.
struct Known {
    name: &'static str,
    place: usize,
    networks: BTreeSet<&'static str>,
    is_running: bool,
}

/// What a user does to a container.
#[derive(Clone, Copy, Debug)]
enum Act {
    Start,
    Stop,
    Restart,
    Kill,
    Remove,
    Connect(&'static str),
    Disconnect(&'static str),
}

/// What happens to a host.
const EVENTS: [&str; 5] = [
    "docker system prune --force",
    "systemctl restart overlay-agent",
    "systemctl kill --signal KILL overlay-agent",
    "systemctl restart docker",
    "systemctl kill --signal KILL docker",
];

struct Run<'s> {
    scene: &'s Scene,
    random: SmallRng,
    known: Vec<Known>,
}

fn report(line: fmt::Arguments<'_>) {
    writeln!(stderr(), "{line}").expect("standard error");
}

pub(crate) fn nothing_lasts_of_a_hundred_random_steps(scene: &Scene) {
    let seed = number("OVERLAY_SEED", 1);
    report(format_args!("OVERLAY_SEED={seed}"));
    for name in NETWORKS {
        scene.network(name, "");
    }
    let mut run = Run {
        scene,
        random: SmallRng::seed_from_u64(seed),
        known: Vec::new(),
    };
    for _ in 0..number("OVERLAY_STEPS", 100) {
        run.step();
    }
    run.check();
}

impl Run<'_> {
    fn step(&mut self) {
        match self.random.random_range(0..10) {
            0 => self.cut(),
            1 | 2 => self.disturb(),
            _ => self.act(),
        }
    }

    fn sh(&self, place: usize, script: &str) {
        report(format_args!("{place}: {script}"));
        self.scene.sh(place, script);
    }

    /// The hosts do not reach each other for some time.
    fn cut(&self) {
        report(format_args!("cut"));
        self.scene.set_link("down");
        interrupt::pause(CUT).expect("no interruption");
        self.scene.set_link("up");
    }

    fn disturb(&mut self) {
        let place = self.random.random_range(A..=B);
        let event = EVENTS.choose(&mut self.random).expect("an event");
        self.sh(place, event);
        if event.contains("prune") {
            self.known
                .retain(|known| known.place != place || known.is_running);
        }
        if event.ends_with("docker") {
            // It starts even those that were stopped.
            let here = self.known.iter_mut().filter(|known| known.place == place);
            here.for_each(|known| known.is_running = true);
        }
        self.scene
            .await_success(place, "overlay status && docker ps");
        for network in NETWORKS {
            self.scene
                .await_success(place, &format!("docker network inspect {network}"));
        }
    }

    fn act(&mut self) {
        let name = *NAMES.choose(&mut self.random).expect("a name");
        let network = *NETWORKS.choose(&mut self.random).expect("a network");
        let Some(at) = self.known.iter().position(|known| known.name == name) else {
            let place = self.random.random_range(A..=B);
            self.sh(
                place,
                &format!(
                    "docker run --detach --restart always --name {name} --network {network} box:1"
                ),
            );
            self.known.push(Known {
                name,
                place,
                networks: [network].into(),
                is_running: true,
            });
            return;
        };
        let act = match self.random.random_range(0..7) {
            0 => Act::Start,
            1 => Act::Stop,
            2 => Act::Restart,
            3 => Act::Kill,
            4 => Act::Remove,
            _ if self.known[at].networks.contains(network) => Act::Disconnect(network),
            _ => Act::Connect(network),
        };
        self.act_on(at, act);
    }

    fn act_on(&mut self, at: usize, act: Act) {
        let Known {
            name,
            place,
            is_running,
            ..
        } = self.known[at];
        let script = match act {
            Act::Start => format!("docker start {name}"),
            Act::Stop => format!("docker stop {name}"),
            Act::Restart => format!("docker restart {name}"),
            Act::Kill if is_running => format!("docker kill {name}"),
            Act::Kill => return,
            Act::Remove => format!("docker rm --force {name}"),
            Act::Connect(network) => format!("docker network connect {network} {name}"),
            Act::Disconnect(network) => format!("docker network disconnect {network} {name}"),
        };
        self.sh(place, &script);
        let known = &mut self.known[at];
        match act {
            Act::Start | Act::Restart => known.is_running = true,
            Act::Stop | Act::Kill => known.is_running = false,
            Act::Remove => drop(self.known.remove(at)),
            Act::Connect(network) => drop(known.networks.insert(network)),
            Act::Disconnect(network) => drop(known.networks.remove(network)),
        }
    }

    /// Every pair of running containers with a common network talks.
    fn check(&self) {
        let running = || self.known.iter().filter(|known| known.is_running);
        for from in running() {
            for to in running().filter(|to| to.name != from.name) {
                if from.networks.is_disjoint(&to.networks) {
                    continue;
                }
                report(format_args!("{} pings {}", from.name, to.name));
                let ping = format!("docker exec {} ping -c1 -W2 {}", from.name, to.name);
                self.scene.await_success(from.place, &ping);
            }
        }
    }
}
