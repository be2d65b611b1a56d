//! Random rules, restarts and kills. After each step, every container probes everything, and the [`model`] must agree,
//! also about the connections that were open during the step.
//! `OVERLAY_SEED` chooses the steps, and `OVERLAY_POLICY_STEPS` their number.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use overlay_tests::{interrupt, link, setting::number};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{
    BLUE, HOST_V6, Member, PRIVATE, PUBLIC, QUIET, SUBNETS, Scene, TIMEOUT, address,
    downloads::{self, Download},
    model::{self, Lists, Party},
    probe::{self, Outcome, PORTS, Port},
};

const KEYS: [&str; 2] = ["allow-from", "allow-to"];
const SERVICES: [&str; 3] = ["shop_api", "shop_db", "ops_api"];

/// Names, hosts and services.
const CONTAINERS: [(&str, usize, Option<&str>); 6] = [
    ("api1", 0, Some("shop_api")),
    ("api2", 1, Some("shop_api")),
    ("db1", 1, Some("shop_db")),
    ("other1", 0, Some("ops_api")),
    ("near", 0, None),
    ("far", 1, None),
];

/// A second network, and the containers that are on it, too.
const RED: &str = "red";
const ON_RED: [usize; 2] = [4, 5];

/// The alias that the tasks of `shop_api` and of `ops_api` share.
const ALIAS: &str = "api";

/// `shop_db` publishes its port 81 as this one.
const PUBLISHED: u16 = 8080;

const PEERS: &str = "api db shop_api shop_db ops_api near far stack stack=shop stack=ops host private internet any \
                     192.0.2.0/25 192.168.0.0/16 10.1.0.0/29";
const RULE_PORTS: [&str; 9] = [
    "",
    "",
    "",
    ":80",
    ":81",
    ":80-81",
    ":1-8080",
    ":53-99/udp",
    ":icmp",
];

/// On how many ways connections are open during a step.
const DOWNLOADS: usize = 24;

/// The sender, the destination and the port.
type Probe = (usize, IpAddr, Port);

struct World {
    members: Vec<Member>,
    /// Their addresses on [`RED`].
    on_red: BTreeMap<usize, Vec<IpAddr>>,
    scene: Scene,
    vips: BTreeMap<&'static str, Vec<IpAddr>>,
    /// Of the network, of services and of containers, by name.
    lists: BTreeMap<&'static str, Lists>,
    is_audited: bool,
    has_lanes: bool,
    random: StdRng,
}

impl World {
    fn new(seed: u64, options: &[&str]) -> Self {
        let scene = Scene::new(options);
        scene
            .swarm
            .network(RED, &["--ipv6", "--subnet=10.2.0.0/24"])
            .expect("a network");
        let published = format!("--publish={PUBLISHED}:81");
        let create = |name| {
            let options = ["--drain=0s", &published];
            (
                name,
                scene.service(name, &options[..=usize::from(name == "shop_db")]),
            )
        };
        let mut world = Self {
            members: Vec::new(),
            on_red: BTreeMap::new(),
            vips: SERVICES.map(create).into(),
            scene,
            lists: BTreeMap::new(),
            is_audited: false,
            has_lanes: options.contains(&"direct-routing"),
            random: StdRng::seed_from_u64(seed),
        };
        world.members = (0..CONTAINERS.len())
            .map(|number| world.start(number))
            .collect();
        world
    }

    fn lists(&self, name: &str) -> Lists {
        self.lists.get(name).cloned().unwrap_or_default()
    }

    fn start(&mut self, number: usize) -> Member {
        let (name, place, service) = CONTAINERS[number];
        let lists = KEYS.into_iter().zip(self.lists(name));
        let mut options: Vec<String> = lists
            .filter_map(|(key, list)| Some(format!("--{key}={}", list?)))
            .collect();
        options.extend(service.map(|service| format!("--service={service}")));
        options.extend(has_alias(number).then(|| format!("--alias={ALIAS}")));
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let member = self.scene.member(place, name, &options);
        if ON_RED.contains(&number) {
            self.scene
                .overlay(place, &["network", "connect", RED, name]);
            let links = link::list(member.namespace()).expect("interfaces");
            let eth1 = links.iter().find(|link| link.name == "eth1");
            self.on_red
                .insert(number, eth1.expect("a second interface").addresses());
        }
        member
    }

    fn list(&mut self) -> Option<String> {
        let mut peers: Vec<String> = PEERS.split(' ').map(str::to_owned).collect();
        let member = self.members.choose(&mut self.random).expect("a container");
        peers.extend(member.eth0.addresses().iter().map(|it| format!("[{it}]")));
        peers.push(format!("[{}]", SUBNETS[1]));
        let count = self.random.random_range(0..8_usize).checked_sub(2)?;
        let mut rule = || {
            let peer = peers.choose(&mut self.random).expect("a peer");
            format!(
                "{peer}{}",
                RULE_PORTS.choose(&mut self.random).expect("ports")
            )
        };
        let rules: Vec<String> = (0..count).map(|_| rule()).collect();
        Some(if count == 0 {
            "none".to_owned()
        } else {
            rules.join(" ")
        })
    }

    /// Returns what it has done.
    fn change_rules(&mut self) -> String {
        let owners = [
            BLUE,
            RED,
            "near",
            "far",
            SERVICES[0],
            SERVICES[1],
            SERVICES[2],
        ];
        let name = *owners.choose(&mut self.random).expect("an owner");
        let (key, mut list) = (self.random.random_range(0..2), self.list());
        // Otherwise its ceiling would forbid nearly everything most of the time.
        list.take_if(|_| name == BLUE && key == 1 && self.random.random_bool(0.5));
        let change = match (name, &list) {
            (BLUE | RED, Some(list)) => format!("--opt={}={list}", KEYS[key]),
            (BLUE | RED, None) => format!("--opt-rm={}", KEYS[key]),
            (_, Some(list)) => format!("--{}={list}", KEYS[key]),
            (_, None) => format!("--{}-rm", KEYS[key]),
        };
        let (kind, place) = match name {
            BLUE | RED => ("network", 0),
            "near" | "far" => ("endpoint", usize::from(name == "far")),
            _ => ("service", 0),
        };
        self.scene.overlay(place, &[kind, "update", &change, name]);
        self.lists.entry(name).or_default()[key] = list;
        format!("{name} {change}")
    }

    fn step(&mut self) -> String {
        match self.random.random_range(0..20) {
            _ if self.is_audited => self.audit(false),
            0 => self.audit(true),
            1..=3 => {
                let number = self.random.random_range(0..CONTAINERS.len());
                let (name, place, _) = CONTAINERS[number];
                self.scene.overlay(place, &["detach", "--force", name]);
                drop(self.members.remove(number));
                let member = self.start(number);
                self.members.insert(number, member);
                format!("restart {name}")
            }
            4 => {
                let place = self.random.random_range(0..2);
                self.scene
                    .swarm
                    .host_mut(place)
                    .kill_agent()
                    .expect("killed");
                self.compare(&self.expected(), "while an agent is down");
                self.scene
                    .swarm
                    .host_mut(place)
                    .start_agent()
                    .expect("started");
                format!("kill the agent of host {place}")
            }
            _ => self.change_rules(),
        }
    }

    fn audit(&mut self, is_audited: bool) -> String {
        self.is_audited = is_audited;
        let option = if is_audited {
            "policy=audit"
        } else {
            "policy=enforce"
        };
        self.scene
            .overlay(0, &["network", "update", "--opt", option, BLUE]);
        option.to_owned()
    }

    fn inside(
        &self,
        address: IpAddr,
        service: Option<&'static str>,
        container: Option<&'static str>,
    ) -> Party {
        Party {
            address,
            names: service.into_iter().chain(container).collect(),
            stack: service.and_then(|name| name.split('_').next()),
            lists: service.or(container).map(|name| self.lists(name)),
        }
    }

    fn container(&self, number: usize, is_ipv4: bool) -> Party {
        let (name, _, service) = CONTAINERS[number];
        self.inside(
            self.members[number].eth0.addresses()[usize::from(!is_ipv4)],
            service,
            Some(name),
        )
    }

    /// What a container probes: addresses and ports, each with the party and the port that the rules see.
    fn targets(&self, sender: usize) -> Vec<(IpAddr, Port, Party, Port)> {
        let (_, place, own_service) = CONTAINERS[sender];
        let outside = |address, names: &[&'static str]| Party {
            address,
            names: names.to_vec(),
            stack: None,
            lists: None,
        };
        let (here, there) = (self.scene.node(place), self.scene.node(1 - place));
        let mut parties = vec![
            outside(address(PUBLIC), &["internet"]),
            outside(address(PRIVATE), &["private"]),
            outside(here, &["host", "internet"]),
            outside(address(HOST_V6), &["host", "private"]),
        ];
        for other in (0..CONTAINERS.len()).filter(|other| *other != sender) {
            parties.extend([true, false].map(|is_ipv4| self.container(other, is_ipv4)));
        }
        for (service, vips) in self
            .vips
            .iter()
            .filter(|(name, _)| Some(**name) != own_service)
        {
            parties.extend(
                vips.iter()
                    .map(|vip| self.inside(*vip, Some(service), None)),
            );
        }
        let ports = |party: &Party| PORTS.map(|port| (party.address, port, party.clone(), port));
        let mut targets: Vec<_> = parties.iter().flat_map(ports).collect();
        let published = Port::Tcp(PUBLISHED);
        targets.push((there, published, outside(there, &["internet"]), published));
        if own_service != Some("shop_db") {
            targets.push((here, published, self.container(2, true), Port::Tcp(81)));
        }
        targets
    }

    fn expected(&self) -> BTreeMap<Probe, bool> {
        let mut expected = BTreeMap::new();
        for sender in 0..CONTAINERS.len() {
            for (address, port, receiver, seen) in self.targets(sender) {
                let from = self.container(sender, address.is_ipv4());
                let passes =
                    self.is_audited || model::passes(&self.lists(BLUE), &from, &receiver, seen);
                expected.insert((sender, address, port), passes);
            }
        }
        for [sender, receiver] in [ON_RED, [ON_RED[1], ON_RED[0]]] {
            for (own, other) in self.on_red[&sender].iter().zip(&self.on_red[&receiver]) {
                let [from, to] =
                    [(sender, own), (receiver, other)].map(|(number, address)| Party {
                        address: *address,
                        ..self.container(number, true)
                    });
                for port in PORTS {
                    expected.insert(
                        (sender, *other, port),
                        model::passes(&self.lists(RED), &from, &to, port),
                    );
                }
            }
        }
        expected
    }

    /// Every container gets those addresses of the alias that it may reach, if there are any.
    fn resolve(&self, what: &str) {
        let holders = (0..CONTAINERS.len()).filter(|number| has_alias(*number));
        for (asker, member) in self.members.iter().enumerate() {
            let may_reach = |holder: usize, is_ipv4| {
                let (from, to) = (
                    self.container(asker, is_ipv4),
                    self.container(holder, is_ipv4),
                );
                holder == asker
                    || self.is_audited
                    || model::may_reach(&self.lists(BLUE), &from, &to)
            };
            let is_any = holders
                .clone()
                .any(|holder| may_reach(holder, true) || may_reach(holder, false));
            let expected = holders
                .clone()
                .filter(|holder| !is_any || may_reach(*holder, true));
            let expected: BTreeSet<String> = expected
                .map(|it| self.members[it].v4().to_string())
                .collect();
            let mut found = BTreeSet::new();
            let agrees = interrupt::wait_until(TIMEOUT, || {
                let said = member
                    .namespace()
                    .exec("dig", &["+short", "@169.254.53.53", ALIAS]);
                found = said
                    .expect("an answer")
                    .lines()
                    .map(str::to_owned)
                    .collect();
                found == expected
            });
            assert!(
                agrees.expect("no interruption"),
                "{what}: {} gets {found:?}, not {expected:?}, with {:?}",
                CONTAINERS[asker].0,
                self.lists
            );
        }
    }

    /// Probes until all is as expected. Nothing may pass meanwhile that was forbidden `before`, too, and nothing
    /// may be lost that was allowed, unless a container is new.
    fn compare(&self, before: &BTreeMap<Probe, bool>, what: &str) {
        let expected = self.expected();
        let mut open: Vec<Probe> = expected.keys().copied().collect();
        let mut seen = Vec::new();
        let mut round = || {
            seen = self.probe(&open);
            for (probe, outcome) in &seen {
                let is_forbidden = !expected[probe] && before.get(probe) != Some(&true);
                assert!(
                    !is_forbidden || *outcome != Outcome::Open,
                    "{what}: {probe:?} passes; {:?}",
                    self.lists
                );
                let stays_allowed = expected[probe] && before.get(probe) == Some(&true);
                assert!(
                    !stays_allowed || *outcome != Outcome::Silent || is_restart(what),
                    "{what}: {probe:?} is lost; {:?}",
                    self.lists
                );
            }
            let wanted = |probe| {
                if expected[probe] {
                    Outcome::Open
                } else {
                    Outcome::Refused
                }
            };
            let is_right: Vec<bool> = seen
                .iter()
                .map(|(probe, outcome)| *outcome == wanted(probe))
                .collect();
            let mut is_right = is_right.into_iter();
            seen.retain(|_| is_right.next() == Some(false));
            open = seen.iter().map(|(probe, _)| *probe).collect();
            open.is_empty()
        };
        // The first round has all probes, and can itself outlast the limit in an emulated machine.
        let agrees = round() || interrupt::wait_until(TIMEOUT, round).expect("no interruption");
        assert!(agrees, "{what}: {seen:?} with {:?}", self.lists);
    }

    fn probe(&self, probes: &[Probe]) -> Vec<(Probe, Outcome)> {
        let mut outcomes = Vec::new();
        for of_sender in probes.chunk_by(|one, other| one.0 == other.0) {
            let targets: Vec<_> = of_sender
                .iter()
                .map(|(_, address, port)| (*address, *port))
                .collect();
            let found = probe::all(self.members[of_sender[0].0].namespace(), &targets);
            outcomes.extend(of_sender.iter().copied().zip(found));
        }
        let servers = self.members.iter().map(|member| &member.servers);
        servers
            .chain(&self.scene.servers)
            .for_each(probe::Servers::clear);
        outcomes
    }

    /// Opens a busy and an idle connection on some of the ways that are allowed.
    fn open_downloads(&self, allowed: &BTreeMap<Probe, bool>, seed: u64) -> Vec<(Probe, Download)> {
        let ways = allowed
            .iter()
            .filter(|((.., port), passes)| **passes && *port == Port::Tcp(80));
        let ways: Vec<Probe> = ways.map(|(probe, _)| *probe).collect();
        let servers = self.members.iter().map(|member| &member.servers);
        let servers: Vec<_> = servers.chain(&self.scene.servers).collect();
        let chosen = ways.sample(&mut StdRng::seed_from_u64(seed), DOWNLOADS);
        let both = chosen.flat_map(|way| [(*way, false), (*way, true)]);
        both.map(|(way @ (sender, address, _), is_idle)| {
            let from = self.members[sender].namespace();
            (
                way,
                Download::open(from, address, &servers, is_idle, self.has_lanes),
            )
        })
        .collect()
    }

    /// Those that are still allowed go on, and no others.
    fn judge_downloads(&self, downloads: &[(Probe, Download)], what: &str) {
        let expected = self.expected();
        for (_, download) in downloads {
            download.end();
        }
        interrupt::pause(QUIET).expect("no interruption");
        for (way, download) in downloads {
            let patience = if expected[way] {
                TIMEOUT
            } else {
                Duration::from_millis(1)
            };
            assert_eq!(
                download.is_complete(patience),
                expected[way],
                "{what}: the open connection {way:?} with {:?}",
                self.lists
            );
        }
    }

    /// Asks `explain` about some of the probes.
    fn explain(&mut self, what: &str) {
        let mut expected = Vec::from_iter(self.expected());
        expected.retain(|((_, _, port), _)| *port != Port::Icmp);
        for ((sender, address, port), passes) in expected.sample(&mut self.random, 8) {
            let (name, place, _) = CONTAINERS[*sender];
            let destination = format!("[{address}]:{port}");
            let is_on_red = self.on_red.values().any(|all| all.contains(address));
            let network = format!("--network={}", if is_on_red { RED } else { BLUE });
            let mut said = String::new();
            let agrees = interrupt::wait_until(TIMEOUT, || {
                said = self.scene.said(
                    place,
                    &["--format=json", "explain", &network, name, &destination],
                );
                said.contains(&format!("\"arrives\": {passes}"))
            });
            assert!(
                agrees.expect("no interruption"),
                "{what}: {name} to {destination}: {said} with {:?}",
                self.lists
            );
        }
    }
}

fn is_restart(step: &str) -> bool {
    step.contains("restart")
}

fn has_alias(number: usize) -> bool {
    CONTAINERS[number]
        .2
        .is_some_and(|service| service.ends_with(ALIAS))
}

#[test]
fn packets_and_explain_agree_with_the_model_after_every_step() {
    follow_the_model(&[]);
}

#[test]
fn policies_hold_in_lanes() {
    let world = follow_the_model(&["direct-routing"]);
    for host in world.scene.swarm.hosts() {
        let counted = overlay_tests::Counters::of(host).expect("counters");
        assert!(counted.walk("direct-received") > 0, "{counted:?}");
    }
}

fn follow_the_model(options: &[&str]) -> World {
    let seed = number("OVERLAY_SEED", 1);
    let mut world = World::new(seed, options);
    world.compare(&BTreeMap::new(), "without rules");

    for step in 1..=number("OVERLAY_POLICY_STEPS", 8) {
        let before = world.expected();
        let downloads = world.open_downloads(&before, seed + step);
        let what = downloads::during(downloads.iter().map(|(_, it)| it), || {
            let what = format!("seed {seed}, step {step} ({})", world.step());
            world.compare(&before, &what);
            what
        });
        // A container's connections end with it.
        if !is_restart(&what) {
            world.judge_downloads(&downloads, &what);
        }
        drop(downloads);
        world.explain(&what);
        world.resolve(&what);
    }
    world
}
