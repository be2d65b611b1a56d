//! Real fail2ban, ufw and firewalld on a host with Docker. They treat our containers as they treat one on Docker's bridge.

#![forbid(unsafe_code)]

mod firewalld;
mod saved;

use std::{env, time::Duration};

use overlay_tests::{
    Binaries,
    debian::{
        Booted,
        docker::{self, IMAGE, ImageStore},
    },
};

/// The environment variable with the files of the hosts.
const TREE: &str = "OVERLAY_FIREWALLS_TREE";

const HOST: usize = 0;
const CLIENT: usize = 1;

/// The containers, each with its published port.
const SERVERS: [(&str, u16); 2] = [("bridged", 8080), ("ours", 8081)];

/// Longer than the agent and Docker take to follow a firewall, and shorter than the time until an audit.
const FOLLOWED: Duration = Duration::from_secs(30);

const FETCH: &str = "curl --silent --max-time 2";

struct Scene(Booted);

impl Scene {
    /// Starts the firewall between the agent and Docker.
    fn new(firewall: &str) -> Self {
        let image = env::var_os("OVERLAY_IMAGE").expect("an image").into();
        let files = docker::files(image, Some(Binaries::find().expect("programs")));
        let scene = Self(Booted::for_test(TREE, &["a", "x"], &files).expect("hosts"));
        scene.0.start_agents().expect("agents");
        let server = "import socket\ns = socket.create_server(('', 80))\nwhile True: \
            c = s.accept()[0]; c.recv(999); c.send(b'HTTP/1.0 200 OK\\r\\n\\r\\n'); c.close()";
        scene
            .0
            .sh(CLIENT, &format!("systemd-run python3 -c \"{server}\""))
            .expect("a server");
        scene.sh(firewall);
        scene
            .0
            .start_docker_on(HOST, ImageStore::Classic, &["python3", "-c", server])
            .expect("Docker");
        scene.sh("overlay network create --attachable blue");
        scene
            .0
            .await_success(HOST, "docker network inspect blue")
            .expect("a network");
        for ((name, port), network) in SERVERS.into_iter().zip(["bridge", "blue"]) {
            scene.sh(&format!(
                "docker run --detach --name {name} --network {network} --publish {port}:80 {IMAGE}"
            ));
        }
        scene.expect_traffic();
        scene
    }

    fn sh(&self, script: &str) -> String {
        self.0.sh(HOST, script).expect(script)
    }

    fn expect(&self, place: usize, script: &str) {
        self.0
            .await_success_within(FOLLOWED, place, script)
            .expect(script);
    }

    fn expect_traffic(&self) {
        for (name, port) in SERVERS {
            self.expect(CLIENT, &format!("{FETCH} {}:{port}", self.0.address(HOST)));
            self.expect(
                HOST,
                &format!("docker exec {name} {FETCH} {}", self.0.address(CLIENT)),
            );
        }
        self.0
            .await_no_finding(HOST, "no outside access")
            .expect("no false alarm");
    }

    fn uninstall(&self) {
        let left = self.sh(
            "docker rm --force ours; systemctl stop overlay-docker.socket overlay-agent
            overlay-agent uninstall --force >/dev/null; nft list ruleset",
        );
        assert!(!left.contains("ovgw"), "{left}");
    }
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn fail2ban_bans_a_client_and_nobody_else() {
    let scene = Scene::new(
        "touch /var/log/web.log; printf '%s\\n' [sshd] enabled=false [web] enabled=true filter= \
        'failregex=^bad <HOST>' logpath=/var/log/web.log backend=polling port=80 banaction=iptables-multiport \
        chain=DOCKER-USER >/etc/fail2ban/jail.local",
    );
    scene.sh("systemctl start fail2ban");
    let (host, client) = (scene.0.address(HOST), scene.0.address(CLIENT));

    scene.expect(
        HOST,
        "fail2ban-client set web banip 203.0.113.9; iptables -S | grep 203.0.113.9",
    );
    scene.expect_traffic();
    scene.sh(&format!("fail2ban-client set web banip {client}"));
    for (_, port) in SERVERS {
        scene.expect(CLIENT, &format!("! {FETCH} {host}:{port}"));
    }
    scene.sh(&format!("fail2ban-client unban {client}"));
    scene.expect_traffic();
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn ufw_needs_no_rule_for_containers() {
    let scene = Scene::new("ufw --force enable");
    for change in [
        "ufw reload",
        "ufw disable; ufw default reject routed; ufw --force enable",
    ] {
        scene.sh(change);
        scene.expect_traffic();
    }
    scene.uninstall();
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn firewalld_needs_no_rule_for_containers() {
    let scene = Scene::new("systemctl start firewalld");
    let service = include_str!("../../overlay-agent/package/overlay.xml");
    scene.sh(&format!(
        "cat >/usr/lib/firewalld/services/overlay.xml <<'END'\n{service}END
        firewall-cmd --reload; firewall-cmd --add-service overlay; nft list ruleset | grep 'udp dport 4788 accept'"
    ));
    // Releases before 2.2 do not lock their table.
    let restart = |owner| {
        format!(
            "sed -i '/^NftablesTableOwner=/s/=.*/={owner}/' /etc/firewalld/firewalld.conf; systemctl restart firewalld"
        )
    };
    for change in [
        "firewall-cmd --reload",
        &restart("no"),
        "firewall-cmd --reload",
        &restart("yes"),
    ] {
        scene.sh(change);
        scene.expect_traffic();
    }
    scene.uninstall();
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn a_chain_that_docker_will_not_open_stays_closed_before_docker_starts() {
    let image = env::var_os("OVERLAY_IMAGE").expect("an image").into();
    let files = docker::files(image, Some(Binaries::find().expect("programs")));
    let scene = Scene(Booted::for_test(TREE, &["a", "x"], &files).expect("hosts"));
    scene.sh(r#"iptables -P FORWARD DROP; mkdir -p /etc/docker; echo '{"iptables": false}' >/etc/docker/daemon.json"#);

    scene.0.start_agents().expect("agents");

    scene.expect(HOST, "ip link show ovgw");
    assert_eq!(scene.sh("iptables -S FORWARD").trim(), "-P FORWARD DROP");
}
