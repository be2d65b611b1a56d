//! A cluster for tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use overlay_model::{
    Availability, ClusterId, ClusterService, EndpointMode, Lease, NetworkId, NodeId, PortSpec,
    Protocol, PublishMode, Role, ServiceId, Vni,
};

use super::super::{
    Authority, Change, ChangeRefusal, Command, CreateNetwork, CreateService, Family, Init, Join,
    Reply, Secret, ServiceEdit, State,
};

/// The number of the ingress network.
pub(super) const INGRESS: u128 = 77;

/// A state with a simulated log.
#[derive(Clone)]
pub(super) struct World {
    pub(super) state: State,
    pub(super) index: u64,
    pub(super) now: u64,
}

pub(super) fn node(number: u128) -> NodeId {
    NodeId::from_random(number)
}

pub(super) fn id(number: u128) -> NetworkId {
    NetworkId::from_random(number)
}

pub(super) fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

pub(super) fn nets(texts: &[&str]) -> Vec<IpNet> {
    texts.iter().map(|text| net(text)).collect()
}

pub(super) fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(super) fn secret(byte: u8) -> Secret<[u8; 32]> {
    Secret::new([byte; 32])
}

pub(super) fn text(text: &str) -> Secret<String> {
    Secret::new(text.to_owned())
}

pub(super) fn authority(name: &str) -> Authority {
    Authority {
        name: name.to_owned(),
        certificate: format!("certificate of {name}"),
        material: text("material"),
    }
}

/// Without the ingress network, so that the first network of a test has the first VNI and subnet.
pub(super) fn init() -> Init {
    Init {
        cluster: ClusterId::from_random(0xab_cdef_0123 << 88),
        pools: Vec::new(),
        data_path_port: 4789,
        authority: authority("first"),
        worker_token: text("for workers"),
        manager_token: text("for managers"),
        gossip_secret: secret(1),
        ingress: None,
        host_routes: Vec::new(),
    }
}

/// The same with the ingress network.
pub(super) fn init_with_ingress() -> Init {
    Init {
        ingress: Some(id(INGRESS)),
        ..init()
    }
}

/// Node `number`, with an address in 192.0.2.0/24.
pub(super) fn join(number: u8, role: Role) -> Join {
    let address: IpAddr = Ipv4Addr::new(192, 0, 2, number).into();
    Join {
        node: node(number.into()),
        hostname: format!("host-{number}"),
        role,
        data_path: address,
        gossip: (address, 7946).into(),
        control: (address, 2377).into(),
        down: BTreeSet::new(),
        availability: Availability::Active,
        is_move: false,
    }
}

/// A network with a subnet from the default pool.
pub(super) fn network_spec(number: u128, name: &str) -> CreateNetwork {
    CreateNetwork {
        attachable: true,
        ..CreateNetwork::new(id(number), name)
    }
}

pub(super) fn service(number: u128) -> ServiceId {
    ServiceId::from_random(number)
}

/// A service on these networks without published ports.
pub(super) fn service_spec(number: u128, name: &str, networks: &[u128]) -> CreateService {
    CreateService {
        id: service(number),
        name: name.to_owned(),
        networks: networks.iter().copied().map(id).collect(),
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        drain_s: 10,
        health: None,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
    }
}

/// A TCP port published in ingress mode; `published` 0: chosen automatically.
pub(super) fn port(published: u16, target: u16) -> PortSpec {
    PortSpec {
        protocol: Protocol::Tcp,
        published: (published != 0).then_some(published),
        target,
        mode: PublishMode::Ingress,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    }
}

pub(super) fn lease(owner: u128, network: u128, families: &[Family]) -> Change {
    Change::LeaseBlocks {
        node: node(owner),
        network: id(network),
        families: families.iter().copied().collect(),
    }
}

pub(super) fn lease_address(owner: u128, network: u128, wanted: &str) -> Change {
    Change::LeaseAddress {
        node: node(owner),
        network: id(network),
        address: address(wanted),
    }
}

pub(super) fn give_back(owner: u128, network: u128, blocks: &[IpNet]) -> Change {
    Change::GiveBack {
        node: node(owner),
        network: id(network),
        blocks: blocks.iter().copied().collect(),
    }
}

/// `down`: the nodes that do not answer.
pub(super) fn set_role(number: u128, role: Role, down: &[u128]) -> Change {
    Change::SetRole {
        node: node(number),
        role,
        down: nodes(down),
    }
}

pub(super) fn leave(number: u128, down: &[u128]) -> Change {
    Change::Leave {
        node: node(number),
        force: false,
        down: nodes(down),
    }
}

pub(super) fn remove(number: u128, force: bool, is_down: bool) -> Change {
    Change::RemoveNode {
        node: node(number),
        force,
        is_down,
        secret: secret(number as u8),
    }
}

fn nodes(numbers: &[u128]) -> BTreeSet<NodeId> {
    numbers.iter().map(|number| node(*number)).collect()
}

impl World {
    /// No cluster yet.
    pub(super) fn empty() -> Self {
        Self {
            state: State::default(),
            index: 0,
            now: 1_000_000,
        }
    }

    /// A cluster whose node 1 is a manager; nodes 2 to `nodes` are workers.
    pub(super) fn with_nodes(nodes: u8) -> Self {
        Self::begun(init(), nodes)
    }

    /// The same with the ingress network.
    pub(super) fn with_ingress(nodes: u8) -> Self {
        Self::begun(init_with_ingress(), nodes)
    }

    fn begun(init: Init, nodes: u8) -> Self {
        let mut world = Self::empty();
        world.make(Change::Init(Box::new(init)));
        for number in 1..=nodes {
            let role = if number == 1 {
                Role::Manager
            } else {
                Role::Worker
            };
            world.make(Change::Join(Box::new(join(number, role))));
        }
        world
    }

    /// Applies a change as a new request. A refused one must change nothing.
    pub(super) fn apply(&mut self, change: Change) -> Result<Reply, ChangeRefusal> {
        let before = self.state.clone();
        let answer = self.apply_unchecked(change);
        if answer.is_err() {
            assert_eq!(self.state.cluster, before.cluster);
            assert_eq!(self.state.history, before.history);
        }
        answer
    }

    pub(super) fn apply_unchecked(&mut self, change: Change) -> Result<Reply, ChangeRefusal> {
        self.index += 1;
        let request = u128::from(self.index) << 64;
        let command = Command::new(request, self.now, change);
        self.state.apply(self.index, command)
    }

    /// Applies a change that must not be refused.
    pub(super) fn make(&mut self, change: Change) -> Reply {
        self.apply(change).unwrap()
    }

    pub(super) fn create(&mut self, spec: CreateNetwork) -> Vni {
        let reply = self.make(Change::CreateNetwork(Box::new(spec)));
        let Reply::Network { vni, .. } = reply else {
            panic!("{reply:?}");
        };
        vni
    }

    /// A network with these subnets.
    pub(super) fn network(&mut self, number: u128, subnets: &[&str]) -> Vni {
        let name = format!("network-{number}");
        self.create(CreateNetwork {
            subnets: nets(subnets),
            families: BTreeSet::new(),
            ..network_spec(number, &name)
        })
    }

    /// Creates a service and returns it in the form that all nodes get.
    pub(super) fn serve(&mut self, spec: CreateService) -> ClusterService {
        let id = spec.id;
        self.make(Change::CreateService(Box::new(spec)));
        ClusterService::clone(&self.state.view().services[&id])
    }

    /// Changes service `number` and returns it.
    pub(super) fn edit(
        &mut self,
        number: u128,
        edit: ServiceEdit,
    ) -> Result<ClusterService, ChangeRefusal> {
        let edit = Box::new(edit);
        let service = service(number);
        self.apply(Change::UpdateService { service, edit })?;
        Ok(ClusterService::clone(&self.state.view().services[&service]))
    }

    pub(super) fn lease(&mut self, owner: u128, network: u128) -> Result<Lease, ChangeRefusal> {
        let reply = self.apply_unchecked(lease(owner, network, &[Family::Ipv4]))?;
        Ok(only_lease(reply))
    }

    pub(super) fn lease_address(
        &mut self,
        owner: u128,
        network: u128,
        wanted: &str,
    ) -> Result<Lease, ChangeRefusal> {
        let reply = self.apply(lease_address(owner, network, wanted))?;
        Ok(only_lease(reply))
    }

    pub(super) fn give_back(
        &mut self,
        owner: u128,
        network: u128,
        blocks: &[IpNet],
    ) -> Result<Reply, ChangeRefusal> {
        self.apply(give_back(owner, network, blocks))
    }

    pub(super) fn remove_node(&mut self, number: u128) -> Result<Reply, ChangeRefusal> {
        self.apply(remove(number, true, false))
    }

    pub(super) fn promote(&mut self, number: u128) {
        self.make(set_role(number, Role::Manager, &[]));
    }
}

fn only_lease(reply: Reply) -> Lease {
    let Reply::Leases(leases) = reply else {
        panic!("{reply:?}");
    };
    assert_eq!(leases.len(), 1);
    leases[0]
}
