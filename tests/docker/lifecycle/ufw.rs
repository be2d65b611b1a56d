//! The README's way from the package to a migrated stack, on three hosts with a closed ufw. No command is repeated.

use std::thread;

use overlay_tests::process;

use crate::{
    A, B, C, NAMES, Scene,
    documents::{Document, package},
};

pub(super) const ALLOW: &str = "ufw allow from 192.0.2.0/24 to any app overlay";

const SETUP: &str = "overlay setup";

/// Docker's virtual IPs need IPVS, which this kernel may lack.
const STACK: &str = "services:
  web: {image: 'box:1', stop_signal: KILL, deploy: {mode: global, endpoint_mode: dnsrr, update_config: {monitor: 1ms}}}
networks:
  default: {}";

const DEPLOY: &str = "docker stack deploy --compose-file stack.yaml shop";

/// Succeeds if this host's task is on the network, and reaches all three tasks there.
fn reaches_all(network: &str) -> String {
    format!(
        "task=$(docker ps --quiet --filter name=shop_web --filter network={network}); test -n \"$task\"
        addresses=$(docker exec $task dig +short tasks.web); test $(wc -w <<<$addresses) = 3
        for address in $addresses; do docker exec $task curl -sfm 2 $address; done"
    )
}

/// Hosts with Docker Swarm, a firewall that only admits that, a running stack, and the package installed.
fn installed() -> (Scene, Document) {
    let scene = Scene::boot_from("OVERLAY_UFW_TREE", &NAMES[..=C]);
    let readme = Document::read("README.md");
    for place in [A, B, C] {
        scene.sh(
            place,
            "ufw allow 2377,7946/tcp; ufw allow 4789,7946/udp; ufw --force enable",
        );
    }
    scene.0.form_docker_swarm().expect("a swarm");
    scene.sh(
        A,
        &format!("cd /root; cat >stack.yaml <<'END'\n{STACK}\nEND\n{DEPLOY}"),
    );
    for place in [A, B, C] {
        scene.await_success(place, &reaches_all("shop_default"));
        let rules = scene.sh(place, "ufw status");
        scene.sh(place, &format!("cp /share/overlay.deb /root/{}", package()));
        scene.sh(place, &readme.says(&format!("apt install ./{}", package())));
        assert_eq!(scene.sh(place, "ufw status"), rules);
    }
    (scene, readme)
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn three_commands_for_each_node_and_one_for_its_network_migrate_a_stack() {
    let (scene, readme) = installed();
    let networks = "docker network ls --format {{.Name}} | sort";
    let before = scene.sh(A, networks);

    // One worker is set up before the manager, and one while that waits.
    let set_up = |place| {
        scene.sh(place, &readme.says(ALLOW));
        scene.sh(place, &readme.says(SETUP))
    };
    assert!(set_up(B).contains("on the other nodes"));
    let printed = thread::scope(|scope| {
        let manager = scope.spawn(|| set_up(A));
        scene.await_success(A, "overlay node ls | grep -w b");
        set_up(C);
        manager.join().expect("no panic")
    });

    for line in ["waiting for c", "c: has joined", "All nodes are ready"] {
        assert!(printed.contains(line), "{printed}");
    }
    assert_eq!(scene.sh(A, networks), before);

    scene.sh(
        A,
        &format!("{} --yes shop_default", readme.says("overlay migrate")),
    );
    scene.sh(A, &readme.says(DEPLOY));

    for place in [A, B, C] {
        scene.await_success(place, &reaches_all("shop_default"));
    }
    scene.sh(B, "overlay endpoint ls | grep shop_default");
}

#[test]
#[ignore = "`cargo xtask test firewalls` makes the hosts"]
fn setup_names_the_port_that_is_still_closed() {
    let (scene, readme) = installed();
    for place in [A, B, C] {
        scene.sh(place, &readme.says(ALLOW));
    }
    scene.sh(A, "ufw prepend deny 2378/tcp");
    scene.sh(C, "ufw prepend deny 7947; ufw prepend deny 4788/udp");
    thread::scope(|scope| {
        scope.spawn(|| scene.sh(B, &readme.says(SETUP)));
        scene.sh(C, &readme.says(SETUP));
    });

    // The second limit includes a pause of the invitations.
    for (place, port, limit) in [(A, "2378/tcp", 50), (C, "7947", 75), (C, "4788/udp", 30)] {
        for (asking, limit) in [(A, limit), (C, 1)] {
            let script = format!("{SETUP} --timeout {limit}s");
            let mut shell = scene.0[asking].command(&["bash", "-c", &script]);
            let finished = process::capture(&mut shell).expect("a shell");

            let (_, verdict) = finished.stdout.split_once('✗').expect(&finished.stdout);
            assert!(verdict.contains(&port[..4]), "{}", finished.stdout);
            assert_eq!(finished.status.code(), Some(1));
        }
        scene.sh(place, &format!("ufw delete deny {port}"));
    }

    scene.sh(A, SETUP);
    scene.sh(C, SETUP);
}
