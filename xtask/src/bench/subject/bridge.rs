//! Hosts with a bridge and the kind of rules that Docker writes: masquerading, a published port, and a forward policy of
//! drop.

use anyhow::Result;
use overlay_tests::{Machine, Namespace, Session, Underlay, Wiring, process};

use super::{Location, Part, Route, host};
use crate::bench::measure::PORT;

/// That of an overlay network, so that both send the same packets.
const MTU: u32 = 1450;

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
    host.namespace.ip(&[
        "link add br0 up type bridge",
        "address add 172.17.0.1/16 dev br0",
        &format!(
            "link add c0 up master br0 mtu {MTU} type veth peer name eth0 mtu {MTU} netns {}",
            inside.name()
        ),
    ])?;
    inside.ip(&[
        "link set eth0 up",
        "address add 172.17.0.2/16 dev eth0",
        "route add default via 172.17.0.1",
    ])?;
    host.namespace.sysctl("net.ipv4.ip_forward", "1")?;
    // Docker leaves this off, and without the module there is no such setting.
    drop(
        host.namespace
            .sysctl("net.bridge.bridge-nf-call-iptables", "0"),
    );
    let rules = format!(
        "table ip docker {{
            chain prerouting {{
                type nat hook prerouting priority dstnat
                fib daddr type local iifname != br0 meta l4proto {{ tcp, udp }} th dport {port} dnat to 172.17.0.2
            }}
            chain postrouting {{
                type nat hook postrouting priority srcnat
                ip saddr 172.17.0.0/16 oifname != br0 masquerade
            }}
            chain forward {{
                type filter hook forward priority filter; policy drop
                oifname br0 ct state established,related accept
                iifname br0 accept
                ct status dnat accept
            }}
        }}\n"
    );
    process::feed(host.namespace.command("nft").args(["-f", "-"]), &rules)?;
    Ok(inside)
}
