//! Tests the compiled eBPF object in the running kernel; needs root. Each test has an anonymous namespace and a
//! temporary run directory.

use std::{fs, path::Path};

use overlay_datapath::{
    bpf::{
        self, AttachMode, Counters, DatapathConfig, Features, KernelDatapath, KernelInspector,
        Pins, Total, map_uses, remove_pins,
    },
    control::{Datapath as _, Hook, Inspect as _, Program, Row, SocketCall, conformance},
};
use overlay_kernel::netlink::{Direction, Namespace, Socket, VethPair};
use overlay_model::{Attach, EncryptionMark, Limits, PeerId};
use tempfile::TempDir;

use super::KernelTraffic;

const LIMITS: Limits = Limits {
    endpoints: 16,
    routes: 32,
    blocks: 16,
    peers: 4,
    networks: 4,
    vips: 4,
    ports: 4,
    backends: 8,
    slots: 64,
    flows: 16,
    new_flows: 16,
    sockets: 4096,
};

/// A namespace with one device, and a run directory whose bpffs is removed on drop.
struct Host {
    namespace: Namespace,
    _peer: Namespace,
    ifindex: u32,
    run_dir: TempDir,
}

impl Host {
    fn new() -> Self {
        let namespace = Namespace::create().expect("creating a network namespace requires root");
        let peer = Namespace::create().unwrap();
        let mut socket = Socket::open_in(&namespace).unwrap();
        let pair = VethPair {
            name: "eth0",
            mac: None,
            peer_name: "eth0",
            peer_mac: None,
            peer_namespace: &peer,
            mtu: 1500,
        };
        let ifindex = socket.create_veth(&pair).unwrap().ifindex;
        Self {
            namespace,
            _peer: peer,
            ifindex,
            run_dir: tempfile::tempdir().unwrap(),
        }
    }

    fn run<T: Send>(&self, task: impl FnOnce(&Self) -> T + Send) -> T {
        self.namespace.run(|| task(self)).unwrap()
    }

    fn load(&self, mode: Attach, limits: Limits) -> KernelDatapath {
        self.load_sampling(mode, limits, 1)
    }

    fn load_sampling(&self, mode: Attach, limits: Limits, event_sample: u32) -> KernelDatapath {
        self.try_load(mode, limits, event_sample).unwrap()
    }

    fn try_load(
        &self,
        mode: Attach,
        limits: Limits,
        event_sample: u32,
    ) -> Result<KernelDatapath, bpf::Error> {
        let features = Features::probe(mode).unwrap();
        let pins = Pins::prepare(self.run_dir(), &limits)?;
        let config = DatapathConfig {
            lane_port: 7946,
            address: [192, 0, 2, 1].into(),
            tunnel_ifindex: self.ifindex,
            port: 4789,
            source_ports: (32_768, 60_999),
            event_sample,
            kernel_vxlan: false,
            container_sockets: true,
            decap_l3: features.decap_l3,
            mark: EncryptionMark::default(),
            sockets: features.sockets,
            packet_lb: true,
            xdp: features.xdp,
            limits,
        };
        let traffic = KernelTraffic::open().unwrap();
        KernelDatapath::load(pins, config, features.attach, traffic, self.run_dir())
    }

    fn run_dir(&self) -> &Path {
        self.run_dir.path()
    }

    fn hook(&self) -> Hook {
        Hook {
            program: Program::FromUnderlay,
            ifindex: self.ifindex,
        }
    }
}

impl std::ops::Drop for Host {
    fn drop(&mut self) {
        remove_pins(self.run_dir()).expect("the bpffs goes");
    }
}

fn remove_filters(host: &Host) -> usize {
    bpf::remove_filters(host.run_dir(), &mut *KernelTraffic::open().unwrap()).unwrap()
}

fn has_clsact(socket: &mut Socket, ifindex: u32) -> bool {
    let all = socket.disciplines().unwrap();
    all.iter()
        .any(|it| it.ifindex == ifindex && it.kind == "clsact")
}

#[test]
#[ignore = "needs root"]
fn the_kernel_does_what_a_data_plane_must() {
    for mode in [Attach::Auto, Attach::Clsact] {
        Host::new().run(|host| {
            let mut datapath = host.load(mode, LIMITS);

            conformance::tables_hold_what_is_written(&mut datapath);
            conformance::blocks_are_distinguished(&mut datapath);
            conformance::hooks_come_and_go(&mut datapath, host.hook());
            let hook = Hook::of_sockets(SocketCall::Connect4);
            conformance::hooks_come_and_go(&mut datapath, hook);
        });
    }
}

#[test]
#[ignore = "needs root"]
fn the_next_agent_finds_what_this_one_wrote_and_attached() {
    for mode in [Attach::Auto, Attach::Clsact] {
        Host::new().run(|host| {
            let row = Row::PeerAddress([192, 0, 2, 9].into(), PeerId(9));
            let mut first = host.load(mode, LIMITS);
            first.put(&row).unwrap();
            first.attach(host.hook()).unwrap();
            drop(first);

            let mut second = host.load_sampling(mode, LIMITS, 2);

            assert_eq!(second.get(&row.key()).unwrap(), Some(row));
            assert_eq!(second.hooks().unwrap(), [host.hook()]);
            assert!(
                !second.is_attached(host.hook()).unwrap(),
                "the old program still runs"
            );
            second.attach(host.hook()).unwrap();
            assert!(second.is_attached(host.hook()).unwrap());
        });
    }
}

#[test]
#[ignore = "needs root"]
fn programs_are_loaded_again_only_when_they_would_be_others() {
    for mode in [Attach::Auto, Attach::Clsact] {
        Host::new().run(|host| {
            host.load(mode, LIMITS).attach(host.hook()).unwrap();
            let runs_still = |datapath: &KernelDatapath| datapath.is_attached(host.hook()).unwrap();

            assert!(runs_still(&host.load(mode, LIMITS)));

            let pins = Pins::prepare(host.run_dir(), &LIMITS).unwrap();
            let maps = host.run_dir().join("bpf").join(pins.generation());
            fs::remove_file(maps.join("maps/VIP")).unwrap();
            let mut datapath = host.load(mode, LIMITS);
            assert!(!runs_still(&datapath), "it has a map that nobody writes");
            datapath.attach(host.hook()).unwrap();
            assert!(runs_still(&host.load(mode, LIMITS)));

            fs::remove_file(maps.join("programs/to_underlay")).unwrap();
            assert!(!runs_still(&host.load(mode, LIMITS)));
        });
    }
}

fn peer_address(number: u8) -> Row {
    Row::PeerAddress([192, 0, 2, number].into(), PeerId(number.into()))
}

/// The tables of the programs with these limits.
fn tables(host: &Host, limits: &Limits) -> Result<KernelInspector, bpf::Error> {
    let pins = Pins::prepare(host.run_dir(), limits).unwrap();
    KernelInspector::open(&pins, AttachMode::Tcx, KernelTraffic::open().unwrap())
}

#[test]
#[ignore = "needs root"]
fn other_sizes_make_other_maps_with_the_same_entries_under_the_same_links() {
    Host::new().run(|host| {
        let row = peer_address(9);
        let mut small = host.load(Attach::Auto, LIMITS);
        small.put(&row).unwrap();
        small.attach(host.hook()).unwrap();
        let limits = Limits {
            peers: 8,
            flows: 32,
            ..LIMITS
        };

        // The first agent exits before it attaches its programs.
        drop(host.load(Attach::Auto, limits));
        let mut datapath = host.load(Attach::Auto, limits);
        assert_eq!(datapath.get(&row.key()).unwrap(), Some(row));
        let newer = peer_address(7);
        datapath.put(&newer).unwrap();
        let earlier = tables(host, &LIMITS).unwrap();
        assert_eq!(earlier.get(&newer.key()).unwrap(), Some(newer));
        datapath.attach(host.hook()).unwrap();
        assert!(
            datapath.complete_takeover().unwrap(),
            "programs without the earlier flows"
        );

        datapath.attach(host.hook()).unwrap();
        assert!(datapath.is_attached(host.hook()).unwrap());
        assert!(!datapath.complete_takeover().unwrap(), "that was all");
        let pins = Pins::prepare(host.run_dir(), &limits).unwrap();
        let uses = map_uses(&pins, &limits).unwrap();
        assert!(
            uses.iter().any(|map| map.capacity == 8 && map.bytes > 0),
            "{uses:?}"
        );
        assert!(tables(host, &LIMITS).is_err(), "its maps are gone");
    });
}

#[test]
#[ignore = "needs root"]
fn a_table_that_cannot_hold_its_entries_is_refused_and_nothing_changes() {
    Host::new().run(|host| {
        let rows = [1, 2, 3].map(peer_address);
        let mut datapath = host.load(Attach::Auto, LIMITS);
        for row in &rows {
            datapath.put(row).unwrap();
        }
        datapath.attach(host.hook()).unwrap();
        let small = Limits { peers: 2, ..LIMITS };

        let error = host.try_load(Attach::Auto, small, 1).unwrap_err();

        assert!(error.to_string().contains("datapath.limits"), "{error}");
        let datapath = host.load(Attach::Auto, LIMITS);
        assert!(datapath.is_attached(host.hook()).unwrap());
        for row in rows {
            assert_eq!(datapath.get(&row.key()).unwrap(), Some(row));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_full_table_is_reported() {
    Host::new().run(|host| {
        let mut datapath = host.load(Attach::Auto, LIMITS);
        let mut put =
            |number: u8| datapath.put(&Row::PeerAddress([192, 0, 2, number].into(), PeerId(1)));
        (1..=4).for_each(|number| put(number).unwrap());

        let error = put(5).unwrap_err();

        assert_eq!(
            error.kind,
            overlay_datapath::control::OperationErrorKind::Full
        );
        assert!(error.to_string().contains("datapath.limits"), "{error}");
    });
}

#[test]
#[ignore = "needs root"]
fn a_missing_device_is_distinguished_from_other_failures() {
    for mode in [Attach::Auto, Attach::Clsact] {
        Host::new().run(|host| {
            let mut datapath = host.load(mode, LIMITS);
            let gone = Hook {
                ifindex: 4711,
                ..host.hook()
            };

            let error = datapath.attach(gone).unwrap_err();

            assert_eq!(
                error.kind,
                overlay_datapath::control::OperationErrorKind::Gone,
                "{error}"
            );
            assert!(!datapath.is_attached(gone).unwrap());
            datapath.detach(gone).unwrap();
        });
    }
}

#[test]
#[ignore = "needs root"]
fn another_attach_mode_replaces_the_first_one() {
    Host::new().run(|host| {
        host.load(Attach::Clsact, LIMITS)
            .attach(host.hook())
            .unwrap();
        let mut datapath = host.load(Attach::Auto, LIMITS);
        datapath.attach(host.hook()).unwrap();
        datapath.detach_other_mode().unwrap();

        let mut socket = Socket::open().unwrap();
        assert!(
            socket
                .bpf_filters(host.ifindex, Direction::Ingress)
                .unwrap()
                .is_empty()
        );
        assert!(!has_clsact(&mut socket, host.ifindex), "we added it");
        assert!(datapath.is_attached(host.hook()).unwrap());

        let mut datapath = host.load(Attach::Clsact, LIMITS);
        datapath.attach(host.hook()).unwrap();
        datapath.detach_other_mode().unwrap();
        assert!(datapath.is_attached(host.hook()).unwrap());
        assert_eq!(remove_filters(host), 1);
    });
}

#[test]
#[ignore = "needs root"]
fn a_qdisc_that_others_use_stays() {
    Host::new().run(|host| {
        let mut socket = Socket::open().unwrap();
        socket.add_clsact(host.ifindex).unwrap();
        host.load(Attach::Clsact, LIMITS)
            .attach(host.hook())
            .unwrap();

        assert_eq!(remove_filters(host), 1);

        assert!(has_clsact(&mut socket, host.ifindex), "we did not add it");
    });
}

#[test]
#[ignore = "needs root"]
fn counters_begin_at_zero() {
    Host::new().run(|host| {
        drop(host.load(Attach::Auto, LIMITS));
        let pins = Pins::prepare(host.run_dir(), &LIMITS).unwrap();

        let counters = Counters::read(&pins).unwrap();

        assert!(
            counters
                .drops
                .iter()
                .all(|(_, total)| *total == Total::default())
        );
        assert!(
            counters
                .walks
                .iter()
                .all(|(_, total)| *total == Total::default())
        );
    });
}
