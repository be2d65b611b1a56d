//! Containers find names while their agent restarts, as they do with Docker's resolver.

use std::fs;

use crate::{A, B, Scene};

/// Asks 169.254.53.53, which containers of Docker's do not.
const ASK_FROM_NAMESPACE: &str = "systemd-run --unit asker ip netns exec box sh -c \
    'while getent ahostsv4 tasks.far >/dev/null; do sleep 0.05; done'";

/// Needs the network `front`.
pub(crate) fn no_lookup_fails_during_an_upgrade_or_after_a_crash(scene: &Scene) {
    let script = include_str!("lookups.py");
    fs::write(scene.0.shared("lookups.py"), script).expect("a script");
    for (name, host) in [("far", "a"), ("near", "b")] {
        let create = format!(
            "docker service create --quiet --no-resolve-image --name {name} --network front --cap-add NET_ADMIN \
             --constraint node.hostname=={host} --update-monitor 1ms --stop-grace-period 0s box:1"
        );
        scene.sh(A, &create);
    }
    let inside = format!(
        "docker exec --interactive {}",
        scene.sh(B, "docker ps --quiet --filter name=near")
    );
    // As the rules of a VPN do, this leaves only the server on the loopback device.
    scene.sh(
        B,
        &format!("{inside} ip route add unreachable 169.254.53.53 </dev/null"),
    );
    scene.await_success(B, &format!("{inside} getent hosts tasks.far </dev/null"));
    scene.sh(
        B,
        "ip netns add box; overlay attach --network front --name box --netns /run/netns/box",
    );
    scene.sh(B, ASK_FROM_NAMESPACE);

    let found = scene.sh(
        B,
        &format!(
            "{inside} python3 -S - near far tasks.far box </share/lookups.py & sleep 1
            {{
                apt-get install --yes --reinstall /share/overlay.deb; sleep 1
                systemctl kill --signal KILL --kill-whom main overlay-agent
                until overlay endpoint ls | grep near; do sleep 0.2; done; sleep 1
                {inside} touch /stop
            }} </dev/null >&2
            wait $!"
        ),
    );

    let (count, failed) = found.split_once(' ').expect("two numbers");
    assert_eq!(failed, "0", "of {count} lookups");
    assert!(count.parse::<u32>().expect("a number") > 600, "{count}");
    scene.sh(
        B,
        "systemctl is-active asker; systemctl stop asker; ip netns delete box",
    );
    scene.sh(A, "docker service rm far near");
}
