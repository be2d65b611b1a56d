//! Rules of other programs on this host that drop packets of ours.

mod judge;
mod listing;
#[cfg(test)]
mod tests;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    process::Command,
};

use judge::{Dropped, Packet, dropped};
use listing::Ruleset;
use overlay_api::types::Check;
use overlay_kernel::netlink::Socket;
use overlay_model::{PortKey, TransitPools, transit_address};

use super::{ok, warn};
use crate::{
    plumbing::{DNS_ADDRESSES, GATEWAY_NAME, NFT, RULES_TABLE},
    shared::Shared,
};

const NAME: &str = "firewall";

/// Hooks that packets for the host's own sockets pass.
const RECEIVED: &[&str] = &["prerouting", "input"];
/// Hooks that the host's own packets pass.
const SENT: &[&str] = &["output", "postrouting"];
/// Those of containers' packets to the outside, until they are masqueraded.
const COPIED: &[&str] = &["output"];

/// Addresses on the internet that nobody has (RFC 5737, RFC 3849), for packets to anywhere.
const ANYWHERE_V4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
const ANYWHERE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1);

/// Any port that programs on the host get.
const ANY_PORT: u16 = 50_000;

/// The ports at which other nodes reach this one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterPorts {
    /// Of the gossip.
    pub(crate) gossip: u16,
    /// Of the managers, if this node is one.
    pub(crate) manager: Option<u16>,
}

/// Something of ours that needs a packet to pass.
struct Need<'a> {
    /// What does not work without it, as a sentence.
    loss: &'static str,
    /// What to allow.
    remedy: String,
    hooks: &'static [&'static str],
    packet: Packet<'a>,
}

/// The rules that stop something of ours.
pub(crate) fn firewall(shared: &Shared, cluster: Option<ClusterPorts>) -> Vec<Check> {
    let Some(ruleset) = rules_of_others() else {
        // Another check says that nft is missing.
        return Vec::new();
    };
    let underlay = Underlay::of(shared);
    let mut needs = Vec::new();
    if let Some(pools) = shared.transit_pools() {
        needs.extend(needs_of_containers(
            shared,
            pools,
            underlay.device.as_deref(),
        ));
    }
    needs.extend(underlay.needs(shared, cluster));
    let checks = needs.iter().filter_map(|need| {
        let dropped = dropped(&ruleset, need.hooks, &need.packet)?;
        Some(report(need, &dropped))
    });
    let mut checks: Vec<Check> = checks.collect();
    checks.dedup();
    if checks.is_empty() {
        checks.push(ok(NAME, "no rule of this host stops packets of overlay"));
    }
    checks
}

/// The rule that drops a new flow from a container's transit address. It leaves by `device`, or is for the host itself.
pub(crate) fn rule_against(transit: IpAddr, to: PortKey, device: Option<&str>) -> Option<String> {
    let packet = Packet {
        source: transit,
        destination: to.address,
        protocol: &to.protocol.to_string(),
        port: Some(to.port),
        is_received: device.is_none(),
        device: device.or(Some(GATEWAY_NAME)),
        is_answer: false,
    };
    let hooks = if packet.is_received { RECEIVED } else { COPIED };
    dropped(&rules_of_others()?, hooks, &packet).map(|rule| rule.to_string())
}

/// `None` if nft fails.
fn rules_of_others() -> Option<Ruleset> {
    let output = Command::new(NFT)
        .args(["list", "ruleset"])
        .env("LC_ALL", "C")
        .output();
    let listing = output.ok().filter(|output| output.status.success())?;
    let mut ruleset = Ruleset::read(&String::from_utf8_lossy(&listing.stdout));
    ruleset.chains.retain(|chain| chain.table != RULES_TABLE);
    Some(ruleset)
}

fn report(need: &Need<'_>, rule: &Dropped) -> Check {
    let detail = format!("{}: {rule} drops packets for that", need.loss);
    warn(NAME, detail, need.remedy.clone())
}

fn needs_of_containers<'a>(
    shared: &'a Shared,
    pools: TransitPools,
    underlay: Option<&'a str>,
) -> Vec<Need<'a>> {
    let mut needs = Vec::new();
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
            is_answer: true,
        };
        let allow = |what: &str| format!("allow packets {what} before that rule");
        needs.push(Need {
            loss: "this host does not reach its containers, nor published ports at 127.0.0.1",
            remedy: allow(&format!("with `iifname {GATEWAY_NAME}`")),
            hooks: RECEIVED,
            packet: from_container,
        });
        needs.push(Need {
            loss: "this host does not reach its containers, nor published ports at 127.0.0.1",
            remedy: allow(&format!("with `oifname {GATEWAY_NAME}`")),
            hooks: SENT,
            packet: Packet {
                source: host,
                destination: container,
                is_received: false,
                is_answer: false,
                ..from_container
            },
        });
        needs.push(Need {
            loss: "containers have no way out",
            remedy: allow(&format!("from {pool} in the output hook")),
            hooks: COPIED,
            packet: Packet {
                destination: anywhere,
                port: Some(443),
                is_received: false,
                device: underlay,
                is_answer: false,
                ..from_container
            },
        });
        let dns = &shared.settings.dns;
        let at_host = dns.addresses.iter().filter(|address| {
            let is_inside = shared.dns_namespace.is_some() && DNS_ADDRESSES.contains(address);
            dns.enabled && address.is_ipv4() == is_ipv4 && !is_inside
        });
        needs.extend(at_host.map(|address| Need {
            loss: "containers get no answers for names",
            remedy: allow(&format!(
                "with `iifname {GATEWAY_NAME} udp dport {}`",
                dns.port
            )),
            hooks: RECEIVED,
            packet: Packet {
                destination: *address,
                protocol: "udp",
                port: Some(dns.port),
                is_answer: false,
                ..from_container
            },
        }));
    }
    needs
}

/// How packets of another node arrive.
struct Underlay {
    this: IpAddr,
    /// Another node, if there is one.
    other: Option<IpAddr>,
    /// The device to there, else to the internet, by name.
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

    /// What other nodes send to this one.
    fn needs(&self, shared: &Shared, cluster: Option<ClusterPorts>) -> Vec<Need<'_>> {
        let Some(other) = self.other else {
            return Vec::new();
        };
        let need = |loss, protocol, port: Option<u16>| Need {
            loss,
            remedy: match port {
                Some(port) => format!("open port {port}/{protocol} for the other nodes"),
                None => format!("allow the IP protocol {protocol} for the other nodes"),
            },
            hooks: RECEIVED,
            packet: Packet {
                source: other,
                destination: self.this,
                protocol,
                port,
                is_received: true,
                device: self.device.as_deref(),
                is_answer: false,
            },
        };
        let mut needs = vec![need(
            "some packets of containers on other nodes are lost",
            "udp",
            Some(shared.settings.port),
        )];
        let has_encrypted = shared
            .encryption()
            .is_some_and(|status| status.networks > 0);
        if has_encrypted {
            needs.push(need("encrypted networks end at this node", "esp", None));
        }
        if let Some(ClusterPorts { gossip, manager }) = cluster {
            let loss = "other nodes take this one's agent for stopped";
            needs.push(need(loss, "udp", Some(gossip)));
            needs.push(need(loss, "tcp", Some(gossip)));
            let loss = "other nodes do not reach this manager";
            needs.extend(manager.map(|port| need(loss, "tcp", Some(port))));
        }
        needs
    }
}
