//! The text of the chains, without the lists of published ports. Pure.
//!
//! The host forwards between the gateway and the outside, as for a bridge of Docker's: it masquerades containers, and
//! translates the destination of clients to the front address. Two changes of packets need no state of their own:
//!
//! - In the forward hook, IPv4 addresses behind the gateway are disguised as one of Docker's range, which rules take for a
//!   container's.
//! - A client's packet gets its original destination back before it enters the gateway, for the programs.
//!
//! All of the host's own packets pass the base chains that are no NAT chains, so those only have cheap tests.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_datapath::bpf::{
    FIREWALL_ALIAS,
    marks::{CLIENT_PRIORITY, REASSEMBLE},
};

use super::masquerade;
use crate::plumbing::gateway::{DNS_ADDRESSES, NEAR, front};

/// A priority before those of other programs' forward and postrouting chains.
pub(super) const FIRST: i32 = -500;

/// A chain: its name, its hook if it is a base chain, and its rules.
pub(super) type Chain = (&'static str, Option<String>, Vec<String>);

/// The name of a table's family, which is also the keyword of its header.
pub(super) fn family(is_v4: bool) -> &'static str {
    if is_v4 { "ip" } else { "ip6" }
}

pub(super) fn hook(kind: &str, hook: &str, priority: i32) -> String {
    format!("type {kind} hook {hook} priority {priority}; policy accept;")
}

/// The first chain at the forward hook. It begins with the rules for `ports`.
pub(super) fn before_firewall(is_v4: bool, mut ports: Vec<String>) -> Chain {
    let sides = [("iifname", "saddr"), ("oifname", "daddr")];
    ports.extend(sides.map(|(side, field)| {
        // Transit addresses of IPv6 are private as they are.
        let disguise = is_v4.then(|| format!("ip {field} set {} ", IpAddr::from(FIREWALL_ALIAS)));
        format!(
            "{side} \"{NEAR}\" ct state established,related,new {}accept",
            disguise.unwrap_or_default()
        )
    }));
    // NAT skips all other packets.
    ports.extend(sides.map(|(side, _)| format!("{side} \"{NEAR}\" drop")));
    (
        "before_firewall",
        Some(hook("filter", "forward", FIRST)),
        ports,
    )
}

/// What the rules of one family are made from.
pub(super) struct Table {
    pub(super) pool: IpNet,
    pub(super) vxlan_port: u16,
    pub(super) gossip_port: Option<u16>,
}

impl Table {
    /// Running hosts are compared with a hash of this text, so any change to it rewrites their tables.
    pub(super) fn chains(&self) -> Vec<Chain> {
        [self.translating(), self.forwarding(), self.masquerading()].concat()
    }

    fn is_v4(&self) -> bool {
        self.pool.addr().is_ipv4()
    }

    /// The family's keyword, the pool and the front address.
    fn words(&self) -> (&'static str, IpNet, IpAddr) {
        (family(self.is_v4()), self.pool, front(self.is_v4()))
    }

    /// The first packets of connections. Docker's chains come later, and may have the same ports.
    fn translating(&self) -> Vec<Chain> {
        let (ip, pool, front) = self.words();
        let unroutable = if self.is_v4() {
            "ip daddr 127.0.0.0/8"
        } else {
            "ip6 saddr fe80::/10"
        };
        let dns = DNS_ADDRESSES[usize::from(!self.is_v4())];
        let containers = vec![
            format!("udp dport {} drop", self.vxlan_port),
            "fib daddr type != unicast fib daddr type { broadcast, anycast, multicast } drop"
                .to_owned(),
        ];
        let clients = vec![
            format!("{ip} daddr {pool} drop"),
            format!("{ip} daddr {front} drop"),
            format!("iifname \"{NEAR}\" goto containers"),
            format!("{ip} daddr {dns} drop"),
            format!("{ip} saddr {pool} drop"),
            format!("{ip} saddr {front} drop"),
            format!("{unroutable} accept"),
            format!("udp dport {} accept", self.vxlan_port),
            "goto published".to_owned(),
        ];
        // nft writes a priority as a class of traffic control.
        let class = format!("{:x}:{:x}", CLIENT_PRIORITY >> 16, CLIENT_PRIORITY & 0xffff);
        let own = vec![format!("meta priority {class} goto published")];
        vec![
            ("containers", None, containers),
            ("clients", Some(hook("nat", "prerouting", -110)), clients),
            ("own_clients", Some(hook("nat", "output", -110)), own),
        ]
    }

    /// The chains for all packets, except the one before the firewall.
    fn forwarding(&self) -> Vec<Chain> {
        let ((ip, pool, front), disguise) = (self.words(), IpAddr::from(FIREWALL_ALIAS));
        // The programs only borrow the kernel's reassembly: the datagram is for a virtual IP, or on the direct path.
        let fragments = vec![format!("meta mark {REASSEMBLE:#x} dup to {front} drop")];
        let mut chains = vec![(
            "reassembled",
            Some(hook("filter", "prerouting", -310)),
            fragments,
        )];
        let mut destination = vec![
            format!(
                "ct reply {ip} saddr {front} {ip} daddr set ct original {ip} daddr goto published_port"
            ),
            // A task has sent to a client that connection tracking had forgotten, and was masqueraded.
            format!("ct original {ip} saddr {front} {ip} daddr set ct reply {ip} daddr accept"),
        ];
        let mut behind = Vec::new();
        if self.is_v4() {
            destination.insert(0, format!("ct direction reply ct original ip saddr != {front} ip daddr set ct original ip saddr accept"));
            destination.push("ip daddr set ct reply ip saddr".to_owned());
            behind.extend([
                format!("ip daddr {disguise} oifname \"{NEAR}\" goto true_destination"),
                // In the other direction, NAT replaces the source anyway.
                format!("ip saddr {disguise} ct direction original iifname \"{NEAR}\" ip saddr set ct original ip saddr accept"),
            ]);
            // Resets and errors of the target `REJECT`.
            let refusals = vec![format!(
                "ip daddr {disguise} ct direction reply ct original ip saddr {pool} ip daddr set ct original ip saddr"
            )];
            chains.push(("refusals", Some(hook("route", "output", -150)), refusals));
        }
        behind.extend([
            format!("{ip} daddr {front} oifname \"{NEAR}\" goto true_destination"),
            // If the route is missing, packets for containers must not leave elsewhere.
            format!("{ip} daddr {pool} oifname != \"{NEAR}\" drop"),
            format!("{ip} daddr {front} drop"),
        ]);
        chains.extend([
            ("true_destination", None, destination),
            (
                "behind_firewall",
                Some(hook("filter", "postrouting", FIRST)),
                behind,
            ),
        ]);
        chains
    }

    /// The first NAT chain that translates a connection decides. So the administrator's rules, whose usual priority is 100,
    /// come first, except where they would hide a client from its task, or leave a container one of the agent's ports.
    fn masquerading(&self) -> Vec<Chain> {
        let (ip, _, front) = self.words();
        let own_ports: BTreeSet<u16> = self
            .gossip_port
            .into_iter()
            .chain([self.vxlan_port])
            .collect();
        let hide = format!("iifname \"{NEAR}\" goto hide");
        let mut first = vec![format!("ct reply {ip} saddr {front} snat to {ip} saddr")];
        first.extend(
            own_ports
                .iter()
                .map(|port| format!("udp sport {port} {hide}")),
        );
        let nat = |priority| Some(hook("nat", "postrouting", priority));
        vec![
            ("hide", None, masquerade::rules(&own_ports)),
            ("before_snat", nat(99), first),
            ("outside", nat(199), vec![hide]),
        ]
    }
}
