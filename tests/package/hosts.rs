//! Installation, upgrade and removal on hosts with systemd.

use std::{fs, time::Duration};

use overlay_tests::{
    Namespace,
    debian::{Booted, TREE},
    interrupt,
    traffic::{Iperf, Target, ping},
};

use crate::{DEB, RPM, file};

const NAMES: [&str; 3] = ["a", "b", "c"];
const LAST: usize = NAMES.len() - 1;

const ALL_READY: &str = "test $(overlay node ls | grep -c Ready) = 3";

/// How long agents may take to agree.
const AGREED: Duration = Duration::from_secs(30);

/// Clients that make a request each `INTERVAL`: a thousand in a second.
const CLIENTS: u32 = 20;
const INTERVAL: Duration = Duration::from_millis(20);

/// The commands of a package manager.
struct Manager {
    install: &'static str,
    install_former: &'static str,
    remove: &'static str,
    /// Prints the version of the installed package and a space.
    version: &'static str,
}

const APT: Manager = Manager {
    install: "apt-get install --yes /share/overlay.deb",
    install_former: "apt-get install --yes /share/former.deb",
    remove: "dpkg --remove overlay",
    version: "dpkg-query --show --showformat='${Version} ' overlay",
};
const PURGE: &str = "apt-get purge --yes overlay 2>&1";

/// rpm only warns of a script that fails, so every unexpected message is a failure. An installation names the next step, and
/// a removal lists what it removes from the kernel.
const BY_RPM: Manager = Manager {
    install: "said=$(rpm --force-debian --upgrade /share/overlay.rpm 2>&1); echo \"$said\" >&2; \
        test \"$said\" = \"overlay: next, run 'overlay doctor' to check this node.\"",
    install_former: "rpm --force-debian --install /share/former.rpm",
    remove:
        "said=$(rpm --force-debian --erase overlay 2>&1 | grep -v '^removed '); echo \"$said\" >&2
        test \"$said\" = 'overlay: kept /var/lib/overlay'",
    version: "rpm --query --queryformat '%{VERSION} ' overlay",
};

/// Tells rpm of the two things that the package may require of a host.
const DESCRIBE_HOST: &str = r"cd /tmp
    printf '%s\n' 'Name: host' 'Version: 1' 'Release: 1' 'Summary: host' 'License: MIT' 'BuildArch: noarch' \
        'Provides: nftables /bin/sh' %description %files >host.spec
    rpmbuild -bb --define '_topdir /tmp/build' host.spec
    rpm --force-debian --install build/RPMS/noarch/host-1-1.noarch.rpm";

/// Prints the version of the agent that runs.
const RUNNING: &str =
    "/proc/$(systemctl show --property=MainPID --value overlay-agent)/exe --version";

const OFFLOADS_ESP: &str =
    "test -d /sys/module/esp4 || grep esp4_offload /etc/udev/rules.d/80-overlay-esp.rules";

/// Succeeds if systemd has nothing to say about the units.
const VERIFY: &str = "said=$(systemd-analyze verify --man=no overlay-agent.service overlay-docker.socket \
    overlay-standby.service run-overlay-bpf.mount 2>&1); \
    echo \"$said\" >&2; test -z \"$said\"";

/// The server of a task.
const NGINX: &str =
    "daemon off; master_process off; pid /run/nginx-task; error_log stderr; events {}
http { access_log off; server { listen 80; return 200 task; } }";

/// Hosts that can install the package.
struct Installations {
    hosts: Booted,
}

impl Installations {
    fn boot() -> Self {
        let packages = [
            (DEB, "overlay.deb"),
            (RPM, "overlay.rpm"),
            ("OVERLAY_ARCHIVE", "overlay.tar.xz"),
            ("OVERLAY_FORMER_PACKAGE", "former.deb"),
            ("OVERLAY_FORMER_RPM", "former.rpm"),
        ];
        let packages = packages.map(|(variable, name)| (file(variable), name));
        let hosts = Booted::for_test(TREE, &NAMES, &packages).expect("hosts");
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
        files.retain(|file| !file.starts_with("var/lib/apt/") && !file.contains("rpmdb"));
        files
    }

    /// The files that were not there `before`, outside the directories that are `kept`.
    fn new_files(&self, place: usize, before: &[String], kept: &[&str]) -> Vec<String> {
        let mut files = self.changed_files(place);
        files.retain(|file| {
            !before.contains(file) && !kept.iter().any(|kept| file.starts_with(kept))
        });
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
#[ignore = "`cargo xtask test package` makes the packages"]
fn a_host_lives_with_the_debian_package_from_its_installation_to_its_purge() {
    let hosts = Installations::boot();
    let before = hosts.changed_files(LAST);
    install_and_upgrade(&hosts, &APT);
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

    remove_while_docker_calls(&hosts, &APT);
    let kept = [
        "etc/overlay/",
        "var/lib/overlay/",
        "etc/systemd/system/",
        "etc/udev/",
        "etc/ufw/",
    ];
    assert_eq!(hosts.new_files(LAST, &before, &kept), [""; 0]);

    hosts.sh(LAST, APT.install);
    hosts.await_success(0, ALL_READY);
    hosts.sh(LAST, PURGE);
    assert_eq!(hosts.new_files(LAST, &before, &[]), [""; 0]);
    let said = hosts.sh(LAST, &format!("{} 2>&1", APT.install));
    assert_eq!(said.matches("overlay: next, run").count(), 1, "{said}");
    assert!(!said.contains('✓'), "{said}");
    hosts.sh(LAST, OFFLOADS_ESP);
    let status = hosts.sh(LAST, "overlay status");
    assert!(status.contains("not part of a cluster"), "{status}");

    purge_the_manager(&hosts);
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn a_host_lives_with_the_rpm_from_its_installation_to_its_removal() {
    let hosts = Installations::boot();
    for place in 0..NAMES.len() {
        hosts.sh(place, DESCRIBE_HOST);
    }
    let before = hosts.changed_files(LAST);
    install_and_upgrade(&hosts, &BY_RPM);
    hosts.sh(
        0,
        "rpm --verify overlay; systemctl is-enabled overlay-agent",
    );
    hosts.sh(0, OFFLOADS_ESP);

    remove_while_docker_calls(&hosts, &BY_RPM);
    assert_eq!(
        hosts.new_files(LAST, &before, &["var/lib/overlay/"]),
        [""; 0]
    );

    hosts.sh(LAST, BY_RPM.install);
    hosts.await_success(0, ALL_READY);

    // An upgrade keeps what the administrator has chosen.
    hosts.sh(
        LAST,
        "systemctl disable --now overlay-agent; systemctl stop overlay-docker.socket
         echo 'audit_interval: 1m' >>/etc/overlay/agent.yaml
         rpm --force-debian --reinstall /share/overlay.rpm
         grep ^audit_interval /etc/overlay/agent.yaml
         test $(systemctl is-enabled overlay-agent) = disabled
         test $(systemctl is-active overlay-agent) = inactive",
    );
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn hosts_with_the_archive_connect_their_containers() {
    let hosts = Installations::boot();
    for place in 0..NAMES.len() {
        hosts.sh(
            place,
            "tar --extract --file /share/overlay.tar.xz --directory / --no-same-owner
             systemctl enable --now overlay-agent",
        );
    }

    hosts.form_swarm();

    hosts.start_containers();
}

fn install_and_upgrade(hosts: &Installations, manager: &Manager) {
    for place in 0..NAMES.len() {
        hosts.sh(place, manager.install_former);
    }
    hosts.form_swarm();
    hosts.start_containers();
    upgrade_under_load(hosts, manager);
}

/// Every call at Docker's socket would start the agent again.
fn remove_while_docker_calls(hosts: &Installations, manager: &Manager) {
    hosts.sh(
        LAST,
        "systemctl stop task; ip netns del box
         systemctl is-active overlay-docker.socket
         systemd-run --quiet --unit=caller sh -c 'while :; do \
             curl -s -m 0.1 --unix-socket /run/docker/plugins/overlay-ebpf.sock http://driver/; sleep 0.01; done'",
    );
    hosts.sh(LAST, manager.remove);
    hosts.sh(
        LAST,
        "systemctl stop caller; test -z \"$(pgrep -x overlay-agent)\"",
    );
    let devices = hosts.sh(LAST, "ip -br link | grep -c ov || true");
    assert_eq!(devices.trim(), "0");
    assert_eq!(hosts.sh(LAST, "nft list ruleset"), "");
}

/// Without a terminal, a purge only deletes a manager's log if the answer was given before.
fn purge_the_manager(hosts: &Installations) {
    let kept = "kept /var/lib/overlay";
    let said = hosts.sh(0, PURGE);
    assert!(said.contains(kept), "{said}");
    hosts.sh(0, APT.install);
    hosts.await_success(0, "overlay network ls | grep blue");

    hosts.sh(
        0,
        "dpkg --remove overlay; mv /var/lib/overlay/swarm /var/lib/overlay/swarm.old-1",
    );
    let said = hosts.sh(0, PURGE);
    assert!(said.contains(kept), "{said}");
    hosts.sh(0, "test -s /var/lib/overlay/swarm.old-1/managers.redb");

    hosts.sh(0, APT.install);
    hosts.sh(
        0,
        "echo overlay overlay/delete-manager-data boolean true | debconf-set-selections",
    );
    let said = hosts.sh(0, PURGE);
    assert!(!said.contains(kept), "{said}");
    hosts.sh(0, "test ! -e /var/lib/overlay");
}

/// Installs the package over the earlier one on all hosts, under a stream and a thousand requests in a second.
fn upgrade_under_load(hosts: &Installations, manager: &Manager) {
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
    let ask = format!("{}; {RUNNING}", manager.version);
    for place in 0..NAMES.len() {
        let versions = format!("{0} overlay-agent {0}", env!("CARGO_PKG_VERSION"));
        assert!(!hosts.sh(place, &ask).starts_with(&versions));
        hosts.sh(place, manager.install);
        let now = hosts.sh(place, &ask);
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
