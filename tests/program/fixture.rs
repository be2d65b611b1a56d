//! The loaded object with a small cluster in its maps.
//!
//! This node has one endpoint, `CLIENT`, whose host end is interface 1 (the loopback device, which the
//! kernel gives to test packets), and a second one, `SERVER`. Peer 1 on IPv4 has the block around
//! `REMOTE`, peer 2 on IPv6 has `FAR`, peer 3 is reached through the vxlan device.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

use aya::{
    Ebpf, EbpfLoader,
    maps::{
        Array, HashMap, MapData, PerCpuArray,
        lpm_trie::{Key, LpmTrie},
    },
    programs::{SchedClassifier, TestRun as _, TestRunOptions, Xdp},
};
use overlay_common::{
    abi,
    address::Address,
    cache::{SLOTS, port_bit},
    config::Config,
    endpoint::{Endpoint, EndpointKey},
    flow::quota,
    interface::Interface,
    network::{NETWORK_INTERNAL, Network},
    node::Node,
    peer::{ENCAP_DEVICE, ENCAP_NATIVE, Peer, PeerDeviceKey},
    reason::Reason,
    route::{self, BlockKey, Route},
    service::{Port, PortKey},
    walk::{Count, Walk},
};

pub(crate) const VNI: u32 = 4096;
pub(crate) const OTHER_VNI: u32 = 4097;
pub(crate) const PORT: u16 = 4789;
pub(crate) const TUNNEL_IFINDEX: u32 = 77;

pub(crate) const CLIENT: [u8; 4] = [10, 1, 0, 2];
pub(crate) const CLIENT_V6: [u8; 16] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2];
pub(crate) const CLIENT_MAC: [u8; 6] = [2, 0x42, 10, 1, 0, 2];
pub(crate) const SERVER: [u8; 4] = [10, 1, 0, 3];
pub(crate) const SERVER_V6: [u8; 16] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3];
pub(crate) const SERVER_MAC: [u8; 6] = [2, 0x42, 10, 1, 0, 3];
pub(crate) const GATEWAY: [u8; 4] = [10, 1, 0, 1];
/// In the block of peer 1.
pub(crate) const REMOTE: [u8; 4] = [10, 1, 0, 70];
pub(crate) const REMOTE_V6: [u8; 16] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2];
/// An exact route to peer 2, inside the block of peer 1, with an Ethernet address of its own.
pub(crate) const FAR: [u8; 4] = [10, 1, 0, 71];
pub(crate) const FAR_MAC: [u8; 6] = [2, 0x99, 9, 9, 9, 9];
/// An exact route to peer 3.
pub(crate) const THROUGH_DEVICE: [u8; 4] = [10, 1, 0, 72];
/// An exact route to peer 4, to which the host has no route.
pub(crate) const UNREACHABLE: [u8; 4] = [10, 1, 0, 73];
pub(crate) const NOBODY: [u8; 4] = [10, 1, 0, 200];

/// The transit addresses of `CLIENT` and `SERVER`, once there is a gateway.
pub(crate) const TRANSIT: [u8; 4] = [100, 127, 0, 1];
pub(crate) const TRANSIT_V6: [u8; 16] = [
    0xfd, 0x6f, 0x76, 0x65, 0x72, 0x6c, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1,
];
pub(crate) const TRANSIT_SERVER: [u8; 4] = [100, 127, 0, 2];
pub(crate) const GATEWAY_NEAR_MAC: [u8; 6] = [2, 0x42, 0, 0, 0, 2];

pub(crate) const LOCAL_VTEP: [u8; 4] = [192, 0, 2, 1];
pub(crate) const PEER_VTEP: [u8; 4] = [192, 0, 2, 2];
pub(crate) const LOCAL_VTEP_V6: [u8; 16] = [0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
pub(crate) const PEER_VTEP_V6: [u8; 16] = [0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2];

/// What a program returned.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Action {
    /// `TC_ACT_UNSPEC`, `XDP_PASS`
    Pass,
    /// `TC_ACT_SHOT`, `XDP_DROP`
    Drop,
    /// `TC_ACT_REDIRECT`
    Redirect,
    /// `XDP_TX`
    Back,
}

/// The result of one packet in a program.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) action: Action,
    pub(crate) packet: Vec<u8>,
    /// Every walk that was counted, by how much.
    pub(crate) walks: Vec<(Walk, u64)>,
    /// Every reason that was counted, by how much.
    pub(crate) reasons: Vec<(Reason, u64)>,
}

/// The loaded object. Its maps are not shared with anybody. A program is verified when it first runs.
pub(crate) struct Fixture {
    object: Ebpf,
    pins: PathBuf,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with_flows(65_536)
    }

    /// One whose table of connections has `flows` entries.
    pub(crate) fn with_flows(flows: u32) -> Self {
        Self::load(flows, u16::MAX)
    }

    /// One whose flow cache keeps nothing.
    pub(crate) fn uncached() -> Self {
        Self::load(65_536, 0)
    }

    fn load(flows: u32, cache_ticks: u16) -> Self {
        let pins = pin_directory();
        let (shards, shard_length) = quota::shards(quota::queue_length(flows, u32::MAX));
        let config = Config {
            local_ipv4: Address::from_v4(LOCAL_VTEP),
            local_ipv6: Address::from_v6(LOCAL_VTEP_V6),
            tunnel_ifindex: TUNNEL_IFINDEX,
            event_sample: 1,
            port: PORT,
            source_port_first: 32768,
            source_port_last: 60999,
            decap_l3: u16::from(can_mix_families()),
            mark: overlay_common::encryption::MARK,
            set_retval: 0,
            packet_lb: 1,
            earlier_flows: 0,
            kernel_vxlan: 0,
            container_sockets: 0,
            cache_ticks,
            flows,
            shards,
            shard_length,
            flow_batch: quota::batch(flows, 2),
            lane_port: 7946,
            _reserved: [0; 3],
        };
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../overlay-agent/crates/datapath/bpf/overlay.o");
        let bytes = std::fs::read(&path).unwrap_or_else(|error| {
            panic!("{}: {error}; run `cargo xtask build-ebpf`", path.display())
        });
        let object = EbpfLoader::new()
            .override_global(abi::CONFIG, &config, true)
            .map_max_entries(abi::map::FLOW, flows)
            .map_max_entries(
                abi::map::CACHE,
                SLOTS * aya::util::nr_cpus().expect("processors") as u32,
            )
            .default_map_pin_directory(&pins)
            .load(&bytes)
            .expect("load the object");
        let mut fixture = Self { object, pins };
        fixture.fill();
        fixture
    }

    /// The same cluster with a gateway to the outside.
    pub(crate) fn with_gateway() -> Self {
        let mut fixture = Self::new();
        let v4 = Address::from_v4;
        let mut interfaces: HashMap<_, u32, Interface> = fixture.map(abi::map::INTERFACE);
        let mut interface = interfaces.get(&1, 0).expect("the client");
        interface.transit_ipv4 = v4(TRANSIT);
        interface.transit_ipv6 = Address::from_v6(TRANSIT_V6);
        interfaces.insert(1, interface, 0).expect("insert");

        let mut transit: HashMap<_, Address, EndpointKey> = fixture.map(abi::map::TRANSIT);
        for (transit_address, address) in [
            (v4(TRANSIT), v4(CLIENT)),
            (Address::from_v6(TRANSIT_V6), Address::from_v6(CLIENT_V6)),
            (v4(TRANSIT_SERVER), v4(SERVER)),
        ] {
            let place = EndpointKey::new(VNI, address);
            transit.insert(transit_address, place, 0).expect("insert");
        }

        let mut nodes: Array<_, Node> = fixture.map(abi::map::NODE);
        let node = Node {
            gateway_far: 9,
            front_ipv4: [0; 4],
            ingress_vni: 0,
            gateway_mac: GATEWAY_NEAR_MAC,
            _reserved: [0; 2],
            dns_ifindex: 0,
            direct: [0; 2],
            xdp_redirect: 0,
            has_front: 0,
            gateway_near: 8,
        };
        nodes.set(0, node, 0).expect("set");

        fixture
    }

    /// Makes the network internal.
    pub(crate) fn make_internal(&mut self) {
        let mut networks: HashMap<_, u32, Network> = self.map(abi::map::NETWORK);
        let mut network = networks.get(&VNI, 0).expect("the network");
        network.flags = NETWORK_INTERNAL;
        networks.insert(VNI, network, 0).expect("insert");
    }

    /// Removes the client's transit addresses.
    pub(crate) fn take_transit_addresses(&mut self) {
        let mut interfaces: HashMap<_, u32, Interface> = self.map(abi::map::INTERFACE);
        let mut interface = interfaces.get(&1, 0).expect("the client");
        interface.transit_ipv4 = Address::UNSPECIFIED;
        interfaces.insert(1, interface, 0).expect("insert");
    }

    /// Runs one packet through a program and says what changed.
    pub(crate) fn run(&mut self, program: &str, packet: &[u8]) -> Outcome {
        let before = self.counters();
        let (action, packet) = self.run_uncounted(program, packet);
        let after = self.counters();
        outcome(action, packet, &before, &after)
    }

    /// Runs one packet that has this mark, and says which one it has afterwards.
    pub(crate) fn run_marked(&mut self, program: &str, packet: &[u8], mark: u32) -> (Outcome, u32) {
        let before = self.counters();
        let (action, packet, mark) = self.run_in(program, packet, mark);
        let after = self.counters();
        (outcome(action, packet, &before, &after), mark)
    }

    /// Runs one packet, as received by this device, through the XDP program.
    pub(crate) fn run_xdp(&mut self, ifindex: u32, packet: &[u8]) -> Outcome {
        let before = self.counters();
        let program = self.object.program_mut(abi::program::XDP_UNDERLAY);
        let program: &mut Xdp = program.expect("a program").try_into().expect("of XDP");
        if program.fd().is_err() {
            program.load().expect("verified");
        }
        let mut out = vec![0; 4096];
        // `struct xdp_md`: where the packet ends, and its device.
        let mut context = [0; 24];
        context[4..8].copy_from_slice(&(packet.len() as u32).to_ne_bytes());
        context[12..16].copy_from_slice(&ifindex.to_ne_bytes());
        let result = program.test_run(TestRunOptions {
            data_in: Some(packet),
            data_out: Some(&mut out),
            ctx_in: Some(&context),
            ..TestRunOptions::default()
        });
        let result = result.expect("run the program");
        out.truncate(result.data_size_out as usize);
        let action = match result.return_value {
            1 => Action::Drop,
            2 => Action::Pass,
            3 => Action::Back,
            other => panic!("unexpected action {other}"),
        };
        outcome(action, out, &before, &self.counters())
    }

    pub(crate) fn run_uncounted(&mut self, program: &str, packet: &[u8]) -> (Action, Vec<u8>) {
        let (action, packet, _) = self.run_in(program, packet, 0);
        (action, packet)
    }

    fn run_in(&mut self, program: &str, packet: &[u8], mark: u32) -> (Action, Vec<u8>, u32) {
        let program = self.object.program_mut(program).expect(program);
        let program: &mut SchedClassifier = program.try_into().expect("a classifier");
        if program.fd().is_err() {
            program.load().expect("verified");
        }
        let mut out = vec![0; 4096];
        // `struct __sk_buff`, of which only the mark is given.
        let mut context = [0; 192];
        context[8..12].copy_from_slice(&mark.to_ne_bytes());
        let mut context_out = [0; 192];
        let result = program
            .test_run(TestRunOptions {
                data_in: Some(packet),
                data_out: Some(&mut out),
                ctx_in: Some(&context),
                ctx_out: Some(&mut context_out),
                ..TestRunOptions::default()
            })
            .expect("run the program");
        out.truncate(result.data_size_out as usize);
        let action = match result.return_value.cast_signed() {
            -1 => Action::Pass,
            2 => Action::Drop,
            7 => Action::Redirect,
            other => panic!("unexpected action {other}"),
        };
        let mark = context_out[8..12].try_into().expect("four bytes");
        (action, out, u32::from_ne_bytes(mark))
    }

    /// Packets counted by walk and by reason, over all CPUs.
    pub(crate) fn counters(&self) -> (Vec<u64>, Vec<u64>) {
        (
            self.packets(abi::map::WALK_COUNT),
            self.packets(abi::map::REASON_COUNT),
        )
    }

    pub(crate) fn remove_endpoint(&mut self, address: [u8; 4]) {
        let mut endpoints: HashMap<_, EndpointKey, Endpoint> = self.map(abi::map::ENDPOINT);
        endpoints
            .remove(&EndpointKey::new(VNI, Address::from_v4(address)))
            .expect("remove");
    }

    /// Lets the route to a peer leave by another device than the one at which test packets arrive.
    pub(crate) fn reroute(&mut self, peer: Address) {
        let mut peer_devices: HashMap<_, PeerDeviceKey, u32> = self.map(abi::map::PEER_DEVICE);
        let id = peer_devices
            .get(&PeerDeviceKey::new(peer, 1), 0)
            .expect("a peer");
        peer_devices
            .remove(&PeerDeviceKey::new(peer, 1))
            .expect("remove");
        peer_devices
            .insert(PeerDeviceKey::new(peer, 5), id, 0)
            .expect("insert");
    }

    pub(crate) fn set_peer_mtu(&mut self, id: u32, mtu: u32) {
        let mut peers: HashMap<_, u32, Peer> = self.map(abi::map::PEER);
        let mut peer = peers.get(&id, 0).expect("the peer");
        peer.mtu = mtu;
        peers.insert(id, peer, 0).expect("insert");
    }

    fn packets(&self, name: &str) -> Vec<u64> {
        let map = self.object.map(name).expect(name);
        let counters: PerCpuArray<&MapData, Count> = map.try_into().expect(name);
        (0..counters.len())
            .map(|index| {
                counters
                    .get(&index, 0)
                    .expect(name)
                    .iter()
                    .map(|count| count.packets)
                    .sum()
            })
            .collect()
    }

    pub(crate) fn map<'a, T>(&'a mut self, name: &str) -> T
    where
        T: TryFrom<&'a mut aya::maps::Map, Error = aya::maps::MapError>,
    {
        // As the agent does after a write.
        let mut epochs: Array<_, u32> = self.map_unnoticed(abi::map::CACHE_EPOCH);
        let epoch = epochs.get(&0, 0).expect("an epoch");
        epochs.set(0, epoch.wrapping_add(1), 0).expect("set");
        self.map_unnoticed(name)
    }

    /// A map whose changes leave the flow cache as it is.
    pub(crate) fn map_unnoticed<'a, T>(&'a mut self, name: &str) -> T
    where
        T: TryFrom<&'a mut aya::maps::Map, Error = aya::maps::MapError>,
    {
        self.object
            .map_mut(name)
            .expect(name)
            .try_into()
            .expect(name)
    }

    /// Adds an entry of `PORT`, as the agent does.
    pub(crate) fn put_port(&mut self, key: PortKey, value: Port) {
        let first = u16::from_be_bytes(key.port);
        let mut words: Array<_, u64> = self.map(abi::map::PORT_BITS);
        for (index, bit) in (first..=first + u16::from_be_bytes(key.following)).map(port_bit) {
            let word = words.get(&index, 0).expect("a word");
            words.set(index, word | bit, 0).expect("set");
        }
        let mut ports: HashMap<_, PortKey, Port> = self.map(abi::map::PORT);
        ports.insert(key, value, 0).expect("insert");
    }

    fn fill(&mut self) {
        let v4 = Address::from_v4;
        let v6 = Address::from_v6;
        let mut interfaces: HashMap<_, u32, Interface> = self.map(abi::map::INTERFACE);
        let interface = Interface {
            ipv4: v4(CLIENT),
            ipv6: v6(CLIENT_V6),
            transit_ipv4: Address::UNSPECIFIED,
            transit_ipv6: Address::UNSPECIFIED,
            vni: VNI,
            mac: CLIENT_MAC,
            flags: 0,
            gateway_ipv4: [0; 4],
        };
        interfaces.insert(1, interface, 0).expect("insert");

        let mut endpoints: HashMap<_, EndpointKey, Endpoint> = self.map(abi::map::ENDPOINT);
        let local = [
            (v4(CLIENT), 1, CLIENT_MAC),
            (v6(CLIENT_V6), 1, CLIENT_MAC),
            (v4(SERVER), 2, SERVER_MAC),
            (v6(SERVER_V6), 2, SERVER_MAC),
        ];
        for (address, ifindex, mac) in local {
            let endpoint = Endpoint {
                ifindex,
                mtu: 1450,
                mac,
                flags: 0,
            };
            endpoints
                .insert(EndpointKey::new(VNI, address), endpoint, 0)
                .expect("insert");
        }

        let mut networks: HashMap<_, u32, Network> = self.map(abi::map::NETWORK);
        let network = Network {
            gateway_ipv4: v4(GATEWAY),
            gateway_ipv6: Address::UNSPECIFIED,
            mtu: 1450,
            flags: 0,
        };
        networks.insert(VNI, network, 0).expect("insert");

        self.fill_peers();
        self.fill_routes();
        self.fill_services();
    }

    fn fill_peers(&mut self) {
        let v4 = |remote: [u8; 4], ifindex, encap| Peer {
            local: Address::from_v4(LOCAL_VTEP),
            remote: Address::from_v4(remote),
            next_hop: Address::from_v4(remote),
            ifindex,
            mtu: 1500,
            encap,
            before_esp: 0,
        };
        let over_v6 = Peer {
            local: Address::from_v6(LOCAL_VTEP_V6),
            remote: Address::from_v6(PEER_VTEP_V6),
            next_hop: Address::UNSPECIFIED,
            ..v4(PEER_VTEP, 5, ENCAP_NATIVE)
        };
        let peers = [
            (1, v4(PEER_VTEP, 5, ENCAP_NATIVE)),
            (2, over_v6),
            (3, v4([192, 0, 2, 3], 5, ENCAP_DEVICE)),
            (4, v4([192, 0, 2, 4], 0, ENCAP_NATIVE)),
        ];
        for (id, peer) in peers {
            let mut by_id: HashMap<_, u32, Peer> = self.map(abi::map::PEER);
            by_id.insert(id, peer, 0).expect("insert");
            let mut by_address: HashMap<_, Address, u32> = self.map(abi::map::PEER_BY_ADDR);
            by_address.insert(peer.remote, id, 0).expect("insert");
            let mut peer_devices: HashMap<_, PeerDeviceKey, u32> = self.map(abi::map::PEER_DEVICE);
            let at_loopback = PeerDeviceKey::new(peer.remote, 1);
            peer_devices.insert(at_loopback, id, 0).expect("insert");
        }
    }

    fn fill_routes(&mut self) {
        let route = |peer, mac| Route {
            peer,
            mac,
            _reserved: [0; 2],
        };
        let mut blocks: LpmTrie<_, BlockKey, Route> = self.map(abi::map::BLOCK);
        let v4_block = BlockKey::new(VNI, Address::from_v4([10, 1, 0, 64]));
        let v6_block = BlockKey::new(
            VNI,
            Address::from_v6({
                let mut first = REMOTE_V6;
                first[15] = 0;
                first
            }),
        );
        let bits = BlockKey::VNI_BITS;
        let v6_subnet = Address::from_v6((0xfd_u128 << 120).to_be_bytes());
        for (subnet, length) in [(Address::from_v4([10, 1, 0, 0]), 96 + 24), (v6_subnet, 64)] {
            let subnet = Key::new(bits + length, BlockKey::new(VNI, subnet));
            blocks
                .insert(&subnet, route(route::NOBODY, [0; 6]), 0)
                .expect("insert");
        }
        blocks
            .insert(&Key::new(bits + 96 + 26, v4_block), route(1, [0; 6]), 0)
            .expect("insert");
        blocks
            .insert(&Key::new(bits + 120, v6_block), route(1, [0; 6]), 0)
            .expect("insert");

        let mut routes: HashMap<_, EndpointKey, Route> = self.map(abi::map::ROUTE);
        let exact = [
            (FAR, route(2, FAR_MAC)),
            (THROUGH_DEVICE, route(3, [0; 6])),
            (UNREACHABLE, route(4, [0; 6])),
            ([10, 1, 0, 74], route(9, [0; 6])),
        ];
        for (address, route) in exact {
            routes
                .insert(EndpointKey::new(VNI, Address::from_v4(address)), route, 0)
                .expect("insert");
        }
    }
}

/// An exact route that names a peer which does not exist.
pub(crate) const PEERLESS: [u8; 4] = [10, 1, 0, 74];

impl Drop for Fixture {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.pins).expect("remove the pins");
    }
}

fn outcome(
    action: Action,
    packet: Vec<u8>,
    before: &(Vec<u64>, Vec<u64>),
    after: &(Vec<u64>, Vec<u64>),
) -> Outcome {
    let walks = Walk::ALL.iter().map(|walk| (*walk, *walk as usize));
    let reasons = Reason::ALL.iter().map(|reason| (*reason, *reason as usize));
    Outcome {
        action,
        packet,
        walks: grown(walks, &before.0, &after.0),
        reasons: grown(reasons, &before.1, &after.1),
    }
}

fn grown<T: Copy>(
    counters: impl Iterator<Item = (T, usize)>,
    before: &[u64],
    after: &[u64],
) -> Vec<(T, u64)> {
    counters
        .map(|(counter, index)| (counter, after[index] - before[index]))
        .filter(|(_, packets)| *packets != 0)
        .collect()
}

/// Whether the kernel takes a packet of one family out of one of the other (Linux 6.3).
pub(crate) fn can_mix_families() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("read the release");
    let mut numbers = release
        .split('.')
        .map(|number| number.parse::<u32>().expect("a number"));
    (numbers.next(), numbers.next()) >= (Some(6), Some(3))
}

/// A directory of its own in the bpffs, which is mounted if the machine has none.
pub(crate) fn pin_directory() -> PathBuf {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let bpffs = Path::new("/sys/fs/bpf");
    // A second mount would hide the directories of tests that run at the same time.
    let parent = std::fs::File::open("/sys/fs").expect("open /sys/fs");
    parent.lock().expect("lock /sys/fs");
    let mounts = std::fs::read_to_string("/proc/mounts").expect("read /proc/mounts");
    if !mounts
        .lines()
        .any(|line| line.contains(" /sys/fs/bpf bpf "))
    {
        let status = Command::new("mount")
            .args(["-t", "bpf", "bpf"])
            .arg(bpffs)
            .status();
        assert!(
            status.expect("run mount").success(),
            "cannot mount a bpffs; run the tests as root"
        );
    }
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let directory = bpffs.join(format!("overlay-test-{}-{number}", std::process::id()));
    std::fs::create_dir(&directory).expect("create a pin directory");
    directory
}
