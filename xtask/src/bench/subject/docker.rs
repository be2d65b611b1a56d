//! Two engines of Docker Swarm, with Docker's own overlay driver or with our package.

use std::{net::IpAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Namespace, Session, Wiring,
    debian::{
        Booted,
        docker::{IMAGE, INSTALL_PACKAGE, ImageStore, files},
    },
    interrupt,
    lanes::DIRECT,
    traffic::{PingCount, ping},
    underlay::{Offloads, Shape},
};

use super::{Location, Name, Part, Route};
use crate::{
    bench::measure::PORT,
    debian::{DEFAULT_RELEASE, RootfsBuilder},
};

const NETWORK: &str = "blue";

/// The client on the switch.
const OUTSIDE: &str = "192.0.2.200";

/// How long it may take until packets pass.
const CONVERGED: Duration = Duration::from_mins(2);

/// Without a `package`, the network is Docker's.
pub(super) fn build(
    name: Name,
    mut wiring: Wiring,
    maker: RootfsBuilder,
    package: Option<&Path>,
) -> Result<Part<Booted>> {
    let is_service = matches!(name, Name::DockerService | Name::DriverService);
    // The outside is on a switch, which would split and merge every packet a second time.
    let has_outside =
        is_service || !name.is_encrypted() && wiring.offloads == Offloads::On && !wiring.cards;
    if has_outside {
        wiring.shape = Shape::Switch;
    }
    let tree = maker.hosts_with_docker(DEFAULT_RELEASE)?;
    let mut files = files(maker.image()?, None);
    files.extend(package.map(|package| (package.to_owned(), "overlay.deb")));
    let session = Session::open(&name.label())?;
    let hosts = Booted::boot(session, wiring, &tree, &["a", "b"], &files)?;
    hosts.start_docker(ImageStore::Classic, &["sleep", "infinity"])?;
    let mut options = "--attachable --driver overlay".to_owned();
    if package.is_some() {
        hosts.on_each(|place| hosts.sh(place, INSTALL_PACKAGE).map(drop))?;
        options.push_str("-ebpf:latest");
    }
    if name.is_encrypted() {
        options.push_str(" --opt encrypted");
    }
    if name == Name::DriverDirect {
        options.push_str(" --opt direct-routing");
    } else if name == Name::DriverTunnel {
        options.push_str(" --opt direct-routing=false");
    }
    hosts.form_docker_swarm()?;
    hosts.sh(0, &format!("docker network create {options} {NETWORK}"))?;
    let (client, _) = task(&hosts, 0, "one", "")?;
    let ports = format!("--publish {PORT}:{PORT}/tcp --publish {PORT}:{PORT}/udp");
    let (server, address) = task(&hosts, 1, "far", if is_service { &ports } else { "" })?;
    let answers = || ping(&client, address, 1).is_ok_and(PingCount::is_complete);
    ensure!(
        interrupt::wait_until(CONVERGED, answers)?,
        "{name}: no reply from {address}"
    );
    let is_direct = || {
        (0..2).all(|place| {
            hosts
                .sh(place, "overlay status")
                .is_ok_and(|it| it.contains(DIRECT))
        })
    };
    ensure!(
        name != Name::DriverDirect || interrupt::wait_until(CONVERGED, is_direct)?,
        "{name}: the nodes do not use direct routing"
    );
    let route = |client: &Namespace, server: &Namespace, address| Route {
        client: client.clone(),
        server: server.clone(),
        address,
    };
    let outside = || {
        let switch = hosts.switch()?;
        switch.ip(&[format!("address add {OUTSIDE}/24 dev switch")])?;
        // It stands for a real switch. Without the module, there is nothing to turn off.
        let _missing = switch.sysctl("net.bridge.bridge-nf-call-iptables", "0");
        anyhow::Ok(switch)
    };
    let routes = if is_service {
        let outside = outside()?;
        let vip = hosts.sh(0, "docker exec $(docker ps -qf name=one) getent hosts far")?;
        let vip = vip.split(' ').next().unwrap_or_default().parse()?;
        let through = |place| anyhow::Ok(route(&outside, &server, hosts.address(place).parse()?));
        vec![
            (Location::Remote, route(&client, &server, vip)),
            (Location::In, through(1)?),
            (Location::Mesh, through(0)?),
        ]
    } else if !has_outside {
        vec![(Location::Remote, route(&client, &server, address))]
    } else {
        let ports = ["tcp", "udp"]
            .map(|it| format!("--publish mode=host,published={PORT},target={PORT},protocol={it}"));
        let (near, near_address) = task(&hosts, 0, "two", &ports.join(" "))?;
        let outside = outside()?;
        vec![
            (Location::Remote, route(&client, &server, address)),
            (Location::Local, route(&client, &near, near_address)),
            (Location::Out, route(&client, &outside, OUTSIDE.parse()?)),
            (
                Location::In,
                route(&outside, &near, hosts.address(0).parse()?),
            ),
        ]
    };
    Ok((hosts, routes))
}

/// Runs a service with one idle task on a host; returns the task's network namespace and address.
fn task(hosts: &Booted, place: usize, name: &str, options: &str) -> Result<(Namespace, IpAddr)> {
    let role = ["manager", "worker"][place];
    let create = format!(
        "docker service create --quiet --no-resolve-image --update-monitor 1ms --network {NETWORK} --name {name} \
         --constraint node.role=={role} {options} {IMAGE}"
    );
    hosts.sh(0, &create)?;
    let format = format!(
        "{{{{.NetworkSettings.SandboxKey}}}} {{{{.NetworkSettings.Networks.{NETWORK}.IPAddress}}}}"
    );
    let inspect = format!("docker inspect --format '{format}' $(docker ps -qf name=^{name})");
    let found = hosts.sh(place, &inspect)?;
    let found = found.trim().split_once(' ');
    let (key, address) = found.context("Docker assigned no address to a task")?;
    let key = key.trim_start_matches("/var/run/");
    let namespace = hosts[place].namespace(hosts.session(), name, key)?;
    let address = address.parse().with_context(|| {
        format!("Docker assigned the invalid address {address:?} to the task of {name}")
    })?;
    Ok((namespace, address))
}
