//! Connections of a host's own processes to published ports, and ports that the host translates.

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener},
    time::Duration,
};

use overlay_tests::{
    Container, Namespace, Swarm, Wiring, eventually,
    service::published,
    swarm::AGREED,
    traffic::{Connection, any, sockets::TIMEOUT},
};

const OUTSIDE: usize = 2;

const BLUE_GATEWAY: [u8; 4] = [10, 7, 0, 1];
const RED_GATEWAY: [u8; 4] = [10, 8, 0, 1];

/// How long a packet that must not arrive is awaited.
const SILENCE: Duration = Duration::from_secs(2);

struct Scene {
    tasks: Vec<(Container, TcpListener)>,
    swarm: Swarm,
}

impl Scene {
    /// Two nodes, and a service with a task at each of `places`.
    fn new(options: &str, places: &[usize]) -> Self {
        let swarm = Swarm::with(Wiring::default(), &["a", "b", "x"], OUTSIDE, "").expect("a swarm");
        Self::on(swarm, options, places)
    }

    fn on(swarm: Swarm, options: &str, places: &[usize]) -> Self {
        let subnets = ["--ipv6", "--subnet=10.7.0.0/24", "--subnet=fd00:7::/64"];
        swarm.network("blue", &subnets).expect("a network");
        swarm
            .network("red", &["--subnet=10.8.0.0/24"])
            .expect("a network");
        let mut scene = Self {
            tasks: Vec::new(),
            swarm,
        };
        scene.overlay(&format!(
            "service create --name web --network blue {options}"
        ));
        for (number, place) in places.iter().enumerate() {
            let task = scene
                .swarm
                .guest_with(*place, "blue", &format!("web{number}"), &["--service=web"])
                .expect("a task")
                .0;
            let listener = task.namespace().listen("[::]:80").expect("a listener");
            listener.set_nonblocking(true).expect("set");
            scene.tasks.push((task, listener));
        }
        scene
    }

    fn overlay(&self, line: &str) {
        self.swarm[0]
            .overlay(&line.split(' ').collect::<Vec<_>>())
            .expect(line);
    }

    fn guest(&self, place: usize, network: &str, name: &str) -> Container {
        self.swarm
            .guest(place, network, name)
            .expect("a container")
            .0
    }

    fn nft(&self, place: usize, script: &str) {
        self.swarm[place]
            .namespace()
            .exec("nft", &[script])
            .expect(script);
    }

    /// The task's number and the connection; `None` if it is refused.
    fn connect(&self, from: &Namespace, port: u16, to: SocketAddr) -> Option<(usize, Connection)> {
        let client = from.connect_from(port, to, TIMEOUT).ok()?;
        let mut found = None;
        eventually(TIMEOUT, "no task has the connection", || {
            found = (self.tasks.iter().enumerate())
                .find_map(|(number, (_, it))| Some((number, it.accept().ok()?)));
            found.is_some()
        });
        let (number, accepted) = found?;
        let connection = Connection::of(client, accepted).expect("a connection");
        connection.exchange_bytes(20_000).expect("an exchange");
        Some((number, connection))
    }

    fn await_all_tasks(&self, from: &Namespace, to: SocketAddr) {
        let mut reached = BTreeSet::new();
        eventually(AGREED, format!("{to} does not lead to all tasks"), || {
            reached.extend(self.connect(from, 0, to).map(|(task, _)| task));
            reached.len() == self.tasks.len()
        });
    }
}

#[test]
fn hosts_share_their_connections_among_all_tasks_in_the_tunnel() {
    let scene = Scene::new("--publish 8080:80 --opt dsr", &[0, 1]);
    let other = scene.guest(0, "red", "other");
    scene.await_all_tasks(other.namespace(), (RED_GATEWAY, 8080).into());
    let hosts = [0, 1].map(|place| scene.swarm[place].namespace());
    let ban = "table inet own { chain ban { type filter hook forward priority -1; drop; }; }";
    for host in hosts {
        host.exec("nft", &[ban]).expect("a ban");
    }

    for (to, gateway) in [("127.0.0.1:8080", "10.7.0.1"), ("[::1]:8080", "fd00:7::1")] {
        let to = to.parse().expect("an address");
        let mut open = Vec::new();
        for host in hosts {
            scene.await_all_tasks(host, to);
            // Both hosts use the same addresses and ports.
            open.extend(
                (20_000..20_020).map(|port| scene.connect(host, port, to).expect("a task").1),
            );
        }
        for connection in open {
            assert_eq!(connection.source.ip().to_string(), gateway);
            connection.exchange().expect("an exchange");
        }
    }
}

#[test]
fn a_hosts_udp_socket_may_be_older_than_the_port() {
    let scene = Scene::new("--publish 8080:80", &[1]);
    let loopback = IpAddr::from([127, 0, 0, 1]);
    let server = scene.tasks[0]
        .0
        .namespace()
        .udp(any(loopback, 514), TIMEOUT / 20)
        .expect("a server");
    let client = scene.swarm[0]
        .namespace()
        .udp(any(loopback, 0), TIMEOUT)
        .expect("a socket");
    client.connect((loopback, 5140)).expect("connected");
    client.send(b"early").expect("sent");

    scene.overlay("service update --publish-add 5140:514/udp web");

    eventually(AGREED, "nothing arrives", || {
        client.send(b"?").is_ok() && server.recv(&mut [0]).is_ok()
    });
    client.send(&[0; 8000]).expect("sent");
    eventually(TIMEOUT, "the long line is lost", || {
        server.recv(&mut [0; 9000]).is_ok_and(|it| it == 8000)
    });
}

#[test]
fn a_translated_connection_outlives_rules_and_ends_with_its_permission() {
    let port = "published=8080,target=80,mode=host";
    let scene = Scene::new(&format!("--publish {port}"), &[0, 0]);
    let (client, to) = (
        scene.swarm[OUTSIDE].namespace(),
        published(&scene.swarm[0], 8080),
    );
    scene.await_all_tasks(client, to);
    let (_, open) = scene.connect(client, 20_000, to).expect("a task");
    assert_eq!(open.source.ip(), scene.swarm[OUTSIDE].machine().address());

    scene.overlay("service update --allow-from none --allow-to none --publish-add 8081:80 web");
    let of_mesh = published(&scene.swarm[0], 8081);
    scene.await_all_tasks(client, of_mesh);
    open.exchange().expect("the earlier connection");
    let same_ports =
        (20_001..20_020).flat_map(|port| [to, of_mesh].map(|to| scene.connect(client, port, to)));
    for connection in same_ports.collect::<Vec<_>>() {
        connection
            .expect("a task")
            .1
            .exchange()
            .expect("an exchange");
    }

    scene.overlay(&format!(
        "service update --publish-add {port},from=203.0.113.0/24 web"
    ));
    eventually(AGREED, "the connection is open", || {
        open.exchange().is_err()
    });
    scene.await_all_tasks(scene.swarm[0].namespace(), to);
}

#[test]
fn containers_stay_in_the_tunnel_at_their_nodes_port() {
    let swarm = Swarm::with(Wiring::default(), &["a", "b", "c"], 3, "").expect("a swarm");
    let scene = Scene::on(swarm, "--publish 8080:80", &[2]);
    // As on `docker0`, all hosts have one address in common. Their first containers have the same transit address, too.
    let shared = SocketAddr::from(([172, 17, 0, 1], 8080));
    let clients = [0, 1].map(|place| scene.guest(place, "red", &format!("client{place}")));
    for place in 0..3 {
        let host = scene.swarm[place].namespace();
        host.ip(&["address add 172.17.0.1/32 dev lo"])
            .expect("an address");
        scene.nft(place, "table inet own { chain ban { type filter hook forward priority -1; iifname != ovgw oifname ovgw drop; }; }");
    }

    for to in [shared, (RED_GATEWAY, 8080).into()] {
        let mut open = Vec::new();
        for client in &clients {
            scene.await_all_tasks(client.namespace(), to);
            let connect = |port| {
                scene
                    .connect(client.namespace(), port, to)
                    .expect("a task")
                    .1
            };
            let first = if to == shared { 20_000 } else { 21_000 };
            open.extend((first..first + 5).map(connect));
        }
        for connection in open {
            connection.exchange().expect("an exchange");
        }
    }
}

#[test]
fn from_checks_the_address_of_a_containers_node_at_its_gateway() {
    let scene = Scene::new("--publish 8080:80", &[0]);
    let (client, to) = (scene.guest(0, "red", "client"), (RED_GATEWAY, 8080).into());
    scene.await_all_tasks(client.namespace(), to);
    let (_, open) = scene.connect(client.namespace(), 0, to).expect("a task");

    scene.overlay("service update --publish-add 8080:80,from=10.0.0.0/8 web");

    eventually(AGREED, "the connection is open", || {
        open.exchange().is_err()
    });
    assert!(client.namespace().connect(to, SILENCE).is_err());
    scene.await_all_tasks(scene.swarm[0].namespace(), published(&scene.swarm[0], 8080));
    let node = scene.swarm[0].machine().address();
    scene.overlay(&format!(
        "service update --publish-add 8080:80,from={node} web"
    ));
    scene.await_all_tasks(client.namespace(), to);
}

#[test]
fn allow_from_holds_at_the_nodes_port_on_every_network_of_the_task() {
    let options = "--network red --allow-from api --publish 8080:80,from=192.0.2.0/24";
    for place in [0, 1] {
        let scene = Scene::new(options, &[place]);
        let second = scene.tasks[0]
            .0
            .attach(&scene.swarm[place], "red", &["--service=web"]);
        second.expect("a second network");
        let node = published(&scene.swarm[0], 8080);
        let api = scene.guest(0, "red", "api");
        scene.await_all_tasks(api.namespace(), node);
        eventually(AGREED, "the task does not see the container", || {
            let connection = scene.connect(api.namespace(), 0, node);
            connection.is_some_and(|(_, it)| it.source.ip().to_string().starts_with("10.8.0."))
        });

        for (network, gateway) in [("blue", BLUE_GATEWAY), ("red", RED_GATEWAY)] {
            let name = format!("on-{network}");
            let client = scene.guest(0, network, &name);
            for to in [node, (gateway, 8080).into()] {
                assert!(
                    client.namespace().connect(to, SILENCE).is_err(),
                    "{name} to {to}"
                );
                let explained = scene.swarm[0].overlay(&["explain", &name, &to.to_string()]);
                assert!(explained.is_err(), "{explained:?}");
            }
        }
    }
}

#[test]
fn a_task_that_sends_first_does_not_restore_a_forbidden_connection() {
    let port = "published=80,target=80,mode=host";
    let scene = Scene::new(&format!("--publish {port}"), &[0]);
    let (client, to) = (
        scene.swarm[OUTSIDE].namespace(),
        published(&scene.swarm[0], 80),
    );
    scene.await_all_tasks(client, to);
    let mut stream = client.connect(to, SILENCE).expect("a connection");
    let mut accepted = None;
    eventually(TIMEOUT, "the task has no connection", || {
        accepted = scene.tasks[0].1.accept().ok();
        accepted.is_some()
    });
    let (mut server, _) = accepted.expect("a connection");

    scene.overlay(&format!(
        "service update --publish-add {port},from=203.0.113.0/24 web"
    ));

    eventually(AGREED, "the client still hears the task", || {
        server.write_all(b".").is_err() || stream.read_exact(&mut [0]).is_err()
    });
    drop(server.write_all(b"."));
    assert!(stream.read_exact(&mut [0]).is_err());
}

#[test]
fn the_hosts_own_dnat_skips_no_policy() {
    let scene = Scene::new("--publish published=8080,target=80,mode=host", &[0]);
    let client = scene.swarm[OUTSIDE].namespace();
    let [port, own] = [8080, 5000].map(|port| published(&scene.swarm[0], port));
    scene.await_all_tasks(client, port);
    let listing = scene.swarm[0]
        .namespace()
        .exec("nft", &["list chain ip overlay to_task"]);
    let listing = listing.expect("the chain");
    let transit = listing
        .split_once("map { ")
        .and_then(|(_, rest)| rest.split(' ').next());
    scene.nft(0, &format!(
        "table ip own {{ chain c {{ type nat hook prerouting priority dstnat; tcp dport 5000 dnat to {}:80; }}; }}",
        transit.expect("a transit address")
    ));
    scene.await_all_tasks(client, own);

    scene.overlay("service update --allow-from none web");

    eventually(AGREED, "the translation passes the policy", || {
        client.connect(own, SILENCE).is_err()
    });
    assert!(client.connect(port, TIMEOUT).is_ok());
}
