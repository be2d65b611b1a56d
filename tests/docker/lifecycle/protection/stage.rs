//! Hosts with the package on two links. Docker Swarm uses the private one, and the default route leads to the public one.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
};

use overlay_tests::{Namespace, esp};

use super::{
    background::Background,
    cast::{HOSTS, MANAGER, Net, PORT, Party},
    outpost,
    record::Log,
    wire::Wire,
};
use crate::{CLIENT, NAMES, Scene, absent_agent::SIGNAL};

/// A host's interface on the private link.
pub(super) const DEVICE: &str = "vpn0";

/// The agent cannot start while this file exists.
pub(super) const HOLD: &str = "/run/hold";

/// A second name of Docker's socket below `/run`, which is never slow.
pub(super) const DIRECT: &str = "docker.direct";

/// How many addresses of `docker_gwbridge` a host probes. Docker hands out the lowest free one.
const BRIDGED: usize = 14;

const SCRIPTS: [(&str, &str); 3] = [
    ("boot.sh", include_str!("boot.sh")),
    ("probes/start.sh", include_str!("start.sh")),
    ("probes/probe.py", include_str!("probe.py")),
];

pub(super) fn private_address(host: usize) -> String {
    format!("198.51.100.{}", host + 1)
}

/// The fields end in this order, the hosts last.
pub(super) struct Stage {
    pub(super) log: Log,
    pub(super) public: Wire,
    pub(super) private: Wire,
    /// The threads that belong to each host, and end with it.
    pub(super) outposts: [Option<Background>; HOSTS.len()],
    pub(super) relays: [Option<Background>; HOSTS.len()],
    _outside: Background,
    pub(super) has_esp: bool,
    /// The switch of the private link.
    pub(super) switch: Namespace,
    pub(super) scene: Scene,
}

impl Stage {
    pub(super) fn build() -> Self {
        let scene = Scene::boot(&NAMES[..HOSTS.len()]);
        scene.require_docker(28);
        fs::create_dir(scene.0.shared("probes")).expect("a directory");
        for (name, script) in SCRIPTS {
            fs::write(scene.0.shared(name), script).expect("a script");
        }
        let namespace = |label| scene.0.session().namespace(label).expect("a namespace");
        let switch = namespace("private");
        let bridge = switch.ip(&["link add switch up type bridge"]);
        bridge.expect("a switch");
        let ports = Party::PUBLIC.iter().filter_map(|it| it.published_port());
        let ports = ports.flat_map(|port| nodes(&scene).map(|it| SocketAddrV4::new(it, port)));
        let log = Log::create(&log_file(&scene)).expect("a log");
        let member = Party::Outside.on(0);
        let outside = outpost::start(&scene.client(), member, ports.collect(), &log_file(&scene));
        let mut stage = Self {
            log,
            public: Wire::watch(&scene.client()).expect("a capture"),
            private: Wire::watch(&switch).expect("a capture"),
            outposts: HOSTS.map(|_| None),
            relays: HOSTS.map(|_| None),
            _outside: outside.expect("a party outside"),
            has_esp: esp::is_supported(&namespace("scratch")),
            switch,
            scene,
        };
        for host in HOSTS {
            stage.connect(host);
            stage.prepare(host);
            stage.name_dockers_socket(host);
        }
        stage.scene.install();
        stage.form_swarm();
        stage
    }

    fn prepare(&self, host: usize) {
        self.scene.sh(host, &format!(
            r"cd /etc/systemd/system; mkdir overlay-agent.service.d
            printf '[Service]\nExecStartPre=test ! -e {HOLD}\n' >overlay-agent.service.d/hold.conf
            printf '[Unit]\nBefore=overlay-agent.service docker.service\n[Install]\nWantedBy=multi-user.target\n' >prepare.service
            printf '[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=bash /share/boot.sh {CLIENT}\n' >>prepare.service
            systemctl enable --now prepare"
        ));
    }

    fn form_swarm(&self) {
        let manager = private_address(MANAGER);
        let init = format!(
            "docker swarm init --advertise-addr {manager} >/dev/null; docker swarm join-token --quiet worker"
        );
        let token = self.scene.sh(MANAGER, &init);
        for host in HOSTS.into_iter().filter(|it| *it != MANAGER) {
            let own = private_address(host);
            let join =
                format!("docker swarm join --advertise-addr {own} --token {token} {manager}");
            self.scene.sh(host, &join);
        }
    }

    /// Gives a new network namespace of a host its private link, and its probes.
    fn connect(&mut self, host: usize) {
        let (namespace, name) = (self.scene.0.namespace(host), NAMES[host]);
        let link = self.switch.ip(&[format!(
            "link add to-{name} up master switch type veth peer name {DEVICE} address 02:00:00:00:01:0{host} netns {}",
            namespace.name()
        )]);
        link.expect("a link");
        let address = namespace.ip(&[
            format!("address add {}/24 dev {DEVICE}", private_address(host)),
            format!("link set {DEVICE} up"),
        ]);
        address.expect("an address");
        let bridged = Net::Gateway.subnet().hosts().skip(1).take(BRIDGED);
        let targets = bridged.map(|it| SocketAddrV4::new(it, PORT)).collect();
        let (member, log) = (Party::Host.on(host), log_file(&self.scene));
        let started = outpost::start(namespace, member, targets, &log);
        self.outposts[host] = Some(started.expect("a party on the host"));
    }

    fn name_dockers_socket(&self, host: usize) {
        let link = format!("ln /run/docker.sock /run/{DIRECT}");
        self.scene.sh(host, &link);
    }

    pub(super) fn power_off(&mut self, host: usize) {
        let saved = format!("/share/disk-{}", NAMES[host]);
        let save = format!("{SIGNAL} STOP || true; rm -r {saved}; cp -a /disk {saved}");
        self.scene.sh(host, &save);
        // The link stays until the host's namespace is gone, which the kernel decides.
        let namespace = self.scene.0.namespace(host).clone();
        (self.outposts[host], self.relays[host]) = (None, None);
        self.scene.0.power_off(host).expect("a power cut");
        let removed = namespace.ip(&[format!("link delete {DEVICE}")]);
        removed.expect("no link");
    }

    pub(super) fn power_on(&mut self, host: usize) {
        self.connect(host);
        self.scene.0.power_on(&[host]).expect("a boot");
        self.name_dockers_socket(host);
    }
}

/// The public addresses of the hosts.
pub(super) fn nodes(scene: &Scene) -> [Ipv4Addr; HOSTS.len()] {
    HOSTS.map(|host| scene.0.address(host).parse().expect("an address"))
}

fn log_file(scene: &Scene) -> PathBuf {
    scene.0.shared("probes/log")
}
