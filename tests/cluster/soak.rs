//! Churn, floods, idle pools and half-closed connections together, on every way and under rules, with an agent killed
//! meanwhile.
//!
//! The tables are small, unless `OVERLAY_SOAK_SECONDS` is set: then they have their default sizes, and the traffic lasts at
//! least that long. `OVERLAY_SOAK_POOL` is the number of idle connections.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use overlay_tests::{
    Container, Counters, Host, Namespace, Service, Swarm, Wiring, eventually, interrupt,
    setting::number,
    swarm::AGREED,
    traffic::{UdpServer, any, raw},
};

const BLUE: &str = "blue";
const PORT: u16 = 80;
const PUBLISHED: u16 = 8080;

/// Published for UDP, but nobody listens.
const FLOODED: u16 = 8081;

const TIMEOUT: Duration = Duration::from_secs(20);

/// What a client asks its server to do after the answer.
const CLOSE: u8 = 0;
const KEEP: u8 = 1;

/// Packets of each flood for one short connection.
const FLOOD: u16 = 2;

/// A client, and where it connects.
struct Way {
    client: Namespace,
    to: SocketAddr,
}

impl Way {
    fn connect(&self, wish: u8) -> TcpStream {
        let connected = TcpStream::connect_timeout(&self.to, TIMEOUT);
        let mut stream = connected.unwrap_or_else(|error| panic!("{}: {error}", self.to));
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("a time limit");
        let asked = stream
            .write_all(&[wish])
            .and_then(|()| stream.read_exact(&mut [0]));
        asked.unwrap_or_else(|error| panic!("{}: {error}", self.to));
        stream
    }

    fn ask(&self) {
        let socket = UdpSocket::bind(any(self.to.ip(), 0)).expect("a socket");
        socket
            .set_read_timeout(Some(TIMEOUT))
            .expect("a time limit");
        let asked = socket.connect(self.to).and_then(|()| socket.send(b"?"));
        let answered = asked.and_then(|_| socket.recv(&mut [0; 99]));
        answered.unwrap_or_else(|error| panic!("UDP to {}: {error}", self.to));
    }

    /// Makes short connections, and floods the same address with SYNs and datagrams that get no answer. Returns how many
    /// connections that were.
    fn churn(&self, count: u16, first_port: u16) -> u64 {
        let to = (self.to.ip(), 0);
        let [tcp, udp] =
            [6, 17].map(|protocol| raw::open(&self.client, to.0, protocol).expect("a socket"));
        for turn in 0..count {
            drop(self.connect(CLOSE));
            self.ask();
            for packet in 0..FLOOD {
                // Below the ports that Linux chooses. The task drops them for their checksums.
                let port = 1024 + first_port.wrapping_add(turn * FLOOD + packet) % 30_000;
                let syn =
                    [port, self.to.port(), 0, 0, 0, 0, 0x5002, 1000, 1, 0].map(u16::to_be_bytes);
                tcp.send_to(syn.as_flattened(), to).expect("a SYN");
                let datagram = [port, FLOODED, 8, 1].map(u16::to_be_bytes);
                udp.send_to(datagram.as_flattened(), to)
                    .expect("a datagram");
            }
        }
        u64::from(count) * u64::from(2 + 2 * FLOOD)
    }
}

/// Answers connections until the process ends, and hands over those that are to be kept.
fn serve(task: &Namespace, kept: mpsc::Sender<TcpStream>) {
    let listener = task.run(|| TcpListener::bind(("::", PORT)));
    let listener = listener.expect("a namespace").expect("a listener");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut wish = [0];
            if stream
                .read_exact(&mut wish)
                .and_then(|()| stream.write_all(&wish))
                .is_ok()
                && wish == [KEEP]
            {
                drop(kept.send(stream));
            }
        }
    });
}

/// The entries and the capacity of a host's table.
fn table(host: &Host) -> (u64, u64) {
    let status = host.status().expect("a status");
    let mut maps = status["maps"].as_array().expect("maps").iter();
    let flows = maps.find(|map| map["name"] == "FLOW").expect("the table");
    let number = |key: &str| flows[key].as_u64().expect("a number");
    (number("entries"), number("max_entries"))
}

/// Of the agent and its maps, bytes.
fn memory(host: &Host) -> u64 {
    let pages = fs::read_to_string(format!(
        "/proc/{}/statm",
        host.agent_pid().expect("an agent")
    ));
    let pages: u64 = pages
        .expect("its memory")
        .split(' ')
        .nth(1)
        .and_then(|it| it.parse().ok())
        .expect("pages");
    let status = host.status().expect("a status");
    let maps = status["maps"].as_array().expect("maps").iter();
    pages * 4096 + maps.filter_map(|map| map["bytes"].as_u64()).sum::<u64>()
}

/// Two hosts with a task each, and a client on the first; all have rules.
struct Scene {
    /// Those of the clients `quiet` and `busy`, each followed by the same from outside.
    ways: [Vec<Way>; 2],
    kept: mpsc::Receiver<TcpStream>,
    _servers: Vec<UdpServer>,
    _containers: Vec<Container>,
    swarm: Swarm,
}

impl Scene {
    fn new(configuration: &str) -> Self {
        let swarm = Swarm::with(Wiring::dual(), &["a", "b"], 2, configuration).expect("a swarm");
        swarm.network(BLUE, &["--ipv6"]).expect("a network");
        let ports = [
            (PUBLISHED, PORT, "tcp"),
            (PUBLISHED, PORT, "udp"),
            (FLOODED, FLOODED, "udp"),
        ];
        let ports = ports
            .map(|(published, port, protocol)| format!("--publish={published}:{port}/{protocol}"));
        let options = [
            "--network",
            BLUE,
            "--allow-from=quiet busy",
            &ports[0],
            &ports[1],
            &ports[2],
        ];
        let service = Service::create(&swarm, "echo", &options).expect("a service");
        let (mut containers, mut servers, (keep, kept)) = (Vec::new(), Vec::new(), mpsc::channel());
        let mut attach = |place: usize, name: &str, option: &str| {
            let (container, attached) = swarm
                .guest_with(place, BLUE, name, &[option])
                .expect("an endpoint");
            let namespace = container.namespace().clone();
            containers.push(container);
            (namespace, attached.addresses())
        };
        let mut inside = service.vips(0, BLUE).expect("VIPs");
        for (place, name) in [(0, "near"), (1, "far")] {
            let (task, addresses) = attach(place, name, "--service=echo");
            serve(&task, keep.clone());
            servers.push(UdpServer::start(&task, PORT, name).expect("a server"));
            inside.extend(addresses);
        }
        service.await_running(2).expect("two tasks");
        let outside = swarm.underlay().switch().expect("a switch");
        let addresses = ["192.0.2.200/24", "2001:db8:77::200/64 nodad"]
            .map(|it| format!("address add {it} dev switch"));
        outside.ip(&addresses).expect("addresses");
        let node = swarm[0].machine().addresses();
        let ways = ["quiet", "busy"].map(|name| {
            let (client, _) = attach(0, name, "--allow-to=echo");
            let way = |client: &Namespace, to| Way {
                client: client.clone(),
                to,
            };
            let inside = inside
                .iter()
                .map(|to| way(&client, SocketAddr::new(*to, PORT)));
            let published = node
                .iter()
                .map(|to| way(outside, SocketAddr::new(*to, PUBLISHED)));
            inside.chain(published).collect::<Vec<Way>>()
        });
        for way in ways.iter().flatten() {
            let connects = |_| way.client.connect(way.to, Duration::from_secs(2)).is_ok();
            eventually(AGREED, way.to, || (0..8).all(connects));
        }
        Self {
            ways,
            kept,
            _servers: servers,
            _containers: containers,
            swarm,
        }
    }

    /// Adds `count` idle connections to a pool, on all ways. Every other one is half closed.
    fn open(&self, count: usize, pool: &mut Vec<TcpStream>) {
        let each = count / self.ways[0].len();
        for way in &self.ways[0] {
            let streams = way
                .client
                .run(|| (0..each).map(|_| way.connect(KEEP)).collect());
            let streams: Vec<TcpStream> = streams.expect("a namespace");
            for stream in streams.iter().step_by(2) {
                stream.shutdown(Shutdown::Write).expect("a FIN");
            }
            pool.extend(streams);
        }
    }

    /// Makes at least so many connections, for at least so long. Returns their rate.
    fn churn(&self, connections: u64, time: Duration) -> u64 {
        let (began, mut made) = (Instant::now(), 0);
        while made < connections || began.elapsed() < time {
            interrupt::check().expect("no interruption");
            for way in &self.ways[1] {
                made += way
                    .client
                    .run(|| way.churn(50, made as u16))
                    .expect("a namespace");
            }
        }
        made * 1000 / (began.elapsed().as_millis() as u64).max(1)
    }
}

#[test]
#[expect(clippy::print_stdout, reason = "notes are for a terminal")]
fn no_established_connection_is_lost_to_churn_and_floods() {
    let seconds = number("OVERLAY_SOAK_SECONDS", 0);
    let mut scene = Scene::new(if seconds == 0 {
        "datapath: {limits: {flows: 2048}}\n"
    } else {
        ""
    });
    let (size, mut pool) = (number("OVERLAY_SOAK_POOL", 192), Vec::new());
    let (_, capacity) = table(&scene.swarm[0]);
    let quarter = (capacity * 10 / 4, Duration::from_secs(seconds / 4));

    scene.open(size / 2, &mut pool);
    scene.churn(quarter.0, quarter.1);
    scene.swarm.host_mut(0).kill_agent().expect("a kill");
    scene.open(size / 2, &mut pool);
    scene.churn(quarter.0, quarter.1);
    scene.swarm.host_mut(0).start_agent().expect("an agent");
    scene.churn(quarter.0, quarter.1);
    let before = scene.swarm.hosts().iter().map(memory).collect::<Vec<_>>();
    let rate = scene.churn(quarter.0, quarter.1);

    // The servers speak first: a packet of the client might make an entry again.
    let servers: Vec<TcpStream> = pool
        .iter()
        .map(|_| scene.kept.recv_timeout(TIMEOUT).expect("a server"))
        .collect();
    for mut server in &servers {
        server.write_all(b"!").expect("a server's word");
    }
    for mut stream in &pool {
        let heard = stream.read_exact(&mut [0]);
        heard.unwrap_or_else(|error| panic!("{stream:?}: {error}"));
    }
    for (host, before) in scene.swarm.hosts().iter().zip(before) {
        let (now, (entries, _)) = (memory(host), table(host));
        println!(
            "{}: {entries} entries, {before} and then {now} bytes, {rate} connections a second",
            host.name()
        );
        assert!(now < before + before / 2, "{before}, then {now}");
        assert!(
            entries <= capacity / 2 + 2 * pool.len() as u64 + capacity / 8,
            "{entries}"
        );
        assert_eq!(Counters::of(host).expect("counters").drop("table-full"), 0);
    }
}

#[test]
fn whoever_fills_the_table_is_refused_and_named() {
    let scene = Scene::new("datapath: {limits: {flows: 512, new_flows: 16}}\n");
    let (host, [quiet, busy]) = (&scene.swarm[0], &scene.ways);

    for way in [&busy[0], &busy[4]] {
        let fill = || {
            (0..1000)
                .map_while(|_| TcpStream::connect_timeout(&way.to, TIMEOUT).ok())
                .map(|mut stream| {
                    stream.write_all(&[KEEP]).expect("a wish");
                    stream
                })
                .collect()
        };
        let began = Instant::now();
        let held: Vec<TcpStream> = way.client.run(fill).expect("a namespace");
        assert!(
            held.len() < 512 && began.elapsed() < TIMEOUT,
            "{}",
            held.len()
        );
        std::mem::forget(held);
    }

    assert!(Counters::of(host).expect("counters").drop("table-full") >= 2);
    for way in quiet {
        drop(way.client.run(|| way.connect(CLOSE)).expect("a namespace"));
    }
    eventually(AGREED, "doctor names the container", || {
        let said = host.output(&["doctor"]).expect("a report");
        said.contains("gets no new connections: busy in blue has")
    });
    let status = host.overlay(&["status", "--all"]).expect("a status");
    assert!(status.contains("busy in blue"), "{status}");
}
