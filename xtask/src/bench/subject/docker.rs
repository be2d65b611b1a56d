//! Containers of Docker engines, on Docker's own overlay network or on one of ours.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Binaries, Namespace, Session, Wiring,
    debian::{
        Booted,
        docker::{IMAGE, ImageStore, files},
    },
    interrupt,
    traffic::{PingCount, ping},
};

use super::Route;
use crate::debian::{DEFAULT_RELEASE, RootfsBuilder};

const NETWORK: &str = "blue";

/// How long it may take until packets pass.
const CONVERGED: Duration = Duration::from_secs(30);

/// `binaries` are those of our agents; without them the network is Docker's.
pub(super) fn build(
    name: &str,
    wiring: Wiring,
    maker: RootfsBuilder,
    binaries: Option<&Binaries>,
) -> Result<(Booted, Route, Route)> {
    let tree = maker.hosts_with_docker(DEFAULT_RELEASE)?;
    let files = files(maker.image()?, binaries.cloned());
    let hosts = Booted::boot(Session::open(name)?, wiring, &tree, &["a", "b"], &files)?;
    let program = ["sleep", "infinity"];
    if binaries.is_some() {
        hosts.start_agents()?;
        hosts.start_docker(ImageStore::Classic, &program)?;
        hosts.create_network(NETWORK, "")?;
    } else {
        hosts.start_docker(ImageStore::Classic, &program)?;
        hosts.form_docker_swarm()?;
        let create = "docker network create --driver overlay --attachable";
        hosts.sh(0, &format!("{create} {NETWORK}"))?;
    }
    let (client, _) = container(&hosts, 0, "one")?;
    let near = container(&hosts, 0, "two")?;
    let far = container(&hosts, 1, "far")?;
    let route = |(server, address)| Route {
        client: client.clone(),
        server,
        address,
    };
    let (remote, local) = (route(far), route(near));
    for route in [&remote, &local] {
        let answers = || ping(&route.client, route.address, 1).is_ok_and(PingCount::is_complete);
        ensure!(
            interrupt::wait_until(CONVERGED, answers)?,
            "{name}: no reply from {}",
            route.address
        );
    }
    Ok((hosts, remote, local))
}

/// Runs an idle container; returns its network namespace and address.
fn container(hosts: &Booted, index: usize, name: &str) -> Result<(Namespace, IpAddr)> {
    let run = format!("docker run --detach --network {NETWORK} --name {name} {IMAGE}");
    hosts.sh(index, &run)?;
    let format = format!(
        "{{{{.NetworkSettings.SandboxKey}}}} {{{{.NetworkSettings.Networks.{NETWORK}.IPAddress}}}}"
    );
    let found = hosts.sh(index, &format!("docker inspect --format '{format}' {name}"))?;
    let found = found.trim().split_once(' ');
    let (key, address) = found.context("Docker assigned no address to a container")?;
    let key = key.trim_start_matches("/var/run/");
    let namespace = hosts[index].namespace(hosts.session(), name, key)?;
    let address = address.parse().with_context(|| {
        format!("Docker assigned the invalid address {address:?} to container {name}")
    })?;
    Ok((namespace, address))
}
