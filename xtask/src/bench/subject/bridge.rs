//! Hosts with a bridge and the kind of rules that Docker writes: masquerading, a published port, and a forward policy of
//! drop.

use anyhow::{Context as _, Result};
use overlay_tests::{Machine, Namespace, Session, Underlay, Wiring};

use super::{Location, Part, Route, host};
use crate::bench::measure::PORT;

/// That of an overlay network, so that both send the same packets.
const MTU: u32 = 1450;

const RULES: &str = "add() { iptables -A $@; }
    for chain in '' -USER -FORWARD -CT -ISOLATION-STAGE-1 -ISOLATION-STAGE-2 -BRIDGE; do iptables -N DOCKER$chain; done
    iptables -P FORWARD DROP; add FORWARD -j DOCKER-USER; add FORWARD -j DOCKER-FORWARD
    for chain in CT ISOLATION-STAGE-1 BRIDGE; do add DOCKER-FORWARD -j DOCKER-$chain; done
    for bridge in docker0 docker_gwbridge; do
        add DOCKER-CT -o $bridge -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        add DOCKER-ISOLATION-STAGE-1 -i $bridge ! -o $bridge -j DOCKER-ISOLATION-STAGE-2
        add DOCKER-ISOLATION-STAGE-2 -o $bridge -j DROP
        add DOCKER-BRIDGE -o $bridge -j DOCKER; add DOCKER ! -i $bridge -o $bridge -j DROP
        add DOCKER-FORWARD -i $bridge -j ACCEPT
    done
    add PREROUTING -t raw -d 172.18.0.2 ! -i docker_gwbridge -j DROP
    iptables -t nat -N DOCKER
    for chain in PREROUTING OUTPUT; do add $chain -t nat -m addrtype --dst-type LOCAL -j DOCKER; done
    add POSTROUTING -t nat -s 172.18.0.0/16 ! -o docker_gwbridge -j MASQUERADE";

/// A host with a container, and a plain host outside.
pub(super) fn edge(session: &Session, wiring: Wiring) -> Result<Part<Underlay>> {
    let underlay = Underlay::build(session, "bridge-edge", &["a", "x"], wiring)?;
    let container = container(session, &underlay.machines()[0], "bridge-one", PORT)?;
    let routes = out_and_in(&container, &underlay)?;
    Ok((underlay, routes))
}

/// Two hosts with a container each.
pub(super) fn own(session: &Session, wiring: Wiring) -> Result<Part<(Underlay, Vec<Namespace>)>> {
    let underlay = Underlay::build(session, "bridge", &["a", "b"], wiring)?;
    let on =
        |host: &Machine| container(session, host, &format!("bridge-on-{}", host.name), PORT + 1);
    let containers = underlay.machines().iter().map(on).collect::<Result<_>>()?;
    let route = host::route(underlay.machines())?;
    Ok(((underlay, containers), vec![(Location::Own, route)]))
}

/// The routes between a container of the first host and the second host.
pub(super) fn out_and_in(
    container: &Namespace,
    underlay: &Underlay,
) -> Result<Vec<(Location, Route)>> {
    let out = Route {
        client: container.clone(),
        ..host::route(underlay.machines())?
    };
    let back = Route {
        client: out.server.clone(),
        server: container.clone(),
        address: underlay.machines()[0].address(),
    };
    Ok(vec![(Location::Out, out), (Location::In, back)])
}

fn container(session: &Session, host: &Machine, name: &str, port: u16) -> Result<Namespace> {
    let inside = session.namespace(name)?;
    set_up_docker(&host.namespace)?;
    // Docker turns it on for this bridge, whose containers must not reach each other.
    host.namespace
        .sysctl("net.bridge.bridge-nf-call-iptables", "1")
        .context("run `modprobe br_netfilter` first")?;
    host.namespace.ip(&[
        &format!(
            "link add c0 up master docker_gwbridge mtu {MTU} type veth peer name eth0 mtu {MTU} netns {}",
            inside.name()
        ),
    ])?;
    inside.ip(&[
        "link set eth0 up",
        "address add 172.18.0.2/16 dev eth0",
        "route add default via 172.18.0.1",
    ])?;
    for protocol in ["tcp", "udp"] {
        let client = format!("! -i docker_gwbridge -p {protocol} --dport {port}");
        let script = format!(
            "iptables -t nat -A DOCKER {client} -j DNAT --to-destination 172.18.0.2
            iptables -I DOCKER {client} -d 172.18.0.2 -o docker_gwbridge -j ACCEPT"
        );
        host.namespace.exec("sh", &["-ec", &script])?;
    }
    Ok(inside)
}

/// Makes the bridge, and rules that cost a packet as much as those of Docker 28.
pub(super) fn set_up_docker(host: &Namespace) -> Result<()> {
    host.ip(&[
        "link add docker_gwbridge up type bridge",
        "address add 172.18.0.1/16 dev docker_gwbridge",
    ])?;
    host.sysctl("net.ipv4.ip_forward", "1")?;
    host.exec("sh", &["-ec", RULES]).map(drop)
}
