//! Subnets and ports that Docker's swarm accepts.

use anyhow::Result;

use crate::scene::{MANAGER, Scene, eventually};

/// Docker chooses subnets without a look at the hosts, so the manager has a card in the first one.
const CARD: &str = "10.99.1.77/24 dev eth0";

/// The options of each network, and the port of its service.
const NETWORKS: [(&str, u16); 4] = [
    ("--subnet 10.99.1.0/24", 63_616),
    ("--subnet 10.99.2.0/29 --ipv6", 8092),
    ("--subnet 10.99.3.0/24 --ip-range 10.99.3.192/26", 8093),
    (
        "--subnet 10.99.4.0/30 --subnet 10.99.5.0/30 --subnet 10.99.6.0/30 --gateway 10.99.6.2",
        8094,
    ),
];

pub(crate) fn every_subnet_works(scene: &Scene) -> Result<()> {
    let hosts = &scene.hosts;
    scene.manage(&format!("ip address add {CARD}"))?;

    let probe =
        scene.manage("docker network create --ipv6 six 2>&1 && docker network rm six || true")?;
    let has_ipv6_pool = !probe.contains("IPv6 address pool among the defaults");

    for (mut options, port) in NETWORKS {
        if let Some(rest) = options.strip_suffix("--ipv6").filter(|_| !has_ipv6_pool) {
            println!("note: this Docker refuses --ipv6 without a subnet, also for its own bridges");
            options = rest;
        }
        scene.manage(&format!(
            "docker network create --driver overlay-ebpf:latest {options} subnets{port}
            docker service create --detach --no-resolve-image --name at{port} --network subnets{port} \
            --publish {port}:80 --mode global box:1"
        ))?;
    }

    for (_, port) in NETWORKS {
        let listed = format!("docker ps --quiet --filter name=at{port} | grep .");
        let task = |place: usize| eventually(|| Ok(hosts[place].sh(&listed)?.trim().to_owned()));
        let (own, other) = (task(MANAGER)?, task(1 - MANAGER)?);
        let ask = |url: &str| format!("curl --silent --max-time 5 {url} | grep {other}");
        eventually(|| scene.manage(&format!("docker exec {own} {}", ask(&format!("at{port}")))))?;
        eventually(|| scene.outside(&ask(&format!("{}:{port}", hosts.address(MANAGER)))))?;
        scene.manage(&format!("docker service rm at{port}"))?;
    }
    scene.manage(&format!("ip address delete {CARD}")).map(drop)
}

/// The test calls the driver as Docker does for a start that it then abandons.
pub(crate) fn an_abandoned_endpoint_gives_up_its_address(scene: &Scene) -> Result<()> {
    scene.create_network(
        "--attachable --driver overlay-ebpf:latest --subnet 10.99.7.0/24 abandoned",
    )?;
    let script = r#"docker run --detach --name keeper --network abandoned box:1
        ids="\"NetworkID\": \"$(docker network inspect --format '{{.Id}}' abandoned)\", \"EndpointID\": \"$(printf 'a%.0s' {1..64})\""
        call() { curl --silent --unix-socket /run/docker/plugins/overlay-ebpf.sock --data "{$ids, $2}" plugin/NetworkDriver.$1; }
        call CreateEndpoint '"Interface": {"Address": "10.99.7.50/24"}'
        call Join '"SandboxKey": "/run/docker/netns/gone"'
        overlay endpoint ls | grep 10.99.7.50
        docker run --rm --network abandoned --ip 10.99.7.50 box:1 curl --silent --retry 30 --retry-all-errors keeper
        docker rm --force keeper"#;
    scene.manage(script).map(drop)
}
