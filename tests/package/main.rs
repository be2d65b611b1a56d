//! The Debian package on hosts with systemd. `cargo xtask test package` makes the package and the hosts' files, and runs
//! this.

#![forbid(unsafe_code)]

use std::{env, fs, time::Duration};

use overlay_tests::{
    Namespace,
    debian::Hosts,
    interrupt,
    traffic::{Iperf, Target, ping},
};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// How long agents may take to agree.
const AGREED: Duration = Duration::from_secs(30);

/// Clients that make a request each `INTERVAL`: a thousand in a second.
const CLIENTS: u32 = 20;
const INTERVAL: Duration = Duration::from_millis(20);

const INSTALL: &str = "apt-get install --yes /share/overlay.deb";
const INSTALL_FORMER: &str = "apt-get install --yes /share/former.deb";
const PURGE: &str = "apt-get purge --yes overlay 2>&1";

/// Prints the version of the installed package, and that of the agent that runs.
const VERSIONS: &str = "dpkg-query --show --showformat='${Version} ' overlay; \
    /proc/$(systemctl show --property=MainPID --value overlay-agent)/exe --version";

/// Succeeds if systemd has nothing to say about the units.
const VERIFY: &str = "said=$(systemd-analyze verify --man=no overlay-agent.service overlay-docker.socket \
    run-overlay-bpf.mount 2>&1); \
    echo \"$said\" >&2; test -z \"$said\"";

/// The server of a task.
const NGINX: &str =
    "daemon off; master_process off; pid /run/nginx-task; error_log stderr; events {}
http { access_log off; server { listen 80; return 200 task; } }";

/// Hosts that can install the package.
struct Installations {
    hosts: Hosts,
}

impl Installations {
    fn boot() -> Self {
        let packages = [
            ("OVERLAY_PACKAGE", "overlay.deb"),
            ("OVERLAY_FORMER_PACKAGE", "former.deb"),
        ];
        let packages =
            packages.map(|(variable, name)| (env::var_os(variable).expect(variable).into(), name));
        let hosts = Hosts::for_test(&NAMES, &packages).expect("hosts");
        let share = hosts.session().directory().join("share");
        fs::write(share.join("nginx.conf"), NGINX).expect("a configuration");
        Self { hosts }
    }

    /// Runs a script on the host at `place`.
    fn sh(&self, place: usize, script: &str) -> String {
        self.hosts.sh(place, script).expect("success")
    }

    /// Runs a script until it succeeds.
    fn await_success(&self, place: usize, script: &str) {
        self.hosts.await_success(place, script).expect("success");
    }

    /// A container's namespace on the host at `place`.
    fn container(&self, place: usize) -> Namespace {
        let found = self.hosts[place].namespace(self.hosts.session(), "box", "netns/box");
        found.expect("a namespace")
    }

    fn changed_files(&self, place: usize) -> Vec<String> {
        let mut files = self.hosts[place].changed_files().expect("files");
        files.retain(|file| !file.starts_with("var/lib/apt/"));
        files
    }

    fn form_swarm(&self) {
        self.hosts.form_swarm().expect("a swarm");
        self.sh(0, "overlay network create --attachable blue");
        self.sh(0, "overlay service create --name web --network blue");
    }

    /// Starts a container on each host, and a task of the service on all but the first.
    fn start_containers(&self) {
        for (place, name) in NAMES.iter().enumerate() {
            self.sh(
                place,
                &format!(
                    "ip netns add box; overlay attach --network blue --name on-{name} --netns /run/netns/box"
                ),
            );
        }
        for (place, name) in NAMES.iter().enumerate().skip(1) {
            self.sh(
                place,
                &format!(
                    "systemd-run --quiet --unit=task overlay run --service web --name web-{name} -- \\
                     nginx -c /share/nginx.conf"
                ),
            );
        }
        for place in 0..NAMES.len() {
            for name in NAMES {
                self.await_success(place, &format!("ip netns exec box ping -c1 -W1 on-{name}"));
            }
        }
        self.await_success(0, "test $(overlay service ps web | grep -c Running) = 2");
    }
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn a_host_lives_with_the_package_from_its_installation_to_its_purge() {
    let hosts = Installations::boot();
    let before = hosts.changed_files(2);
    for place in 0..NAMES.len() {
        hosts.sh(place, INSTALL_FORMER);
    }
    hosts.form_swarm();
    hosts.start_containers();

    upgrade_under_load(&hosts);
    hosts.sh(0, VERIFY);
    let exposure = hosts.sh(
        0,
        "systemd-analyze security overlay-agent --no-pager | tail -n1",
    );
    let exposure = exposure
        .split_whitespace()
        .find_map(|word| word.parse::<f64>().ok());
    assert!(exposure.expect("a figure") <= 4.0, "{exposure:?}");
    end_the_agent_in_every_way(&hosts);

    let last = NAMES.len() - 1;
    hosts.sh(last, "systemctl stop task; ip netns del box");
    remove_while_docker_calls(&hosts, last);
    let left = hosts.changed_files(last);
    let is_kept = |file: &&String| {
        ["etc/overlay/", "var/lib/overlay/", "etc/systemd/system/"]
            .iter()
            .any(|kept| file.starts_with(kept))
    };
    let new: Vec<_> = left.iter().filter(|file| !before.contains(file)).collect();
    assert!(new.iter().all(is_kept), "{new:?}");
    assert_eq!(
        hosts.sh(last, "ip -br link | grep -c ov || true").trim(),
        "0"
    );
    assert_eq!(hosts.sh(last, "nft list ruleset"), "");

    hosts.sh(last, INSTALL);
    hosts.await_success(0, "test $(overlay node ls | grep -c Ready) = 3");
    hosts.sh(last, PURGE);
    let left = hosts.changed_files(last);
    let new: Vec<_> = left.iter().filter(|file| !before.contains(file)).collect();
    assert!(new.is_empty(), "{new:?}");
    hosts.sh(last, INSTALL);
    assert!(
        hosts
            .sh(last, "overlay status")
            .contains("not part of a swarm")
    );

    purge_the_manager(&hosts);
}

/// Every call at Docker's socket would start the agent again.
fn remove_while_docker_calls(hosts: &Installations, place: usize) {
    hosts.sh(
        place,
        "systemctl is-active overlay-docker.socket
         systemd-run --quiet --unit=caller sh -c 'while :; do \
             curl -s -m 0.1 --unix-socket /run/docker/plugins/overlay-ebpf.sock http://driver/; sleep 0.01; done'
         dpkg --remove overlay
         systemctl stop caller
         test -z \"$(pgrep -x overlay-agent)\"",
    );
}

/// Without a terminal, a purge only deletes a manager's log if the answer was given before.
fn purge_the_manager(hosts: &Installations) {
    let kept = "kept /var/lib/overlay";
    let said = hosts.sh(0, PURGE);
    assert!(said.contains(kept), "{said}");
    hosts.sh(0, INSTALL);
    hosts.await_success(0, "overlay network ls | grep blue");

    hosts.sh(
        0,
        "dpkg --remove overlay; mv /var/lib/overlay/swarm /var/lib/overlay/swarm.old-1",
    );
    let said = hosts.sh(0, PURGE);
    assert!(said.contains(kept), "{said}");
    hosts.sh(0, "test -s /var/lib/overlay/swarm.old-1/managers.redb");

    hosts.sh(0, INSTALL);
    hosts.sh(
        0,
        "echo overlay overlay/delete-manager-data boolean true | debconf-set-selections",
    );
    let said = hosts.sh(0, PURGE);
    assert!(!said.contains(kept), "{said}");
    hosts.sh(0, "test ! -e /var/lib/overlay");
}

/// Installs the package over the earlier one on all hosts, under a stream and a thousand requests in a second.
fn upgrade_under_load(hosts: &Installations) {
    let (client, server) = (hosts.container(0), hosts.container(1));
    let address_of = |name: &str| {
        let found = hosts.sh(0, &format!("ip netns exec box getent ahostsv4 {name}"));
        let address = found.split_whitespace().next().expect("an address");
        address.parse().expect("an address")
    };
    let iperf = Iperf {
        client: &client,
        server: &server,
        address: address_of("on-b"),
        seconds: 600,
        directory: hosts.hosts.session().directory(),
    };
    let stream = iperf.stream().expect("a stream");
    let web = Target::http(&client, (address_of("web"), 80).into());
    web.await_answer(AGREED).expect("an answer");
    let load = web.load(CLIENTS, INTERVAL);
    for place in 0..NAMES.len() {
        let versions = format!("{0} overlay-agent {0}", env!("CARGO_PKG_VERSION"));
        assert!(!hosts.sh(place, VERSIONS).starts_with(&versions));
        hosts.sh(place, INSTALL);
        let now = hosts.sh(place, VERSIONS);
        assert!(now.starts_with(&versions), "{now}");
    }
    interrupt::pause(Duration::from_secs(3)).expect("no interruption");
    let record = load.stop().expect("requests");
    record.assert_answered();
    assert!(
        record.attempts().len() > 1000,
        "{}",
        record.attempts().len()
    );
    stream.stop().expect("the stream goes on");
}

/// Packets go on while the agent is stopped, after it is killed, and when it hangs until the watchdog ends it.
fn end_the_agent_in_every_way(hosts: &Installations) {
    let goes_on = |what: &str| {
        let from = hosts.container(0);
        let to = hosts.sh(
            1,
            "ip -n box -4 -o addr show eth0 | tr / ' ' | awk '{print $4}'",
        );
        let pings = ping(&from, to.trim().parse().expect("an address"), 3).expect("pings");
        assert!(pings.is_complete(), "{what}: {pings:?}");
    };
    hosts.sh(0, "systemctl stop overlay-agent");
    goes_on("stopped");
    hosts.sh(0, "systemctl start overlay-agent");
    hosts.sh(
        0,
        "kill -KILL $(systemctl show --property=MainPID --value overlay-agent)",
    );
    goes_on("killed");
    hosts.await_success(0, "overlay status");

    hosts.sh(
        0,
        "mkdir -p /run/systemd/system/overlay-agent.service.d
         printf '[Service]\\nWatchdogSec=2\\n' >/run/systemd/system/overlay-agent.service.d/quick.conf
         systemctl daemon-reload; systemctl restart overlay-agent",
    );
    let agent = hosts.sh(0, "systemctl show --property=MainPID --value overlay-agent");
    hosts.sh(0, &format!("kill -STOP {agent}"));
    goes_on("hanging");
    hosts.await_success(
        0,
        &format!("test $(systemctl show --property=MainPID --value overlay-agent) != {} && overlay status", agent.trim()),
    );
    goes_on("started by the watchdog");
}
