//! Subnets and ports that Docker's swarm accepts.

use super::boot;

/// The options of each network. The hosts have a card in the subnet that Docker chooses for the first.
const NETWORKS: [&str; 4] = [
    "",
    "--subnet 10.9.1.0/29",
    "--subnet 10.9.2.0/24 --ip-range 10.9.2.192/26",
    "--subnet 10.9.3.0/30 --subnet 10.9.4.0/30 --subnet 10.9.5.0/30 --gateway 10.9.5.2",
];

#[test]
#[ignore = "`cargo xtask test engines` makes the plugin"]
fn tasks_run_in_every_subnet_that_docker_hands_out() {
    let hosts = boot();
    for place in [0, 1] {
        let card = format!("ip address add 10.0.1.7{place}/24 dev eth0");
        hosts.sh(place, &card).expect("an address");
    }

    for (number, options) in NETWORKS.iter().enumerate() {
        let create = format!(
            "docker network create --driver overlay-ebpf:latest {options} net{number}
            docker service create --detach --no-resolve-image --name web{number} --network net{number} \
            --publish 808{number}:80 --mode global box:1"
        );
        hosts.sh(0, &create).expect("a service");
    }

    let chosen = hosts
        .sh(0, "docker network inspect net0")
        .expect("a network");
    assert!(chosen.contains("10.0.1.0/24"), "{chosen}");
    for number in 0..NETWORKS.len() {
        let listed = format!("docker ps --quiet --filter name=web{number} | grep .");
        let tasks = [0, 1].map(|place| {
            hosts.await_success(place, &listed).expect("a task");
            hosts.sh(place, &listed).expect("a task").trim().to_owned()
        });
        let [own, other] = &tasks;
        for ask in [
            format!("docker exec {own} curl --max-time 5 web{number} | grep {other}"),
            format!(
                "curl --max-time 5 {}:808{number} | grep {other}",
                hosts.address(1)
            ),
        ] {
            hosts.await_success(0, &ask).expect("an answer");
        }
    }
}
