//! Plain hosts: two on the underlay, and, for tests on one host, two namespaces with a veth pair.

use anyhow::{Result, bail};
use overlay_tests::{Machine, Session, Underlay, Wiring};

use super::Route;

#[derive(Debug)]
pub(super) struct Resources {
    across: Underlay,
    /// Kept for its drop.
    _within: Underlay,
}

impl Resources {
    pub(super) fn machines(&self) -> &[Machine] {
        self.across.machines()
    }
}

pub(super) fn build(
    session: &Session,
    label: &str,
    wiring: Wiring,
) -> Result<(Resources, Route, Route)> {
    let across = Underlay::build(session, label, &["a", "b"], wiring)?;
    let local = format!("{label}local");
    let within = Underlay::build(
        session,
        &local,
        &["a", "b"],
        Wiring::direct().at_full_speed(),
    )?;
    let (remote, local) = (route(across.machines())?, route(within.machines())?);
    let bed = Resources {
        across,
        _within: within,
    };
    Ok((bed, remote, local))
}

/// From the first host to the second.
pub(super) fn route(machines: &[Machine]) -> Result<Route> {
    let [client, server, ..] = machines else {
        bail!("BUG: expected an underlay with two hosts")
    };
    Ok(Route {
        client: client.namespace.clone(),
        server: server.namespace.clone(),
        address: server.address(),
    })
}
