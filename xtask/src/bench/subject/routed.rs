//! Containers with veth pairs whose hosts route their packets: two on the first host and one on the second.

use anyhow::{Result, bail};
use overlay_tests::{Machine, Namespace, Session, Underlay, Wiring};

use super::Route;

pub(super) fn build(session: &Session, wiring: Wiring) -> Result<(Underlay, Route, Route)> {
    let underlay = Underlay::build(session, "routed", &["a", "b"], wiring)?;
    let [a, b] = underlay.machines() else {
        bail!("BUG: expected an underlay with two hosts")
    };
    for (this, other) in [(a, b), (b, a)] {
        this.namespace.sysctl("net.ipv4.ip_forward", "1")?;
        this.namespace
            .ip(&[format!("route add 10.1.0.0/16 via {}", other.address())])?;
    }
    let client = container(session, a, 1)?;
    let route = |host, number| {
        anyhow::Ok(Route {
            client: client.clone(),
            server: container(session, host, number)?,
            address: [10, 1, number, 2].into(),
        })
    };
    let (local, remote) = (route(a, 2)?, route(b, 3)?);
    Ok((underlay, remote, local))
}

/// A container with the address `10.1.NUMBER.2`.
fn container(session: &Session, host: &Machine, number: u8) -> Result<Namespace> {
    let inside = session.namespace(&format!("routed-{number}"))?;
    host.namespace.ip(&[
        format!(
            "link add c{number} up type veth peer name eth0 netns {}",
            inside.name()
        ),
        format!("address add 10.1.{number}.1/24 dev c{number}"),
    ])?;
    inside.ip(&[
        "link set eth0 up".to_owned(),
        format!("address add 10.1.{number}.2/24 dev eth0"),
        format!("route add default via 10.1.{number}.1"),
    ])?;
    Ok(inside)
}
