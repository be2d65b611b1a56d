//! Our overlay: an agent on each host, two containers on the first and one on the second.

use anyhow::{Result, bail};
use overlay_tests::{
    Binaries, Container, Host, Machine, Session, StaticConfig, Underlay, Wiring,
    static_config::{Network, Node},
};

use super::{Part, Route, bridge};
use crate::bench::measure::PORT;

#[derive(Debug)]
#[expect(dead_code, reason = "held for their Drop")]
pub(super) struct Resources {
    containers: Vec<Container>,
    hosts: Vec<Host>,
    underlay: Underlay,
}

impl Resources {
    pub(super) fn machines(&self) -> &[Machine] {
        self.underlay.machines()
    }
}

/// A host with Docker's rules, an agent and a container, and a plain host outside.
pub(super) fn edge(
    session: &Session,
    label: &str,
    wiring: Wiring,
    configure: fn(StaticConfig) -> StaticConfig,
    binaries: &Binaries,
) -> Result<Part<Resources>> {
    let label = format!("{label}-edge");
    let underlay = Underlay::build(session, &label, &["a", "x"], wiring)?;
    let a = &underlay.machines()[0];
    bridge::set_up_docker(&a.namespace)?;
    let nodes = vec![Node::on(a).blocks("blue", &["10.1.0.0/26"])];
    let networks = vec![Network::new("blue", 4096, &["10.1.0.0/24"])];
    let host = Host::start(
        session,
        &label,
        a,
        &configure(StaticConfig::new(nodes, networks)),
        binaries,
    )?;
    let container = Container::new(session, &format!("{label}-one"))?;
    let ports = ["tcp", "udp"].map(|protocol| format!("--publish={PORT}:{PORT}/{protocol}"));
    container.attach(&host, "blue", &[&ports[0], &ports[1]])?;
    let routes = bridge::out_and_in(container.namespace(), &underlay)?;
    let resources = Resources {
        containers: vec![container],
        hosts: vec![host],
        underlay,
    };
    Ok((resources, routes))
}

pub(super) fn build(
    session: &Session,
    label: &str,
    wiring: Wiring,
    configure: fn(StaticConfig) -> StaticConfig,
    binaries: &Binaries,
) -> Result<(Resources, Route, Route)> {
    let underlay = Underlay::build(session, label, &["a", "b"], wiring)?;
    let [a, b] = underlay.machines() else {
        bail!("BUG: expected an underlay with two hosts")
    };
    let nodes = vec![
        Node::on(a).blocks("blue", &["10.1.0.0/26"]),
        Node::on(b).blocks("blue", &["10.1.0.64/26"]),
    ];
    let networks = vec![Network::new("blue", 4096, &["10.1.0.0/24"])];
    let config = configure(StaticConfig::new(nodes, networks));
    let host_a = Host::start(session, label, a, &config, binaries)?;
    let host_b = Host::start(session, label, b, &config, binaries)?;
    let one = Container::new(session, &format!("{label}-one"))?;
    let two = Container::new(session, &format!("{label}-two"))?;
    let far = Container::new(session, &format!("{label}-far"))?;
    one.attach(&host_a, "blue", &[])?;
    let two_address = two.attach(&host_a, "blue", &[])?.need_v4()?;
    let far_address = far.attach(&host_b, "blue", &[])?.need_v4()?;
    let route = |to: &Container, address| Route {
        client: one.namespace().clone(),
        server: to.namespace().clone(),
        address,
    };
    let remote = route(&far, far_address.into());
    let local = route(&two, two_address.into());
    Ok((
        Resources {
            containers: vec![one, two, far],
            hosts: vec![host_a, host_b],
            underlay,
        },
        remote,
        local,
    ))
}
