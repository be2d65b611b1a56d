//! Two hosts with many containers each.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, bail};
use overlay_tests::{
    Binaries, Container, KernelHost, Session, Swarm, Underlay, Wiring,
    kernel_vxlan::{KernelContainer, KernelNetwork},
};

use super::{Location, Part, Route};

/// Containers on each host. That makes 5184 pairs.
const CONTAINERS: u8 = 72;

pub(super) fn kernel(
    session: &Session,
    wiring: Wiring,
) -> Result<Part<(Vec<KernelContainer>, Underlay)>> {
    let underlay = Underlay::build(session, "kernel-dense", &["a", "b"], wiring)?;
    let [a, b] = underlay.machines() else {
        bail!("BUG: expected an underlay with two hosts")
    };
    let network = KernelNetwork {
        vni: 4096,
        port: 4789,
        underlay_mtu: wiring.mtu,
    };
    let mut hosts = [KernelHost::new(a, network)?, KernelHost::new(b, network)?];
    let (mut containers, mut routes) = (Vec::new(), Vec::new());
    for number in 1..=CONTAINERS {
        let mut add = |place: u8| {
            let address = IpAddr::from(Ipv4Addr::new(10, 1, place, number));
            let (label, place) = (format!("kernel-{place}-{number}"), usize::from(place));
            let container = hosts[place].container(session, &label, &[(address, 16)])?;
            let host = hosts[place].machine().address();
            hosts[1 - place].add_remote(address, &container.mac, host)?;
            let namespace = container.namespace.clone();
            containers.push(container);
            anyhow::Ok((namespace, address))
        };
        let ((client, _), (server, address)) = (add(0)?, add(1)?);
        let route = Route {
            client,
            server,
            address,
        };
        routes.push((Location::Dense, route));
    }
    Ok(((containers, underlay), routes))
}

pub(super) fn overlay(
    wiring: Wiring,
    binaries: &Binaries,
) -> Result<Part<(Vec<Container>, Swarm)>> {
    let swarm = Swarm::in_session(Session::open("dense")?, wiring, &["a", "b"], 1, binaries)?;
    swarm.network("blue", &["--subnet=10.1.0.0/16"])?;
    let (mut containers, mut routes) = (Vec::new(), Vec::new());
    for number in 1..=CONTAINERS {
        let (client, _) = swarm.guest(0, "blue", &format!("client-{number}"))?;
        let (server, attached) = swarm.guest(1, "blue", &format!("server-{number}"))?;
        let route = Route {
            client: client.namespace().clone(),
            server: server.namespace().clone(),
            address: attached.need_v4()?.into(),
        };
        routes.push((Location::Dense, route));
        containers.extend([client, server]);
    }
    Ok(((containers, swarm), routes))
}
