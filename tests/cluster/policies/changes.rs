//! Rules that change while connections are open, and rules that are wrong.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, TcpStream},
};

use overlay_tests::{Namespace, words};

use super::{
    BLUE, Member, Scene, TIMEOUT, expect,
    probe::{self, Outcome, Port},
};

/// Both ends of a connection to port 80 of a container.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(from: &Namespace, to: (IpAddr, u16), server: &Member) -> Self {
        expect(from, to.0, Port::Tcp(to.1), Outcome::Open);
        let [client, server] = probe::connect(from, to, &[&server.servers]);
        Self { client, server }
    }

    /// The server speaks first.
    fn talk(&self) -> io::Result<()> {
        for (mut from, mut to) in [(&self.server, &self.client), (&self.client, &self.server)] {
            from.write_all(b"x")?;
            to.set_read_timeout(Some(TIMEOUT))?;
            to.read_exact(&mut [0])?;
        }
        Ok(())
    }

    /// The server is told, and the client gets nothing.
    fn assert_is_reset(&self) {
        let (mut client, mut server) = (&self.client, &self.server);
        server.write_all(b"x").expect("sent");
        server.set_read_timeout(Some(TIMEOUT)).expect("an option");
        let kind = |read: io::Result<usize>| read.expect_err("no data").kind();
        assert_eq!(kind(server.read(&mut [0])), io::ErrorKind::ConnectionReset);
        client.set_nonblocking(true).expect("an option");
        assert_eq!(kind(client.read(&mut [0])), io::ErrorKind::WouldBlock);
    }
}

#[test]
fn a_change_ends_the_connections_that_it_forbids_and_no_others() {
    let mut scene = Scene::new(&[]);
    let vip = scene.service("db", &["--publish=8080:80"])[0];
    let db = scene.member(1, "db1", &["--service=db"]);
    let (api, other) = (scene.member(0, "api", &[]), scene.member(1, "other", &[]));
    let balanced = Connection::open(api.namespace(), (vip, 80), &db);
    let published = Connection::open(scene.outside(), (scene.node(0), 8080), &db);
    let of_host = Connection::open(scene.swarm[1].namespace(), (scene.node(1), 8080), &db);
    let forbidden = Connection::open(other.namespace(), (db.v4(), 80), &db);

    scene.overlay(0, &["endpoint", "update", "--allow-to=db:80", "api"]);
    scene.overlay(
        0,
        &words("service update --allow-from=api:80 --allow-to=none db"),
    );
    expect(other.namespace(), db.v4(), Port::Tcp(80), Outcome::Refused);

    forbidden.assert_is_reset();
    let allowed = [&balanced, &published, &of_host];
    for stage in ["with rules", "without an agent", "with a new agent"] {
        match stage {
            "without an agent" => scene.swarm.host_mut(1).kill_agent().expect("killed"),
            "with a new agent" => scene.swarm.host_mut(1).start_agent().expect("started"),
            _ => {}
        }
        for connection in allowed {
            connection.talk().expect(stage);
        }
        expect(other.namespace(), db.v4(), Port::Tcp(80), Outcome::Refused);
        expect(
            scene.swarm[1].namespace(),
            scene.node(1),
            Port::Tcp(8080),
            Outcome::Open,
        );
    }

    scene.overlay(0, &["service", "update", "--allow-from=other", "db"]);
    expect(other.namespace(), db.v4(), Port::Tcp(80), Outcome::Open);

    balanced.assert_is_reset();
    published
        .talk()
        .expect("published ports are not governed by rules");
    for place in [0, 1] {
        assert!(scene.overlay(place, &["audit"]).contains(" 0 repaired"));
    }
}

#[test]
fn a_container_keeps_its_rules_on_a_further_network() {
    let scene = Scene::new(&[]);
    scene.swarm.network("red", &[]).expect("a network");
    let (_server, red) = scene.swarm.guest(0, "red", "server").expect("a container");
    scene.service("web", &["--allow-to=none"]);
    let members = [("plain", "--allow-to=none"), ("task", "--service=web")];

    for (name, option) in members {
        let member = scene.member(0, name, &[option]);
        scene.overlay(0, &["network", "connect", "red", name]);

        expect(
            member.namespace(),
            red.addresses()[0],
            Port::Icmp,
            Outcome::Refused,
        );
    }
}

#[test]
fn wrong_rules_are_refused_with_the_reason() {
    let scene = Scene::new(&[]);
    let long = format!("allow-to={}", "api ".repeat(1001));
    let commands: [(&[&str], &str); 7] = [
        (
            &["network", "create", "--opt=allow-from=api:80,443", "red"],
            "such as `api:443`",
        ),
        (
            &["network", "update", "--opt", &long, BLUE],
            "the limit is 1000",
        ),
        (
            &["network", "update", "--opt=policy=off", BLUE],
            "`audit` or `enforce`",
        ),
        (
            &["network", "update", "--opt=encrypted", BLUE],
            "only these options can be changed",
        ),
        (
            &words("service create --name=web --label=overlay.allow-to="),
            "the list is empty",
        ),
        (
            &[
                "run",
                "--network",
                BLUE,
                "--allow-to=example.com:443",
                "--",
                "true",
            ],
            "domain names",
        ),
        (
            &["endpoint", "update", "--allow-to=none", "nobody"],
            "not found",
        ),
    ];

    for (command, problem) in commands {
        let said = scene.said(0, command);
        assert!(said.contains(problem), "{said}");
    }
}

#[test]
fn the_lan_is_private_in_both_families() {
    let scene = Scene::new(&[]);
    let [host, lan, distant] = ["2001:db8:1::2", "2001:db8:1::9", "2001:db8:99::9"];
    let lines = [
        format!("address add {lan}/64 dev switch nodad"),
        format!("address add {distant} dev switch nodad"),
    ];
    scene.outside().ip(&lines).expect("addresses");
    let lines = [
        format!("address add {host}/64 dev eth0 nodad"),
        format!("route add {distant} via {lan}"),
    ];
    scene.swarm[0].namespace().ip(&lines).expect("an address");

    for (rule, near, far) in [
        ("internet", Outcome::Refused, Outcome::Open),
        ("private", Outcome::Open, Outcome::Refused),
    ] {
        let member = scene.member(0, rule, &["--allow-to", rule]);

        for (to, outcome) in [(host, near), (lan, near), (distant, far)] {
            expect(
                member.namespace(),
                super::address(to),
                Port::Tcp(80),
                outcome,
            );
        }
        let said = scene.said(0, &["explain", rule, lan]);
        assert_eq!(
            said.contains("forbidden"),
            near == Outcome::Refused,
            "{said}"
        );
    }
}

#[test]
fn a_restart_keeps_what_it_knows_of_a_node_whose_agent_is_down() {
    let mut scene = Scene::new(&[]);
    let vip = scene.service("web", &["--allow-from=db"])[0];
    let (web, db) = (
        scene.member(0, "web1", &["--service=web"]),
        scene.member(1, "db", &["--allow-from=web"]),
    );
    let ways = [(&web, db.v4(), &db), (&db, vip, &web)];
    let open = ways.map(|(from, to, server)| {
        expect(from.namespace(), to, Port::Tcp(80), Outcome::Open);
        server.servers.clear();
        Connection::open(from.namespace(), (to, 80), server)
    });

    scene.swarm.host_mut(0).stop_agent().expect("stopped");
    scene.swarm.host_mut(1).restart_agent().expect("restarted");
    // Longer than a new agent waits for nodes that answer.
    overlay_tests::interrupt::pause(std::time::Duration::from_secs(12)).expect("not interrupted");

    for (connection, (from, to, _)) in open.iter().zip(ways) {
        connection.talk().expect("an open connection");
        expect(from.namespace(), to, Port::Tcp(80), Outcome::Open);
    }
}
