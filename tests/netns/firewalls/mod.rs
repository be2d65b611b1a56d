//! Hosts with firewalls of others, whose rules are here as these programs write them. None of them stops anything of ours.

mod closed;
mod docker_user;
mod generated;

use std::{net::SocketAddr, thread, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_tests::{
    Container, Host, Machine, Namespace, Session, Underlay, Wiring,
    cluster::{self, BLUE, Guest},
    names::query_at,
    process,
    reach::in_parts,
    traffic::{Connection, Order, Ping, UdpServer, sockets::TIMEOUT},
};

use crate::scene::{answers, both, exchange_all, exchange_messages};

/// Programs that take rules from their standard input.
const IPTABLES: &str = "iptables-restore";
const IP6TABLES: &str = "ip6tables-restore";
const NFT: &str = "nft";

/// Where containers ask for names.
const DNS: [&str; 2] = ["169.254.53.53:53", "[fd6f:7665:726c:53::53]:53"];

/// Two hosts with containers, the first of which has the firewalls, and a machine outside of the cluster.
struct Scene {
    host: Host,
    own: Machine,
    outside: Machine,
    web: Container,
    near: Guest,
    far: Guest,
    other: Host,
    underlay: Underlay,
    session: Session,
}

impl Scene {
    fn new() -> Result<Self> {
        let (session, underlay) = Underlay::for_test(&["a", "b", "x"], Wiring::dual())?;
        let [a, b, outside] = underlay.machines() else {
            bail!("three machines");
        };
        let config = cluster::config(&underlay.machines()[..2]);
        let host = Host::for_test(&session, a, &config)?;
        let other = Host::for_test(&session, b, &config)?;
        let web = Container::new(&session, "web")?;
        web.attach(
            &host,
            BLUE,
            &["--publish", "8080:80", "--publish", "8080:80/udp"],
        )?;
        Ok(Self {
            near: Guest::new(&session, &host, "near")?,
            far: Guest::new(&session, &other, "far")?,
            web,
            own: a.clone(),
            outside: outside.clone(),
            host,
            other,
            underlay,
            session,
        })
    }

    /// Everything that a firewall of the host could stop.
    fn check(&self) -> Result<()> {
        let near = self.near.namespace();
        for server in DNS {
            let server: SocketAddr = server.parse()?;
            for is_tcp in [false, true] {
                let asked = query_at(near, server, "web", is_tcp);
                let (answer, _) = asked.with_context(|| format!("names by {server}, {is_tcp}"))?;
                ensure!(
                    answer.get(6..8) == Some(&[0, 1]),
                    "no answer by {server}: {answer:?}"
                );
            }
        }
        let local = ["127.0.0.1".parse()?];
        for (from, addresses) in [
            (&self.outside.namespace, &both(&self.own)[..]),
            (near, &both(&self.own)),
            (self.host.namespace(), &local),
        ] {
            for address in addresses {
                let listener = self.web.namespace().listen("[::]:80")?;
                let asked = Connection::open(from, (*address, 8080), &listener)
                    .and_then(|it| it.exchange());
                asked.with_context(|| format!("port 8080 of {address} from {}", from.name()))?;
            }
        }
        let _server = UdpServer::start(self.web.namespace(), 80, "web")?;
        for (client, address) in both(&self.outside).into_iter().zip(both(&self.own)) {
            let to = (address, 8080).into();
            let is_answered = in_parts(&self.outside.namespace, client, to, Order::Reversed)?;
            ensure!(is_answered, "fragments for {to}, the last one first");
        }
        for address in both(&self.outside) {
            answers(Ping::new(near, address)).context("the way out")?;
            exchange_messages(near, &self.outside.namespace, address).context("the way out")?;
        }
        exchange_all(&self.near, &self.far).context("another node")?;
        exchange_all(&self.far, &self.near).context("from another node")?;
        let doctor = self.host.overlay(&["doctor"])?;
        let mut complaints = doctor.lines().filter(|line| line.starts_with(['!', '✗']));
        let about_rules =
            complaints.find(|line| line.contains("firewall") || line.contains("way out"));
        ensure!(about_rules.is_none(), "a false alarm: {about_rules:?}");
        Ok(())
    }

    /// Removes the tables of others, not ours.
    fn remove_rules(&self) -> Result<()> {
        let tables = self.host.namespace().exec(NFT, &["list", "tables"])?;
        for table in tables.lines().filter(|table| !table.ends_with(" overlay")) {
            let command = format!("delete {table}");
            self.host.namespace().exec(NFT, &[&command])?;
        }
        Ok(())
    }
}

/// Writes rules with a program that reads them from its standard input.
fn write(namespace: &Namespace, program: &str, rules: &str) -> Result<()> {
    let mut command = namespace.command(program);
    if program == NFT {
        command.args(["-f", "-"]);
    }
    process::feed(&mut command, rules).map(drop)
}

#[test]
fn no_firewall_of_others_stops_anything() {
    let scene = Scene::new().expect("a scene");
    scene.check().expect("without a firewall");
    // Tailscale sets this beside its rules.
    let host = scene.host.namespace();
    host.sysctl("net.ipv4.conf.all.src_valid_mark", "1")
        .expect("set");

    let firewalls: [(&str, &[(&str, &str)]); 8] = [
        (
            "ufw",
            &[
                (IPTABLES, include_str!("ufw.rules")),
                (IP6TABLES, include_str!("ufw6.rules")),
            ],
        ),
        ("firewalld", &[(NFT, include_str!("firewalld.nft"))]),
        (
            "firewalld by iptables",
            &[
                (IPTABLES, include_str!("firewalld.rules")),
                (IP6TABLES, include_str!("firewalld6.rules")),
            ],
        ),
        (
            "Docker",
            &[
                (IPTABLES, include_str!("docker.rules")),
                (IP6TABLES, include_str!("docker6.rules")),
            ],
        ),
        (
            "Tailscale",
            &[
                (IPTABLES, include_str!("tailscale.rules")),
                (IP6TABLES, include_str!("tailscale6.rules")),
            ],
        ),
        ("Tailscale by nft", &[(NFT, include_str!("tailscale.nft"))]),
        (
            "kube-proxy",
            &[
                (IPTABLES, include_str!("kube-proxy.rules")),
                (IP6TABLES, include_str!("kube-proxy6.rules")),
            ],
        ),
        (
            "kube-proxy by nft",
            &[(NFT, include_str!("kube-proxy.nft"))],
        ),
    ];
    for (name, rules) in firewalls {
        for (program, text) in rules {
            let written = write(scene.host.namespace(), program, text);
            written.unwrap_or_else(|error| panic!("{name}: {error:#}"));
        }
        scene
            .host
            .overlay(&["audit"])
            .expect("rules for the gateway");
        let checked = scene.check();
        checked.unwrap_or_else(|error| panic!("{name}: {error:#}"));
        scene.remove_rules().expect("removed");
    }
}

#[test]
fn the_doctor_names_the_rule_that_stops_something() {
    let scene = Scene::new().expect("a scene");
    for (rule, expected) in [
        (
            "input iifname ovgw drop",
            ["published ports at 127.0.0.1", "iifname \"ovgw\" drop"],
        ),
        (
            "forward tcp dport 443 reject",
            ["no outside access", "tcp dport 443 reject"],
        ),
        (
            "input udp dport 4789 drop",
            ["other nodes is lost", "udp dport 4789 drop"],
        ),
    ] {
        let (hook, rule) = rule.split_once(' ').expect("a hook");
        let table = format!(
            "table inet theirs {{ chain strict {{ type filter hook {hook} priority 0; {rule}; }}; }}\n"
        );
        write(scene.host.namespace(), NFT, &table).expect("written");

        let said = scene.host.output(&["doctor"]).expect("a diagnosis");

        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        for words in expected
            .iter()
            .chain(&["chain strict", "table inet theirs"])
        {
            assert!(said.contains(words), "{rule}: {said}");
        }
        scene.remove_rules().expect("removed");
    }
}

#[test]
fn the_doctor_names_rules_that_never_see_a_container() {
    let scene = Scene::new().expect("a scene");
    let host = scene.host.namespace();
    let ban = "*filter\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n-A FORWARD -s 198.51.100.8 -j DROP\n\
               -A DOCKER-USER -i docker0 -j DROP\nCOMMIT\n";
    write(host, IPTABLES, ban).expect("a ban");
    scene
        .host
        .overlay(&["audit"])
        .expect("rules for the gateway");
    let source = scene.near.v4();
    host.ip(&[format!("rule add from {source} priority 700 lookup 51820")])
        .expect("a routing rule");

    let said = scene.host.output(&["doctor"]).expect("a diagnosis");

    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    for words in [
        "`-i docker0 -j DROP`",
        "`ip saddr 198.51.100.8 drop`",
        "move them to DOCKER-USER",
        &format!("`ip rule` 700 from {source}/32"),
    ] {
        assert!(said.contains(words), "{said}");
    }
}
