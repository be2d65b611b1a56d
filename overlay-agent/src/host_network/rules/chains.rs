//! The text of the chains, without the lists of published ports. Pure.
//!
//! The host forwards between the gateway and the outside, as for a bridge of Docker's: it masquerades containers, and translates the
//! destination of clients. That of the routing mesh is the front address. Before such a packet enters the gateway, it gets its original
//! destination back, for the programs.
//!
//! On Docker's bridge, the gateway's packets are known by their addresses. Those that `br_netfilter` passes from one port to another
//! have no input device behind the forward hook.
//!
//! All of the host's own packets pass the base chains that are no NAT chains, so those only have cheap tests. The name
//! of an interface is not one of them.

use std::{collections::BTreeSet, fmt::Display, net::IpAddr};

use ipnet::IpNet;
use overlay_datapath::bpf::{
    FIRST_LANE_PORT, LANE_PORTS, gateway_address, marks::REASSEMBLE, mesh_source,
};
use overlay_model::{Forwarded, TransitPools};

use super::{DockerRules, alias, masquerade, steering};
use crate::host_network::{
    docker_gateway::NAME as BRIDGE,
    gateway::{DNS_ADDRESSES, NEAR, front, host_address, own_front},
};

/// Priorities before and behind those of other programs' forward and postrouting chains.
pub(super) const FIRST: i32 = -500;
pub(super) const LAST: i32 = 500;

/// The priority of the NAT for published ports on Docker's bridge: behind iptables, and before firewalld.
const LATE: i32 = -99;

/// Matches for the host's own packets, and for all others.
const OWN: &str = "meta iif 0";
pub(super) const RECEIVED: &str = "meta iif != 0";

/// The priority of a packet for a container's gateway, as a class of traffic control.
const FOR_GATEWAY: &str = "6f77:20";

/// NAT skips these packets.
pub(super) const WITHOUT_NAT: &str = "ct state invalid,untracked";

/// Packets of containers on any bridge, whose source the host has replaced with its own address.
const MASQUERADED_GUEST: &str = "meta iifkind \"bridge\" ct direction original ct status snat";

/// A chain: its name, its hook if it is a base chain, and its rules.
pub(super) type Chain = (&'static str, Option<String>, Vec<String>);

/// The name of a table's family, which is also the keyword of its header.
pub(super) fn family(is_v4: bool) -> &'static str {
    if is_v4 { "ip" } else { "ip6" }
}

pub(super) fn hook(kind: &str, hook: &str, priority: i32) -> String {
    format!("type {kind} hook {hook} priority {priority}; policy accept;")
}

/// An anonymous set or map, which must not be empty.
pub(super) fn set(elements: impl IntoIterator<Item = impl Display>) -> String {
    let elements: Vec<String> = elements.into_iter().map(|it| it.to_string()).collect();
    format!("{{ {} }}", elements.join(", "))
}

/// The match for packets from these interfaces, if there are any. nft cannot quote all names.
pub(super) fn from_any<'a>(names: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let names = names.into_iter().filter(|name| !name.contains('"'));
    let names: Vec<String> = names.map(|name| format!("\"{name}\"")).collect();
    (!names.is_empty()).then(|| format!("iifname {}", set(names)))
}

/// What the rules of one family are made from.
pub(super) struct Table {
    pub(super) pool: IpNet,
    pub(super) pools: TransitPools,
    /// The node's underlay address.
    pub(super) this: IpAddr,
    pub(super) vxlan_port: u16,
    pub(super) gossip_port: Option<u16>,
    pub(super) lane_port: u16,
    pub(super) uses: Uses,
}

/// What needs base chains around connection tracking. Every packet that the host receives passes these, so a host without either has none.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Uses {
    /// False if all containers have Docker's gateway.
    pub(super) egress: bool,
    pub(super) direct_path: bool,
}

impl Uses {
    /// A host without containers keeps the chains, so that they do not come and go with the first one of our gateway.
    pub(super) fn of(forwarded: &Forwarded) -> Self {
        Self {
            egress: forwarded.has_own_gateway || !forwarded.has_docker_gateway,
            direct_path: forwarded.has_direct_path,
        }
    }
}

impl Table {
    /// Running hosts are compared with a hash of this text, so any change to it rewrites their tables.
    pub(super) fn chains(&self) -> Vec<Chain> {
        let mut chains = [
            self.arriving(),
            self.translating(),
            self.forwarding(),
            self.masquerading(),
        ]
        .concat();
        if self.is_v4() && self.pools.need_alias() {
            chains.extend(alias::chains(self));
        }
        if self.is_steered() {
            let (dockers, own) = (self.front(), self.words().1);
            chains.extend(steering::chains(dockers, own, &self.devices()));
        }
        chains
    }

    pub(super) fn is_v4(&self) -> bool {
        self.pool.addr().is_ipv4()
    }

    /// The family's keyword, and the address by which the routing mesh's clients are routed.
    pub(super) fn words(&self) -> (&'static str, IpAddr) {
        (family(self.is_v4()), own_front(self.pools, self.is_v4()))
    }

    pub(super) fn front(&self) -> IpAddr {
        front(self.pools, self.is_v4())
    }

    /// Whether the front address is Docker's, too.
    pub(super) fn is_steered(&self) -> bool {
        self.front() != self.words().1
    }

    /// The match for the routing mesh's packets by the front address in this field.
    fn at_front(&self, field: &str) -> String {
        let label = self.is_steered().then(steering::is_ours);
        let address = format!("{} {field} {}", self.words().0, self.front());
        [Some(address), label]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The action for a client of the routing mesh.
    pub(super) fn translation(&self) -> String {
        let label = self.is_steered().then(steering::make_ours);
        let nat = format!("dnat to {}", self.front());
        [label, Some(nat)]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The gateway's interface. Both count, so that no packet is lost while it becomes a port of the bridge.
    pub(super) fn devices(&self) -> String {
        match self.pools.bridge {
            Some(_) => format!("{{ \"{NEAR}\", \"{BRIDGE}\" }}"),
            None => format!("\"{NEAR}\""),
        }
    }

    /// The match for packets from the gateway, up to the forward hook.
    pub(super) fn coming(&self) -> String {
        match self.pools.bridge {
            Some(_) => format!("{} iifname {}", self.outward(), self.devices()),
            None => self.outward(),
        }
    }

    /// The same behind it. `clients` has dropped the packets of others that have such a source.
    pub(super) fn outward(&self) -> String {
        self.behind_gateway("saddr", "iifname")
    }

    /// The match for packets to the gateway, except those that have Docker's front address.
    pub(super) fn inward(&self) -> String {
        self.behind_gateway("daddr", "oifname")
    }

    fn behind_gateway(&self, field: &str, side: &str) -> String {
        match self.pools.bridge {
            Some(_) => format!("{} {field} {}", self.words().0, self.inside(&[])),
            None => format!("{side} \"{NEAR}\""),
        }
    }

    /// The agent's UDP ports. Beside Docker's swarm, gossip has the next port.
    pub(super) fn own_ports(&self) -> BTreeSet<u16> {
        self.gossip_port
            .into_iter()
            .flat_map(|port| [port, port.saturating_add(1)])
            .chain([self.vxlan_port])
            .collect()
    }

    /// The addresses behind the gateway, and `others`.
    pub(super) fn inside(&self, others: &[IpAddr]) -> String {
        let singles = others.iter().copied().chain([self.words().1]);
        let singles = singles.filter(|it| !self.pool.contains(it));
        set(singles.map(IpNet::from).chain([self.pool]))
    }

    fn mesh_source(&self) -> IpAddr {
        mesh_source(&self.this.into(), self.is_v4()).into()
    }

    /// The programs only borrow the kernel's reassembly: the datagram is for a virtual IP, or on the direct path.
    fn send_back(&self) -> String {
        format!("meta mark {REASSEMBLE:#x} dup to {} drop", self.words().1)
    }

    /// The first packets of connections. The first chain that translates one decides. On Docker's bridge, the administrator's
    /// come first, as they do for Docker's ports. Ours must come before Docker's only if that has another front address.
    fn translating(&self) -> Vec<Chain> {
        let ((ip, front), is_v4) = (self.words(), self.is_v4());
        let (dns, gateway) = (
            DNS_ADDRESSES[usize::from(!is_v4)],
            gateway_address(is_v4).into(),
        );
        let mut containers = vec![
            format!("{ip} daddr {} drop", self.inside(&[])),
            format!("udp dport {} drop", self.vxlan_port),
            "fib daddr type != unicast fib daddr type { broadcast, anycast, multicast } drop"
                .to_owned(),
        ];
        if self.is_steered() {
            let again = steering::answer_again(self.front(), front);
            containers.push(format!("ip saddr {front} {again}"));
        }
        let routable = if is_v4 {
            "ip daddr != 127.0.0.0/8"
        } else {
            "ip6 saddr != fe80::/10"
        };
        let local = "fib daddr type local goto published";
        let mut clients = vec![
            // Connection tracking forgets a dropped packet, so each of these is the first of its connection.
            self.send_back(),
            format!("{} goto containers", self.coming()),
            format!("{ip} daddr {} drop", self.inside(&[dns, gateway])),
            format!("{ip} saddr {} drop", self.inside(&[gateway])),
        ];
        // The bridge's containers gain nothing from what the agent has turned on for it.
        match self.pools.bridge {
            Some(_) if is_v4 => clients.extend(
                ["saddr", "daddr"]
                    .map(|it| format!("ip {it} 127.0.0.0/8 iifname \"{BRIDGE}\" drop")),
            ),
            Some(bridge) if !bridge.has_ipv6 => clients.push(format!("iifname \"{BRIDGE}\" drop")),
            Some(_) | None => {}
        }
        let to_ports = format!("{routable} {ip} saddr != {} {local}", self.mesh_source());
        let own = if is_v4 {
            vec![format!("ip daddr != {dns} {local}")]
        } else {
            // The socket programs replace `::1` by the front address.
            vec![
                format!("ip6 daddr != {{ ::1, {dns} }} {local}"),
                format!("ip6 daddr {front} goto published"),
            ]
        };
        let mut chains = vec![("containers", None, containers)];
        let is_late = self.is_steered() || !is_v4 && self.pools.are_on_bridge();
        if is_late {
            let rules = vec![format!("{} accept", self.coming()), to_ports];
            chains.push(("late_clients", Some(hook("nat", "prerouting", LATE)), rules));
        } else {
            clients.push(to_ports);
        }
        let priority = if is_late { LATE } else { -110 };
        chains.push(("clients", Some(hook("nat", "prerouting", -110)), clients));
        chains.push(("own_clients", Some(hook("nat", "output", priority)), own));
        chains
    }

    /// The chains around `raw` and connection tracking. Where a container sends to its gateway, others' rules see the host's address
    /// on Docker's bridge. Only connection tracking sees the gateway's, and so gives it to the replies.
    fn arriving(&self) -> Vec<Chain> {
        let ip = self.words().0;
        let gateway = IpAddr::from(gateway_address(self.is_v4()));
        let host = host_address(self.pools, self.is_v4());
        let chain =
            |name, kind, priority, rules| (name, Some(hook(kind, "prerouting", priority)), rules);
        // The administrator may have exempted the direct path's ports from connection tracking, and so from `clients`.
        let mut first = Vec::from_iter(self.uses.direct_path.then(|| self.send_back()));
        let mut chains = Vec::new();
        if self.pools.docker_host == Some(host) && self.uses.egress {
            let shown = format!("ip daddr {gateway} {}", self.coming());
            first.push(format!(
                "{shown} meta priority set {FOR_GATEWAY} ip daddr set {host}"
            ));
            let before =
                format!("ip daddr {host} meta priority {FOR_GATEWAY} ip daddr set {gateway}");
            let behind = format!("{shown} ct direction original ip daddr set {host}");
            chains.push(chain("before_tracking", "filter", -201, vec![before]));
            chains.push(chain("behind_tracking", "filter", -199, vec![behind]));
        }
        if host != gateway {
            // Behind Docker's chains, so that containers reach its ports at their gateway, too.
            let rule = format!("ct original {ip} daddr {gateway} dnat to {host}");
            chains.push(chain("to_host", "nat", 99, vec![rule]));
        }
        if !first.is_empty() {
            chains.push(chain("before_raw", "filter", -310, first));
        }
        chains
    }

    /// The chains for all packets that leave. The guards of the VXLAN port cannot move into a NAT chain: masquerading may choose that
    /// port by itself, and no NAT chain sees a packet after that.
    fn forwarding(&self) -> Vec<Chain> {
        let (ip, front) = self.words();
        // A port is the cheaper test, so it comes before the protocol.
        let vxlan = |port| {
            format!(
                "th {port} {} meta l4proto udp {MASQUERADED_GUEST} drop",
                self.vxlan_port
            )
        };
        let lane = |port, other| {
            let callers = format!("{FIRST_LANE_PORT}-{}", FIRST_LANE_PORT + LANE_PORTS - 1);
            format!(
                "th {port} {} th {other} {callers} meta l4proto tcp ct direction original ct status snat drop",
                self.lane_port
            )
        };
        // If the route is missing, packets for containers must not leave elsewhere.
        let devices = self.devices();
        let inward = vec![
            format!("oifname {devices} goto to_gateway"),
            "drop".to_owned(),
        ];
        let mut last = vec![
            format!("{ip} daddr {} goto inward", self.inside(&[])),
            format!("{OWN} accept"),
            // An address is the cheaper test.
            format!("{} {WITHOUT_NAT} goto without_nat", self.outward()),
            // Peers would take these packets for this node's VXLAN.
            vxlan("dport"),
            // The same holds for the replies to these, which a container on another node could send from its published port.
            vxlan("sport"),
            // Peers would take these for the packets of a lane, which connection tracking does not know.
            lane("dport", "sport"),
            lane("sport", "dport"),
        ];
        if self.is_steered() {
            last.insert(0, format!("{} goto inward", self.at_front("daddr")));
            last.push(format!("ip saddr {} ct state invalid drop", self.front()));
        }
        // The first rule is for the copy that `dup` makes, and the second for a datagram that has skipped `clients`.
        let without_nat = vec![
            format!("meta mark {REASSEMBLE:#x} oifname {devices} accept"),
            self.send_back(),
            "drop".to_owned(),
        ];
        let mut destination = vec![
            format!("ct direction original {ip} daddr set ct original {ip} daddr accept"),
            // A task has sent to a client that connection tracking had forgotten, and was masqueraded.
            format!("{ip} daddr set ct reply {ip} daddr"),
        ];
        if !self.is_v4() {
            destination.insert(
                0,
                format!("ct original ip6 daddr {front} ip6 daddr set ::1 accept"),
            );
        }
        vec![
            ("true_destination", None, destination),
            ("inward", None, inward),
            ("without_nat", None, without_nat),
            ("leaving", Some(hook("filter", "postrouting", LAST)), last),
        ]
    }

    /// The first NAT chain that translates a connection decides. So the administrator's rules, whose usual priority is 100,
    /// come first, except where they would hide a client from its task, or leave a container one of the agent's ports.
    fn masquerading(&self) -> Vec<Chain> {
        let (ip, to_front) = (self.words().0, self.at_front("daddr"));
        let own_ports = self.own_ports();
        let host = host_address(self.pools, self.is_v4());
        // Docker only hides the host's loopback addresses.
        let hidden = if self.pools.docker_host == Some(host) {
            "ip saddr 127.0.0.0/8"
        } else {
            "ct status dnat"
        };
        let (inward, outward) = (self.inward(), self.outward());
        let own = match self.pools.bridge {
            Some(_) => format!("{OWN} fib saddr type local"),
            None => OWN.to_owned(),
        };
        let mut first = vec![
            format!("{to_front} {own} snat to {}", self.mesh_source()),
            format!("{inward} {own} {hidden} snat to {host}"),
            format!("{to_front} jump as_node"),
            format!("{inward} snat to {ip} saddr"),
            format!("{outward} jump to_strangers"),
        ];
        for source in [
            format!("udp sport {}", set(&own_ports)),
            format!("tcp sport {}", self.lane_port),
        ] {
            first.push(format!("{source} {outward} goto hide"));
            first.push(format!(
                "{source} iifname \"{BRIDGE}\" oifname != \"{BRIDGE}\" goto hide"
            ));
        }
        if self.is_steered() {
            first.push(format!("{to_front} snat to ip saddr"));
            first.push(format!("ip saddr {} jump forgotten", self.front()));
        }
        vec![
            ("hide", None, masquerade::rules(&own_ports, self.lane_port)),
            ("before_snat", Some(hook("nat", "postrouting", 99)), first),
        ]
    }

    /// The containers on Docker's bridges that get the node's address at its published ports, like the host's own processes. Ours on
    /// Docker's gateway need it for `from=`, and because their addresses repeat on every node. Docker's nftables backend would drop
    /// the replies to the others.
    pub(super) fn as_node(&self, docker: &DockerRules, has_docker_gateway: bool) -> Chain {
        let mut bridges = docker.sealed.clone();
        bridges
            .extend((has_docker_gateway && !docker.has_nic_on_gateway).then(|| BRIDGE.to_owned()));
        // The host's own packets do not come here.
        let through_bridge =
            (self.pools.bridge.is_some() && bridges.contains(BRIDGE)).then(|| OWN.to_owned());
        let senders = from_any(&bridges).into_iter().chain(through_bridge);
        let rules = senders.map(|from| format!("{from} snat to {}", self.mesh_source()));
        ("as_node", None, rules.collect())
    }

    /// Masquerades what nobody else has. If Docker does it, the administrator's exceptions hold; but it leaves out its own bridge, on
    /// which nobody would find a transit address.
    pub(super) fn outside(&self, docker: &DockerRules) -> Chain {
        let bridge = docker
            .masqueraded
            .filter(|subnet| subnet.contains(&self.pool));
        let rest = bridge
            .map(|subnet| format!("ip daddr {subnet} "))
            .unwrap_or_default();
        let mut rules = vec![format!("{} {rest}goto hide", self.outward())];
        if self.is_steered() {
            rules.push(format!("{} goto hide", self.at_front("saddr")));
        }
        ("outside", Some(hook("nat", "postrouting", 199)), rules)
    }
}
