//! The text of the chains that every host has. Pure.
//!
//! Packets do not pass the forward hook. On most hosts a chain there has the policy drop (Docker's, ufw's,
//! firewalld's), and accepting in a chain of ours does not help: the kernel runs every base chain of a hook, and one
//! drop is final. Forwarding IPv6 would also need a host-wide sysctl, which disables `accept_ra` on the underlay.
//!
//! Instead, `dup to` in prerouting routes a copy by the host's own table and sends it as if the host had made it: it
//! passes output and postrouting. The original is dropped. The kernel marks copies as untracked; `ct zone set 0` in the
//! output hook, before tracking, replaces that mark, and the copy is tracked and masqueraded like any packet of the
//! host. The answer is translated back in prerouting, and a copy of it goes into the gateway. `dup` counts the hop and
//! forbids fragments. So answers that may be fragmented take a route without a limit, and reach their container whole.
//! Outgoing packets are marked before `dup` and allowed again behind it. Newer kernels refuse this write; then
//! `to_underlay` does it, after the host's own route has been applied.
//!
//! If the administrator has forward rules, the copies are made [behind them](super::forward) instead.
//!
//! The programs watch what becomes of these packets, and carry most others of a connection themselves. All of the host's
//! own packets pass the base chains, so those only have cheap tests.
//!
//! Alternatives: a namespace for the NAT, whose packets the host has to forward all the same; NAT in BPF alone, which
//! knows neither the host's rules nor its connections; NFQUEUE, which needs a running agent; flowtables, whose first
//! packets pass the forward hook; VRF devices, which not every kernel has.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_datapath::bpf::marks::{
    ADMIT, ADMITTED, MARK_FORWARDED, MARK_FRAGMENTABLE, MARK_RECHECK, REASSEMBLE, RECHECK, TRACKED,
};
use overlay_model::PortTargets;

use super::{forward, masquerade};
use crate::plumbing::{
    firewall::Passage,
    gateway::{DNS_V4, DNS_V6, NEAR},
};

const MAY_BE_FRAGMENTED: &str = "ip frag-off & 0x4000 == 0x0";

/// Matches every helper. For a connection without one, nft ends the rule.
const HAS_HELPER: &str = "ct helper != \"none\"";

/// The differences between the rules of the two families.
pub(super) struct Family {
    /// Also the keyword of its header.
    pub(super) name: &'static str,
    dns: IpAddr,
    /// With the word `type`, which nft 0.9 needs.
    unreachable: &'static str,
}

impl Family {
    pub(super) fn is_v4(&self) -> bool {
        self.dns.is_ipv4()
    }
}

pub(super) const IPV4: Family = Family {
    name: "ip",
    dns: IpAddr::V4(DNS_V4),
    unreachable: "icmp type net-unreachable",
};

pub(super) const IPV6: Family = Family {
    name: "ip6",
    dns: IpAddr::V6(DNS_V6),
    unreachable: "icmpv6 type no-route",
};

/// A chain: its name, its hook if it is a base chain, and its rules.
pub(super) type Chain = (&'static str, Option<String>, Vec<String>);

/// What the rules of one family are made from.
pub(super) struct Table<'a> {
    pub(super) family: &'a Family,
    /// The route to its first address leads to the programs, and has no MTU.
    pub(super) pool: IpNet,
    pub(super) vxlan_port: u16,
    pub(super) gossip_port: Option<u16>,
    /// `None` unless packets pass the administrator's forward rules.
    pub(super) forwarded: Option<(Passage, &'a PortTargets)>,
}

impl Table<'_> {
    /// Running hosts are compared with a hash of this text, so any change to it rewrites their tables.
    pub(super) fn chains(&self) -> Vec<Chain> {
        let own_ports = self.gossip_port.into_iter().chain([self.vxlan_port]);
        let own_ports = own_ports.collect();
        let mut chains = vec![("hide", None, masquerade::rules(&own_ports))];
        chains.extend(self.returning());
        chains.extend(self.leaving());
        chains.extend(self.arriving());
        chains.extend(self.copies());
        chains.extend(self.masquerading(&own_ports));
        if let Some((passage, targets)) = &self.forwarded {
            chains.extend(forward::chains(self.family, self.pool, passage, targets));
        }
        chains
    }

    /// The first statement if packets pass the administrator's forward rules, else the second.
    fn either(&self, forwarded: &str, other: &str) -> String {
        self.forwarded
            .as_ref()
            .map_or(other, |_| forwarded)
            .to_owned()
    }

    fn forward_or(&self, other: &str) -> String {
        self.either(&format!("meta mark set {MARK_FORWARDED:#x} accept"), other)
    }

    /// Packets that the programs have left to the kernel, and get back: datagrams whose fragments arrived out of order,
    /// packets that could have been answers to containers, and those that connection tracking cannot place.
    fn returning(&self) -> [Chain; 5] {
        let (ip, programs) = (self.family.name, self.pool.network());
        let send_back = |mark: u32| format!("meta mark set {mark:#x} dup to {programs} drop");
        // Only packets of unknown connections pass a NAT chain. Docker's comes later, and may have the same port.
        let mut unknown = Vec::new();
        if self.forwarded.is_some() {
            let first = has_priority(ADMIT);
            // The copy passes the host's rules for its own packets, and is translated there if at all.
            unknown.push(format!("{first} iifname \"{NEAR}\" dnat to {ip} daddr"));
            unknown.push(format!("{first} dnat to {programs}"));
        }
        unknown.push("meta priority != none goto tagged".to_owned());
        let leave = self.forward_or("meta priority set 0 goto copy");
        let tagged = vec![
            format!("{} iifname \"{NEAR}\" {leave}", has_priority(ADMIT)),
            format!(
                "{} iifname \"{NEAR}\" ct state established {leave}",
                has_priority(RECHECK)
            ),
            // It would begin a connection that no rule has seen.
            format!(
                "{} tcp flags syn ct state invalid drop",
                has_priority(ADMIT)
            ),
            format!("{} goto again", has_priority(TRACKED)),
            format!("{} goto again", has_priority(RECHECK)),
            format!("{} goto again", has_priority(ADMIT)),
        ];
        let admitted = vec!["jump untranslate".to_owned(), send_back(ADMITTED)];
        let mut untranslate = vec![format!("{ip} daddr set ct original {ip} daddr")];
        untranslate.extend(["tcp", "udp"].map(|protocol| {
            format!("meta l4proto {protocol} {protocol} dport set ct original proto-dst")
        }));
        [
            ("again", None, vec![send_back(REASSEMBLE)]),
            ("tagged", None, tagged),
            ("untranslate", None, untranslate),
            ("admitted", None, admitted),
            ("clients", Some(hook("nat", "prerouting", -110)), unknown),
        ]
    }

    /// Packets from containers, after reassembly and before connection tracking.
    fn leaving(&self) -> [Chain; 4] {
        let (pool, port) = (self.pool, self.vxlan_port);
        let Family {
            name: ip,
            dns,
            unreachable,
        } = self.family;
        let reassembled = format!("meta mark {REASSEMBLE:#x} goto again");
        let leave = vec![
            format!("iifname != \"{NEAR}\" drop"),
            reassembled.clone(),
            format!("udp dport {port} drop"),
            "fib daddr type != unicast goto stay".to_owned(),
            format!("{ip} daddr {pool} drop"),
            format!("fib daddr oif missing reject with {unreachable}"),
            format!(
                "meta mark {MARK_RECHECK:#x} meta mark set 0x0 {} accept",
                set_priority(RECHECK)
            ),
            self.either(&format!("{} accept", set_priority(ADMIT)), "goto copy"),
        ];
        let mut copy = Vec::new();
        if self.family.is_v4() {
            copy.push(format!(
                "{MAY_BE_FRAGMENTED} meta mark set {MARK_FRAGMENTABLE:#x}"
            ));
        }
        copy.extend([format!("dup to {ip} daddr"), "drop".to_owned()]);
        let all = vec![
            format!("{ip} saddr {pool} goto leave"),
            reassembled,
            format!("{ip} daddr {dns} iifname != \"lo\" drop"),
        ];
        let stay = vec!["fib daddr type != local drop".to_owned()];
        let base = hook("filter", "prerouting", -310);
        [
            ("stay", None, stay),
            ("copy", None, copy),
            ("leave", None, leave),
            ("from_containers", Some(base), all),
        ]
    }

    /// Answers, after NAT.
    fn arriving(&self) -> [Chain; 3] {
        let (ip, pool, programs) = (self.family.name, self.pool, self.pool.network());
        let mut deliver = [TRACKED, RECHECK, ADMIT]
            .map(|priority| format!("{} meta priority set 0", has_priority(priority)))
            .to_vec();
        deliver.push(format!("{HAS_HELPER} {}", set_priority(TRACKED)));
        let whole = format!("dup to {programs} drop");
        if self.family.is_v4() {
            deliver.push(format!("{MAY_BE_FRAGMENTED} {whole}"));
        }
        // The card has merged segments (LRO), so the sender cannot make them smaller.
        deliver.push(format!("meta l4proto tcp meta length > 1500 {whole}"));
        deliver.extend([format!("dup to {ip} daddr"), "drop".to_owned()]);
        let answer = "ct state established,related ct status & (snat | dnat) == snat";
        let arrive = vec![
            format!("{answer} {}", self.forward_or("goto deliver")),
            // A client whose port is closed meanwhile would circle.
            format!("{ip} daddr {programs} iifname \"{NEAR}\" drop"),
            format!(
                "{ip} daddr {programs} ct status dnat {}",
                self.forward_or("meta priority set 0 goto admitted")
            ),
            "ct status expected goto deliver".to_owned(),
            // If others have translated the connection as well, they must translate it back; a copy would miss that.
            "ct state established,related accept".to_owned(),
            "drop".to_owned(),
        ];
        let all = vec![
            format!("{ip} daddr {pool} goto arrive"),
            "meta priority != none goto tagged".to_owned(),
        ];
        let base = hook("filter", "prerouting", -90);
        [
            ("deliver", None, deliver),
            ("arrive", None, arrive),
            ("to_containers", Some(base), all),
        ]
    }

    /// The copies of both directions.
    fn copies(&self) -> [Chain; 3] {
        let (ip, pool, outbound) = (self.family.name, self.pool, is_outbound());
        // The kernel does not track its copies unless they get a zone, even the default one.
        let mut outward = vec![format!("oifname != \"{NEAR}\" ct zone set 0")];
        if self.family.is_v4() {
            outward.push(format!(
                "meta mark {MARK_FRAGMENTABLE:#x} meta mark set 0x0 ip frag-off set 0"
            ));
        }
        let all = vec![
            // If the route is missing, packets for containers must not leave elsewhere.
            format!("{ip} daddr {pool} {outbound} drop"),
            format!("{ip} saddr {pool} goto outward"),
        ];
        let guard = vec![
            // What could not be masqueraded.
            format!("{ip} saddr {pool} {outbound} drop"),
            // That keeps the programs from carrying the connection.
            format!(
                "{HAS_HELPER} ct original {ip} saddr {pool} {}",
                set_priority(TRACKED)
            ),
        ];
        [
            ("outward", None, outward),
            ("copies", Some(hook("filter", "output", -310)), all),
            ("guard", Some(hook("filter", "postrouting", 110)), guard),
        ]
    }

    /// The first NAT chain that translates a connection decides. So the administrator's rules, whose usual priority is 100,
    /// come first, except where they would leave a container one of the agent's ports.
    fn masquerading(&self, own_ports: &BTreeSet<u16>) -> [Chain; 2] {
        let leaves = format!("{} saddr {} {}", self.family.name, self.pool, is_outbound());
        let clashing = own_ports
            .iter()
            .map(|port| format!("udp sport {port} {leaves} goto hide"));
        let nat = |priority| Some(hook("nat", "postrouting", priority));
        [
            ("own_ports", nat(99), clashing.collect()),
            ("outside", nat(199), vec![format!("{leaves} goto hide")]),
        ]
    }
}

pub(super) fn hook(kind: &str, hook: &str, priority: i32) -> String {
    format!("type {kind} hook {hook} priority {priority}; policy accept;")
}

fn is_outbound() -> String {
    format!("oifname != \"{NEAR}\" oifname != \"lo\"")
}

/// nft writes a priority as a class of traffic control.
fn class(priority: u32) -> String {
    format!("{:x}:{:x}", priority >> 16, priority & 0xffff)
}

fn has_priority(priority: u32) -> String {
    format!("meta priority {}", class(priority))
}

pub(super) fn set_priority(priority: u32) -> String {
    format!("meta priority set {}", class(priority))
}
