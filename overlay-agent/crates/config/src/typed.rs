//! The configuration file as written: names and types of the keys, not yet checked.
//!
//! The comment of each key is its text in docs/reference/configuration.md, to which its links are relative.
//!
//! Values that need a detailed error message are kept as text or wide numbers here. Read these types only
//! through [`super::entries`], which reports unknown keys.

#![expect(clippy::doc_markdown, reason = "the comments are the manual's text")]

use std::{fmt, path::PathBuf};

use overlay_model::{Attach, Encap, HostGateway, Interfaces, Xdp};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};

use super::encryption::Keys;

#[derive(Debug, Default, Deserialize)]
pub(super) struct File {
    /// The name of this host. In a static cluster, it must be one of the names in `cluster.nodes`. In a cluster with managers, this
    /// is the name that the other nodes show for this host. In such a cluster, several hosts can have the same name, and a new name
    /// takes effect within seconds, without a restart.
    ///
    /// Default: the hostname
    pub(super) node: Option<String>,
    /// Settings of the eBPF data plane and of VXLAN.
    #[serde(default)]
    pub(super) datapath: Datapath,
    /// Settings of `overlay monitor`, which shows dropped packets.
    #[serde(default)]
    pub(super) events: Events,
    /// Settings of [load balancing](services.md#load-balancing) for services.
    #[serde(default)]
    pub(super) services: Services,
    /// How often the agent compares the kernel's state with the desired state and [repairs differences](../troubleshooting.md). At
    /// the same interval, it tests the [path](commands.md#paths-between-nodes) to one other node. The units are `ms`, `s`, `m` and
    /// `h`, as in `1m30s`. The minimum is `100ms`.
    ///
    /// Default: `30s`
    pub(super) audit_interval: Option<Scalar>,
    /// Settings of [outbound access](../firewalls.md#what-forward-rules-see) (egress): how containers reach the internet and this
    /// host.
    #[serde(default)]
    pub(super) outside: Outside,
    /// Settings of [encrypted networks](../encryption.md).
    #[serde(default)]
    pub(super) encryption: Encryption,
    /// Settings of [DNS and service discovery](../names.md) for containers.
    #[serde(default)]
    pub(super) dns: Dns,
    /// Settings of the [metrics](metrics.md) for Prometheus.
    #[serde(default)]
    pub(super) metrics: Metrics,
    /// Settings of the network driver for [Docker](../concepts.md).
    #[serde(default)]
    pub(super) docker: Docker,
    /// Settings of hosts and networks. `nodes` and `networks` are only for static clusters. `listen`, `advertise`, `data_path` and
    /// the ports are only for clusters with managers.
    ///
    /// Default: with managers
    #[serde(default)]
    pub(super) cluster: Cluster,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Datapath {
    /// Which component encapsulates packets in VXLAN. `native`: the eBPF program. `device`: the kernel's vxlan device; with this
    /// value, small packets are slower than with Docker's driver. `auto`: the eBPF program, if the kernel and the underlay device
    /// allow it. On a [virtio NIC with tunnel offload](../install.md#nics-and-the-vxlan-port), `auto` still uses the vxlan device
    /// for GSO packets (large packets that are segmented later). Packets that match the [host's IPsec
    /// policies](../firewalls.md#ipsec-of-the-host) always use the vxlan device.
    ///
    /// Default: `auto`
    pub(super) encap: Encap,
    /// How the eBPF programs are attached to devices. `tcx`: as TCX links (Linux 6.6). `clsact`: as filters of a clsact qdisc.
    /// `auto`: as TCX links if the kernel supports them, otherwise as filters.
    ///
    /// Default: `auto`
    pub(super) attach: Attach,
    /// The type of interface that new endpoints get: `veth` pairs, `netkit` pairs (Linux 6.12), or `auto`, which uses netkit if the
    /// kernel supports it. Existing endpoints keep their interfaces. netkit is [about as fast as
    /// veth](../internals/benchmarks.md#netkit-pairs), but if a container sends IP fragments to a virtual IP out of order, netkit drops them.
    /// This only affects containers that forward packets, because other containers send their fragments in order.
    ///
    /// Default: `veth`
    pub(super) interfaces: Interfaces,
    /// The UDP port of VXLAN, which must be the same on all hosts. In a cluster with managers, this key is ignored, and `overlay
    /// swarm init --data-path-port` sets the port. No other software may use this port.
    ///
    /// Default: `4789`
    pub(super) port: Option<u64>,
    /// The sizes of the eBPF maps, from 1 to 16777216 entries each. `overlay status --all` shows how full the maps are. The sizes are
    /// fixed while the agent runs. After you change a size, the agent moves the entries to a map of the new size at its next start.
    /// If `flows` is too small for its entries, the connections that have been idle for longest are lost. If any other map is too
    /// small, the agent does not start, and the eBPF programs that are already loaded keep running.
    pub(super) limits: Limits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Limits {
    /// The maximum number of IP addresses of endpoints on this host. A dual-stack endpoint takes two entries.
    ///
    /// Default: `16384`
    pub(super) endpoints: Option<u64>,
    /// The maximum number of single IP addresses on other hosts. In a static cluster, these are the addresses in `endpoints` and
    /// `endpoints_from`. In a cluster with managers, these are the addresses of endpoints that lie outside the address blocks of the
    /// endpoint's node. The same value also limits the number of rules in [network policies](../policies.md), and the number of
    /// addresses that the rules can match by name.
    ///
    /// Default: `65536`
    pub(super) routes: Option<u64>,
    /// The maximum number of address blocks and subnets. Each address block of another host takes one entry, and so does each subnet
    /// of a network on this host.
    ///
    /// Default: `16384`
    pub(super) blocks: Option<u64>,
    /// The maximum number of other hosts.
    ///
    /// Default: `4096`
    pub(super) peers: Option<u64>,
    /// The maximum number of networks.
    ///
    /// Default: `4096`
    pub(super) networks: Option<u64>,
    /// The maximum number of virtual IPs of services.
    ///
    /// Default: `16384`
    pub(super) vips: Option<u64>,
    /// The maximum number of published ports. A port range counts as one port. A port that is published on all addresses takes two
    /// entries, one for IPv4 and one for IPv6.
    ///
    /// Default: `8192`
    pub(super) ports: Option<u64>,
    /// The maximum number of tasks of services. A task on two networks counts twice.
    ///
    /// Default: `65536`
    pub(super) backends: Option<u64>,
    /// The maximum number of slots in the hash tables that load balancing uses to choose a task. A service has one table for each of
    /// its networks and address families. If it publishes ports, it also has a table of this node's own tasks for each address
    /// family. A table takes about 100 to 200 slots for each of its ready tasks, and at most 65 536 slots. With session affinity
    /// (`--balance client`), a table takes 4096 slots for up to 400 ready tasks, and 65 536 slots for more.
    ///
    /// Default: `1048576`
    pub(super) slots: Option<u64>,
    /// The size of the driver's own conntrack table. A connection through a service takes two entries. Any other connection takes
    /// one entry for each container in the connection that has a network policy. An established connection is never evicted. A
    /// single container or published port can use at most four fifths of the table. As the table fills up, the container or
    /// published port with the most entries is the first to have its new connections refused (`table-full`). `overlay status --all` shows
    /// which container or port that is.
    ///
    /// Default: `524288`
    pub(super) flows: Option<u64>,
    /// How many connections that are not established can stay in the `flows` table. The table keeps the most recent of these
    /// connections. A connection counts as not established if it is unanswered, has ended, or has exchanged datagrams for less than
    /// two seconds. The value is capped at a quarter of `flows`.
    ///
    /// Default: `65536`
    pub(super) new_flows: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Events {
    /// The sampling rate. With `100`, `overlay monitor` shows one in 100 dropped packets for each reason. With `0`, it shows none.
    /// `overlay stats` always counts every dropped packet.
    ///
    /// Default: `1`
    pub(super) sample: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Outside {
    /// Whether containers have outbound access, which requires `nft` (on Debian, the package `nftables`). Containers get a default
    /// route through their network's gateway, unless the network is internal. If a container already has a default route, that route
    /// takes precedence. With `false`, containers also have no DNS server, and tasks cannot reply to clients outside the cluster.
    ///
    /// Default: `true`
    pub(super) enabled: Option<bool>,
    /// [Which gateway](../firewalls.md#the-two-gateways) carries the egress of Docker's containers: `docker` for Docker's gateway,
    /// or `overlay` for the agent's. A container gets its gateway when it starts. By default, a new host in Docker Swarm with Docker
    /// 28 or later uses Docker's gateway, and every other host uses the agent's. The agent remembers this choice.
    ///
    /// Default: depends on the host
    pub(super) gateway: Option<HostGateway>,
    /// Whether the host keeps [the legacy addresses](upgrades.md#legacy-addresses) for traffic between the host and its containers.
    /// By default, a host uses these legacy addresses if it has used them so far. The agent remembers this choice.
    ///
    /// Default: depends on the host
    pub(super) legacy_addresses: Option<bool>,
    /// The ranges for [transit addresses](../firewalls.md#what-forward-rules-see). Give one range for each address family. Transit
    /// addresses are only used within this host, so all hosts can have the same ranges. By default, the agent chooses the ranges,
    /// and prefers `fd6f:7665:726c::/64` for IPv6. If you set the ranges, the agent never changes them. The agent rejects a range
    /// that overlaps one of the host's routes, other than a default route. A range may overlap the subnet of `docker_gwbridge` or
    /// `docker0`, as long as the range is not at the beginning of that subnet.
    ///
    /// Default: free ranges
    pub(super) transit_pools: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Encryption {
    /// The agent's packet mark (fwmark), from `0x01000000` to `0xff000000`, with only the highest byte set. The agent reserves the
    /// highest byte of the mark, so no other software on the host may use that byte. The value can differ between nodes.
    ///
    /// Default: `0xe5000000`
    pub(super) mark: Option<u64>,
    /// Who creates the kernel's IPsec (xfrm) states and policies. `managed`: the agent, with keys from the managers. `external`:
    /// other software. A static cluster needs `external` for encrypted networks, and a cluster with managers rejects `external`.
    ///
    /// Default: `managed`
    pub(super) keys: Keys,
    /// Whether to send and receive [ESP in UDP](../encryption.md#behind-nat-or-a-firewall), as a node behind NAT does. Set this key
    /// if a firewall drops IP protocol 50 (ESP). It is not available in a static cluster.
    ///
    /// Default: `false`
    pub(super) force_udp: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Services {
    /// Socket load balancing, which chooses a task when a process connects or sends a datagram. If the key is not set, socket load
    /// balancing is used when a container connects to a published port of its own node. With `true`, it is also used for virtual
    /// IPs. With `false`, it is never used. If you set `packet_lb: false` and leave this key unset, the effect is the same as with
    /// `true`. Unless the key is `false`, DNS queries to 127.0.0.11 in containers go to the agent's DNS server. Requires cgroup2 and
    /// Linux 5.14.
    ///
    /// Default: not set
    pub(super) socket_lb: Option<bool>,
    /// Packet load balancing, which chooses a task at the first packet of a flow. It handles the traffic that `socket_lb` does not
    /// handle. Even with `socket_lb: true`, that includes protocols other than TCP and UDP, sockets that were opened before the
    /// container was attached, and containers on more than 14 networks. If both this key and `socket_lb` are `false`, virtual IPs do
    /// not answer.
    ///
    /// Default: `true`
    pub(super) packet_lb: Option<bool>,
    /// Whether traffic to published ports takes the [direct path](../firewalls.md#the-direct-path), which bypasses the host's
    /// firewall. The direct path is faster, but **none of the host's firewall rules apply, not even a ban in `DOCKER-USER`**.
    ///
    /// Default: `false`
    pub(super) skip_firewall: bool,
    /// Whether to use XDP (Linux 5.18) to forward requests to tasks on other nodes directly from the NIC's driver. `auto`: on
    /// physical interfaces whose driver supports XDP. `on`: on virtual devices, too. `off`: never. Read about [the
    /// disadvantages](services.md#forwarding-by-xdp) before you enable it.
    ///
    /// Default: `off`
    pub(super) xdp: Xdp,
    /// Idle timeouts: how long a node remembers an idle flow that goes through a service or is subject to a network policy. The
    /// minimum is `1s`. Until its timeout, a flow stays with its task, even if other tasks start or end.
    pub(super) timeouts: Timeouts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Dns {
    /// Whether the agent answers DNS queries.
    ///
    /// Default: `true`
    pub(super) enabled: Option<bool>,
    /// The IP addresses on which the agent answers DNS queries. The agent creates the default addresses itself, and the host's
    /// firewall rules do not apply to queries from containers to these addresses. Any other address must belong to the host, and
    /// must be reachable from containers.
    ///
    /// Default: `169.254.53.53`, `fd6f:7665:726c:53::53`
    pub(super) addresses: Option<Vec<String>>,
    /// The UDP and TCP port of the DNS server. Resolvers in containers only use port 53. With the default `dns.addresses`, the agent
    /// does not bind this port on the host, so Docker and services can still publish it.
    ///
    /// Default: `53`
    pub(super) port: Option<u64>,
    /// The time to live (TTL) of answers in seconds, from 0 to 86400. Forwarded answers keep their own TTL.
    ///
    /// Default: `2`
    pub(super) ttl: Option<u64>,
    /// The upstream DNS servers, to which the agent forwards queries for all names outside the cluster. They are only used for
    /// containers that do not have Docker's resolver (its embedded DNS server). List IP addresses, with a port if it is not 53. Only
    /// the first three servers are used. By default, the agent uses the servers in the host's `/etc/resolv.conf`, and picks up
    /// changes to that file.
    ///
    /// Default: the host's resolvers
    pub(super) upstream: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Metrics {
    /// The address on which the agent serves metrics, such as `127.0.0.1:9469`, or `":9469"` for all IPv4 addresses. The default
    /// port is 9469. Anyone who can reach the address can read the metrics.
    ///
    /// Default: none
    pub(super) listen: Option<String>,
}

/// Which networks of Docker a driver is for.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    #[default]
    Local,
    Swarm,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Docker {
    /// Whether the agent acts as a network driver for Docker. The package's systemd unit `overlay-docker.socket` enables the driver
    /// regardless of this key.
    ///
    /// Default: `false`
    pub(super) enabled: bool,
    /// The scope of the driver: `local` for Docker [without Swarm](../without-swarm.md#docker-containers), or `swarm` for Docker
    /// Swarm. After `overlay-agent enable-plugin`, the scope is `swarm` regardless of this key.
    ///
    /// Default: `local`
    pub(super) scope: Scope,
    /// The socket of Docker's API.
    ///
    /// Default: `/run/docker.sock`
    pub(super) engine: Option<PathBuf>,
    /// The socket at which Docker finds the driver, unless systemd passes a socket to the agent. The file name without `.sock` is
    /// the driver's name.
    ///
    /// Default: `/run/docker/plugins/overlay-ebpf.sock`
    pub(super) driver: Option<PathBuf>,
    /// Whether the agent replaces [Docker's NAT rules for DNS](../names.md#connection-tracking-in-containers) in containers. With
    /// `false`, running containers get them back.
    ///
    /// Default: `true`
    pub(super) stateless_dns: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Timeouts {
    /// The timeout for open TCP connections.
    ///
    /// Default: `120h`
    pub(super) tcp: Option<Scalar>,
    /// The timeout for TCP connections that have ended, or were never answered. A half-closed connection is kept for an hour.
    ///
    /// Default: `2m`
    pub(super) tcp_closing: Option<Scalar>,
    /// The timeout for UDP.
    ///
    /// Default: `5m`
    pub(super) udp: Option<Scalar>,
    /// The timeout for SCTP.
    ///
    /// Default: `120h`
    pub(super) sctp: Option<Scalar>,
    /// The timeout for all other protocols.
    ///
    /// Default: `1m`
    pub(super) other: Option<Scalar>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Cluster {
    /// Where the agent learns about hosts and networks. `swarm`: from the managers. `static`: from this file.
    ///
    /// Default: `swarm`
    pub(super) mode: Mode,
    /// The hosts of a static cluster. This host must be one of them.
    ///
    /// Default: required
    pub(super) nodes: Option<Vec<Node>>,
    /// The networks of a static cluster.
    ///
    /// Default: none
    pub(super) networks: Option<Vec<Network>>,
    /// The address on which this host listens for gossip. A manager also listens on this address for requests from other nodes. You
    /// can append the number of the managers' port to the address. If the host advertises an IPv6 address, `0.0.0.0` means `::`.
    ///
    /// Default: `0.0.0.0`
    pub(super) listen: Option<String>,
    /// The address at which the other hosts reach this host, including when it is [behind NAT](../without-swarm.md#behind-nat). The
    /// default is `cluster.listen`, if that is a single address. Otherwise the default is the source address that the host uses to
    /// reach a manager when it joins, or the host's only address.
    ///
    /// Default: automatic
    pub(super) advertise: Option<String>,
    /// The address on which this host sends and receives VXLAN packets.
    ///
    /// Default: `cluster.advertise`
    pub(super) data_path: Option<String>,
    /// The UDP and TCP port of the gossip. The default is [7947 on hosts with Docker](../install.md#ports). The other hosts learn
    /// the port when this host joins.
    ///
    /// Default: `7946`
    pub(super) gossip_port: Option<u64>,
    /// The managers' port: the TCP port on which this host listens if it is a manager. The default is 2378 on hosts with Docker.
    ///
    /// Default: `2377`
    pub(super) control_port: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Mode {
    Static,
    #[default]
    Swarm,
}

#[derive(Debug, Deserialize)]
pub(super) struct Node {
    /// The host's name, which must be unique. It consists of 1 to 64 letters, digits, `-`, `_` and `.`, and starts with a letter or
    /// a digit.
    ///
    /// Default: required
    pub(super) name: String,
    /// The host's IP address on the underlay, from which it sends VXLAN packets. The address must be unique. It can be IPv4 or IPv6,
    /// but all hosts must use the same address family.
    ///
    /// Default: required
    pub(super) address: String,
    /// For each network, the address blocks from which the host's endpoints get their IP addresses. A block must lie inside one
    /// subnet of its network, and the blocks of a network must not overlap. Each block takes one entry in the eBPF maps of all other
    /// hosts.
    ///
    /// Default: none
    #[serde(default)]
    pub(super) blocks: Blocks,
    /// Single IP addresses that are on this host. They take precedence over blocks, including the blocks of other hosts.
    ///
    /// Default: none
    #[serde(default)]
    pub(super) endpoints: Vec<Endpoint>,
    /// A file that lists more single IP addresses on this host. The file can hold a million addresses, for example. A relative path
    /// is relative to the directory of the configuration file.
    ///
    /// Default: none
    pub(super) endpoints_from: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Endpoint {
    /// The network to which the address belongs.
    ///
    /// Default: required
    pub(super) network: String,
    /// The IP address. It must lie inside a subnet of the network, must not be the gateway, and may be listed only once in the whole
    /// file.
    ///
    /// Default: required
    pub(super) address: String,
    /// The MAC address. The default is `02:42:` followed by the last four bytes of the IP address, and the agent derives the MAC
    /// addresses of its own endpoints in the same way.
    ///
    /// Default: derived
    pub(super) mac: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Network {
    /// The network's name, which must be unique. It consists of 1 to 64 letters, digits, `-`, `_` and `.`, and starts with a letter
    /// or a digit.
    ///
    /// Default: required
    pub(super) name: String,
    /// The VXLAN network identifier (VNI), from 1 to 16777215, which must be unique. Networks with different VNIs are isolated from
    /// each other, so they can have the same subnets.
    ///
    /// Default: required
    pub(super) vni: u64,
    /// One or more IPv4 or IPv6 subnets, which must not overlap.
    ///
    /// Default: required
    pub(super) subnets: Vec<String>,
    /// The gateway addresses, at most one inside each subnet. A gateway address is never given to an endpoint; the eBPF programs
    /// reply on behalf of the gateway.
    ///
    /// Default: first host address
    #[serde(default)]
    pub(super) gateway: Vec<String>,
    /// The size of the largest packet inside the network, in bytes. The default is the underlay's MTU minus 50, or minus 70 if the
    /// hosts use IPv6. [Encrypted networks](../encryption.md#requirements) have a smaller MTU. The minimum is 576, or 1280 for a
    /// network with an IPv6 subnet.
    ///
    /// Default: from the underlay's MTU
    pub(super) mtu: Option<u64>,
    /// Whether the network is internal, which means that it has no [outbound access](../firewalls.md#what-forward-rules-see). DNS
    /// still works.
    ///
    /// Default: `false`
    #[serde(default)]
    pub(super) internal: bool,
    /// Whether the network's packets are encrypted between hosts. Requires `encryption.keys: external`.
    ///
    /// Default: `false`
    #[serde(default)]
    pub(super) encrypted: bool,
    /// Whether the network's busy TCP connections use [lanes](../networks.md#direct-routing) on every NIC, or never. Encrypted networks
    /// cannot use them.
    ///
    /// Default: on NICs that offload TCP, but not the tunnel
    pub(super) direct_routing: Option<bool>,
}

/// Blocks by network in the order of the file; a map would hide a duplicate network.
#[derive(Debug, Default)]
pub(super) struct Blocks(pub(super) Vec<(String, Vec<String>)>);

impl<'de> Deserialize<'de> for Blocks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BlocksVisitor;

        impl<'de> Visitor<'de> for BlocksVisitor {
            type Value = Blocks;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map from networks to lists of address blocks")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Blocks, A::Error> {
                let mut pairs = Vec::new();
                while let Some(pair) = map.next_entry()? {
                    pairs.push(pair);
                }
                Ok(Blocks(pairs))
            }
        }

        deserializer.deserialize_map(BlocksVisitor)
    }
}

/// A scalar value, kept as written.
#[derive(Debug)]
pub(super) struct Scalar(pub(super) String);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ScalarVisitor;

        impl Visitor<'_> for ScalarVisitor {
            type Value = Scalar;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a single value")
            }

            fn visit_str<E>(self, text: &str) -> Result<Scalar, E> {
                Ok(Scalar(text.to_owned()))
            }

            fn visit_i64<E>(self, number: i64) -> Result<Scalar, E> {
                Ok(Scalar(number.to_string()))
            }

            fn visit_u64<E>(self, number: u64) -> Result<Scalar, E> {
                Ok(Scalar(number.to_string()))
            }

            fn visit_f64<E>(self, number: f64) -> Result<Scalar, E> {
                Ok(Scalar(number.to_string()))
            }
        }

        deserializer.deserialize_any(ScalarVisitor)
    }
}
