//! The manual has a table of all that the package and the agent change on a host.

use std::collections::BTreeSet;

use overlay_tests::debian::docker;

use crate::{A, NAMES, Scene};

const MANUAL: &str = include_str!("../../../docs/reference/host.md");

/// Prints one fact on each line, without counters and other values that change by themselves.
const DESCRIBE: &str = r#"
    sysctl --all 2>/dev/null | grep -E '^net\.' | grep -vE 'conntrack_count|stable_secret'
    nft list tables; iptables-save | grep -E '^-A'; ip6tables-save | grep -E '^-A' || true
    ip -brief link | sed 's/[@ ].*//; s/^/link /'
    ip -oneline address | awk '{ print "address", $2, $4 }'
    tc qdisc show | awk '{ print "qdisc", $2, $5 }'
    for family in -4 -6; do ip $family rule; ip $family route show table all; done
    ip xfrm policy 2>/dev/null || true
    grep -r . /etc/modprobe.d /usr/lib/modprobe.d /etc/modules-load.d /etc/sysctl.d 2>/dev/null || true
    findmnt --raw --noheadings --output TARGET --types bpf,cgroup2"#;

const USE: &str = "overlay network create --attachable --ipv6 blue
    overlay service create --name web --network blue --publish 8080:80 --publish 40000-40099:40000-40099
    ip netns add box; overlay attach --network blue --name box --service web --netns /run/netns/box";

fn describe(scene: &Scene) -> BTreeSet<String> {
    let host = &scene.0[A];
    let mut facts = scene.sh(A, DESCRIBE);
    let namespace = host.namespace(scene.0.session(), "own", "netns/own");
    let offloads = namespace
        .expect("a namespace")
        .exec("ethtool", &["--show-offload", "eth0"]);
    facts.push('\n');
    facts.push_str(&offloads.expect("offloads"));
    let mut files = host.changed_files().expect("files");
    files.retain(|file| !file.starts_with("var/lib/apt/"));
    let files = files.into_iter().map(|file| format!("/{file}"));
    facts.lines().map(str::to_owned).chain(files).collect()
}

/// What the table's first column names in code, in the rows whose last column is wanted.
fn named(is_wanted: fn(&str) -> bool) -> Vec<&'static str> {
    let (_, section) = MANUAL
        .split_once("## Changes to the host")
        .expect("the section");
    let section = section.lines().take_while(|line| !line.starts_with("## "));
    let rows = section.filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    let rows = rows.filter(|row| row.rsplit(" | ").next().is_some_and(is_wanted));
    let first = rows.filter_map(|row| row.split(" | ").next());
    let names = first.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.map(|name| name.trim_end_matches('*')).collect()
}

fn unnamed(before: &BTreeSet<String>, after: &BTreeSet<String>, names: &[&str]) -> Vec<String> {
    let differences = before.symmetric_difference(after);
    // A name begins a word, or a part of a sysctl.
    let has = |fact: &str, name: &str| {
        let mut found = fact.match_indices(name);
        found.any(|(at, _)| at == 0 || fact[..at].ends_with([' ', '.', '/']))
    };
    let unnamed = differences.filter(|fact| !names.iter().any(|name| has(fact, name)));
    unnamed.cloned().collect()
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_manual_names_every_change_to_a_host_and_a_purge_undoes_them() {
    let scene = Scene::boot(&NAMES[..=A]);
    scene.sh(
        A,
        "ip netns attach own 1; iptables --append DOCKER-USER --source 198.51.100.1 --jump DROP",
    );
    let before = describe(&scene);

    scene.sh(A, docker::INSTALL_PACKAGE);
    scene.sh(
        A,
        &format!("overlay swarm init --advertise-addr {}", scene.0.address(A)),
    );
    scene.sh(A, USE);
    scene.await_success(
        A,
        "iptables-save | grep OVERLAY; sysctl net.ipv4.ip_local_reserved_ports | grep 40000",
    );
    let in_use = describe(&scene);
    assert!(in_use.contains("table ip overlay"), "{in_use:?}");
    let unnamed_in_use = unnamed(&before, &in_use, &named(|_| true));

    scene.sh(
        A,
        "echo overlay overlay/delete-manager-data boolean true | debconf-set-selections
        apt-get purge --yes overlay; ip netns delete box",
    );
    let left = unnamed(
        &before,
        &describe(&scene),
        &named(|after| after.starts_with("stays")),
    );
    assert_eq!((unnamed_in_use, left), (vec![], vec![]));
}

/// Under a filter that kills, as in units that were copied from an earlier release.
#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_service_runs_on_a_host_without_iptables() {
    let scene = Scene::boot(&NAMES[..=A]);
    scene.sh(
        A,
        "rm /usr/sbin/ip*tables*
        mkdir /etc/systemd/system/overlay-agent.service.d
        printf '[Service]\nSystemCallErrorNumber=\n' >/etc/systemd/system/overlay-agent.service.d/kill.conf
        apt-get install --yes /share/overlay.deb",
    );

    scene.0.form_swarm().expect("a cluster");

    scene.0.doctor(A).expect("a report");
    let restarts = "systemctl show --property=NRestarts --value overlay-agent";
    assert_eq!(scene.sh(A, restarts), "0");
}
