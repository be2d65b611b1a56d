//! Why a packet was dropped. The numbers are an ABI: append only, never reuse.

/// Declares the reasons once: number, name, and what an operator should know.
macro_rules! reasons {
    ($( $(#[$meta:meta])* $name:ident = $number:literal, $label:literal, $hint:literal; )+) => {
        /// Why a packet was dropped.
        #[repr(u32)]
        #[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
        pub enum Reason {
            $( $(#[$meta])* $name = $number, )+
        }

        impl Reason {
            /// Every reason, in the order of its number.
            pub const ALL: &'static [Self] = &[ $( Self::$name, )+ ];

            /// The name that commands and metrics print.
            pub const fn label(self) -> &'static str {
                match self { $( Self::$name => $label, )+ }
            }

            /// What it means and what to look at.
            pub const fn hint(self) -> &'static str {
                match self { $( Self::$name => $hint, )+ }
            }
        }
    };
}

reasons! {
    /// Headers end before the packet does, or contradict each other.
    Malformed = 1, "malformed", "a header is truncated or inconsistent; check the sender";
    /// The host-side interface is not in `INTERFACE`.
    UnknownInterface = 2, "unknown-interface", "the endpoint is being attached or was removed; run `overlay repair` to repair the tables";
    /// The Ethernet source is not the endpoint's.
    SpoofedMac = 3, "spoofed-mac", "the container used a source MAC address that is not its own; source-check=off allows unused addresses";
    /// The IP source (or ARP sender) is not the endpoint's.
    SpoofedAddress = 4, "spoofed-address", "the container used a source IP address that is not its own; source-check=off allows unused addresses";
    /// No endpoint and no route has the destination.
    NoRoute = 5, "no-route", "no endpoint in the network has this address; see `overlay explain`";
    /// Nobody listens to a multicast or broadcast frame.
    Multicast = 6, "multicast", "no other endpoint listens to the group; listeners on other nodes need a network with --opt multicast";
    /// Neither IPv4, IPv6 nor ARP.
    UnsupportedProtocol = 7, "unsupported-protocol", "only IPv4, IPv6 and ARP are supported";
    /// VXLAN from an address that is no peer.
    UnknownPeer = 8, "unknown-peer", "a VXLAN packet arrived from an address that does not belong to a known node";
    /// VXLAN for a network that has no endpoint here.
    UnknownNetwork = 9, "unknown-network", "a peer sent a packet for a network that has no endpoints on this node; its tables are stale";
    /// VXLAN for an address that is not on this node.
    NoEndpoint = 10, "no-endpoint", "a peer sent a packet for an address that is not on this node, or for its former holder; its tables are stale";
    /// Congestion was marked on the outer header of a packet that cannot carry the mark (RFC 6040).
    Congestion = 11, "congestion", "the underlay signalled congestion, but the inner packet is not ECN-capable";
    /// Too big for the path to the peer, and no ICMP error may be sent about it.
    TooBig = 12, "too-big", "an ICMP error or non-first fragment exceeds the path MTU to the peer; no ICMP error may be sent for such \
         packets";
    /// The peer of a route is missing from `PEER`.
    NoPeer = 13, "no-peer", "a route refers to a node that is missing from the tables; run `overlay repair` to repair them";
    /// The underlay has no route to the peer.
    NoUnderlay = 14, "no-underlay", "the host has no route to the peer's address";
    /// The kernel refused a change after the packet had been changed in part.
    Torn = 15, "torn", "the kernel could not resize or rewrite the packet, usually because it is out of memory";
    /// An ARP request or neighbour solicitation for an address that no endpoint has.
    NoNeighbour = 16, "no-neighbour", "a container tried to resolve an address that no endpoint in the network has";
    /// A message that every kernel sends to its link, and that needs no answer: a check or an announcement of its own address,
    /// a router solicitation, a membership report. Nothing is lost, so it counts as [`Consumed`](crate::walk::Walk::Consumed).
    Housekeeping = 17, "own-address-check", "a container ran duplicate address detection for its own address; that does not count as a drop";
    /// An ARP packet that is not a request.
    ArpIgnored = 18, "arp-ignored", "an ARP reply or announcement, which the data plane ignores";
    /// A neighbour-discovery message that is not a solicitation.
    NeighbourIgnored = 19, "neighbour-ignored", "a neighbour discovery message that the data plane ignores";
    /// The Ethernet destination is no endpoint's.
    NoNextHop = 20, "no-next-hop", "a container sent a packet through a gateway that no endpoint in the network has";
    /// A source address of an endpoint without a source check belongs to somebody else.
    AddressTaken = 21, "address-taken", "a container used an address of another endpoint, a service, the gateway or another node's block; \
         reserve floating addresses with --aux-address";
    /// An endpoint has exceeded the rate of broadcasts.
    BroadcastRate = 22, "broadcast-rate", "a container sent more than 1000 broadcasts a second; use a multicast group instead";
    /// Some listeners got no copy of a frame, because there are too many.
    TooManyListeners = 23, "too-many-listeners", "a multicast or broadcast packet reached only the first 512 endpoints of a node, or the first 64 nodes";
    /// The kernel could not send a copy of a frame.
    CopyFailed = 24, "copy-failed", "a listener missed a multicast or broadcast packet: its interface or node is down, or \
         net.core.netdev_max_backlog is too small";
    /// The VIP has no backend, and the packet must not be refused with a reset or an ICMP error.
    NoBackend = 40, "no-backend", "the service has no live task; only ICMP errors, resets and fragments are dropped, other packets are rejected";
    /// The backend of a flow is gone, and the packet must not be refused with a reset or an ICMP error.
    DeadBackend = 41, "dead-backend", "the task that handled this connection no longer exists";
    /// A later fragment for a VIP whose first fragment was not seen.
    UnknownFragment = 42, "unknown-fragment", "a fragment of a packet to or from a service arrived before the first fragment, or too long after it";
    /// An ICMP reply or error for a VIP that belongs to no known flow.
    UnknownFlow = 43, "unknown-flow", "a container sent a reply or an ICMP error to a service for a flow that is unknown or has ended";
    /// IPv6 extension headers before the transport header of a packet for a VIP.
    Untranslatable = 44, "untranslatable", "packets to services must not have IPv6 extension headers other than the fragment header";
    /// A new connection needs an entry, and its quota is used up.
    TableFull = 45, "table-full",
        "a new connection was refused because the table of connections is nearly full; `overlay status --all` shows who uses \
         it, and datapath.limits.flows sets its size";
    /// The network is internal or the container has Docker's gateway, and the destination is outside of the network.
    Internal = 50, "internal", "the network was created with --internal: it has no outside access and cannot be reached from the host; \
         or the container has Docker's gateway, and has sent to the agent's";
    /// The endpoint has no transit address of the packet's family.
    NoTransitAddress = 51, "no-transit-address", "the container has no transit address: it has no address of this family, or outside.transit_pools is \
         exhausted";
    /// A container sent to a transit address.
    TransitDestination = 52, "transit-destination", "a container sent a packet to a transit address; these are reserved for traffic between the host and its \
         containers";
    /// A container sent to the VXLAN port outside of its network.
    TunnelPort = 53, "tunnel-port", "a container sent a packet to the VXLAN port of an outside address; other nodes would mistake it for this \
         node's traffic";
    /// The TTL is used up, and no ICMP error may be sent about it.
    HopLimit = 54, "hop-limit", "the TTL or hop limit of an ICMP error or non-first fragment expired";
    /// No container has the transit address.
    UnusedTransitAddress = 55, "nobody-behind", "the host sent a packet to a transit address that is not assigned to any container";
    /// Too big for the container behind a transit address.
    TooBigInside = 56, "too-big-inside", "the packet exceeds the MTU of the container's network; run `overlay repair` to correct the gateway's MTU";
    /// IPv6 extension headers hide the transport header, so the checksum cannot be found.
    ExtensionHeaders = 57, "extension-headers", "the packet has IPv6 extension headers that outside access does not support";
    /// An ICMP error, a reset or an abort that was not sent, because there were too many.
    TooManyAnswers = 58, "too-many-answers", "an ICMP error or reset was suppressed by the rate limit; a port or a service without tasks is being flooded";
    /// A container forwards a GSO packet to the outside that the kernel still takes for a tunnel's.
    TunnelledAggregate = 59, "relayed-aggregate",
        "a container began to forward TCP from another node to the outside; before Linux 7.3 its first large packets \
         are dropped, and TCP sends them again";
    /// A frame in the ingress network that belongs to no published port and no client's flow.
    UnexpectedMeshFrame = 60, "mesh-stranger", "a peer sent a packet that matches neither a port published on this node nor a connection that entered \
         through it; its tables are stale";
    /// The chosen task is on another node, and there is no ingress network.
    NoIngress = 61, "no-ingress", "a published port has tasks on other nodes, but this node does not know the ingress network";
    /// A fragment of an SCTP packet whose port must be rewritten: its checksum covers all fragments.
    SctpFragment = 62, "sctp-in-parts", "fragmented SCTP packets cannot be translated to another port; use the same number for the published and the \
         target port";
    /// The published port is not open to this client.
    ClientNotAllowed = 63, "client-not-allowed", "the client's address is not allowed to use this published port; run `overlay service inspect` to see the \
         allowed clients (from=)";
    /// The host has no route to the client of a published port.
    NoWayBack = 64, "no-way-back", "the host has no route to the client of a published port; run `ip route get CLIENT from ADDRESS` to see why";
    /// The host has reset a connection of a container. Only 0.3.0 has counted that.
    StrayReset = 65, "stray-reset", "the host answered a container's connection while the agent's nftables rules were deleted; the connection goes on";
    /// The host has forwarded a packet for which no port is published.
    ClosedPort = 66, "closed-port", "a packet arrived for a published port that has just been closed, or an ICMP error about a connection that has ended";
    /// The DNS server's namespace has refused a query between two agents. Only 0.7.0 counts that.
    DnsRestart = 67, "dns-restart", "a DNS query arrived while the agent restarted; the resolver repeats it";
    /// A socket was refused: the service that it asked for has no backend.
    SocketRefused = 70, "socket-refused", "a process tried to reach a service that has no running task; run `overlay service ps` to list its tasks";
    /// A packet of an encrypted network arrived over the underlay unencrypted.
    Cleartext = 80, "cleartext", "an unencrypted VXLAN packet arrived for an encrypted network: it is forged, or encryption is broken on the \
         sending node; run `overlay doctor` there";
    /// The packet was encrypted by another node than the one that has the sender's address.
    ForeignSender = 81, "foreign-sender", "a peer sent a packet in an encrypted network from an address that belongs to another node; its tables or \
         this node's are stale, or the packet is forged";
    /// A packet of an encrypted network was about to leave unencrypted.
    Unencrypted = 82, "unencrypted", "a packet in an encrypted network was about to be sent unencrypted because the kernel's xfrm policies are \
         missing; run `overlay repair` to restore them";
    /// Data has arrived in a lane whose handshake is not complete, or with flags that a lane never has.
    DirectRefused = 83, "direct-refused", "data arrived in a lane that is not open; a device between the nodes has changed the packet, or it is forged";
    /// No rule allows the packet.
    Forbidden = 90, "forbidden", "allow-from or allow-to does not allow the connection; run `overlay flows` to list these, and `overlay explain` \
         for the reason";
    /// The rules cannot be applied yet.
    RulesPending = 91, "rules-pending", "a container has just started, and this node does not know its name or its rules yet, or the agent is down; TCP tries again after a second";
}

/// Entries of the per-CPU counter array, with spare capacity for more reasons.
pub const REASON_CAPACITY: u32 = 128;

impl Reason {
    /// The reason with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|reason| *reason as u32 == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_ascending_and_fit_the_array() {
        assert!(
            Reason::ALL
                .windows(2)
                .all(|two| (two[0] as u32) < two[1] as u32)
        );
        assert!(
            Reason::ALL
                .iter()
                .all(|reason| (*reason as u32) < REASON_CAPACITY)
        );
    }

    #[test]
    fn every_number_leads_back_to_its_reason() {
        for reason in Reason::ALL {
            assert_eq!(Reason::from_number(*reason as u32), Some(*reason));
        }
        assert_eq!(Reason::from_number(0), None);
    }
}
