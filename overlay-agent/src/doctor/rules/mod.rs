//! Finds firewall rules of other programs that drop overlay traffic, or are meant for it and miss it.

mod doubts;
mod evaluate;
mod forward;
mod loopback;
mod missed;
mod packet;
mod prerouting;
mod rule;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::types::{Check, CheckKind};
use overlay_kernel::{netlink::Socket, xfrm::ESP_PORT};
use overlay_model::{PortKey, TransitPools, transit_address};

pub(crate) use self::evaluate::Verdict;
use self::{
    doubts::Doubts,
    evaluate::Rules,
    packet::{Packet, Path, has_alias},
};
use super::{ok, some_of, subnets::subnets, warn};
use crate::{
    host_network::{
        DNS_ADDRESSES, GATEWAY_NAME, docker_gateway,
        firewall::{DOCKER_USER, Firewall, legacy_listings, listing::Ruleset},
        front, gateway_name, host_address, is_own_table, nft_text,
        routes::anywhere,
    },
    shared::Shared,
};

const NAME: &str = "firewall";

/// An arbitrary ephemeral port.
const ANY_PORT: u16 = 50_000;

/// The ports at which other nodes reach this one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterPorts {
    pub(crate) gossip: u16,
    /// `None` on a worker.
    pub(crate) manager: Option<u16>,
}

/// A packet that the firewall must allow.
struct Requirement<'a> {
    /// What breaks if it is dropped, as a clause.
    impact: &'static str,
    /// What it is part of, as a noun in the plural.
    traffic: String,
    remedy: String,
    kind: CheckKind,
    packet: Packet<'a>,
}

pub(crate) fn firewall(shared: &Shared, cluster: Option<ClusterPorts>) -> Vec<Check> {
    let Some(ruleset) = foreign_rules() else {
        let detail = "cannot tell whether a firewall rule blocks overlay traffic, because nft does not list the rules";
        return vec![warn(
            NAME,
            detail,
            "check that `nft list ruleset` works on this host",
        )];
    };
    let (rules, mut doubts) = (Rules::new(&ruleset), Doubts::default());
    let underlay = Underlay::of(shared);
    let is_egress_dockers = shared.leaves_egress_to_docker();
    let has_ports = !shared.summary().ports.is_empty();
    let mut requirements = Vec::new();
    if let Some(pools) = shared.transit_pools() {
        requirements.extend(container_requirements(
            shared,
            pools,
            has_ports || !is_egress_dockers,
        ));
    }
    requirements.extend(underlay.requirements(shared, cluster));
    let checks = requirements.into_iter().filter_map(|it| {
        let rule = doubts.dropping(rules.verdict(&it.packet), &it.traffic, &it.packet)?;
        let detail = format!("{}: packets are dropped by {rule}", it.impact);
        Some(warn(NAME, detail, it.remedy).of_kind(it.kind))
    });
    let mut checks: Vec<Check> = checks.collect();
    checks.extend(forward::checks(
        shared,
        &rules,
        underlay.device.as_deref(),
        &mut doubts,
    ));
    let firewall = Firewall::read();
    let gateway = gateway_name(shared.transit_pools().unwrap_or_default());
    checks
        .extend(forward::openings(&firewall, gateway).filter(|_| shared.transit_pools().is_some()));
    checks.extend(unseen_bans(
        &ruleset,
        (gateway == GATEWAY_NAME).then_some(&firewall),
        is_egress_dockers.then_some(has_ports),
    ));
    let pools = shared.transit_pools().filter(|_| has_ports);
    checks.extend(pools.and_then(|pools| loopback::check(&rules, pools, &mut doubts)));
    checks.extend(flowtable(&ruleset, gateway));
    checks.extend(prerouting::at_ports(shared, &ruleset));
    checks.extend(unseen_sources(shared, &ruleset));
    checks.extend(doubts.checks());
    // A chain of the family `inet` gives the same finding for IPv4 and IPv6.
    let mut distinct: Vec<Check> = Vec::new();
    for check in checks {
        if !distinct.contains(&check) {
            distinct.push(check);
        }
    }
    if distinct.is_empty() {
        let detail = if legacy_listings("filter").next().is_some() {
            "no nftables rule on this host blocks overlay traffic; of iptables-legacy, only the chain FORWARD is checked"
        } else {
            "no firewall rule on this host blocks overlay traffic"
        };
        distinct.push(ok(NAME, detail));
    }
    distinct
}

/// Offloaded packets skip the agent's rules, too.
fn flowtable(ruleset: &Ruleset, gateway: &str) -> Option<Check> {
    let chain = ruleset.chains.iter().find(|chain| {
        let mut rules = chain
            .rules
            .iter()
            .take_while(|rule| !rule.contains(gateway));
        rules.any(|rule| rule.contains("flow add @"))
    })?;
    Some(warn(
        NAME,
        format!(
            "chain {} offloads connections to a flowtable, which stalls those to published ports",
            chain.name
        ),
        format!("add `iifname != {gateway} oifname != {gateway}` to that rule"),
    ))
}

/// Rules that are meant for forwarded packets, and miss ours. `only_ports` is set if containers use Docker's gateway, and says
/// whether ours has published ports. `firewall` is `None` if our gateway is a port of Docker's bridge.
fn unseen_bans(
    ruleset: &Ruleset,
    firewall: Option<&Firewall>,
    only_ports: Option<bool>,
) -> impl Iterator<Item = Check> {
    let sides: &[&str] = match only_ports {
        None => &["-i", "-o"],
        Some(true) => &["-o"],
        Some(false) => &[],
    };
    let missing = if only_ports.is_some() {
        "the routing mesh"
    } else {
        "the published ports and containers"
    };
    let for_docker = (firewall.into_iter())
        .flat_map(Firewall::bans)
        .filter(|rule| missed::names_docker(rule, sides));
    let found = [
        (
            for_docker.cloned().collect(),
            "name an interface of Docker's".to_owned(),
            format!("add the same rules with the interface {GATEWAY_NAME}"),
        ),
        (
            missed::in_namesakes(ruleset),
            format!("are in a chain that is only named {DOCKER_USER}"),
            "use the chain of iptables; for fail2ban, set `banaction = iptables-multiport` in the jail".to_owned(),
        ),
        (
            missed::behind_gateway(ruleset),
            "are at the end of FORWARD".to_owned(),
            format!("move them to {DOCKER_USER}, or to the top"),
        ),
    ];
    found.into_iter().filter_map(move |(rules, which, remedy)| {
        Some(warn(NAME, missed(&rules, &which, missing)?, remedy))
    })
}

fn missed(rules: &[String], which: &str, missing: &str) -> Option<String> {
    let rules: Vec<String> = rules.iter().map(|rule| format!("`{rule}`")).collect();
    (!rules.is_empty()).then(|| {
        format!(
            "rules that {which} do not apply to {missing} of this driver: {}",
            some_of(&rules)
        )
    })
}

/// The host sees containers' packets with their transit addresses.
fn unseen_sources(shared: &Shared, ruleset: &Ruleset) -> Option<Check> {
    let subnets: Vec<IpNet> = subnets(&shared.desired()).map(|(_, it)| it).collect();
    let mut rules = missed::by_source(ruleset, &subnets);
    let routing = Socket::open().and_then(|mut socket| socket.source_rules());
    for (priority, source) in routing.unwrap_or_default() {
        if subnets.iter().any(|subnet| subnet.contains(&source)) {
            rules.push(format!("`ip rule` {priority} from {source}"));
        }
    }
    (!rules.is_empty()).then(|| {
        warn(
            NAME,
            format!(
                "the host does not see the addresses of containers, so these rules do not apply to them: {}",
                some_of(&rules)
            ),
            format!(
                "limit single containers with `allow-to`{}",
                for_containers(shared)
            ),
        )
    })
}

/// The end of a remedy.
fn for_containers(shared: &Shared) -> String {
    let Some(pools) = shared.transit_pools() else {
        return String::new();
    };
    if shared.leaves_egress_to_docker() {
        return format!(
            "; for all containers, use the interface {} or its subnet",
            docker_gateway::NAME
        );
    }
    let gateway = gateway_name(pools);
    let pools: Vec<String> = pools.iter().map(|pool| pool.to_string()).collect();
    format!(
        "; for all containers, use `-i {gateway}` in {DOCKER_USER}, `iif {gateway}` in `ip rule`, and elsewhere the source {}",
        pools.join(" or ")
    )
}

/// The verdict for a new flow from a container, which arrives at `gateway`. `device` is `None` if it is for the host itself.
/// `None` if the rules cannot be listed.
pub(crate) fn verdict_for_container(
    pools: TransitPools,
    (source, gateway): (IpAddr, &str),
    to: PortKey,
    device: Option<&str>,
) -> Option<Verdict> {
    let path = device.map_or(Path::In(Some(gateway)), |to| Path::Forward(gateway, to));
    let packet = Packet {
        protocol: &to.protocol.to_string(),
        port: Some(to.port),
        has_alias: has_alias(pools, source),
        ..Packet::new(source, to.address, path)
    };
    Some(Rules::new(&foreign_rules()?).verdict(&packet))
}

/// The same for a client of a published port. Forward rules see the port `seen`, and `device` leads to the client.
pub(crate) fn verdict_for_client(
    pools: TransitPools,
    client: IpAddr,
    to: PortKey,
    seen: u16,
    device: &str,
) -> Option<Verdict> {
    let packet = Packet {
        protocol: &to.protocol.to_string(),
        port: Some(seen),
        original: Some((to.address, Some(to.port))),
        has_alias: has_alias(pools, front(pools, client.is_ipv4())),
        ..Packet::new(
            client,
            front(pools, client.is_ipv4()),
            Path::Forward(device, gateway_name(pools)),
        )
    };
    Some(Rules::new(&foreign_rules()?).verdict(&packet))
}

/// The host's rules without the agent's own tables.
fn foreign_rules() -> Option<Ruleset> {
    let mut ruleset = Ruleset::read(&nft_text(&["ruleset"])?);
    ruleset.chains.retain(|chain| !is_own_table(&chain.table));
    Some(ruleset)
}

/// `is_gateway_used`: whether containers or published ports are behind our gateway.
fn container_requirements(
    shared: &Shared,
    pools: TransitPools,
    is_gateway_used: bool,
) -> Vec<Requirement<'_>> {
    let gateway = gateway_name(pools);
    let mut requirements = Vec::new();
    let allow = |what: &str| format!("allow packets with `{what}` before that rule");
    for container in pools.iter().filter_map(|pool| transit_address(pool, 1)) {
        let is_ipv4 = container.is_ipv4();
        let (host, at_gateway) = (host_address(pools, is_ipv4), Path::In(Some(gateway)));
        let request = Packet {
            port: Some(ANY_PORT),
            ..Packet::new(host, container, Path::Out(gateway))
        };
        let reply = Packet {
            port: Some(ANY_PORT),
            is_established: true,
            ..Packet::new(container, host, at_gateway)
        };
        let both = [
            (
                reply,
                format!("iifname {gateway} ct state established,related"),
            ),
            (request, format!("oifname {gateway}")),
        ];
        let both = both.into_iter().filter(|_| is_gateway_used);
        requirements.extend(both.map(|(packet, selector)| Requirement {
            impact: "this host cannot reach its containers or published ports at 127.0.0.1",
            traffic: "this host's connections to its containers".to_owned(),
            remedy: allow(&selector),
            kind: CheckKind::Other,
            packet,
        }));
        let dns = &shared.settings.dns;
        let at_host = dns.addresses.iter().filter(|address| {
            let is_inside = shared.dns_namespace.is_some() && DNS_ADDRESSES.contains(address);
            dns.enabled && address.is_ipv4() == is_ipv4 && !is_inside
        });
        requirements.extend(at_host.map(|address| Requirement {
            impact: "containers cannot resolve names",
            traffic: "DNS queries of containers".to_owned(),
            remedy: allow(&format!("iifname {gateway} udp dport {}", dns.port)),
            kind: CheckKind::Other,
            packet: Packet {
                protocol: "udp",
                port: Some(dns.port),
                ..Packet::new(container, *address, at_gateway)
            },
        }));
    }
    requirements
}

/// How packets of another node arrive.
struct Underlay {
    this: IpAddr,
    /// Another node, if there is one.
    other: Option<IpAddr>,
    /// The name of the device that leads to that node, or else to the internet.
    device: Option<String>,
}

impl Underlay {
    fn of(shared: &Shared) -> Self {
        let this = shared.desired().this;
        let routes = shared.summary().underlay_routes.clone();
        let first = routes.first_key_value();
        let name = || {
            let mut socket = Socket::open().ok()?;
            let ifindex = match first {
                Some((_, route)) => route.ifindex,
                None => socket.lookup(anywhere(this.is_ipv4()), None).ok()?.ifindex,
            };
            Some(socket.link_by_index(ifindex).ok()?.name)
        };
        Self {
            this,
            other: first.map(|(address, _)| *address),
            device: name(),
        }
    }

    /// The traffic that other nodes send to this one.
    fn requirements(&self, shared: &Shared, cluster: Option<ClusterPorts>) -> Vec<Requirement<'_>> {
        let Some(other) = self.other else {
            return Vec::new();
        };
        let requirement = |impact, protocol, port: Option<u16>| Requirement {
            impact,
            kind: port.map_or(CheckKind::Other, |_| CheckKind::ClosedPort),
            remedy: match port {
                Some(port) => format!("open port {port}/{protocol} to the other nodes"),
                None => format!("allow IP protocol {protocol} from the other nodes"),
            },
            traffic: match port {
                Some(port) => format!("packets from other nodes to port {port}/{protocol}"),
                None => format!("{protocol} packets from other nodes"),
            },
            packet: Packet {
                protocol,
                port,
                ..Packet::new(other, self.this, Path::In(self.device.as_deref()))
            },
        };
        let mut requirements = vec![requirement(
            "some traffic from containers on other nodes is lost",
            "udp",
            Some(shared.settings.port),
        )];
        if let Some(status) = shared.encryption().filter(|status| status.networks > 0) {
            let impact = "encrypted networks do not work on this node";
            let needs_udp = shared.settings.encryption.force_udp;
            if needs_udp || status.in_udp > 0 {
                requirements.push(requirement(impact, "udp", Some(ESP_PORT)));
            }
            if !needs_udp && (status.in_udp == 0 || status.in_udp < status.partners) {
                requirements.push(requirement(impact, "esp", None));
            }
        }
        if let Some(ClusterPorts { gossip, manager }) = cluster {
            let impact = "other nodes consider this node's agent stopped";
            requirements.push(requirement(impact, "udp", Some(gossip)));
            requirements.push(requirement(impact, "tcp", Some(gossip)));
            let impact = "other nodes cannot reach this manager";
            requirements.extend(manager.map(|port| requirement(impact, "tcp", Some(port))));
        }
        requirements
    }
}
