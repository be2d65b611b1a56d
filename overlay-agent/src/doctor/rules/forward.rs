//! Finds rules that stop containers or their clients, and writes the rules that would let them pass.

use std::{collections::BTreeSet, net::IpAddr};

use overlay_api::types::Check;
use overlay_kernel::netlink::Socket;
use overlay_model::{
    DirectPath, HostGateway, HostPort, PortKey, Protocol, TransitPools, is_link_local,
    transit_address,
};

use super::{
    ANY_PORT, NAME, anywhere,
    doubts::Doubts,
    evaluate::{Rule, Rules, Verdict},
    packet::{Packet, Path, has_alias, is_gateway},
};
use crate::{
    doctor::{fail, finding, some_of, warn},
    host_network::{
        docker_gateway,
        docker_ranges::bridge,
        firewall::{DOCKER_USER, Firewall, Opening, nft_command},
        front, gateway_name, interface_name, is_our_name,
        routes::everywhere,
    },
    shared::Shared,
};

/// The most published ports that are tried one by one in a family, and the most devices at which clients are tried.
const MAX_PORTS: usize = 64;
const MAX_DEVICES: usize = 8;

/// The port of the server that a container asks.
const HTTPS: u16 = 443;

/// How the host reaches the internet in one family.
struct Uplink {
    device: String,
    /// The host's address there; unspecified if it is not known.
    address: IpAddr,
}

/// A kind of traffic that the host must forward.
struct Traffic<'a> {
    /// A noun in the plural.
    name: &'static str,
    /// What is broken if all of it is dropped, and if only some is.
    impacts: [&'static str; 2],
    /// If one of these passes, then some of the traffic does.
    all: Vec<Packet<'a>>,
    /// The usual case.
    example: Packet<'a>,
}

impl Uplink {
    fn find(is_ipv4: bool, underlay: Option<&str>) -> Self {
        let route = Socket::open()
            .and_then(|mut it| it.lookup(anywhere(is_ipv4), None))
            .ok();
        let device = route.as_ref().map(|route| interface_name(route.ifindex));
        Self {
            device: device.or(underlay.map(str::to_owned)).unwrap_or_default(),
            address: route
                .and_then(|it| it.preferred_source)
                .unwrap_or(any(is_ipv4)),
        }
    }
}

fn any(is_ipv4: bool) -> IpAddr {
    everywhere(anywhere(is_ipv4)).addr()
}

/// `underlay` is the device that leads to the other nodes.
pub(super) fn checks(
    shared: &Shared,
    rules: &Rules<'_>,
    underlay: Option<&str>,
    doubts: &mut Doubts,
) -> Vec<Check> {
    let Some(pools) = shared.transit_pools() else {
        return Vec::new();
    };
    let (ports, paths, has_ipv6, gateway) = {
        let summary = shared.summary();
        (
            summary.ports.clone(),
            summary.port_paths,
            summary.forwards_ipv6,
            summary.host_gateway,
        )
    };
    let (devices, is_egress_ours) = (outer_devices(), !shared.leaves_egress_to_docker());
    let mut checks = Vec::new();
    for pool in pools
        .iter()
        .filter(|pool| has_ipv6 || pool.addr().is_ipv4())
    {
        let is_ipv4 = pool.addr().is_ipv4();
        let uplink = Uplink::find(is_ipv4, underlay);
        let mut senders = Vec::from_iter(
            transit_address(pool, 1)
                .filter(|_| is_egress_ours)
                .map(|it| (it, gateway_name(pools))),
        );
        if is_ipv4 && gateway == Some(HostGateway::Docker) {
            senders.extend(docker_task().map(|it| (it, docker_gateway::NAME)));
        }
        for sender in senders {
            let both = egress(sender, pools, &uplink, &devices);
            checks.extend(
                both.iter()
                    .filter_map(|traffic| judge(rules, traffic, doubts)),
            );
        }
        let ports = ports
            .iter()
            .filter(|(key, _)| key.address.is_ipv4() == is_ipv4 && !key.address.is_loopback());
        let ports: Vec<_> = ports.take(MAX_PORTS).collect();
        if !ports.is_empty() && paths[usize::from(!is_ipv4)].direct() != DirectPath::All {
            checks.extend(published(rules, &ports, (pools, &uplink, &devices), doubts));
        }
    }
    checks
}

/// The closed chains that nft does not list.
pub(super) fn openings(firewall: &Firewall, gateway: &str) -> impl Iterator<Item = Check> {
    firewall.legacy_openings(gateway).map(move |Opening { chain, commands }| {
        let detail = format!("{chain} drops what it does not know, and lacks a rule for packets from or to {gateway}");
        fail(NAME, detail, remedy(&commands))
    })
}

/// The address of a container on Docker's gateway: the first one, behind those of the host and the routing mesh.
fn docker_task() -> Option<IpAddr> {
    let host = bridge(&mut Socket::open().ok()?, docker_gateway::NAME).ok()??;
    host.hosts().nth(2)
}

/// The devices behind which there may be clients and servers: NICs, VPNs and the like.
fn outer_devices() -> Vec<String> {
    let addresses = Socket::open()
        .and_then(|mut it| it.all_addresses())
        .unwrap_or_default();
    let addresses = addresses
        .iter()
        .filter(|it| !it.address.is_loopback() && !is_link_local(it.address));
    let indices: BTreeSet<u32> = addresses.map(|it| it.ifindex).collect();
    let is_outer = |name: &String| {
        name != "lo"
            && !is_our_name(name)
            && !name.starts_with("docker")
            && !name.starts_with("br-")
    };
    indices
        .into_iter()
        .map(interface_name)
        .filter(is_outer)
        .take(MAX_DEVICES)
        .collect()
}

/// The uplink first.
fn with_uplink<'a>(
    uplink: &'a Uplink,
    devices: &'a [String],
) -> impl Iterator<Item = &'a str> + Clone {
    let others = devices.iter().filter(|it| **it != uplink.device);
    [&uplink.device]
        .into_iter()
        .chain(others)
        .map(String::as_str)
}

fn with_both_protocols(packet: Packet<'_>) -> [Packet<'_>; 2] {
    ["tcp", "udp"].map(|protocol| Packet { protocol, ..packet })
}

/// The requests of a container that has this address behind this gateway, and their replies.
fn egress<'a>(
    (container, gateway): (IpAddr, &'a str),
    pools: TransitPools,
    uplink: &'a Uplink,
    devices: &'a [String],
) -> [Traffic<'a>; 2] {
    let (is_ipv4, has_alias) = (container.is_ipv4(), has_alias(pools, container));
    let request = |server, device| Packet {
        has_alias,
        ..Packet::new(container, server, Path::Forward(gateway, device))
    };
    let reply = |server, device| Packet {
        port: Some(ANY_PORT),
        is_established: true,
        original: Some((uplink.address, Some(ANY_PORT))),
        has_alias,
        ..Packet::new(server, container, Path::Forward(device, gateway))
    };
    let devices = with_uplink(uplink, devices);
    [
        Traffic {
            name: "connections from containers to the outside",
            impacts: [
                "containers have no outside access",
                "containers have no outside access to HTTPS servers on the internet, for example",
            ],
            all: devices
                .clone()
                .flat_map(|it| with_both_protocols(request(any(is_ipv4), it)))
                .collect(),
            example: Packet {
                port: Some(HTTPS),
                ..request(anywhere(is_ipv4), &uplink.device)
            },
        },
        Traffic {
            name: "replies from the outside to containers",
            impacts: [
                "containers get no replies from the outside",
                "containers get no replies from the internet",
            ],
            all: devices
                .flat_map(|it| with_both_protocols(reply(any(is_ipv4), it)))
                .collect(),
            example: reply(anywhere(is_ipv4), &uplink.device),
        },
    ]
}

/// The requests of clients to any port of the routing mesh, and their replies.
fn ingress<'a>(pools: TransitPools, uplink: &'a Uplink, devices: &'a [String]) -> [Traffic<'a>; 2] {
    let (is_ipv4, gateway) = (uplink.address.is_ipv4(), gateway_name(pools));
    let mesh = front(pools, is_ipv4);
    let has_alias = has_alias(pools, mesh);
    let request = |client, device| Packet {
        original: Some((uplink.address, None)),
        has_alias,
        ..Packet::new(client, mesh, Path::Forward(device, gateway))
    };
    let reply = |client, device| Packet {
        port: Some(ANY_PORT),
        is_established: true,
        has_alias,
        ..Packet::new(mesh, client, Path::Forward(gateway, device))
    };
    let devices = with_uplink(uplink, devices);
    [
        Traffic {
            name: "connections to published ports",
            impacts: [
                "no client reaches a published port",
                "published ports are only open to some clients",
            ],
            all: devices
                .clone()
                .flat_map(|it| with_both_protocols(request(any(is_ipv4), it)))
                .collect(),
            example: request(anywhere(is_ipv4), &uplink.device),
        },
        Traffic {
            name: "replies from published ports",
            impacts: [
                "the clients of published ports get no replies",
                "only some clients of published ports get replies",
            ],
            all: devices
                .flat_map(|it| with_both_protocols(reply(any(is_ipv4), it)))
                .collect(),
            example: reply(anywhere(is_ipv4), &uplink.device),
        },
    ]
}

/// Fails if all of the traffic is dropped, and warns if the usual case is.
fn judge(rules: &Rules<'_>, traffic: &Traffic<'_>, doubts: &mut Doubts) -> Option<Check> {
    let Traffic {
        name,
        impacts,
        all,
        example,
    } = traffic;
    let rule = doubts.dropping(rules.verdict(example), name, example)?;
    let Verdict::Dropped(last) = rules.best(all.iter().copied()) else {
        return Some(limited(impacts[1], &rule));
    };
    // A table for both families may list allowed addresses of only one. A rule to paste would open the way for everybody.
    if last.table.starts_with("inet ")
        && last.is_catch_all()
        && rules.best(all.iter().map(in_other_family)) == Verdict::Passes
    {
        let family = if example.source.is_ipv4() { 4 } else { 6 };
        return Some(limited(&format!("over IPv{family}, {}", impacts[0]), &last));
    }
    // A rule that opens the way before a chosen drop would also skip the rules behind it.
    let advice = if last.is_catch_all() && last.hook == "forward" {
        remedy(&[command(example, &last)])
    } else {
        "delete that rule, or make an exception for this traffic".to_owned()
    };
    // These bans are meant for containers.
    let is_intended = last.chain.starts_with("DOCKER");
    Some(finding(
        !is_intended,
        NAME,
        dropped(impacts[0], &last),
        advice,
    ))
}

/// The same kind of packet between any addresses of the other family.
fn in_other_family<'a>(packet: &Packet<'a>) -> Packet<'a> {
    let address = any(!packet.source.is_ipv4());
    Packet {
        source: address,
        destination: address,
        original: packet.original.map(|(_, port)| (address, port)),
        has_alias: false,
        ..*packet
    }
}

fn dropped(impact: &str, rule: &Rule) -> String {
    format!("{impact}: packets are dropped by {rule}")
}

/// Somebody has chosen what may pass, so there is no rule to paste.
fn limited(impact: &str, rule: &Rule) -> Check {
    warn(
        NAME,
        dropped(impact, rule),
        "if that is not intended, allow the missing traffic before that rule",
    )
}

/// The findings for the published ports of one family.
fn published(
    rules: &Rules<'_>,
    ports: &[(&PortKey, &Option<HostPort>)],
    (pools, uplink, devices): (TransitPools, &Uplink, &[String]),
    doubts: &mut Doubts,
) -> Vec<Check> {
    let [requests, replies] = ingress(pools, uplink, devices);
    let mut checks = Vec::from_iter(judge(rules, &replies, doubts));
    let (mut closed, mut restricted) = (Vec::new(), None);
    for (key, host_port) in ports {
        let protocol = key.protocol.to_string();
        let task = host_port
            .as_ref()
            .filter(|_| key.protocol != Protocol::Sctp);
        let task = task.and_then(|it| Some((*it.tasks.first()?, it.target)));
        let (destination, port) = task.unwrap_or((requests.example.destination, key.port));
        let address = if key.address.is_unspecified() {
            uplink.address
        } else {
            key.address
        };
        let at_port = |packet: &Packet<'_>| {
            rules.verdict(&Packet {
                destination,
                has_alias: has_alias(pools, destination),
                protocol: &protocol,
                port: Some(port),
                original: Some((address, Some(key.port))),
                ..*packet
            })
        };
        let traced = Packet {
            protocol: &protocol,
            original: Some((address, Some(key.port))),
            ..requests.example
        };
        let Some(rule) = doubts.dropping(at_port(&requests.example), requests.name, &traced) else {
            continue;
        };
        match requests.all.iter().map(at_port).reduce(Verdict::or) {
            Some(Verdict::Dropped(rule)) => closed.push((format!("{}/{protocol}", key.port), rule)),
            Some(_) | None => restricted = restricted.or(Some(rule)),
        }
    }
    if closed.len() == ports.len()
        && matches!(
            rules.best(requests.all.iter().copied()),
            Verdict::Dropped(_)
        )
    {
        checks.extend(judge(rules, &requests, doubts));
    } else if let Some((_, rule)) = closed.first() {
        let names: Vec<String> = closed.iter().map(|(name, _)| name.clone()).collect();
        checks.push(finding(
            closed.len() == ports.len()
                && ports.len() < MAX_PORTS
                && !rule.chain.starts_with("DOCKER"),
            NAME,
            dropped(
                &format!(
                    "no client reaches these published ports ({})",
                    some_of(&names)
                ),
                rule,
            ),
            "allow the ports that are meant to be open before that rule",
        ));
    }
    checks.extend(restricted.map(|rule| limited(requests.impacts[1], &rule)));
    checks
}

/// Accepts such packets just before the rule, so that earlier bans hold. Containers only get the device that
/// leads to the internet, and replies need a connection.
fn command(packet: &Packet<'_>, rule: &Rule) -> String {
    let Rule {
        table,
        chain,
        index,
        ..
    } = rule;
    let devices = match packet.path {
        Path::Forward(from, to) if is_gateway(from) && !packet.is_established && !to.is_empty() => {
            vec![('i', from), ('o', to)]
        }
        Path::Forward(from, _) if is_gateway(from) => vec![('i', from)],
        Path::Forward(_, to) | Path::Out(to) => vec![('o', to)],
        Path::In(from) => vec![('i', from.unwrap_or_default())],
    };
    let matches = |write: fn(char, &str) -> String| {
        devices
            .iter()
            .map(|(side, name)| write(*side, name))
            .collect::<String>()
    };
    let state = |text| if packet.is_established { text } else { "" };
    if let Some((family @ ("ip" | "ip6"), "filter")) = table.split_once(' ')
        && (*chain == chain.to_uppercase() || chain.starts_with("ufw"))
    {
        let place = index.map_or(format!("-A {chain}"), |it| format!("-I {chain} {}", it + 1));
        let devices = matches(|side, name| format!("-{side} {name} "));
        let state = state("-m conntrack --ctstate ESTABLISHED,RELATED ");
        let target = if chain == DOCKER_USER {
            "RETURN"
        } else {
            "ACCEPT"
        };
        return format!("{family}tables-nft {place} {devices}{state}-j {target}");
    }
    let place = index.map_or(format!("add rule {table} {chain}"), |it| {
        format!("insert rule {table} {chain} index {it}")
    });
    let devices = matches(|side, name| format!("{side}ifname \"{name}\" "));
    let state = state("ct state established,related ");
    nft_command(&format!("{place} {devices}{state}accept"))
}

fn remedy(commands: &[String]) -> String {
    format!(
        "to allow that traffic, run `{}`, and save the rules",
        commands.join("; ")
    )
}
