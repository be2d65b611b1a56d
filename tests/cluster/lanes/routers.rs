//! Lanes behind a router that checks sources, tracks TCP strictly, and meddles.

use std::{
    fs,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use overlay_tests::{
    eventually, interrupt,
    lanes::{BUSY, await_reason, carry},
    process,
    setting::number,
    underlay::Families,
    words,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{Scene, TIMEOUT, everything, upload};

const ROUTER: &str = "192.0.2.200";

/// The packets of lanes, and not those of the gossip, whose clients have high ports.
const OF_LANES: [&str; 2] = ["tcp sport 512-1023", "tcp dport 512-1023"];

/// What the router may do to a lane at any time.
const MOODS: [&str; 6] = [
    "drop",
    "reject with tcp reset",
    "ip saddr 192.0.2.1 drop",
    "ip saddr 192.0.2.2 drop",
    "meta length gt 1000 drop",
    "numgen random mod 20 == 0 drop",
];

impl Scene {
    /// Lanes pass the chain `mood` first. `chains` are further ones.
    pub(super) fn routed(chains: &str) -> Self {
        let scene = Self::asking(Families::V4);
        let switch = scene.switch();
        switch
            .ip(&[format!("address add {ROUTER}/24 dev switch")])
            .expect("an address");
        let [from, to] = OF_LANES;
        scene.nft(&format!(
            "table ip cloud {{ chain mood {{ }}; {chains} chain group {{ type filter hook forward priority 0; policy drop;
                ip saddr != 192.0.2.0/24 drop; th dport 2377 accept; th sport 2377 accept; {from} jump mood; {to} jump mood;
                ct state invalid drop; ct state established,related accept; th dport 7946 accept; udp dport 4789 accept; }}; }}"
        ));
        for (key, value) in [
            ("ipv4.ip_forward", "1"),
            ("ipv4.conf.all.send_redirects", "0"),
            ("ipv4.conf.switch.send_redirects", "0"),
            ("netfilter.nf_conntrack_tcp_loose", "0"),
        ] {
            switch
                .sysctl(&format!("net.{key}"), value)
                .expect("a router");
        }
        for (from, to) in [(0, 1), (1, 0)] {
            let route = format!(
                "route add {} via {ROUTER}",
                scene.swarm[to].machine().address()
            );
            let host = &scene.swarm[from];
            host.namespace().ip(&[route]).expect("a route");
            eventually(TIMEOUT, "the agent knows the router", || {
                host.output(&["explain", ["on-a", "on-b"][from], ["on-a", "on-b"][to]])
                    .is_ok_and(|it| it.contains(ROUTER))
            });
        }
        scene
    }

    pub(super) fn nft(&self, script: &str) {
        self.switch().exec("nft", &[script]).expect("rules");
    }

    fn forget(&self) {
        self.switch()
            .exec("conntrack", &["--flush"])
            .expect("an empty table");
    }

    /// The lanes that the router takes for open.
    pub(super) fn tracked(&self) -> usize {
        let listing = self.switch().exec(
            "conntrack",
            &words("--dump -p tcp --dport 7946 --state ESTABLISHED"),
        );
        let is_lane = |line: &&str| {
            let port = line
                .split_whitespace()
                .find_map(|it| it.strip_prefix("sport=")?.parse::<u16>().ok());
            port.is_some_and(|it| it < 1024)
        };
        listing.expect("a listing").lines().filter(is_lane).count()
    }

    /// Ends the pauses, which would keep further connections from lanes.
    fn forgive(&self) {
        for host in self.swarm.hosts() {
            let generations = fs::read_dir(host.run_dir().join("bpf"))
                .expect("pins")
                .flatten();
            let maps = generations.map(|it| it.path().join("maps/LANE_PEER"));
            for map in maps.filter(|it| it.exists()) {
                let mut update = Command::new("bpftool");
                update
                    .args(words("map update pinned"))
                    .arg(map)
                    .args(words("key 1 0 0 0 value"));
                process::run(update.args(["0"; 72])).expect("no history");
            }
        }
    }

    /// The retransmission timeouts of both containers.
    fn timeouts(&self) -> u64 {
        (0..2)
            .map(|it| {
                self.member(it)
                    .tcp_counter("TCPTimeouts")
                    .expect("a counter")
            })
            .sum()
    }
}

fn in_chain(hook: &str, rule: &str) -> String {
    format!("chain more {{ type {hook}; {rule}; }};")
}

#[test]
fn lanes_pass_nat_and_changed_options() {
    let before_tracking = "filter hook prerouting priority raw";
    for chain in [
        in_chain(
            "nat hook postrouting priority 100",
            "tcp dport 7946 snat to ip saddr : 2000-3000",
        ),
        in_chain(
            before_tracking,
            "tcp flags syn tcp option maxseg size set 1200; tcp flags syn reset tcp option timestamp",
        ),
    ] {
        let scene = Scene::routed(&chain);
        let connection = scene.connect(0);

        scene.await_lane(&connection);

        assert!(
            scene.share(|| everything(&connection).expect(&chain)) > 50,
            "{chain}"
        );
        scene.assert_no_bad_checksum();
    }
}

#[test]
fn a_path_that_refuses_lanes_is_asked_ever_more_rarely() {
    let before_tracking = "filter hook prerouting priority raw";
    for chain in [
        in_chain(before_tracking, "tcp sport 512-1023 drop"),
        in_chain(before_tracking, "tcp sport 512-1023 reject with tcp reset"),
        in_chain(
            before_tracking,
            "tcp sport 512-1023 tcp flags syn reset tcp option window",
        ),
        in_chain(
            before_tracking,
            "tcp sport 512-1023 tcp flags syn tcp sequence set 7",
        ),
    ] {
        let scene = Scene::routed(&chain);

        let share = scene.share(|| (0..12).for_each(|_| upload(&scene.connect(0))));

        assert_eq!(
            [share, scene.count("opened"), scene.count("stalls")],
            [0; 3],
            "{chain}"
        );
        await_reason(&scene.swarm[0], "b", "offers get no answer");
        let findings = scene.swarm[0].findings(&[]).expect("checks").concat();
        assert!(
            findings.contains("VXLAN is used to b in blue"),
            "{findings}"
        );
    }
}

#[test]
fn a_connection_outlasts_whatever_a_router_does_to_its_lane() {
    let scene = Scene::routed("");
    let rules = MOODS.map(|mood| format!("add rule ip cloud mood {mood}"));
    let mut events: Vec<Box<dyn Fn()>> = vec![Box::new(|| scene.forget())];
    events.extend(
        rules
            .iter()
            .take(5)
            .map(|rule| Box::new(|| scene.nft(rule)) as _),
    );
    events.push(Box::new(|| {
        let narrow = (1..=2).map(|host| format!("route add 192.0.2.{host} dev switch mtu 1300"));
        scene
            .switch()
            .ip(&narrow.collect::<Vec<_>>())
            .expect("routes");
    }));

    for (number, event) in events.iter().enumerate() {
        scene.nft("flush chain ip cloud mood");
        scene.forgive();
        let connection = scene.connect(number % 2);
        scene.await_lane(&connection);
        let (before, opened) = (scene.timeouts(), scene.count("opened") / 2);

        carry(&connection.client, &connection.server, 4 * BUSY, event).expect("an upload");

        // Each lane costs one at most, and the connection may get new ones. A busy machine may add another.
        let (timeouts, lanes) = (
            scene.timeouts() - before,
            scene.count("opened").div_ceil(2) - opened,
        );
        assert!(
            timeouts <= lanes + 2,
            "event {number}: {timeouts} timeouts with {lanes} further lanes"
        );
        everything(&connection).expect("all data");
    }
}

#[test]
fn a_path_that_always_breaks_lanes_is_paused() {
    let scene = Scene::routed("");
    scene
        .switch()
        .sysctl("net.netfilter.nf_conntrack_acct", "1")
        .expect("counters");
    scene.nft("add rule ip cloud mood ct bytes > 1000000 drop");
    let connection = scene.connect(0);

    eventually(TIMEOUT, "the pause begins", || {
        upload(&connection);
        scene.count("pause_s") > 0
    });

    let stalls = scene.count("stalls");
    // Each 256 MiB of sequence numbers make up for one.
    assert!((3..=4).contains(&stalls), "{stalls}");
    assert_eq!(
        scene.share(|| everything(&scene.connect(0)).expect("all data")),
        0
    );
    assert!(scene.output("status").contains("paused for"));
    assert!(
        scene
            .output("explain on-a on-b:80")
            .contains("have stalled")
    );
    let findings = scene.swarm[0].findings(&[]).expect("checks").concat();
    assert!(findings.contains("have stalled"), "{findings}");
}

#[test]
fn lanes_need_no_agent_and_leave_nothing_at_the_router() {
    let mut scene = Scene::routed("");
    for place in 0..2 {
        scene.swarm.host_mut(place).kill_agent().expect("killed");
    }
    let [ended, idle] = [0, 1].map(|family| scene.connect(family));
    eventually(TIMEOUT, "both have a lane", || {
        upload(&ended);
        upload(&idle);
        scene.tracked() == 2
    });

    drop(ended);
    eventually(TIMEOUT, "the ended one is reset", || scene.tracked() == 1);
    scene.swarm.host_mut(0).start_agent().expect("started");
    eventually(TIMEOUT, "the idle one is reset", || scene.tracked() == 0);

    everything(&idle).expect("all data");
}

/// `OVERLAY_LANE_SECONDS` sets its length.
#[test]
#[expect(clippy::print_stdout, reason = "a long run says how much it tried")]
fn random_disturbance_spoils_and_hangs_no_connection() {
    let scene = &Scene::routed("");
    let mut random = StdRng::seed_from_u64(number("OVERLAY_SEED", 1));
    let end = Instant::now() + Duration::from_secs(number("OVERLAY_LANE_SECONDS", 15));
    let is_over = &AtomicBool::new(false);
    let client = move |family| {
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) {
            everything(&scene.connect(family))
                .inspect_err(|_| is_over.store(true, Ordering::Relaxed))?;
            count += 1;
        }
        anyhow::Ok(count)
    };

    let mut connections = 0;
    let share = scene.share(|| {
        thread::scope(|scope| {
            let clients = [0, 1, 0].map(|family| scope.spawn(move || client(family)));
            while Instant::now() < end && !is_over.load(Ordering::Relaxed) {
                let mood = MOODS.choose(&mut random).expect("a mood");
                for script in [
                    &format!("add rule ip cloud mood {mood}"),
                    "flush chain ip cloud mood",
                ] {
                    scene.nft(script);
                    let pause = Duration::from_millis(random.random_range(50..900));
                    is_over.fetch_or(interrupt::pause(pause).is_err(), Ordering::Relaxed);
                }
                if random.random_ratio(1, 3) {
                    scene.forget();
                }
                scene.forgive();
            }
            is_over.store(true, Ordering::Relaxed);
            connections = clients
                .into_iter()
                .map(|it| it.join().expect("no panic").expect("all data"))
                .sum();
        });
    });

    assert!(share > 0 && connections > 0);
    scene.assert_no_bad_checksum();
    println!(
        "{connections} connections, {share} % of their packets in lanes, {} timeouts",
        scene.timeouts()
    );
}
