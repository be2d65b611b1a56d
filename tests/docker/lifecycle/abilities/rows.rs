//! What the manual says that a container can do. Each row is a client, a server and the way between them.

use self::{Party::*, Protocol::*, Socket::*};
use crate::{A, B};

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Party {
    /// A task on host a with two networks and every kind of published port. Only it gets a network policy.
    Main,
    /// Tasks on its second network, on hosts a and b. They have no source check. The first has ports in the routing mesh alone.
    Near,
    Far,
    /// Tasks on an internal network, on hosts a and b.
    Inner,
    FarInner,
    /// A task on host a that is also on Docker's network `bridge`.
    Bridged,
    /// Containers of `docker run` on host a, with `-p` and with `overlay.publish`.
    Plain,
    Labelled,
    /// A namespace to which `Main` forwards a published port, as a VPN does.
    Behind,
    /// A process of host a.
    Host,
    /// A machine outside of the cluster.
    Outside,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Protocol {
    Tcp,
    Udp,
    Icmp,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Socket {
    /// It has no address of its own.
    Unbound,
    /// It is bound to the party's address on the network. For multicast, that names the interface.
    Bound,
    /// It has no address until it connects. A UDP server does that when its first datagram comes, as iperf3 and netcat do.
    Connected,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Port {
    /// `ports:`.
    Mesh,
    /// `mode: host`, or `-p`.
    Host,
    /// `overlay.publish`.
    Label,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum To {
    /// The server's own address.
    Address,
    /// `tasks.SERVICE`.
    Tasks,
    /// The service's name, and so its virtual IP.
    Service,
    /// A published port of the server, at one of the hosts.
    Published(Port, usize),
    Multicast,
    /// 255.255.255.255.
    Broadcast,
    /// The last address of the network's subnet.
    SubnetBroadcast,
    /// An address to which the server is the client's router.
    Routed,
    /// An address that the server has taken by itself.
    Floating,
}

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) protocol: Protocol,
    pub(super) client: (Party, Socket),
    /// One socket asks all of them in turn.
    pub(super) to: Vec<To>,
    pub(super) server: (Party, Socket),
    /// Whether the client sends from the port that it publishes.
    pub(super) is_from_published: bool,
    /// Of each answer, bytes.
    pub(super) size: usize,
}

const SOCKETS: [Socket; 3] = [Unbound, Bound, Connected];

const AT_EVERY_PORT: [To; 5] = [
    To::Published(Port::Mesh, A),
    To::Published(Port::Mesh, B),
    To::Published(Port::Host, A),
    To::Published(Port::Label, A),
    To::Published(Port::Label, B),
];

/// More than the network's MTU but not more than that of Docker's bridge; and more than both.
const LARGE: [usize; 2] = [1460, 4000];

fn row(protocol: Protocol, client: Party, to: To, server: Party) -> Row {
    let socket = if protocol == Udp { Unbound } else { Connected };
    Row {
        protocol,
        client: (client, socket),
        to: vec![to],
        server: (server, Unbound),
        is_from_published: false,
        size: 99,
    }
}

impl Row {
    fn with_client(mut self, socket: Socket) -> Self {
        self.client.1 = socket;
        self
    }

    fn with_server(mut self, socket: Socket) -> Self {
        self.server.1 = socket;
        self
    }

    fn with_size(self, size: usize) -> Self {
        Self { size, ..self }
    }

    fn speaking_first(self) -> Self {
        Self {
            is_from_published: true,
            ..self
        }
    }

    fn goes(&self, is_it: impl Fn(To) -> bool) -> bool {
        self.to.iter().copied().any(is_it)
    }

    pub(super) fn has(&self, party: Party) -> bool {
        [self.client.0, self.server.0].contains(&party)
    }

    pub(super) fn is_for_group(&self) -> bool {
        self.goes(|to| matches!(to, To::Multicast | To::Broadcast | To::SubnetBroadcast))
    }

    pub(super) fn is_published(&self) -> bool {
        self.goes(|to| matches!(to, To::Published(..)))
    }

    /// Docker's driver has no labels and no option `multicast`, and only knows the addresses that Docker has given out on other
    /// hosts. Its virtual IPs and its routing mesh need IPVS, so `mesh.rs` and the suite `stacks` compare those.
    pub(super) fn is_for_dockers_driver(&self) -> bool {
        let is_remote = self.has(Far) || self.has(FarInner);
        !self.goes(|to| match to {
            To::Address | To::Tasks | To::Published(Port::Host, _) => false,
            To::Service | To::Published(..) => true,
            To::Multicast | To::Broadcast => self.client.1 == Unbound || is_remote,
            To::SubnetBroadcast | To::Routed | To::Floating => is_remote,
        })
    }

    /// docs/reference/services.md lists what `services.socket_lb: false` costs.
    pub(super) fn needs_socket_programs(&self) -> bool {
        let depends_on_source = self.server.1 == Connected || self.size == LARGE[0];
        self.protocol == Udp && self.is_published() && depends_on_source
            || self.has(Inner) && self.goes(|to| to == To::Published(Port::Host, A))
            || self.has(Bridged) && self.is_from_published
    }
}

pub(super) fn all() -> Vec<Row> {
    [
        between_containers(),
        groups(),
        egress(),
        published(),
        replies(),
    ]
    .concat()
}

/// docs/networks.md, docs/names.md, and "Load balancing" in docs/reference/services.md.
fn between_containers() -> Vec<Row> {
    let mut rows = vec![row(Udp, Inner, To::Service, FarInner)];
    for (client, server) in [(Main, Near), (Main, Far), (Near, Main), (Far, Main)] {
        for to in [To::Address, To::Tasks, To::Service] {
            rows.extend([Tcp, Udp].map(|protocol| row(protocol, client, to, server)));
        }
        for size in [99, LARGE[1]] {
            rows.push(row(Icmp, client, To::Address, server).with_size(size));
        }
        rows.push(row(Udp, client, To::Address, server).with_size(LARGE[1]));
        for socket in [Bound, Connected] {
            rows.extend([To::Address, To::Service].map(|to| {
                let row = row(Udp, client, to, server);
                row.with_client(socket).with_server(socket)
            }));
        }
        rows.push(row(Udp, client, To::Address, server).speaking_first());
    }
    for server in [Near, Far] {
        for to in [To::Routed, To::Floating] {
            rows.extend([Tcp, Icmp].map(|protocol| row(protocol, Main, to, server)));
        }
    }
    rows
}

/// "Multicast and broadcast" in docs/networks.md.
fn groups() -> Vec<Row> {
    let mut rows = Vec::new();
    for (client, server) in [(Main, Near), (Main, Far), (Far, Main), (Inner, FarInner)] {
        for to in [To::Multicast, To::Broadcast, To::SubnetBroadcast] {
            rows.push(row(Udp, client, to, server));
        }
    }
    for server in [Near, Far] {
        let named = row(Udp, Main, To::Multicast, server);
        rows.push(named.with_client(Bound).with_server(Bound));
        rows.push(row(Udp, Main, To::Broadcast, server).with_client(Bound));
    }
    rows
}

/// docs/firewalls.md, and "Source ports" in docs/reference/host.md.
fn egress() -> Vec<Row> {
    let mut rows = Vec::new();
    for client in [Main, Near, Bridged, Plain] {
        for server in [Outside, Host] {
            // With every driver, an unbound UDP server of the host would answer from the gateway's address.
            let row = |protocol| row(protocol, client, To::Address, server).with_server(Bound);
            rows.extend([Tcp, Udp, Icmp].map(row));
            let first = |protocol| row(protocol).speaking_first();
            rows.extend([first(Tcp), first(Udp), first(Udp).with_client(Connected)]);
        }
    }
    rows.push(
        row(Udp, Main, To::Address, Outside)
            .with_size(LARGE[1])
            .speaking_first(),
    );
    rows
}

/// "Published ports" and "Client IP" in docs/services.md.
fn published() -> Vec<Row> {
    let mut rows = Vec::new();
    for protocol in [Tcp, Udp] {
        for client in [Outside, Host, Near, Far] {
            rows.extend(AT_EVERY_PORT.map(|to| row(protocol, client, to, Main)));
        }
        for (port, server) in [(Port::Host, Plain), (Port::Label, Labelled)] {
            rows.push(row(protocol, Outside, To::Published(port, A), server));
        }
        for server in [Near, Inner, Bridged, Behind] {
            rows.extend(
                [A, B].map(|at| row(protocol, Outside, To::Published(Port::Mesh, at), server)),
            );
        }
        for server in [Inner, Behind] {
            rows.push(row(protocol, Outside, To::Published(Port::Host, A), server));
        }
    }
    rows
}

/// UDP servers at published ports, whose replies no address selects.
fn replies() -> Vec<Row> {
    let mut rows = Vec::new();
    for to in AT_EVERY_PORT {
        let row = row(Udp, Outside, to, Main);
        rows.push(row.clone().with_server(Connected));
        rows.extend(LARGE.map(|size| row.clone().with_size(size)));
    }
    for socket in SOCKETS {
        rows.push(row(Udp, Outside, To::Published(Port::Mesh, B), Bridged).with_server(socket));
    }
    rows.push(row(Udp, Outside, To::Published(Port::Label, A), Labelled).with_server(Connected));
    rows.push(row(Udp, Outside, To::Published(Port::Mesh, B), Inner).with_server(Connected));
    // One client port at all of them.
    rows.push(Row {
        to: AT_EVERY_PORT.into(),
        ..row(Udp, Outside, To::Address, Main)
    });
    rows
}
