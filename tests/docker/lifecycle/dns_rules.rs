//! Docker's NAT rules for DNS in a container, and the rules without state that replace them.

use overlay_tests::{debian::docker::ImageStore, eventually};

use crate::{A, AGREED, NAMES, SERVICE, Scene};

pub(crate) const RUN: &str = "docker run --detach --network ours";

/// Runs a program of the host in the network namespace of `web`.
const IN_WEB: &str = "nsenter --net=$(docker inspect --format {{.NetworkSettings.SandboxKey}} web)";

/// Asks for `peer` by both protocols, and from both addresses of the container.
pub(crate) const ASK: &str = "docker exec web sh -ec 'for from in 127.0.0.1 $(hostname -I | cut -d\" \" -f1); do for by in +notcp +tcp; do
    dig +short +tries=1 -b $from $by peer | grep ^10; done; done'";

fn await_rules(scene: &Scene, container: &str, text: &str) {
    scene.await_success(
        A,
        &format!("overlay endpoint inspect {container} | grep '{text}'"),
    );
}

pub(crate) fn await_stateless(scene: &Scene) {
    await_rules(scene, "web", "\"stateless\": true");
    scene.await_success(
        A,
        &format!("test \"$({IN_WEB} nft list tables)\" = 'table netdev overlay_dns'"),
    );
    eventually(AGREED, "connections are not tracked", || {
        !is_tracking(scene)
    });
}

fn is_tracking(scene: &Scene) -> bool {
    let count = format!("{IN_WEB} sysctl --values net.netfilter.nf_conntrack_count");
    let connect = "docker exec web curl --silent --output /dev/null 'localhost/[1-20]'";
    scene.sh(
        A,
        &format!("before=$({count}); {connect}; echo $(($({count}) > before))"),
    ) == "1"
}

/// `list` prints Docker's rules. dockerd has yet to restart with its backend.
fn they_are_replaced_while_nobody_can_tell(scene: &Scene, list: &str) {
    scene.sh(
        A,
        "systemctl restart docker; apt-get install --yes /share/overlay.deb",
    );
    scene.0.form_swarm().expect("a cluster");
    scene.0.create_network("ours", "").expect("a network");
    scene.sh(
        A,
        &format!("{RUN} --name peer --cap-add net_admin box:1; {RUN} --name web box:1"),
    );
    await_stateless(scene);
    await_rules(scene, "peer", "the container has CAP_NET_ADMIN");
    let rules_of = |container| {
        let enter = IN_WEB.replace("web", container);
        scene.sh(
            A,
            &format!("{enter} {list} | sed -E 's/[0-9]{{5}}/PORT/g' | sort"),
        )
    };
    let of_docker = rules_of("peer");
    assert!(of_docker.contains("127.0.0.11:PORT"), "{of_docker}");
    let resolves_with_and_without_the_agent = || {
        scene.sh(A, &format!("{ASK}; systemctl stop overlay-agent"));
        scene.sh(A, &format!("{ASK}; systemctl start overlay-agent"));
        scene.await_success(A, "overlay endpoint inspect web");
    };
    resolves_with_and_without_the_agent();

    scene.sh(A, "docker network create plain; docker network connect plain web; docker network disconnect plain web");
    scene.sh(
        A,
        "docker create --name proxy --network container:web box:1",
    );
    scene.sh(
        A,
        "docker create --name vpn --network container:proxy --privileged box:1",
    );
    await_rules(scene, "web", "container vpn shares");
    assert_eq!(rules_of("web"), of_docker);
    assert!(is_tracking(scene));
    resolves_with_and_without_the_agent();
    scene.sh(A, "docker rm vpn");
    await_stateless(scene);

    // Its resolver gets other ports.
    scene.sh(A, "systemctl restart docker");
    scene.await_success(A, "overlay doctor");
    await_stateless(scene);
    resolves_with_and_without_the_agent();

    let configure = |is_on| {
        format!(
            "echo 'docker: {{stateless_dns: {is_on}}}' >/etc/overlay/agent.yaml; systemctl restart overlay-agent"
        )
    };
    scene.sh(A, &configure(false));
    await_rules(scene, "web", "docker.stateless_dns is false");
    assert_eq!(rules_of("web"), of_docker);
    scene.sh(A, &configure(true));
    await_stateless(scene);

    scene.sh(A, "apt-get remove --yes overlay");
    assert_eq!(rules_of("web"), of_docker);
    assert!(
        !scene
            .sh(A, &format!("{IN_WEB} nft list tables"))
            .contains("overlay")
    );
    scene.sh(A, "docker exec web dig +short +tries=1 peer | grep ^10");
}

pub(crate) fn with_live_restore(scene: Scene) -> Scene {
    scene
        .0
        .configure_docker(A, ImageStore::Classic, true)
        .expect("a configuration");
    scene
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn those_of_iptables_nft_are_replaced() {
    let scene = with_live_restore(Scene::boot(&NAMES[..=A]));

    they_are_replaced_while_nobody_can_tell(&scene, "iptables-nft --table nat --list-rules");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn those_of_iptables_legacy_are_replaced() {
    let scene = with_live_restore(Scene::boot(&NAMES[..=A]));
    scene.sh(
        A,
        "update-alternatives --set iptables /usr/sbin/iptables-legacy; nft flush ruleset",
    );

    they_are_replaced_while_nobody_can_tell(&scene, "iptables-legacy --table nat --list-rules");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn those_of_the_nftables_backend_are_replaced() {
    let scene = with_live_restore(Scene::with_docker_29());
    scene.choose_nftables();

    they_are_replaced_while_nobody_can_tell(&scene, "nft --stateless list ruleset");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_task_in_dockers_routing_mesh_keeps_them() {
    let scene = Scene::installed(&NAMES[..=A]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    let service = format!("{SERVICE} --network ours");
    scene.sh(
        A,
        &format!(
            "docker network create --driver overlay-ebpf:latest ours
        {service} --name inner box:1; {service} --name outer --publish 8080:80 box:1"
        ),
    );

    let task = |service| format!("$(docker ps --filter name={service} --format {{{{.Names}}}})");
    await_rules(&scene, &task("inner"), "\"stateless\": true");
    await_rules(&scene, &task("outer"), "has other firewall rules");
}
