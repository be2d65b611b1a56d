//! A reconciler over fakes, and what the test knows of them.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    rc::Rc,
};

use overlay_model::{
    Attachment, ClusterNetwork, Desired, Encap, MacAddress, NamespaceId, Network, Node,
    TransitPools, UnderlayRoute, Vni, Xdp,
};

use crate::control::{
    Dependencies, Hook, OperationError, Reconciler, Repair, Tables, UnderlayDevice,
    fake::{FakeDatapath, FakeHostNetwork, FakeUnderlay},
    planner,
};

type FakeReconciler = Reconciler<FakeDatapath, FakeUnderlay, FakeHostNetwork>;

pub(super) const TUNNEL: u32 = 100;

pub(super) struct World {
    pub(super) datapath: FakeDatapath,
    pub(super) underlay_routes: Rc<RefCell<BTreeMap<IpAddr, UnderlayRoute>>>,
    pub(super) tunnel: Rc<Cell<u32>>,
    pub(super) gateway: Rc<Cell<u32>>,
    pub(super) attachments: BTreeMap<u32, Attachment>,
    pub(super) reconciler: FakeReconciler,
}

impl World {
    pub(super) fn new(desired: Desired) -> Self {
        let datapath = FakeDatapath::default();
        datapath.state.borrow_mut().tunnel = TUNNEL;
        let tunnel = Rc::new(Cell::new(TUNNEL));
        let underlay = FakeUnderlay {
            own_device: Some(UnderlayDevice {
                ifindex: 2,
                mtu: 1500,
                is_ethernet: true,
                is_virtual: false,
            }),
            own_addresses: Rc::new(RefCell::new([(IpAddr::from([192, 0, 2, 1]), 2)].into())),
            ..FakeUnderlay::default()
        };
        let underlay_routes = Rc::clone(&underlay.underlay_routes);
        let gateway = Rc::default();
        let host_network = FakeHostNetwork {
            tunnel: Rc::clone(&tunnel),
            next_ifindex: TUNNEL,
            held: Rc::default(),
            taken: Rc::default(),
            gateway: Rc::clone(&gateway),
        };
        let ports = Dependencies {
            datapath: datapath.clone(),
            underlay,
            host_network,
        };
        let reconciler = Reconciler::new(ports, desired, Encap::Auto, TUNNEL)
            .with_transit_pools(pools())
            .with_xdp(Xdp::Auto);
        Self {
            datapath,
            underlay_routes,
            tunnel,
            gateway,
            attachments: BTreeMap::new(),
            reconciler,
        }
    }

    pub(super) fn sync(&mut self) -> Result<usize, OperationError> {
        self.reconciler.sync(self.attachments.values())
    }

    pub(super) fn audit(&mut self) -> Vec<Repair> {
        let (_, repairs) = self
            .reconciler
            .audit(self.attachments.values())
            .expect("an audit");
        repairs
    }

    pub(super) fn assert_converged(&self) {
        let remote = planner::remote_tables(self.reconciler.facts());
        let local = planner::local_tables(self.attachments.values(), pools());
        let mut planned = local.with_remote_of(&remote);
        planned.set_node(self.reconciler.node_entry());
        // Their order depends on the history.
        planned.listeners = Tables::read(&self.datapath).unwrap().listeners;
        let listed = planned.listeners.values().filter(|end| **end != 0);
        let mut listed: Vec<_> = listed.collect();
        listed.sort();
        assert!(listed.into_iter().eq(planned.interfaces.keys()));
        assert_eq!(Tables::read(&self.datapath).unwrap(), planned);
        assert_eq!(self.reconciler.tables(), Some(&planned));

        let wanted = self.reconciler.wanted_hooks(self.attachments.values());
        let state = self.datapath.state.borrow();
        let attached: BTreeSet<Hook> = state.hooks.keys().copied().collect();
        assert_eq!(attached, wanted);
        assert!(state.hooks.values().all(|tunnel| *tunnel == state.tunnel));
        assert_eq!(state.tunnel, self.tunnel.get());
    }
}

/// The pools of transit addresses.
pub(super) fn pools() -> TransitPools {
    TransitPools {
        ipv4: Some("100.127.0.0/16".parse().unwrap()),
        ..TransitPools::default()
    }
}

pub(super) fn vni(number: u32) -> Vni {
    Vni::try_from(number).unwrap()
}

pub(super) fn underlay_address(node: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, node])
}

pub(super) fn block(node: u8) -> ipnet::IpNet {
    ipnet::IpNet::new(IpAddr::from([10, 1, node, 0]), 24).unwrap()
}

/// Nodes by number, each with its block or not.
pub(super) fn desired(nodes: &[(u8, bool)], mtu: Option<u32>) -> Desired {
    let node = |number: u8, has_block: bool| Node {
        name: format!("n{number}"),
        address: underlay_address(number),
        blocks: has_block
            .then(|| (vni(7), vec![block(number)]))
            .into_iter()
            .collect(),
    };
    let others = nodes.iter().filter(|(number, _)| *number != 0);
    let mut nodes: Vec<Node> = others.map(|(number, has)| node(*number, *has)).collect();
    nodes.insert(0, node(0, true));
    nodes.dedup_by(|a, b| a.name == b.name);
    Desired {
        ingress: None,
        this: underlay_address(0),
        nodes,
        networks: vec![ClusterNetwork::configured(
            Network {
                name: "blue".to_owned(),
                vni: vni(7),
                subnets: vec!["10.1.0.0/16".parse().unwrap()],
                gateways: vec![IpAddr::from([10, 1, 0, 1])],
                mtu,
            },
            false,
            false,
        )],
    }
}

pub(super) fn attachment(number: u32) -> Attachment {
    let last = u8::try_from(number).unwrap();
    Attachment {
        id: format!("{number:064x}"),
        name: format!("c{number}"),
        network: "blue".to_owned(),
        vni: vni(7),
        ipv4: Some(([10, 1, 0, last].into(), 16)),
        ipv6: None,
        mac: MacAddress([2, 0, 0, 0, 0, last]),
        mtu: 1450,
        netns: "/run/netns/c".into(),
        namespace: NamespaceId {
            device: 4,
            inode: u64::from(number),
        },
        host_interface: format!("ov{number}"),
        host_ifindex: 1000 + number,
        interface: "eth0".to_owned(),
        created: 0,
        cookie: None,
        conflict: None,
        aliases: Vec::new(),
        service: None,
        follows_service: false,
        service_index: 0,
        ports: Vec::new(),
        encrypted: false,
        is_dockers: false,
        search_order: overlay_model::SearchOrder::default(),
        gateway: None,
        docker_ports: Vec::new(),
        bridge_port: None,
        is_unchecked: false,
        is_presumed_router: false,
        policy: overlay_model::policy::EndpointPolicy::default(),
        groups: [].into(),
        transit: Some(number + 1),
    }
}
