//! Connections of a host's own processes to published ports, and ports that the host translates.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr, TcpListener},
};

use overlay_tests::{
    Container, Namespace, Swarm, Wiring, eventually,
    service::published,
    swarm::AGREED,
    traffic::{Connection, any, sockets::TIMEOUT},
};

const OUTSIDE: usize = 2;

struct Scene {
    tasks: Vec<(Container, TcpListener)>,
    swarm: Swarm,
}

impl Scene {
    /// Two nodes, and a service with a task at each of `places`.
    fn new(options: &str, places: &[usize]) -> Self {
        let swarm = Swarm::with(Wiring::default(), &["a", "b", "x"], OUTSIDE, "").expect("a swarm");
        let subnets = ["--ipv6", "--subnet=10.7.0.0/24", "--subnet=fd00:7::/64"];
        swarm.network("blue", &subnets).expect("a network");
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
    scene
        .swarm
        .network("red", &["--subnet=10.8.0.0/24"])
        .expect("a network");
    let (other, _) = scene.swarm.guest(0, "red", "other").expect("a container");
    scene.await_all_tasks(other.namespace(), ([10, 8, 0, 1], 8080).into());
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
