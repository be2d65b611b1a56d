//! Combinations of the rules that administrators write, which come and go under traffic.

use std::{collections::BTreeSet, sync::mpsc, thread};

use overlay_tests::setting;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use socket2::SockRef;

use super::*;

/// Each rule has its table and chain first. A rule with `EACH` is written for each published port.
const RECIPES: &[&[&str]] = &[
    &["raw PREROUTING -s CLIENT -j DROP"],
    &["raw PREROUTING -s CLIENT -p udp --dport EACH -j DROP"],
    &["mangle PREROUTING -s CLIENT -p tcp --syn -j DROP"],
    &["mangle FORWARD -s CLIENT -p udp --dport 80 -j DROP"],
    &["mangle POSTROUTING -d CLIENT -p udp -j DROP"],
    &["filter FORWARD -s CLIENT -p tcp --dport 9000:9002 -j DROP"],
    &["filter DOCKER-USER -s STRANGER -j DROP"],
    &["filter DOCKER-USER -s CLIENT -p tcp --dport 80 -j REJECT --reject-with tcp-reset"],
    &["filter DOCKER-USER -d CLIENT -p udp --sport 80 -j REJECT"],
    &["filter DOCKER-USER -s CLIENT -p udp -m conntrack --ctorigdstport EACH -j DROP"],
    &["filter DOCKER-USER -s PRIVATE -p tcp --dport 4430:4439 -j REJECT --reject-with tcp-reset"],
    // As ufw-docker does it.
    &[
        "filter DOCKER-USER -s PRIVATE -j RETURN",
        "filter DOCKER-USER -d PRIVATE -m conntrack --ctstate NEW -j DROP",
    ],
    &[
        "filter DOCKER-USER -m conntrack --ctstate ESTABLISHED,RELATED -j RETURN",
        "filter DOCKER-USER -s CLIENT -j RETURN",
        "filter DOCKER-USER -j DROP",
    ],
    &[
        "filter DOCKER-USER -s GREEDY -p tcp --syn -m conntrack --ctorigdstport EACH -m connlimit --connlimit-above 2 -j DROP",
    ],
    &[
        "mangle FORWARD -s GREEDY -p tcp --syn -m conntrack --ctorigdstport EACH -m limit --limit 1/hour --limit-burst 1 -j ACCEPT",
        "mangle FORWARD -s GREEDY -p tcp --syn -j DROP",
    ],
    &[
        "mangle PREROUTING -p tcp -m conntrack --ctstate INVALID -j DROP",
        "mangle PREROUTING ! -i eth0 -p tcp ! --syn -m conntrack --ctstate NEW -j DROP",
    ],
    &["mangle FORWARD -p tcp --tcp-flags SYN,RST SYN -j TCPMSS --set-mss 1200"],
    // As Tailscale does it.
    &[
        "filter FORWARD -i vmbr0 -j MARK --set-xmark 0x40000/0xff0000",
        "filter FORWARD -m mark --mark 0x40000/0xff0000 -j ACCEPT",
    ],
    &[
        "mangle PREROUTING -s CLIENT -p udp -j MARK --set-xmark 0x100/0x100",
        "filter DOCKER-USER -m mark --mark 0x100/0x100 -j DROP",
    ],
    // The mark 2 selects the second uplink.
    &[
        "mangle PREROUTING -i wan1 -p tcp -m conntrack --ctstate NEW -j CONNMARK --set-mark 2",
        "mangle PREROUTING ! -i wan1 -m connmark --mark 2 -j CONNMARK --restore-mark",
    ],
    &["mangle PREROUTING -p udp --dport 4430:4439 -j MARK --set-mark 2"],
    &["filter OUTPUT ! -o eth0 -m conntrack --ctstate NEW -j DROP"],
    &["filter INPUT ! -i eth0 -m conntrack --ctstate NEW -j DROP"],
];

/// The numbers of clients. No rule is meant for the open connections of the last.
const CLIENT: u8 = 2;
const GREEDY: u8 = 3;
const FRIEND: u8 = 9;

/// The commands that insert or delete these rules.
fn commands(scene: &Scene, family: Family, verb: &str, rules: &[&str]) -> Vec<String> {
    let of_rule = |rule: &&str| {
        let mut rule = rule
            .replacen(' ', &format!(" {verb} "), 1)
            .replace("PRIVATE", family.either("172.16.0.0/12", "fc00::/7"));
        for (name, number) in [("CLIENT", CLIENT), ("GREEDY", GREEDY), ("STRANGER", 77)] {
            rule = rule.replace(name, &family.client(number).to_string());
        }
        let each = scene
            .subjects
            .iter()
            .map(|it| rule.replace("EACH", &it.published.to_string()));
        each.collect::<BTreeSet<_>>()
    };
    rules.iter().rev().flat_map(of_rule).collect()
}

/// What becomes of a subject's traffic. `open` has the connections of the last step, and gets those of this one.
fn observe(
    scene: &Scene,
    (family, subject): (Family, usize),
    open: &mut [Option<Connection>; 2],
) -> Vec<String> {
    let mut seen = Vec::new();
    let mut note = |what, outcome: io::Result<String>| {
        seen.push(format!("{what}: {:?}", outcome.map_err(|it| it.kind())));
    };
    let client = family.client(CLIENT);
    let greedy = (0..3).map_while(|_| {
        scene
            .connect(subject, family.client(GREEDY), family.host(0))
            .ok()
    });
    note(
        "connections at once",
        Ok(greedy.collect::<Vec<_>>().len().to_string()),
    );
    note(
        "second uplink",
        scene
            .connect(subject, client, family.host(1))
            .map(|_| String::new()),
    );
    // The other node's way out is not this host's affair.
    let outbound = (subject != REMOTE).then(|| scene.outbound(subject, client));
    for (way, open) in [scene.inbound(subject, client, family.host(0))]
        .into_iter()
        .chain(outbound)
        .zip(open)
    {
        if let Some(pair) = open.take() {
            note("open", exchange(&pair).map(|()| String::new()));
        }
        let described = way.connect().and_then(|pair| {
            let Connection { client, server, .. } = &*open.insert(pair);
            // Without a rule that clamps them, ours are the even sizes, and the bridge's the largest.
            let even = if client.peer_addr()?.is_ipv4() {
                1387
            } else {
                1358
            };
            let sizes = [
                SockRef::from(client).tcp_mss()?.min(even),
                SockRef::from(server).tcp_mss()?.min(even),
            ];
            Ok(format!("{} {sizes:?}", server.peer_addr()?.ip()))
        });
        note("TCP", described);
        note("UDP", way.ask([3000; 2]).map(|sender| sender.to_string()));
    }
    seen
}

fn compare(scene: &Scene) {
    let origin = setting::number("OVERLAY_SEED", 1);
    let mut random = StdRng::seed_from_u64(origin);
    let mut open: Vec<[Option<Connection>; 2]> =
        Scene::ways(BRIDGED).map(|_| [None, None]).collect();
    let (mut rules, mut outcomes) = (Vec::new(), BTreeSet::new());
    for step in 0..setting::number("OVERLAY_COMBINATIONS", 8) {
        let mut chosen: Vec<&[&str]> = RECIPES
            .iter()
            .copied()
            .filter(|_| random.random_ratio(1, 5))
            .collect();
        chosen.sort_by_cached_key(|_| random.random::<u32>());
        let former = std::mem::replace(&mut rules, chosen.concat());
        let is_bridge_filtered = u8::from(random.random::<bool>());
        for family in FAMILIES {
            let change = [
                commands(scene, family, "-D", &former),
                commands(scene, family, "-I", &rules),
            ];
            restore(scene.host(), family, &change.concat()).expect("rules");
            filter_bridges(scene, family, is_bridge_filtered);
        }

        let seen: Vec<Vec<String>> = thread::scope(|scope| {
            let ways = Scene::ways(BRIDGED).zip(&mut open);
            let threads: Vec<_> = ways
                .map(|(way, open)| scope.spawn(move || observe(scene, way, open)))
                .collect();
            threads
                .into_iter()
                .map(|it| it.join().expect("no panic"))
                .collect()
        });

        for (family, seen) in FAMILIES.iter().zip(seen.chunks(REMOTE + 1)) {
            for (ours, bridged) in [
                (SINGLE, BRIDGED),
                (LOCAL, BRIDGED_MESH),
                (REMOTE, BRIDGED_MESH),
            ] {
                assert_eq!(
                    seen[ours],
                    seen[bridged][..seen[ours].len()],
                    "seed {origin}, step {step}, subject {ours}, br_netfilter {is_bridge_filtered}, {} {rules:#?}",
                    family.iptables
                );
            }
        }
        outcomes.extend(seen.concat());
    }
    for start in ["TCP: Ok", "TCP: Err", "UDP: Ok", "UDP: Err", "open: Ok"] {
        assert!(
            outcomes.iter().any(|it| it.starts_with(start)),
            "{outcomes:?}"
        );
    }
}

#[test]
fn combined_rules_do_what_they_do_for_a_bridge() {
    let scene = Scene::new("").expect("a scene");
    let friends = Scene::ways(SINGLE)
        .map(|(family, subject)| scene.connect(subject, family.client(FRIEND), family.host(0)));
    let friends: Vec<Connection> = friends.collect::<io::Result<_>>().expect("connections");

    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_millis(10))
                == Err(mpsc::RecvTimeoutError::Timeout)
            {
                friends
                    .iter()
                    .try_for_each(exchange)
                    .expect("connections that no rule is meant for");
            }
        });
        compare(&scene);
    });
}
