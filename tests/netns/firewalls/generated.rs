//! `doctor` beside real connections, under generated rulesets of nftables.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_tests::setting;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::*;

/// How long a connection is waited for where a loss would not fail the test.
const QUIET: Duration = Duration::from_millis(250);

const HOOKS: [&str; 8] = [
    "forward priority filter",
    "forward priority filter",
    "forward priority -10",
    "forward priority 10",
    "prerouting priority raw",
    "prerouting priority filter",
    "postrouting priority filter",
    "input priority filter",
];

/// `ONE` is one of the two machines outside the host, and `BOTH` their subnet.
const OBJECTS: &str = "
    set strangers { type ipv4_addr; elements = { 198.51.100.7 }; }
    set neighbours { type ipv4_addr; flags interval; elements = { BOTH }; }
    set everybody { type ipv4_addr; flags interval; elements = { 0.0.0.0/0 }; }
    set web { type inet_service; elements = { 80, 443, 8080 }; }
    set pairs { type ifname . inet_service; elements = { \"eth0\" . 80, \"ovgw\" . 443 }; }
    map ports { type inet_service : verdict; elements = { 80 : accept, 443 : drop }; }
    map interfaces { type ifname : verdict; elements = { \"ovgw\" : accept, \"eth0\" : accept }; }
    chain refuse { counter drop; }
    chain admit { tcp dport { 80, 443 } accept; }";

/// Conditions that `doctor` knows.
const PLAIN: [&str; 20] = [
    "iifname ovgw",
    "oifname ovgw",
    "iifname eth0",
    "iifname != eth0",
    "iifname \"docker*\"",
    "oifname != ovgw",
    "tcp dport 80",
    "tcp dport 443",
    "tcp dport { 22, 25 }",
    "tcp dport != 22",
    "udp dport != 53",
    "meta l4proto tcp",
    "meta nfproto ipv6",
    "ip saddr 198.51.100.7",
    "ip saddr ONE",
    "ip daddr ONE",
    "ip saddr != 10.0.0.0/8",
    "ct state new",
    "ct state invalid",
    "ct status dnat",
];

const INTRICATE: [&str; 16] = [
    "ip saddr @strangers",
    "ip saddr != @strangers",
    "ip saddr @neighbours",
    "ip daddr @neighbours",
    "ip saddr @everybody",
    "tcp dport @web",
    "iifname . tcp dport @pairs",
    "meta l4proto . th dport { tcp . 80, tcp . 443 }",
    "ip protocol . iifname { udp . \"eth0\" }",
    "meta mark 0x7000",
    "meta mark & 0xf000 != 0x7000",
    "ct mark 0x7000",
    "meta l4proto tcp ct original proto-dst 8080",
    "tcp flags & (syn | ack) == syn",
    "tcp dport < 1024",
    "limit rate 1000/second",
];

const MAPS: [&str; 5] = [
    "tcp dport vmap @ports",
    "iifname vmap @interfaces",
    "ct state vmap { established : accept, invalid : drop }",
    "iifname vmap { \"ovgw\" : accept, \"eth0\" : jump admit }",
    "iifname . meta l4proto vmap { \"eth0\" . tcp : drop }",
];

const VERDICTS: [&str; 8] = [
    "accept",
    "accept",
    "accept",
    "drop",
    "reject",
    "return",
    "jump refuse",
    "goto admit",
];

const MARKS: [&str; 3] = [
    "",
    "iifname ovgw meta mark set 0x7000;",
    "iifname eth0 ct mark set 0x7000;",
];

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Said {
    Nothing,
    CannotTell,
    Warning,
    Failure,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Seen {
    Working,
    /// One machine is shut out, and the other is not.
    Ban,
    Outage,
}

fn ruleset(random: &mut StdRng) -> String {
    let pick = |random: &mut StdRng, all: &[&'static str]| *all.choose(random).expect("a choice");
    let mut rules = Vec::from_iter(
        random
            .random_ratio(4, 5)
            .then(|| "ct state established,related accept".to_owned()),
    );
    for _ in 0..random.random_range(1..=4) {
        let mut words = vec![pick(random, &PLAIN)];
        match random.random_range(0..8) {
            0 => words = vec![pick(random, &MAPS)],
            1 | 2 => words = vec![pick(random, &INTRICATE)],
            3 => words = vec![pick(random, &PLAIN[..6]), pick(random, &INTRICATE)],
            4 => words = vec![pick(random, &PLAIN[..6]), pick(random, &PLAIN[6..])],
            _ => {}
        }
        if !words[0].contains("vmap") {
            words.push(pick(random, &VERDICTS));
        }
        rules.push(words.join(" "));
    }
    let (hook, marks) = (pick(random, &HOOKS), pick(random, &MARKS));
    let policy = if hook.starts_with("forward") && random.random() {
        "drop"
    } else {
        "accept"
    };
    let mut rules = rules.join("; ");
    // The kernel refuses `reject` at this hook.
    if hook.starts_with("postrouting") {
        rules = rules.replace("reject", "drop");
    }
    // Without these, hosts forget each other's MAC addresses, and later rulesets fail for that.
    let neighbours = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept";
    format!(
        "table inet own {{{OBJECTS}
    chain marks {{ type filter hook prerouting priority mangle; {marks} }}
    chain main {{ type filter hook {hook}; policy {policy}; {neighbours}; {rules}; }}\n}}\n"
    )
}

impl Scene {
    fn verdict(&self) -> (Said, Vec<String>) {
        let mut findings = self.host.findings(&[]).expect("a diagnosis");
        findings.retain(|it| it.contains(r#""name":"firewall""#));
        let said = findings.iter().map(|finding| match finding {
            _ if finding.contains(r#""verdict":"fail""#) => Said::Failure,
            _ if finding.contains("cannot tell") => {
                assert!(
                    finding.contains("nft monitor trace") && !finding.contains("run `"),
                    "{finding}"
                );
                Said::CannotTell
            }
            _ => Said::Warning,
        });
        (said.max().unwrap_or(Said::Nothing), findings)
    }

    /// Tries egress and the published port with both machines and in both families, and the port at 127.0.0.1.
    fn traffic(&self, machines: &[(&Namespace, [IpAddr; 2]); 2], patience: Duration) -> Seen {
        let mut kinds: Vec<Vec<(&Namespace, SocketAddr)>> = Vec::new();
        for (family, own) in both(&self.own).into_iter().enumerate() {
            kinds.push(
                machines
                    .iter()
                    .map(|(_, addresses)| (self.near.namespace(), (addresses[family], 443).into()))
                    .collect(),
            );
            kinds.push(
                machines
                    .iter()
                    .map(|(machine, _)| (*machine, (own, 8080).into()))
                    .collect(),
            );
        }
        kinds.push(vec![(self.host.namespace(), ([127, 0, 0, 1], 8080).into())]);
        let _servers = [
            (self.web.namespace(), 80),
            (machines[0].0, 443),
            (machines[1].0, 443),
        ]
        .map(|(namespace, port)| namespace.listen(("::", port)).expect("a server"));
        thread::scope(|scope| {
            let start = |&(from, to): &(_, SocketAddr)| {
                scope.spawn(move || Namespace::connect(from, to, patience).is_ok())
            };
            let attempts: Vec<Vec<_>> = kinds
                .iter()
                .map(|kind| kind.iter().map(start).collect())
                .collect();
            let seen = attempts.into_iter().map(|kind| {
                let passed: Vec<bool> = kind
                    .into_iter()
                    .map(|it| it.join().expect("an attempt"))
                    .collect();
                match (passed.contains(&true), passed.contains(&false)) {
                    (true, false) => Seen::Working,
                    (true, true) => Seen::Ban,
                    (false, _) => Seen::Outage,
                }
            });
            seen.max().expect("attempts")
        })
    }
}

#[test]
#[expect(clippy::print_stdout, reason = "notes are for a terminal")]
fn the_doctor_is_never_green_in_an_outage_and_never_fails_a_working_host() {
    let scene = Scene::new().expect("a scene");
    let machines = [
        (&scene.outside.namespace, both(&scene.outside)),
        (scene.other.namespace(), both(&scene.underlay.machines()[1])),
    ];
    assert_eq!(scene.traffic(&machines, TIMEOUT), Seen::Working);
    let mut random = StdRng::seed_from_u64(setting::number("OVERLAY_SEED", 1));
    let mut counts = BTreeMap::<_, u32>::new();

    for _ in 0..setting::number("OVERLAY_COMBINATIONS", 100) {
        let rules = ruleset(&mut random)
            .replace("ONE", &machines[0].1[0].to_string())
            .replace("BOTH", "192.0.2.0/24");
        write(scene.host.namespace(), NFT, &rules).expect(&rules);

        let (said, findings) = scene.verdict();

        let seen = scene.traffic(
            &machines,
            if said == Said::Nothing {
                TIMEOUT
            } else {
                QUIET
            },
        );
        let is_wrong = matches!(
            (said, seen),
            (Said::Nothing, Seen::Outage) | (Said::Failure, Seen::Working)
        );
        assert!(
            !is_wrong,
            "{seen:?}, but doctor says {findings:#?} about\n{rules}"
        );
        *counts.entry((seen, said)).or_default() += 1;
        scene
            .host
            .namespace()
            .exec(NFT, &["delete table inet own"])
            .expect("removed");
    }

    println!("note: real connections, and the verdicts of doctor: {counts:?}");
    for expected in [
        (Seen::Working, Said::Nothing),
        (Seen::Outage, Said::Failure),
        (Seen::Outage, Said::CannotTell),
    ] {
        assert!(counts.contains_key(&expected), "{counts:?}");
    }
}
