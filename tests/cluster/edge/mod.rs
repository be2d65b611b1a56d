//! The host's edge, beside a bridge with Docker's rules on the same host.

mod cards;
mod generated;
mod paths;

use std::{
    io::{self, Read as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
    time::Duration,
};

use anyhow::Result;
use overlay_tests::{
    Container, Namespace, Service, Swarm, Wiring, eventually, interrupt, process,
    swarm::AGREED,
    traffic::{Connection, any},
};
use socket2::{Domain, Socket, Type};

/// How long a dropped packet is waited for. One thread has both ends of a connection, so only the kernel must run.
const QUIET: Duration = Duration::from_millis(700);

/// Replaces it in the quick run, which a busy machine must not fail.
const PATIENT: Duration = Duration::from_secs(3);

/// The addresses and the program of one family.
#[derive(Clone, Copy, Debug)]
struct Family {
    iptables: &'static str,
    /// The beginnings of the addresses on the two uplinks, on the bridge, and of the clients.
    uplinks: [&'static str; 2],
    bridge: &'static str,
    clients: &'static str,
    any: IpAddr,
}

const FAMILIES: [Family; 2] = [
    Family {
        iptables: "iptables",
        uplinks: ["198.51.100.", "198.18.0."],
        bridge: "172.17.0.",
        clients: "203.0.113.",
        any: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    },
    Family {
        iptables: "ip6tables",
        uplinks: ["2001:db8:a::", "2001:db8:b::"],
        bridge: "fd17::",
        clients: "2001:db8:c::",
        any: IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    },
];

impl Family {
    fn client(self, number: u8) -> IpAddr {
        format!("{}{number}", self.clients)
            .parse()
            .expect("an address")
    }

    fn host(self, uplink: usize) -> IpAddr {
        format!("{}1", self.uplinks[uplink])
            .parse()
            .expect("an address")
    }

    fn either<T>(self, ipv4: T, ipv6: T) -> T {
        if self.any.is_ipv4() { ipv4 } else { ipv6 }
    }
}

/// A container behind a published port.
struct Subject {
    container: Container,
    published: u16,
    port: u16,
}

/// Places in [`Scene::subjects`]: on the bridge as with `docker run -p`, and as the routing mesh is; ours with `-p`; tasks.
const BRIDGED: usize = 0;
const BRIDGED_MESH: usize = 1;
const SINGLE: usize = 2;
const LOCAL: usize = 3;
const REMOTE: usize = 4;

/// The first node has two uplinks to the outside. The default route leads through the first, which is a bridge.
struct Scene {
    /// How long its probes wait for an answer.
    patience: Duration,
    subjects: Vec<Subject>,
    outside: Container,
    swarm: Swarm,
}

impl Scene {
    fn new(configuration: &str) -> Result<Self> {
        let swarm = Swarm::with(Wiring::dual(), &["a", "b"], 2, configuration)?;
        swarm.network("blue", &["--ipv6"])?;
        let mut subjects = Vec::new();
        let all = [
            ("bridged", 8080, 80),
            ("mesh", 9000, 9000),
            ("single", 8081, 80),
            ("local", 9001, 80),
            ("remote", 9002, 80),
        ];
        for (place, (name, published, port)) in all.into_iter().enumerate() {
            let container = Container::new(swarm.session(), name)?;
            let [tcp, udp] =
                ["tcp", "udp"].map(|protocol| format!("--publish={published}:{port}/{protocol}"));
            if place == SINGLE {
                container.attach(&swarm[0], "blue", &[&tcp, &udp])?;
            } else if place >= LOCAL {
                Service::create(&swarm, name, &["--network=blue", &tcp, &udp])?;
                container.attach(&swarm[place - LOCAL], "blue", &["--service", name])?;
            }
            subjects.push(Subject {
                container,
                published,
                port,
            });
        }
        let scene = Self {
            patience: QUIET,
            subjects,
            outside: Container::new(swarm.session(), "outside")?,
            swarm,
        };
        scene.wire()?;
        for family in FAMILIES {
            scene.configure(family)?;
        }
        scene.swarm[0].overlay(&["audit"])?;
        for (family, subject) in Self::ways(BRIDGED) {
            let is_served = || {
                scene
                    .connect(subject, family.client(2), family.host(0))
                    .is_ok()
            };
            eventually(
                AGREED,
                format!("subject {subject} at {}", family.host(0)),
                is_served,
            );
        }
        Ok(scene)
    }

    /// Each subject from `first` on, in each family.
    fn ways(first: usize) -> impl Iterator<Item = (Family, usize)> {
        FAMILIES
            .into_iter()
            .flat_map(move |family| (first..=REMOTE).map(move |subject| (family, subject)))
    }

    fn host(&self) -> &Namespace {
        self.swarm[0].namespace()
    }

    fn wire(&self) -> Result<()> {
        for (key, value) in [
            ("ipv4.ip_forward", "1"),
            ("ipv4.conf.all.rp_filter", "2"),
            ("ipv4.icmp_ratemask", "0"),
            ("ipv6.conf.all.forwarding", "1"),
            ("ipv6.conf.default.accept_dad", "0"),
            ("ipv6.icmp.ratemask", "255"),
        ] {
            self.host().sysctl(&format!("net.{key}"), value)?;
        }
        self.host().ip(&[
            "link add vmbr0 up type bridge",
            "link add docker0 up type bridge",
        ])?;
        for (end, master, peer, container) in [
            ("wan0", "master vmbr0", "wan0", &self.outside),
            ("wan1", "", "wan1", &self.outside),
            (
                "veth0",
                "master docker0",
                "eth0",
                &self.subjects[BRIDGED].container,
            ),
            (
                "veth1",
                "master docker0",
                "eth0",
                &self.subjects[BRIDGED_MESH].container,
            ),
        ] {
            let other = container.namespace();
            other.sysctl("net.ipv6.conf.default.accept_dad", "0")?;
            self.host().ip(&[format!(
                "link add {end} up mtu 1450 {master} type veth peer {peer} mtu 1450 netns {}",
                other.name()
            )])?;
            other.ip(&[format!("link set {peer} up")])?;
        }
        Ok(())
    }

    fn configure(&self, family: Family) -> Result<()> {
        let Family {
            uplinks: [first, second],
            bridge,
            ..
        } = family;
        filter_bridges(self, family, 0);
        let (length, outside) = (family.either(24, 64), self.outside.namespace());
        let add = |start, number: usize, device| {
            format!("address add {start}{number}/{length} dev {device}")
        };
        self.host().ip(&[
            add(first, 1, "vmbr0"),
            add(second, 1, "wan1"),
            add(bridge, 1, "docker0"),
            format!("route replace default via {first}2"),
            format!("route add default via {second}2 table 2"),
            format!("rule add from {}/0 fwmark 2/0xff table 2", family.any),
        ])?;
        outside.ip(&[add(first, 2, "wan0"), add(second, 2, "wan1")])?;
        outside
            .ip(&[2, 3, 9].map(|number| format!("address add {} dev lo", family.client(number))))?;
        // As a provider drops the addresses of another.
        restore(
            outside,
            family,
            &[format!("filter -A INPUT -i wan0 -s {second}1 -j DROP")],
        )?;
        let mut rules = [
            &format!("raw -A PREROUTING -d {bridge}0/{length} ! -i docker0 -j DROP"),
            "filter -P FORWARD DROP",
            "filter -N DOCKER-USER",
            "filter -A FORWARD -j DOCKER-USER",
            "filter -A FORWARD -i docker0 -j ACCEPT",
            "filter -A FORWARD -o docker0 -j ACCEPT",
            &format!("nat -A POSTROUTING -s {bridge}0/{length} ! -o docker0 -j MASQUERADE"),
        ]
        .map(str::to_owned)
        .to_vec();
        for (
            number,
            Subject {
                container,
                published,
                port,
            },
        ) in (2..).zip(&self.subjects[..SINGLE])
        {
            container.namespace().ip(&[
                add(bridge, number, "eth0"),
                format!("route add default via {bridge}1"),
            ])?;
            let to = SocketAddr::new(format!("{bridge}{number}").parse()?, *port);
            rules.extend(["tcp", "udp"].map(|it| {
                format!("nat -A PREROUTING -p {it} --dport {published} -j DNAT --to {to}")
            }));
        }
        restore(self.host(), family, &rules)
    }

    /// The way from a client to a subject's port at an address of the host.
    fn inbound(&self, subject: usize, client: IpAddr, host: IpAddr) -> Way<'_> {
        let Subject {
            container,
            published,
            port,
        } = &self.subjects[subject];
        Way {
            patience: self.patience,
            client: (self.outside.namespace(), client),
            to: (host, *published).into(),
            server: (container.namespace(), any(host, *port)),
        }
    }

    /// The way from a subject to a port of its own outside, from 4430 on.
    fn outbound(&self, subject: usize, server: IpAddr) -> Way<'_> {
        let to = (server, 4430 + subject as u16).into();
        Way {
            patience: self.patience,
            client: (
                self.subjects[subject].container.namespace(),
                any(server, 0).ip(),
            ),
            to,
            server: (self.outside.namespace(), to),
        }
    }

    fn connect(&self, subject: usize, client: IpAddr, host: IpAddr) -> io::Result<Connection> {
        self.inbound(subject, client, host).connect()
    }
}

fn filter_bridges(scene: &Scene, family: Family, value: u8) {
    let key = format!("net.bridge.bridge-nf-call-{}", family.iptables);
    let has_filter = std::path::Path::new("/proc/sys/net/bridge").exists();
    overlay_tests::require(has_filter || value == 0, "a kernel with br_netfilter");
    if has_filter {
        scene
            .host()
            .sysctl(&key, &value.to_string())
            .expect("a setting");
    }
}

/// Runs commands of iptables, each behind the name of its table.
fn restore(namespace: &Namespace, family: Family, rules: &[String]) -> Result<()> {
    let script = ["raw", "mangle", "nat", "filter"].map(|table| {
        let lines = rules.iter().filter_map(|rule| rule.strip_prefix(table));
        let lines: String = lines.flat_map(|line| [line.trim(), "\n"]).collect();
        format!("*{table}\n{lines}COMMIT\n")
    });
    let mut command = namespace.command(format!("{}-restore", family.iptables));
    process::feed(command.arg("--noflush"), &script.concat()).map(drop)
}

#[derive(Clone, Copy)]
struct Way<'a> {
    patience: Duration,
    client: (&'a Namespace, IpAddr),
    to: SocketAddr,
    server: (&'a Namespace, SocketAddr),
}

impl Way<'_> {
    /// The client's and the server's.
    fn sockets(self, kind: Type) -> [Socket; 2] {
        [(self.client.0, (self.client.1, 0).into()), self.server].map(|(namespace, at)| {
            let bind = || {
                let socket = Socket::new(Domain::for_address(at), kind, None)?;
                if at.is_ipv6() {
                    socket.set_only_v6(true)?;
                }
                socket.set_reuse_address(kind == Type::STREAM)?;
                socket.set_read_timeout(Some(self.patience))?;
                socket.set_linger(Some(Duration::ZERO))?;
                socket.bind(&at.into()).map(|()| socket)
            };
            namespace.run(bind).expect("a namespace").expect("a socket")
        })
    }

    fn connect(self) -> io::Result<Connection> {
        let [client, server] = self.sockets(Type::STREAM);
        server.listen(1)?;
        self.client
            .0
            .without_lost_syn(|| client.connect_timeout(&self.to.into(), self.patience))?;
        let connection = Connection::of(client.into(), TcpListener::from(server).accept()?)?;
        exchange(&connection).map(|()| connection)
    }

    /// Sends a datagram and its answer, with these sizes; returns the sender that the server has seen.
    fn ask(self, [question, answer]: [usize; 2]) -> io::Result<IpAddr> {
        let [client, server] = self.sockets(Type::DGRAM).map(UdpSocket::from);
        client.connect(self.to)?;
        client.send(&vec![1; question])?;
        let (size, sender) = server.recv_from(&mut [0; 4000])?;
        server.send_to(&vec![2; answer], sender)?;
        assert_eq!([size, client.recv(&mut [0; 4000])?], [question, answer]);
        Ok(sender.ip())
    }
}

/// More than one segment each way.
fn exchange(connection: &Connection) -> io::Result<()> {
    connection.exchange_bytes(10_000)
}
