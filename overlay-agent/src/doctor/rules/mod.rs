//! Finds firewall rules of other programs that drop overlay traffic, or are meant for it and miss it.

mod evaluate;
mod listing;
#[cfg(test)]
mod tests;
mod unseen;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    process::Command,
};

use evaluate::{Dropped, Packet, dropped, dropped_in};
use ipnet::IpNet;
use listing::{Chain, Ruleset};
use overlay_api::types::Check;
use overlay_kernel::{netlink::Socket, xfrm::ESP_PORT};
use overlay_model::{PortKey, TransitPools, transit_address};

use super::{ok, some_of, subnets::subnets, warn};
use crate::{
    plumbing::{
        DNS_ADDRESSES, FORWARD_CHAIN, GATEWAY_NAME, NFT, RULES_TABLE,
        firewall::{DOCKER_USER, Firewall, Obstacle, has_docker_user},
    },
    shared::Shared,
};

const NAME: &str = "firewall";

/// Hooks that packets for the host's own sockets pass.
const RECEIVED: &[&str] = &["prerouting", "input"];
/// Hooks that the host's own packets pass.
const SENT: &[&str] = &["output", "postrouting"];
/// Hooks that containers' outbound packets pass before they are masqueraded.
const OUTBOUND: &[&str] = &["output"];

/// Documentation addresses (RFC 5737, RFC 3849) that represent any destination on the internet.
const ANYWHERE_V4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
const ANYWHERE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1);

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
    let Some((ruleset, is_forwarded)) = foreign_rules() else {
        // Another check says that nft is missing.
        return Vec::new();
    };
    let underlay = Underlay::of(shared);
    let mut requirements = Vec::new();
    if let Some(pools) = shared.transit_pools() {
        requirements.extend(container_requirements(
            shared,
            pools,
            underlay.device.as_deref(),
        ));
    }
    requirements.extend(underlay.requirements(shared, cluster));
    let checks = requirements.iter().filter_map(|requirement| {
        let dropped = dropped(&ruleset, requirement.hooks, &requirement.packet)?;
        Some(report(requirement, &dropped))
    });
    let mut checks: Vec<Check> = checks.collect();
    checks.dedup();
    checks.extend(unseen_bans(&ruleset, is_forwarded));
    checks.extend(unseen_sources(shared, &ruleset));
    if checks.is_empty() {
        checks.push(ok(
            NAME,
            "no firewall rule on this host blocks overlay traffic",
        ));
    }
    checks
}

/// Rules that are meant for forwarded packets, and miss ours.
fn unseen_bans(ruleset: &Ruleset, checks: [bool; 2]) -> Vec<Check> {
    let (mut found, mut passed) = (Vec::new(), Vec::new());
    for (family, checks) in ["ip", "ip6"].into_iter().zip(checks) {
        let firewall = Firewall::read(family == "ip");
        let mut bans = firewall.bans();
        let passage = firewall.passage().filter(|_| checks);
        let chains = passage
            .iter()
            .flat_map(|passage| firewall.chains_in(passage));
        passed.extend(chains.map(str::to_owned));
        if passage.as_ref().is_some_and(has_docker_user) {
            bans.retain(|rule| unseen::names_docker(rule));
            found.extend(
                missed(&bans, "name an interface of Docker's").map(|detail| {
                    warn(
                        NAME,
                        detail,
                        format!("add the same rules with the interface {GATEWAY_NAME}"),
                    )
                }),
            );
            continue;
        }
        let remedy = match (!bans.is_empty()).then(|| firewall.obstacle()).flatten() {
            Some(Obstacle::NoForwarding(sysctl)) => {
                format!("set {sysctl}=1, as Docker does for its own networks")
            }
            Some(Obstacle::OtherChain(chain)) => format!(
                "accept packets from and to the interface {GATEWAY_NAME} in the chain {chain}, then run `overlay audit`"
            ),
            None => format!(
                "install iptables, and let FORWARD jump to {DOCKER_USER}; or limit \
                 a port's clients with `from=`"
            ),
        };
        if bans.is_empty() {
            bans = unseen::in_docker_user(ruleset, family);
        }
        let detail = missed(&bans, &format!("are in {DOCKER_USER}"));
        found.extend(detail.map(|detail| warn(NAME, detail, remedy)));
    }
    let misplaced = missed(
        &unseen::in_namesakes(ruleset),
        &format!("are in a chain that is only named {DOCKER_USER}"),
    );
    let remedy =
        "use the chain of iptables; for fail2ban, set `banaction = iptables-multiport` in the jail";
    found.extend(misplaced.map(|detail| warn(NAME, detail, remedy)));
    let elsewhere = missed(
        &unseen::in_forward_chains(ruleset, &passed),
        "are in another forward chain",
    );
    found.extend(elsewhere.map(|detail| warn(NAME, detail, format!("move them to {DOCKER_USER}"))));
    found
}

fn missed(rules: &[String], which: &str) -> Option<String> {
    let rules: Vec<String> = rules.iter().map(|rule| format!("`{rule}`")).collect();
    (!rules.is_empty()).then(|| {
        format!(
            "rules that {which} do not apply to the published ports and containers of this driver: {}",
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
                "route by destination, and limit single containers with `allow-to`{}",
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
        "; for all containers, use `-i {GATEWAY_NAME}` in {DOCKER_USER}, and elsewhere the source {}",
        pools.join(" or ")
    )
}

/// The rule that drops a new flow from a container's transit address. `device` is `None` if it is for the host itself.
pub(crate) fn dropping_rule(transit: IpAddr, to: PortKey, device: Option<&str>) -> Option<String> {
    let packet = Packet {
        source: transit,
        destination: to.address,
        protocol: &to.protocol.to_string(),
        port: Some(to.port),
        is_received: device.is_none(),
        device: device.or(Some(GATEWAY_NAME)),
        forwarded_to: None,
        is_established: false,
    };
    let hooks = if packet.is_received {
        RECEIVED
    } else {
        OUTBOUND
    };
    dropped(&foreign_rules()?.0, hooks, &packet).map(|rule| rule.to_string())
}

/// What the administrator's forward rules do to a client of a published port.
#[derive(Debug)]
pub(crate) enum Ban {
    /// This rule drops its packets.
    Certain(String),
    /// Rules apply, but not all kinds can be evaluated.
    Possible,
}

/// `None` if no such rule applies. `to` is the destination that rules see, and `device` leads to the client.
pub(crate) fn ban(client: IpAddr, to: PortKey, device: Option<&str>) -> Option<Ban> {
    let (ruleset, is_forwarded) = foreign_rules()?;
    let firewall = Firewall::read(client.is_ipv4());
    let passage = firewall.passage();
    let passage = passage.filter(|_| is_forwarded[usize::from(client.is_ipv6())])?;
    let is_passed = |chain: &Chain| match chain.hook.as_deref() {
        None => chain.name == DOCKER_USER && has_docker_user(&passage),
        Some(hook) => {
            // Our rule takes packets out of `FORWARD`.
            hook == "forward"
                && chain.name != "FORWARD"
                && firewall.chains_in(&passage).any(|name| name == chain.name)
        }
    };
    let packet = Packet {
        source: client,
        destination: to.address,
        protocol: &to.protocol.to_string(),
        port: Some(to.port),
        is_received: true,
        device,
        forwarded_to: Some(GATEWAY_NAME),
        is_established: false,
    };
    let rule = dropped_in(&ruleset, is_passed, &packet);
    Some(rule.map_or(Ban::Possible, |rule| Ban::Certain(rule.to_string())))
}

/// The ruleset without the agent's own table, and whether that leads IPv4 and IPv6 through forward rules. `None` if nft
/// fails.
fn foreign_rules() -> Option<(Ruleset, [bool; 2])> {
    let output = Command::new(NFT)
        .args(["list", "ruleset"])
        .env("LC_ALL", "C")
        .output();
    let listing = output.ok().filter(|output| output.status.success())?;
    let mut ruleset = Ruleset::read(&String::from_utf8_lossy(&listing.stdout));
    let is_forwarded = ["ip", "ip6"].map(|family| {
        let mut chains = ruleset.chains.iter();
        chains.any(|chain| chain.family == family && chain.name == FORWARD_CHAIN)
    });
    ruleset.chains.retain(|chain| chain.table != RULES_TABLE);
    Some((ruleset, is_forwarded))
}

fn report(requirement: &Requirement<'_>, rule: &Dropped) -> Check {
    let detail = format!("{}: packets are dropped by {rule}", requirement.impact);
    warn(NAME, detail, requirement.remedy.clone())
}

fn container_requirements<'a>(
    shared: &'a Shared,
    pools: TransitPools,
    underlay: Option<&'a str>,
) -> Vec<Requirement<'a>> {
    let mut requirements = Vec::new();
    for pool in pools.iter() {
        let Some(container) = transit_address(pool, 1) else {
            continue;
        };
        let is_ipv4 = container.is_ipv4();
        let [host, anywhere]: [IpAddr; 2] = if is_ipv4 {
            [DNS_ADDRESSES[0], ANYWHERE_V4.into()]
        } else {
            [DNS_ADDRESSES[1], ANYWHERE_V6.into()]
        };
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
        requirements.push(Requirement {
            impact: "containers have no outside access",
            remedy: allow(&format!("from {pool} in the output hook")),
            hooks: OUTBOUND,
            packet: Packet {
                destination: anywhere,
                port: Some(443),
                is_received: false,
                device: underlay,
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
        let anywhere: IpAddr = if this.is_ipv4() {
            ANYWHERE_V4.into()
        } else {
            ANYWHERE_V6.into()
        };
        let name = || {
            let mut socket = Socket::open().ok()?;
            let ifindex = match first {
                Some((_, route)) => route.ifindex,
                None => socket.lookup(anywhere, None).ok()?.ifindex,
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
