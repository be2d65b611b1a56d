//! Rules in `DOCKER-USER` hold for our containers as for one on a bridge, whose port Docker's rules publish.

use std::time::Instant;

use overlay_tests::{eventually, interrupt};

use super::*;

/// Longer than the agent takes to follow a change.
const FOLLOWED: Duration = Duration::from_secs(15);

/// How long a refused packet is waited for.
const QUIET: Duration = Duration::from_millis(700);

/// A container with its published port, which leads to port 80.
#[derive(Clone, Copy)]
struct Subject<'a> {
    namespace: &'a Namespace,
    port: u16,
}

struct Host<'a> {
    scene: &'a Scene,
    bridged: Container,
    /// For IPv4 and for IPv6.
    programs: [String; 2],
}

impl<'a> Host<'a> {
    /// A host with Docker's rules, in this backend of iptables.
    fn new(scene: &'a Scene, backend: &str) -> Result<Self> {
        let (host, bridged) = (
            scene.host.namespace(),
            Container::new(&scene.session, "bridged")?,
        );
        host.sysctl("net.ipv4.ip_forward", "1")?;
        host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        let inside = bridged.namespace();
        host.ip(&[
            format!(
                "link add docker0 up type veth peer eth0 netns {}",
                inside.name()
            ),
            "address add 172.17.0.1/16 dev docker0".to_owned(),
            // `REJECT` needs a route to the address that it sees.
            format!("route replace default via {}", both(&scene.outside)[0]),
            "address add fd17::1/64 dev docker0 nodad".to_owned(),
        ])?;
        inside.ip(&[
            "link set eth0 up",
            "address add 172.17.0.2/16 dev eth0",
            "address add fd17::2/64 dev eth0 nodad",
            "route add default via 172.17.0.1",
            "route add default via fd17::1",
        ])?;
        let programs = ["iptables", "ip6tables"].map(|name| format!("{name}-{backend}"));
        for (program, own) in programs.iter().zip(["172.17.0.2", "[fd17::2]"]) {
            let source = own.trim_matches(['[', ']']);
            let rules = format!(
                "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n\
                 -A FORWARD -i docker0 -j ACCEPT\n-A FORWARD -o docker0 -j ACCEPT\nCOMMIT\n\
                 *nat\n-A PREROUTING -p tcp --dport 8081 -j DNAT --to {own}:80\n\
                 -A PREROUTING -p udp --dport 8081 -j DNAT --to {own}:80\n\
                 -A POSTROUTING -s {source} -j MASQUERADE\nCOMMIT\n"
            );
            write(host, &format!("{program}-restore"), &rules)?;
        }
        let this = Self {
            scene,
            bridged,
            programs,
        };
        this.await_own_rules(4)?;
        Ok(this)
    }

    fn run(&self, family: usize, arguments: &str) -> Result<String> {
        let arguments: Vec<&str> = arguments.split_whitespace().collect();
        self.scene
            .host
            .namespace()
            .exec(&self.programs[family], &arguments)
    }

    fn await_own_rules(&self, count: usize) -> Result<()> {
        let is_so = interrupt::wait_until(FOLLOWED, || {
            let rules = [0, 1].map(|family| self.run(family, "-S FORWARD").unwrap_or_default());
            rules.concat().matches("OVERLAY").count() == count
        })?;
        ensure!(is_so, "not {count} rules of the agent");
        // Its own tables may be written later.
        self.scene.host.overlay(&["audit"]).map(drop)
    }

    fn set_rules(&self, family: usize, rules: &[&str]) {
        let client = both(&self.scene.outside)[family].to_string();
        let private = ["172.16.0.0/12", "fc00::/7"][family];
        let rules: String = rules
            .iter()
            .flat_map(|rule| ["-A DOCKER-USER ", rule, "\n"])
            .collect();
        let rules = rules.replace("CLIENT", &client).replace("PRIVATE", private);
        let rules = format!("*filter\n:DOCKER-USER - [0:0]\n{rules}COMMIT\n");
        let mut command = self
            .scene
            .host
            .namespace()
            .command(format!("{}-restore", self.programs[family]));
        overlay_tests::process::feed(command.arg("--noflush"), &rules).expect("rules");
    }

    /// The bridge's, then ours.
    fn subjects(&self) -> [Subject<'_>; 2] {
        [
            (self.bridged.namespace(), 8081),
            (self.scene.web.namespace(), 8080),
        ]
        .map(|(namespace, port)| Subject { namespace, port })
    }

    /// A connection from the outside to the published port, and one from the container to the outside.
    fn connect(
        &self,
        subject: Subject<'_>,
        family: usize,
        patience: Duration,
    ) -> [Result<Connection>; 2] {
        let (outside, client) = (
            &self.scene.outside.namespace,
            both(&self.scene.outside)[family],
        );
        let published = (both(&self.scene.own)[family], subject.port).into();
        let inbound = open(outside, published, (subject.namespace, 80), patience);
        if let Ok(pair) = &inbound {
            assert_eq!(pair.source.ip(), client);
        }
        [
            inbound,
            open(
                subject.namespace,
                (client, 443).into(),
                (outside, 443),
                patience,
            ),
        ]
    }

    /// What becomes of those, and of a large datagram for the port.
    fn outcomes(&self, subject: Subject<'_>, family: usize) -> Vec<String> {
        let outcome = |pair: Result<Connection>| match pair.and_then(|pair| exchange(&pair)) {
            Ok(()) => "served".to_owned(),
            Err(error) => error.root_cause().to_string(),
        };
        let mut outcomes = self.connect(subject, family, QUIET).map(outcome).to_vec();
        let server = subject.namespace.udp("[::]:80", QUIET).expect("a server");
        let client = self
            .scene
            .outside
            .namespace
            .udp("[::]:0", QUIET)
            .expect("a client");
        client
            .send_to(&[0; 3000], (both(&self.scene.own)[family], subject.port))
            .expect("sent");
        outcomes.push(format!("{:?}", server.recv(&mut [0; 4000]).ok()));
        outcomes
    }
}

fn open(
    from: &Namespace,
    to: SocketAddr,
    (server, port): (&Namespace, u16),
    patience: Duration,
) -> Result<Connection> {
    let listener = server.listen(("::", port))?;
    let client = from.without_lost_syn(|| from.connect(to, patience))?;
    client.set_read_timeout(Some(TIMEOUT))?;
    Ok(Connection::of(client, listener.accept()?)?)
}

/// More than fits the first window.
fn exchange(connection: &Connection) -> Result<()> {
    Ok((0..8).try_for_each(|_| connection.exchange_bytes(10_000))?)
}

const SERVED: [&str; 3] = ["served", "served", "Some(3000)"];

/// Each with whether it stops a client of TCP, the container, and a client of UDP.
const FORMS: [(&[&str], [bool; 3]); 9] = [
    (&[], [false; 3]),
    (&["-s CLIENT -j DROP"], [true; 3]),
    (
        &["-s CLIENT -m conntrack --ctstate NEW -j REJECT"],
        [true, false, true],
    ),
    (
        &["-i eth0 -p tcp --dport 80 -j REJECT --reject-with tcp-reset"],
        [true, false, false],
    ),
    (
        &["-p udp -m conntrack --ctorigdstport 8080:8081 --ctdir ORIGINAL -j DROP"],
        [false, false, true],
    ),
    (
        &["-s PRIVATE -o eth0 -p tcp --dport 443 -j REJECT"],
        [false, true, false],
    ),
    (
        &["-d CLIENT -p tcp --dport 443 -j REJECT --reject-with tcp-reset"],
        [false, true, false],
    ),
    // As ufw-docker does it.
    (
        &[
            "! -i eth0 -s PRIVATE -j RETURN",
            "-d PRIVATE -p tcp --syn -j DROP",
            "-p tcp --syn -j DROP",
        ],
        [true, false, false],
    ),
    (
        &[
            "-m conntrack --ctstate ESTABLISHED -j RETURN",
            "-i eth0 -p udp -j DROP",
        ],
        [false, false, true],
    ),
];

fn compare_forms(backend: &str, forms: &[(&[&str], [bool; 3])]) {
    let scene = Scene::new().expect("a scene");
    let host = Host::new(&scene, backend).expect("Docker's rules");
    for family in [0, 1] {
        let works = || {
            host.subjects()
                .iter()
                .all(|it| host.outcomes(*it, family) == SERVED)
        };
        eventually(FOLLOWED, "works", works);
        for (rules, stops) in forms {
            host.set_rules(family, rules);

            let [bridge, ours] = host
                .subjects()
                .map(|subject| host.outcomes(subject, family));

            assert_eq!(ours, bridge, "{rules:?} in family {family}");
            let stopped = [0, 1, 2].map(|place| ours[place] != SERVED[place]);
            assert_eq!(stopped, *stops, "{rules:?} in family {family}: {ours:?}");

            let port = SocketAddr::from((both(&scene.own)[family], 8080)).to_string();
            let client = both(&scene.outside)[family].to_string();
            let explained = scene.host.overlay(&["explain", &client, &port]);
            let explained = explained.unwrap_or_else(|error| format!("{error:#}"));
            let expected = match (backend, rules.concat().contains("--syn"), stops[0]) {
                ("nft", true, _) => "cannot tell what",
                ("nft", false, true) => "dropped by",
                _ => "iptables-legacy is not checked",
            };
            assert!(explained.contains(expected), "{rules:?}: {explained}");
        }
    }
}

#[test]
fn each_form_of_rule_does_what_it_does_for_a_bridge() {
    compare_forms("nft", &FORMS);
}

#[test]
fn rules_of_iptables_legacy_hold() {
    let scene = Session::for_test().expect("a session");
    let probe = Container::new(&scene, "probe").expect("a namespace");
    if let Err(error) = probe
        .namespace()
        .exec("ip6tables-legacy", &["-t", "nat", "-S"])
    {
        assert!(
            format!("{error:#}").contains("do you need to insmod?"),
            "{error:#}"
        );
        overlay_tests::require(false, "a kernel with iptables-legacy");
    }
    compare_forms("legacy", &FORMS[1..4]);
}

#[test]
fn a_ban_ends_open_connections_but_a_list_of_allowed_clients_does_not() {
    let scene = Scene::new().expect("a scene");
    let host = Host::new(&scene, "nft").expect("Docker's rules");
    let [_, ours] = host.subjects();
    let pairs = [0, 1]
        .into_iter()
        .flat_map(|family| host.connect(ours, family, TIMEOUT));
    let pairs: Vec<Connection> = pairs.collect::<Result<_>>().expect("connections");
    let set_rules = |rules: &[&str]| [0, 1].map(|family| host.set_rules(family, rules));

    set_rules(&["-m conntrack --ctstate ESTABLISHED -j RETURN", "-j DROP"]);
    let end = Instant::now() + Duration::from_secs(1);
    while Instant::now() < end {
        pairs
            .iter()
            .try_for_each(exchange)
            .expect("open connections go on");
        thread::sleep(Duration::from_millis(50));
    }

    set_rules(&["-s CLIENT -j DROP"]);
    thread::scope(|scope| {
        for pair in &pairs {
            scope.spawn(|| {
                let has_ended = interrupt::wait_until(FOLLOWED, || exchange(pair).is_err());
                assert!(has_ended.expect("not interrupted"), "{:?}", pair.client);
            });
        }
    });
}

#[test]
fn our_rules_return_after_a_reload_and_open_connections_go_on() {
    let mut scene = Scene::new().expect("a scene");
    let host = Host::new(&scene, "nft").expect("Docker's rules");
    let (namespace, [_, ours]) = (scene.host.namespace(), host.subjects());
    let pairs = [0, 1]
        .into_iter()
        .flat_map(|family| host.connect(ours, family, TIMEOUT));
    let pairs: Vec<Connection> = pairs.collect::<Result<_>>().expect("connections");
    let use_all = || pairs.iter().try_for_each(exchange);
    use_all().expect("before");
    let saved = host
        .programs
        .each_ref()
        .map(|program| namespace.exec(&format!("{program}-save"), &[]));

    namespace.exec(NFT, &["flush ruleset"]).expect("flushed");
    host.await_own_rules(0).expect("none without Docker's");
    for (program, rules) in host.programs.iter().zip(saved) {
        let rules = rules
            .expect("saved rules")
            .replace("-A FORWARD -i ovgw", "#")
            .replace("-A FORWARD -o ovgw", "#");
        write(namespace, &format!("{program}-restore"), &rules).expect("restored");
    }
    host.await_own_rules(4).expect("behind Docker's");
    use_all().expect("after a reload");
    scene.check().expect("everything else");

    drop(host);
    scene.host.stop_agent().expect("stopped");
    scene.host.uninstall().expect("uninstalled");
    let left = scene
        .host
        .namespace()
        .exec(NFT, &["list ruleset"])
        .expect("rules");
    assert!(
        !left.to_lowercase().contains("overlay") && !left.contains("ovgw"),
        "{left}"
    );
}

#[test]
fn a_chain_before_dockers_holds_even_if_another_firewall_accepts_the_gateway() {
    let scene = Scene::new().expect("a scene");
    let host = Host::new(&scene, "nft").expect("Docker's rules");
    let [v4, v6] = both(&scene.outside);
    let rules = format!(
        "table inet own {{
            chain strict {{ type filter hook forward priority 0; policy drop; iifname ovgw accept; oifname ovgw accept; }}
            chain bans {{ type filter hook forward priority -10; ip saddr {v4} udp dport 80 drop; ip6 saddr {v6} udp dport 80 drop; }}
        }}\n"
    );

    write(scene.host.namespace(), NFT, &rules).expect("rules");

    scene
        .host
        .overlay(&["audit"])
        .expect("rules for the gateway");
    for family in [0, 1] {
        assert_eq!(
            host.outcomes(host.subjects()[1], family),
            ["served", "served", "None"]
        );
    }
}
