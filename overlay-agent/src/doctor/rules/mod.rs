//! Finds firewall rules of other programs that drop overlay traffic, or are meant for it and miss it.

mod evaluate;
mod forward;
mod input;
mod lapsed;
mod skipped;
#[cfg(test)]
mod tests;
mod unseen;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use evaluate::{Dropped, Packet, dropped};
use ipnet::IpNet;
use overlay_api::types::Check;
use overlay_datapath::bpf::FIREWALL_ALIAS;
use overlay_kernel::{netlink::Socket, xfrm::ESP_PORT};
use overlay_model::{PortKey, TransitPools, transit_address};

pub(crate) use self::forward::check_opened_chains;
use super::{ok, some_of, subnets::subnets, warn};
use crate::{
    plumbing::{
        DNS_ADDRESSES, GATEWAY_NAME, RULES_TABLE,
        boot::has_data_plane,
        firewall::{DOCKER_USER, Firewall, listing::Ruleset, listings},
        front, host_address, is_own_table, nft_text,
    },
    shared::Shared,
};

const NAME: &str = "firewall";

/// Hooks that packets for the host's own sockets pass.
const RECEIVED: &[&str] = &["prerouting", "input"];
/// Hooks that the host's own packets pass.
const SENT: &[&str] = &["output", "postrouting"];
const FORWARDED: &[&str] = &["forward"];

/// A documentation address (RFC 5737, RFC 3849) that represents any destination on the internet.
fn anywhere(is_v4: bool) -> IpAddr {
    if is_v4 {
        Ipv4Addr::new(203, 0, 113, 1).into()
    } else {
        Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1).into()
    }
}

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
    remedy: String,
    hooks: &'static [&'static str],
    packet: Packet<'a>,
}

pub(crate) fn firewall(shared: &Shared, cluster: Option<ClusterPorts>) -> Vec<Check> {
    let Some(ruleset) = foreign_rules() else {
        // Another check says that nft is missing.
        return Vec::new();
    };
    let underlay = Underlay::of(shared);
    let mut requirements = Vec::new();
    if let Some(pools) = shared.transit_pools() {
        requirements.extend(container_requirements(shared, pools));
    }
    requirements.extend(underlay.requirements(shared, cluster));
    let checks = requirements.iter().filter_map(|requirement| {
        let dropped = dropped(&ruleset, requirement.hooks, &requirement.packet)?;
        Some(report(requirement, &dropped))
    });
    let mut checks: Vec<Check> = checks.collect();
    checks.dedup();
    let firewall = Firewall::read();
    checks.extend(forward::checks(
        shared,
        &ruleset,
        &firewall,
        underlay.device.as_deref(),
    ));
    let is_egress_dockers = shared.leaves_egress_to_docker();
    let has_ports = !shared.summary().ports.is_empty();
    checks.extend(unseen_bans(
        &ruleset,
        &firewall,
        is_egress_dockers.then_some(has_ports),
    ));
    let at_host = shared
        .transit_pools()
        .filter(|_| !is_egress_dockers)
        .and_then(|pools| input::checks(&ruleset, pools));
    checks.extend(at_host.into_iter().flatten());
    let pools = shared.transit_pools().filter(|_| has_ports);
    checks.extend(pools.and_then(|pools| input::loopback(&ruleset, pools)));
    checks.extend(flowtable(&ruleset));
    checks.extend(skipped::at_ports(shared, &ruleset));
    // Output rules for Docker's ranges are not meant for containers.
    if let Some(pools) = shared.transit_pools().filter(|pools| pools.need_alias()) {
        let commands = lapsed_rules(&ruleset, &pools.iter().collect::<Vec<_>>());
        checks.extend(
            (!commands.is_empty())
                .then(|| warn(NAME, LAPSED, format!("run `{}`", commands.join("; ")))),
        );
    }
    checks.extend(unseen_sources(shared, &ruleset));
    if checks.is_empty() {
        checks.push(ok(
            NAME,
            "no firewall rule on this host blocks overlay traffic",
        ));
    }
    checks
}

const LAPSED: &str = "the host forwards the packets of containers, so its output rules for transit addresses do not apply to them";

/// The commands that put such rules into force.
fn lapsed_rules(ruleset: &Ruleset, pools: &[IpNet]) -> Vec<String> {
    let (mut commands, mut native) = (Vec::new(), ruleset.clone());
    for table in ["raw", "mangle", "nat", "filter"] {
        for (program, listing) in listings(table) {
            let rules = Ruleset::read_iptables(program, table, &listing);
            native.chains.retain(|chain| {
                program != format!("{}tables-nft", chain.family)
                    || chain.table != table
                    || chain.name != "OUTPUT"
            });
            commands.extend(lapsed::commands(&rules, pools));
        }
    }
    commands.extend(lapsed::commands(&native, pools));
    commands
}

/// Fails if an earlier release lets containers pass the host's output rules, and some that are meant for them would lapse, or a
/// forward chain would stop them.
pub(crate) fn check_output_rules() -> anyhow::Result<()> {
    let earlier = ["ip", "ip6"]
        .map(|family| nft_text(&["chain", family, RULES_TABLE, "copies"]).unwrap_or_default());
    let pools: Vec<IpNet> = earlier.concat().split(' ').flat_map(str::parse).collect();
    if pools.is_empty() || !has_data_plane() {
        return Ok(());
    }
    let ruleset = foreign_rules().unwrap_or_default();
    let mut commands = lapsed_rules(&ruleset, &pools);
    commands.extend(forward::first_openings(&ruleset, &pools));
    anyhow::ensure!(
        commands.is_empty(),
        "the upgrade has stopped, and has changed nothing: with this release, {LAPSED}, and its forward rules do. Add these rules, save them with \
         the others, and try again:\n{}",
        commands.join("\n")
    );
    tracing::warn!(
        "with this release, containers and published ports pass the host's forward rules, and no longer its output rules"
    );
    Ok(())
}

/// Offloaded packets skip the agent's rules, too.
fn flowtable(ruleset: &Ruleset) -> Option<Check> {
    let chain = ruleset.chains.iter().find(|chain| {
        let mut rules = chain
            .rules
            .iter()
            .take_while(|rule| !rule.contains(GATEWAY_NAME));
        rules.any(|rule| rule.contains("flow add @"))
    })?;
    Some(warn(
        NAME,
        format!(
            "chain {} offloads connections to a flowtable, which stalls those to published ports",
            chain.name
        ),
        format!("add `iifname != {GATEWAY_NAME} oifname != {GATEWAY_NAME}` to that rule"),
    ))
}

/// Rules that are meant for forwarded packets, and miss ours. `only_ports` is set if containers use Docker's gateway, and says
/// whether ours has published ports.
fn unseen_bans(
    ruleset: &Ruleset,
    firewall: &Firewall,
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
    let for_docker = firewall
        .bans()
        .filter(|rule| unseen::names_docker(rule, sides));
    let found = [
        (
            for_docker.cloned().collect(),
            "name an interface of Docker's".to_owned(),
            format!("add the same rules with the interface {GATEWAY_NAME}"),
        ),
        (
            unseen::in_namesakes(ruleset),
            format!("are in a chain that is only named {DOCKER_USER}"),
            "use the chain of iptables; for fail2ban, set `banaction = iptables-multiport` in the jail".to_owned(),
        ),
        (
            unseen::behind_gateway(ruleset),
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
    let mut rules = unseen::by_source(ruleset, &subnets);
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
    let pools: Vec<String> = pools.iter().map(|pool| pool.to_string()).collect();
    format!(
        "; for all containers, use `-i {GATEWAY_NAME}` in {DOCKER_USER}, `iif {GATEWAY_NAME}` in `ip rule`, and elsewhere the source {}",
        pools.join(" or ")
    )
}

/// The rule that drops a new flow from a container, which arrives at `gateway`. `device` is `None` if it is for the host itself.
pub(crate) fn dropping_rule(
    pools: TransitPools,
    (source, gateway): (IpAddr, &str),
    to: PortKey,
    device: Option<&str>,
) -> Option<String> {
    let packet = Packet {
        source,
        destination: to.address,
        protocol: &to.protocol.to_string(),
        port: Some(to.port),
        is_received: true,
        device: Some(gateway),
        forwarded_to: device,
        is_established: false,
    };
    if device.is_none() {
        return dropped(&foreign_rules()?, RECEIVED, &packet).map(|rule| rule.to_string());
    }
    dropped_on_way(
        &packet,
        &Packet {
            source: if gateway == GATEWAY_NAME {
                disguised(pools, source)
            } else {
                source
            },
            ..packet
        },
    )
}

/// The rule that drops a client of a published port. Forward rules see the port `seen`, and `device` leads to the client.
pub(crate) fn ban(
    pools: TransitPools,
    client: IpAddr,
    to: PortKey,
    seen: u16,
    device: &str,
) -> Option<String> {
    let packet = Packet {
        source: client,
        destination: to.address,
        protocol: &to.protocol.to_string(),
        port: Some(to.port),
        is_received: true,
        device: Some(device),
        forwarded_to: None,
        is_established: false,
    };
    let forwarded = Packet {
        destination: disguised(pools, front(pools, client.is_ipv4())),
        port: Some(seen),
        forwarded_to: Some(GATEWAY_NAME),
        ..packet
    };
    dropped_on_way(&packet, &forwarded)
}

fn dropped_on_way(arrived: &Packet<'_>, forwarded: &Packet<'_>) -> Option<String> {
    let ruleset = foreign_rules()?;
    let rule = dropped(&ruleset, &["prerouting"], arrived)
        .or_else(|| dropped(&ruleset, FORWARDED, forwarded));
    rule.map(|rule| rule.to_string())
}

/// What forward rules see of an address behind the gateway.
fn disguised(pools: TransitPools, address: IpAddr) -> IpAddr {
    if address.is_ipv4() && pools.need_alias() {
        FIREWALL_ALIAS.into()
    } else {
        address
    }
}

/// The ruleset without the agent's own tables.
fn foreign_rules() -> Option<Ruleset> {
    let mut ruleset = Ruleset::read(&nft_text(&["ruleset"])?);
    ruleset.chains.retain(|chain| !is_own_table(&chain.table));
    Some(ruleset)
}

fn report(requirement: &Requirement<'_>, rule: &Dropped) -> Check {
    let detail = format!("{}: packets are dropped by {rule}", requirement.impact);
    warn(NAME, detail, requirement.remedy.clone())
}

fn container_requirements(shared: &Shared, pools: TransitPools) -> Vec<Requirement<'_>> {
    let mut requirements = Vec::new();
    for pool in pools.iter() {
        let Some(container) = transit_address(pool, 1) else {
            continue;
        };
        let is_ipv4 = container.is_ipv4();
        let host = host_address(pools, is_ipv4);
        let from_container = Packet {
            source: container,
            destination: host,
            protocol: "tcp",
            port: Some(ANY_PORT),
            is_received: true,
            device: Some(GATEWAY_NAME),
            forwarded_to: None,
            is_established: true,
        };
        let allow = |what: &str| format!("allow packets {what} before that rule");
        requirements.push(Requirement {
            impact: "this host cannot reach its containers or published ports at 127.0.0.1",
            remedy: allow(&format!("with `iifname {GATEWAY_NAME}`")),
            hooks: RECEIVED,
            packet: from_container,
        });
        requirements.push(Requirement {
            impact: "this host cannot reach its containers or published ports at 127.0.0.1",
            remedy: allow(&format!("with `oifname {GATEWAY_NAME}`")),
            hooks: SENT,
            packet: Packet {
                source: host,
                destination: container,
                is_received: false,
                is_established: false,
                ..from_container
            },
        });
        let dns = &shared.settings.dns;
        let at_host = dns.addresses.iter().filter(|address| {
            let is_inside = shared.dns_namespace.is_some() && DNS_ADDRESSES.contains(address);
            dns.enabled && address.is_ipv4() == is_ipv4 && !is_inside
        });
        requirements.extend(at_host.map(|address| Requirement {
            impact: "containers cannot resolve names",
            remedy: allow(&format!(
                "with `iifname {GATEWAY_NAME} udp dport {}`",
                dns.port
            )),
            hooks: RECEIVED,
            packet: Packet {
                destination: *address,
                protocol: "udp",
                port: Some(dns.port),
                is_established: false,
                ..from_container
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
            remedy: match port {
                Some(port) => format!("open port {port}/{protocol} to the other nodes"),
                None => format!("allow IP protocol {protocol} from the other nodes"),
            },
            hooks: RECEIVED,
            packet: Packet {
                source: other,
                destination: self.this,
                protocol,
                port,
                is_received: true,
                device: self.device.as_deref(),
                forwarded_to: None,
                is_established: false,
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
