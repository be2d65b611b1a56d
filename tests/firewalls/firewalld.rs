//! The manual's commands for firewalld, and the removal of the packages, change no port but the cluster's.

use std::{collections::BTreeSet, env};

use overlay_tests::debian::Booted;

use crate::{CLIENT, HOST, Scene, TREE};

const MANUAL: &str = include_str!("../../docs/install.md");

/// Docker's ports, and a server's.
const THEIRS: &str = "2377/tcp 7946/tcp 7946/udp 4789/udp 80/tcp";
const OURS: &str = "2378/tcp 7947/tcp 7947/udp 4788/udp 4500/udp";
/// Only in the running configuration.
const TEMPORARY: &str = "81/tcp";
/// The zone `internal` has them open.
const CLOSED: &str = "22/tcp 137/udp";

/// The client's second address, which is not a node's.
const STRANGER: &str = "198.51.100.2";

/// What the manual of 0.7.0 said.
const FORMER_COMMANDS: &str = "firewall-cmd --reload
    firewall-cmd --permanent --zone internal --add-source 192.0.2.0/24
    firewall-cmd --permanent --zone internal --add-service overlay && firewall-cmd --reload";

/// Answers at the ports in its arguments.
const SERVER: &str = "import select, socket, sys
all = []
for port, protocol in (it.split('/') for it in sys.argv[1:]):
    all.append(socket.socket(type=socket.SOCK_STREAM if protocol == 'tcp' else socket.SOCK_DGRAM))
    all[-1].bind(('', int(port)))
    if protocol == 'tcp': all[-1].listen()
while True:
    for it in select.select(all, [], [])[0]:
        it.accept()[0].close() if it.type == socket.SOCK_STREAM else it.sendto(*it.recvfrom(9))";

/// Takes a source, a destination and ports, and prints those that answer.
const SCANNER: &str = "import socket, sys
from concurrent.futures import ThreadPoolExecutor
def scan(name):
    port, protocol = name.split('/')
    it = socket.socket(type=socket.SOCK_STREAM if protocol == 'tcp' else socket.SOCK_DGRAM)
    it.settimeout(3); it.bind((sys.argv[1], 0))
    try:
        it.connect((sys.argv[2], int(port)))
        if protocol == 'udp': it.send(b'?'); it.recv(9)
        return name
    except OSError: return ''
print(*ThreadPoolExecutor(32).map(scan, sys.argv[3:]))";

impl Scene {
    /// A host whose firewalld admits Docker Swarm and one server, and no SSH.
    fn with_firewalld() -> Self {
        let files = [
            ("OVERLAY_PACKAGE", "overlay.deb"),
            ("OVERLAY_RPM", "overlay.rpm"),
        ];
        let files = files.map(|(name, file)| (env::var_os(name).expect(name).into(), file));
        let scene = Self(Booted::for_test(TREE, &["a", "x"], &files).expect("hosts"));
        let client = scene.0.address(CLIENT);
        let add = format!("ip address add {STRANGER}/32 dev lo");
        scene.0.sh(CLIENT, &add).expect("an address");
        scene.sh(&format!(
            "ip route add {STRANGER} via {client}
            systemd-run python3 -c \"{SERVER}\" {THEIRS} {OURS} {TEMPORARY} {CLOSED}
            systemctl start firewalld
            firewall-cmd --permanent --add-service docker-swarm
            firewall-cmd --permanent --add-port 80/tcp
            firewall-cmd --permanent --remove-service ssh
            firewall-cmd --reload"
        ));
        scene.expect(HOST, "ss --udp --listening --numeric | grep :137");
        scene
    }

    fn expect_open(&self, source: &str, expected: &[&str]) {
        let host = self.0.address(HOST);
        let scan = format!(
            "python3 -c \"{SCANNER}\" {source} {host} {THEIRS} {OURS} {TEMPORARY} {CLOSED}"
        );
        let open = self.0.sh(CLIENT, &scan).expect("a scan");
        let expected = expected.iter().flat_map(|it| it.split(' '));
        assert_eq!(
            open.split_whitespace().collect::<BTreeSet<_>>(),
            expected.collect(),
            "for {source}"
        );
    }

    fn follow_the_manual(&self) {
        let commands = MANUAL.lines().filter(|it| it.starts_with("firewall-cmd"));
        self.sh(&commands.collect::<Vec<_>>().join("\n"));
    }
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn the_manual_opens_the_clusters_ports_for_the_nodes_and_changes_nothing_else() {
    let scene = Scene::with_firewalld();
    let node = scene.0.address(CLIENT);
    scene.sh(&format!("firewall-cmd --add-port {TEMPORARY}"));
    scene.expect_open(node, &[THEIRS, TEMPORARY]);

    scene.follow_the_manual();

    scene.expect_open(node, &[THEIRS, TEMPORARY, OURS]);
    scene.expect_open(STRANGER, &[THEIRS, TEMPORARY]);
    scene.sh("systemctl restart firewalld; firewall-cmd --state");
    scene.expect_open(node, &[THEIRS, OURS]);
    scene.expect_open(STRANGER, &[THEIRS]);
    scene.sh("nft list ruleset | grep 'saddr 192.0.2.0/24 .*esp .*accept'");
}

/// The host has followed the manual of 0.7.0, and moves to the present rules in the end.
fn a_removal_keeps_the_configuration(install: &str, remove: &str) -> Scene {
    const KEPT: &str = "/etc/firewalld/services/overlay.xml";
    let scene = Scene::with_firewalld();
    let node = scene.0.address(CLIENT);
    scene.sh(&format!("{install}; {FORMER_COMMANDS}"));
    scene.expect_open(node, &[OURS, CLOSED]);

    scene.sh(remove);

    // firewalld notices changed files after a while, and in their order.
    scene.sh("echo '<service/>' >/usr/lib/firewalld/services/later.xml");
    scene.expect(HOST, "firewall-cmd --permanent --info-service later");
    for change in ["firewall-cmd --reload", "systemctl restart firewalld"] {
        scene.sh(&format!("{change}; firewall-cmd --state"));
        scene.expect_open(node, &[OURS, CLOSED]);
        scene.expect_open(STRANGER, &[THEIRS]);
    }

    scene.follow_the_manual();
    scene.sh("for option in '' --permanent; do
        firewall-cmd $option --zone internal --remove-source 192.0.2.0/24
        firewall-cmd $option --zone internal --remove-service overlay; done");
    scene.expect_open(node, &[THEIRS, OURS]);

    // A service that no rule names goes with the package.
    scene.sh(&format!(
        "rm {KEPT}; {install}; firewall-cmd --reload; {remove}; test ! -e {KEPT}; firewall-cmd --reload"
    ));
    scene.expect_open(node, &[THEIRS, OURS]);

    // firewalld may be stopped.
    scene.sh(&format!(
        "{install}; firewall-cmd --reload
        firewall-cmd --permanent --add-rich-rule 'rule family=ipv4 source address=203.0.113.1 service name=overlay accept'
        systemctl stop firewalld; {remove}; systemctl start firewalld; firewall-cmd --state
        firewall-cmd --permanent --remove-rich-rule 'rule family=ipv4 source address=203.0.113.1 service name=overlay accept'
        firewall-cmd --reload; rm {KEPT}"
    ));
    scene
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn a_purge_of_the_debian_package_keeps_the_configuration() {
    a_removal_keeps_the_configuration("dpkg --install /share/overlay.deb", "dpkg --purge overlay");
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn a_removal_of_the_rpm_keeps_the_configuration() {
    let (install, remove) = (
        "rpm --nodeps --install /share/overlay.rpm",
        "rpm --erase overlay",
    );
    let scene = a_removal_keeps_the_configuration(install, remove);

    // Unlike dpkg, rpm does not reload firewalld, so the running configuration may be saved later.
    scene.sh(&format!(
        "{install}; firewall-cmd --reload; firewall-cmd --add-service overlay; {remove}
        firewall-cmd --runtime-to-permanent; firewall-cmd --reload"
    ));
    scene.expect_open(STRANGER, &[THEIRS, OURS]);
}
