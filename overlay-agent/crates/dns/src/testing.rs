//! A small cluster for several tests: the networks `blue` and `red` with the same addresses, the internal `vault`,
//! and `ingress`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering},
    },
};

use overlay_model::{
    Claim, ClusterNetwork, ClusterService, ClusterView, EndpointMode, NamespaceId, Network,
    NetworkId, OverlayAddress, Protocol, PublishMode, PublishedPort, ServiceId, TaskClaim,
    TaskState, Vni,
};
use tokio::{net::TcpSocket, sync::watch};

use super::{
    Counters, DnsClient, DnsClients, Endpoint, EngineSockets, NetworkFacts, Origin, Responder,
    Servers, Source, Zone,
};

pub(super) const BLUE: u32 = 4096;
pub(super) const RED: u32 = 4097;
pub(super) const VAULT: u32 = 4098;
pub(super) const INGRESS: u32 = 4099;

/// The network namespace of all clients.
pub(super) const NAMESPACE: NamespaceId = NamespaceId {
    device: 4,
    inode: 1,
};

pub(super) fn vni(number: u32) -> Vni {
    Vni::try_from(number).unwrap()
}

pub(super) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A client on these networks.
pub(super) fn on(networks: &[u32]) -> DnsClient {
    DnsClient::plain(NAMESPACE, networks.iter().copied().map(vni).collect())
}

pub(super) fn facts(name: &str, subnets: &[&str]) -> NetworkFacts {
    NetworkFacts {
        name: name.to_owned(),
        subnets: subnets.iter().map(|net| net.parse().unwrap()).collect(),
        is_internal: name == "vault",
        is_ingress: name == "ingress",
    }
}

/// An endpoint whose identifier starts with the hexadecimal codes of the name's letters.
pub(super) fn claim(network: u32, name: &str, address: &str) -> Claim {
    let digits = name
        .bytes()
        .fold(String::new(), |digits, byte| format!("{digits}{byte:02x}"));
    Claim {
        origin: overlay_model::policy::Origin::Plain,
        vni: vni(network),
        address: ip(address),
        name: name.to_owned(),
        endpoint: format!("{digits:0<64}"),
        mac: None,
        aliases: Vec::new(),
        task: None,
        index: 1,
    }
}

pub(super) fn task(claim: Claim, service: u128, state: TaskState) -> Claim {
    let service = ServiceId::from_random(service);
    Claim {
        task: Some(TaskClaim { service, state }),
        ..claim
    }
}

pub(super) fn put(zone: &mut Zone, claim: &Claim) {
    let place = OverlayAddress {
        vni: claim.vni,
        address: claim.address,
    };
    zone.set_endpoint(place, Origin::Remote, Some(Endpoint::from(claim)));
}

/// A service with these VIPs, by network, that publishes port 8080 for port 80 of its tasks.
pub(super) fn service(number: u128, name: &str, networks: &[(u32, &[&str])]) -> ClusterService {
    let vips = |vips: &[&str]| vips.iter().map(|vip| ip(vip)).collect::<Vec<_>>();
    let mode = if networks.iter().all(|(_, vips)| vips.is_empty()) {
        EndpointMode::Dnsrr
    } else {
        EndpointMode::Vip
    };
    ClusterService {
        id: ServiceId::from_random(number),
        name: name.to_owned(),
        networks: networks
            .iter()
            .map(|(net, list)| (vni(*net), vips(list)))
            .collect(),
        mode,
        ports: BTreeSet::from([PublishedPort {
            protocol: Protocol::Tcp,
            published: 8080,
            target: 80,
            mode: PublishMode::Ingress,
            address: None,
            following: 0,
            from: BTreeSet::new(),
        }]),
        direct_return: false,
        drain_s: 0,
        health: None,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
        created: 0,
        updated: 0,
        version: 1,
    }
}

pub(super) fn view(services: Vec<ClusterService>) -> Arc<ClusterView> {
    let networks = [
        (BLUE, facts("blue", &["10.1.0.0/24", "fd00:1::/64"])),
        (RED, facts("red", &["10.1.0.0/24"])),
        (VAULT, facts("vault", &["10.3.0.0/24"])),
        (INGRESS, facts("ingress", &["10.0.0.0/24"])),
    ];
    let network = |number: u32, facts: NetworkFacts| ClusterNetwork {
        id: NetworkId::from_random(number.into()),
        network: Network {
            name: facts.name,
            vni: vni(number),
            subnets: facts.subnets,
            gateways: Vec::new(),
            mtu: None,
        },
        ranges: Vec::new(),
        attachable: true,
        internal: facts.is_internal,
        encrypted: false,
        ingress: facts.is_ingress,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
        created: 0,
    };
    let networks = networks.into_iter();
    Arc::new(ClusterView {
        networks: networks
            .map(|(number, facts)| (vni(number), network(number, facts)))
            .collect(),
        services: services
            .into_iter()
            .map(|it| (it.id, Arc::new(it)))
            .collect(),
        ..ClusterView::default()
    })
}

/// | network | names |
/// |---|---|
/// | blue | `Box` (10.1.0.2, fd00:1::2; alias `cache`), `twin` on two endpoints; `web` → 10.1.0.100 with tasks `web.1`, `web.2`, `web.3` (drains); `db` (dnsrr) with the task `db.1`; `idle` (dnsrr) |
/// | red | `secret` (10.1.0.2); `web` → 10.1.0.200 |
/// | vault | `safe` (10.3.0.2) |
/// | ingress | `web` → 10.0.0.100 |
pub(super) fn zone() -> Zone {
    let mut zone = Zone::default();
    zone.set_view(&view(vec![
        service(
            1,
            "Web",
            &[
                (BLUE, &["10.1.0.100", "fd00:1::100"]),
                (RED, &["10.1.0.200"]),
                (INGRESS, &["10.0.0.100"]),
            ],
        ),
        service(2, "db", &[(BLUE, &[])]),
        service(3, "idle", &[(BLUE, &[])]),
    ]));
    let alias = |claim: Claim| Claim {
        aliases: vec!["Cache".to_owned()],
        ..claim
    };
    put(&mut zone, &alias(claim(BLUE, "Box", "10.1.0.2")));
    put(&mut zone, &alias(claim(BLUE, "Box", "fd00:1::2")));
    put(&mut zone, &claim(BLUE, "twin", "10.1.0.3"));
    let other = Claim {
        endpoint: "ee".repeat(32),
        ..claim(BLUE, "twin", "10.1.0.4")
    };
    put(&mut zone, &other);
    for (name, address, state) in [
        ("web.1", "10.1.0.11", TaskState::Running),
        ("web.2", "10.1.0.12", TaskState::Running),
        ("web.2", "fd00:1::12", TaskState::Running),
        ("web.3", "10.1.0.13", TaskState::Draining),
        ("web.4", "10.1.0.14", TaskState::Starting),
        ("web.5", "10.1.0.15", TaskState::Unhealthy),
    ] {
        put(&mut zone, &task(claim(BLUE, name, address), 1, state));
    }
    put(
        &mut zone,
        &task(claim(BLUE, "db.1", "10.1.0.21"), 2, TaskState::Running),
    );
    put(&mut zone, &claim(RED, "secret", "10.1.0.2"));
    put(&mut zone, &claim(VAULT, "safe", "10.3.0.2"));
    zone
}

/// Clients by address.
#[derive(Debug, Default)]
pub(super) struct FakeClients(pub(super) BTreeMap<IpAddr, DnsClient>);

impl DnsClients for FakeClients {
    fn client_at(&self, source: Source) -> Option<DnsClient> {
        let Source::Address(address) = source else {
            return None;
        };
        self.0.get(&address).cloned()
    }
}

/// A container engine whose resolver listens at this port of 127.0.0.1; 0 if there is none.
#[derive(Debug, Default)]
pub(super) struct FakeEngine {
    pub(super) port: AtomicU16,
    /// How often it was looked for.
    pub(super) looks: AtomicUsize,
}

impl FakeEngine {
    fn socket_address(port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, port).into()
    }
}

impl EngineSockets for FakeEngine {
    fn datagrams(&self, namespace: NamespaceId) -> io::Result<Option<UdpSocket>> {
        assert_eq!(namespace, NAMESPACE);
        self.looks.fetch_add(1, Ordering::Relaxed);
        let port = self.port.load(Ordering::Relaxed);
        if port == 0 {
            return Ok(None);
        }
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        crate::set_receive_buffer(&socket, 4 << 20)?;
        socket.connect(Self::socket_address(port))?;
        Ok(Some(socket))
    }

    fn stream(&self, _namespace: NamespaceId) -> io::Result<TcpStream> {
        TcpStream::connect(Self::socket_address(self.port.load(Ordering::Relaxed)))
    }

    fn way_out(&self, _namespace: NamespaceId) -> io::Result<(TcpSocket, SocketAddr)> {
        Err(io::ErrorKind::NetworkUnreachable.into())
    }
}

/// A responder whose only client is 127.0.0.1 on these networks, without a container engine and with these upstream
/// resolvers.
pub(super) fn responder(zone: Zone, networks: &[u32], servers: Servers) -> Responder {
    responder_beside(Arc::default(), zone, on(networks), servers)
}

/// The same beside a container engine.
pub(super) fn responder_beside(
    engine: Arc<FakeEngine>,
    zone: Zone,
    client: DnsClient,
    servers: Servers,
) -> Responder {
    let (_, zone) = watch::channel(Arc::new(zone));
    let clients = FakeClients(BTreeMap::from([(ip("127.0.0.1"), client)]));
    Responder::new(
        zone,
        Arc::new(clients),
        engine,
        servers,
        2,
        Arc::new(Counters::default()),
    )
}
