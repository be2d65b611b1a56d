//! Conntrack, the table of connections: what was decided about the first packet holds for all others.
//!
//! A connection has an entry for each direction if its packets are translated, and one for both otherwise. The entry
//! whose key is what an endpoint sends also has what that endpoint's rules have said.

pub mod progress;
pub mod quota;

use crate::{address::Address, shared::shared};

shared! {
    /// Key: one direction of a flow, with the addresses and ports before the rewrite.
    pub struct FlowKey [40] {
        pub source: Address,
        pub destination: Address,
        /// VXLAN network identifier in the lower 24 bits ([`SCOPE_HOST`]: seen on the underlay), IP protocol in
        /// the upper 8.
        pub scope: u32,
        /// Source port in network byte order; of an ICMP echo its identifier.
        pub source_port: [u8; 2],
        /// Destination port in network byte order; of an ICMP echo its identifier.
        pub destination_port: [u8; 2],
    }

    /// Value: how packets of this direction are rewritten.
    pub struct Flow [64] {
        /// The server's address after NAT: in a [`FLOW_FORWARD`] entry the new destination (DNAT to the task), in a
        /// [`FLOW_REVERSE`] entry the new source (the address that the client has connected to).
        pub server_address: Address,
        /// The client's address after NAT; `::` without SNAT. A client needs SNAT if it is the task itself, or if it is outside
        /// and has an address of the task's network.
        pub client_address: Address,
        /// Key into `BACKEND`. 0 if only the client's port changes, or if the entry node and the task's node have chosen
        /// different tasks, as with [`FLOW_REASSIGNED`].
        pub backend: u32,
        pub service: u32,
        /// The network of the rewritten packet; 0: outside.
        pub vni: u32,
        /// Where the entry's packets go. Read it with [`peer`](Self::peer) or [`ifindex`](Self::ifindex), by the entry's kind.
        pub location: u32,
        /// Seconds of `CLOCK_MONOTONIC` when the last packet passed, or the first while the connection is opening.
        pub last_seen: u32,
        /// The server's port after NAT, in network byte order.
        pub server_port: [u8; 2],
        /// One of the `FLOW_` kinds.
        pub kind: u8,
        /// The [`progress`] of this direction in the lower four bits, and that of the other in the upper four unless it
        /// has an entry.
        pub state: u8,
        /// `FLOW_` flags.
        pub flags: u8,
        /// The client's port after NAT, in network byte order; 0 if it stays.
        pub client_port: [u8; 2],
        /// `SESSION_` flags of the endpoint that sends this direction; 0 if it has no rules.
        pub session: u8,
        /// The sum of its [epochs](crate::policy::epoch_slot) when rules last allowed it, and `ALLOWED_` flags.
        pub allowed: u32,
    }

    /// Key: one fragmented IP packet.
    pub struct FragmentKey [40] {
        pub source: Address,
        pub destination: Address,
        /// As in [`FlowKey::scope`].
        pub scope: u32,
        /// The packet's identification, in network byte order (IPv4's two bytes first).
        pub identification: [u8; 4],
    }

    /// Value: the ports that only its first fragment carries.
    pub struct Fragment [8] {
        /// Source port in network byte order.
        pub source_port: [u8; 2],
        /// Destination port in network byte order.
        pub destination_port: [u8; 2],
        /// `FRAGMENT_` flags, host byte order.
        pub flags: u32,
    }
}

/// [`Fragment::flags`]: another fragment came first, so the kernel reassembles the packet. The ports are zero.
pub const FRAGMENT_TO_KERNEL: u32 = 1;

/// [`Fragment::flags`]: another fragment came first, and got the ports of [`LATEST_FLOW`].
pub const FRAGMENT_GUESSED: u32 = 2;

/// [`FragmentKey::identification`] of the entry with the ports of the latest flow between two addresses.
pub const LATEST_FLOW: [u8; 4] = [0xff; 4];

/// The SNAT address for an outside client whose own address is in a subnet of the task's network. The task would look for
/// such a client in its own network.
pub const SNAT_IPV4: Address = Address::from_v4([169, 254, 53, 55]);
/// The same for IPv6: `fd6f:7665:726c:53::55`.
pub const SNAT_IPV6: Address = Address::from_v6([
    0xfd, 0x6f, 0x76, 0x65, 0x72, 0x6c, 0, 0x53, 0, 0, 0, 0, 0, 0, 0, 0x55,
]);

/// The IPv4 address of every container for the forward rules of a host whose transit addresses are not Docker's.
pub const FIREWALL_ALIAS: Address = Address::from_v4([172, 30, 255, 254]);

/// The front address of a host that keeps the addresses of 0.4.0. The host forwards the clients of the routing mesh to it.
pub const FRONT_IPV4: Address = Address::from_v4([250, 111, 0, 0]);
/// That of every host for IPv6: `fd6f:7665:726c::`.
pub const FRONT_IPV6: Address = Address::from_v6([
    0xfd, 0x6f, 0x76, 0x65, 0x72, 0x6c, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
]);

/// The network part of [`FlowKey::scope`] for packets outside all networks.
pub const SCOPE_HOST: u32 = 0;

/// [`Flow::kind`]: from the client to a backend.
pub const FLOW_FORWARD: u8 = 1;
/// [`Flow::kind`]: from the backend to the client.
pub const FLOW_REVERSE: u8 = 2;

/// [`Flow::kind`]: both directions between an endpoint, which is the key's source, and its peer. Nothing is rewritten.
pub const FLOW_NO_NAT: u8 = 3;

/// In place of the protocol in [`FlowKey::scope`]: the key is that of one interface, because others may see the same packet.
/// That is so for groups, and for what a router forwards.
pub const PER_INTERFACE: u8 = 255;

/// [`Flow::flags`]: nodes encrypt the connection's packets when they send them to each other.
pub const FLOW_ENCRYPTED: u8 = 1;

/// [`Flow::flags`]: replies come back through the entry node, even if the service has direct server return.
pub const FLOW_THROUGH_ENTRY_NODE: u8 = 2;

/// [`Flow::flags`]: both directions of a client's connection pass this host's netfilter.
pub const FLOW_THROUGH_HOST: u8 = 4;

/// [`Flow::flags`]: the entry node has named a task that is gone, and this node has given the TCP connection to another one.
/// Its replies pass the entry node, which must learn of that. It only believes a SYN-ACK.
pub const FLOW_REASSIGNED: u8 = 0x10 | FLOW_THROUGH_ENTRY_NODE;

impl Flow {
    /// Key into `PEER` for a published port's entry: the task's node in a [`FLOW_FORWARD`] entry, the entry node in a
    /// [`FLOW_REVERSE`] entry. 0 for this node, and for the entries of virtual IPs.
    #[inline(always)]
    pub const fn peer(&self) -> u32 {
        self.location
    }

    #[inline(always)]
    pub const fn set_peer(&mut self, peer: u32) {
        self.location = peer;
    }

    /// The host end of the endpoint that a [`FLOW_NO_NAT`] entry belongs to.
    #[inline(always)]
    pub const fn ifindex(&self) -> u32 {
        self.location
    }

    #[inline(always)]
    pub const fn set_ifindex(&mut self, ifindex: u32) {
        self.location = ifindex;
    }

    #[inline(always)]
    pub const fn is_encrypted(&self) -> bool {
        self.flags & FLOW_ENCRYPTED != 0
    }

    /// Whether the other direction has an entry of its own.
    #[inline(always)]
    pub const fn is_paired(&self) -> bool {
        self.kind == FLOW_REVERSE || self.kind == FLOW_FORWARD && self.peer() == 0
    }

    /// Whether the connection has no SNAT, so that all such connections to one backend are rewritten alike.
    #[inline(always)]
    pub const fn is_dnat_only(&self) -> bool {
        self.backend != 0
            && u16::from_ne_bytes(self.client_port) == 0
            && self.client_address.is_unspecified()
    }

    #[inline(always)]
    pub const fn is_through_host(&self) -> bool {
        self.flags & FLOW_THROUGH_HOST != 0
    }

    /// Whether the connection's client uses a published port.
    #[inline(always)]
    pub const fn is_published(&self, key: &FlowKey) -> bool {
        self.kind != FLOW_NO_NAT && self.vni != key.vni()
    }

    /// The key of the other direction. Each direction leads to the other, so that both are stored and removed
    /// together.
    #[inline(always)]
    pub fn reverse_key(&self, key: &FlowKey) -> FlowKey {
        let scope = FlowKey::scope(self.vni, (key.scope >> 24) as u8);
        if self.kind == FLOW_FORWARD {
            FlowKey {
                source: self.server_address,
                destination: self.client_address_or(key.source),
                scope,
                source_port: self.server_port,
                destination_port: self.client_port_or(key.source_port),
            }
        } else {
            FlowKey {
                source: self.client_address_or(key.destination),
                destination: self.server_address,
                scope,
                source_port: self.client_port_or(key.destination_port),
                destination_port: self.server_port,
            }
        }
    }

    #[inline(always)]
    fn client_address_or(&self, address: Address) -> Address {
        if self.client_address.is_unspecified() {
            address
        } else {
            self.client_address
        }
    }

    #[inline(always)]
    fn client_port_or(&self, port: [u8; 2]) -> [u8; 2] {
        if self.client_port == [0; 2] {
            port
        } else {
            self.client_port
        }
    }
}

impl FlowKey {
    #[inline(always)]
    pub const fn vni(&self) -> u32 {
        self.scope & 0x00ff_ffff
    }

    #[inline(always)]
    pub const fn protocol(&self) -> u8 {
        (if self.is_per_interface() {
            self.scope
        } else {
            self.scope >> 24
        }) as u8
    }

    #[inline(always)]
    pub const fn is_per_interface(&self) -> bool {
        self.scope >> 24 == PER_INTERFACE as u32
    }

    /// The scope of a host end and an IP protocol. The entry has the whole index.
    #[inline(always)]
    pub const fn interface_scope(ifindex: u32, protocol: u8) -> u32 {
        (PER_INTERFACE as u32) << 24 | (ifindex & 0xffff) << 8 | protocol as u32
    }

    /// The key of the other direction, without NAT.
    #[inline(always)]
    #[must_use]
    pub const fn opposite(&self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            scope: self.scope,
            source_port: self.destination_port,
            destination_port: self.source_port,
        }
    }

    /// The scope of a network (0: outside) and an IP protocol. The reserved protocol 255 counts as 254, because 255 means
    /// [`PER_INTERFACE`].
    #[inline(always)]
    pub const fn scope(vni: u32, protocol: u8) -> u32 {
        let protocol = protocol as u32;
        vni | (protocol - ((protocol + 1) >> 8)) << 24
    }
}

impl FragmentKey {
    /// The key of a fragmented packet of this flow.
    #[inline(always)]
    pub const fn of(flow: &FlowKey, identification: [u8; 4]) -> Self {
        Self {
            source: flow.source,
            destination: flow.destination,
            scope: flow.scope,
            identification,
        }
    }
}

impl Fragment {
    /// The ports of a flow.
    #[inline(always)]
    pub const fn of(flow: &FlowKey) -> Self {
        Self {
            source_port: flow.source_port,
            destination_port: flow.destination_port,
            flags: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;

    const CLIENT: Address = Address::from_v4([10, 0, 0, 2]);
    const VIP: Address = Address::from_v4([10, 0, 0, 9]);
    const TASK: Address = Address::from_v4([10, 0, 0, 3]);

    fn key(source: Address, destination: Address, ports: [u16; 2]) -> FlowKey {
        FlowKey {
            source,
            destination,
            scope: FlowKey::scope(7, 6),
            source_port: ports[0].to_be_bytes(),
            destination_port: ports[1].to_be_bytes(),
        }
    }

    fn flow(kind: u8, address: Address, client: Address, port: u16) -> Flow {
        Flow {
            kind,
            server_address: address,
            client_address: client,
            vni: 7,
            server_port: port.to_be_bytes(),
            ..Flow::new_zeroed()
        }
    }

    #[test]
    fn no_protocol_of_a_packet_makes_a_key_per_interface() {
        for protocol in 0..=u8::MAX {
            let mut key: FlowKey = zerocopy::FromZeros::new_zeroed();
            key.scope = FlowKey::scope(7, protocol);
            assert_eq!((key.vni(), key.protocol()), (7, protocol.min(254)));
            assert!(!key.is_per_interface());
        }
    }

    #[test]
    fn both_directions_lead_to_each_other() {
        let none = Address::UNSPECIFIED;
        let there = key(CLIENT, VIP, [40000, 80]);
        let back = key(TASK, CLIENT, [80, 40000]);

        assert_eq!(flow(FLOW_FORWARD, TASK, none, 80).reverse_key(&there), back);
        assert_eq!(flow(FLOW_REVERSE, VIP, none, 80).reverse_key(&back), there);
    }

    #[test]
    fn a_task_that_calls_itself_sees_the_vip_in_both_directions() {
        let there = key(TASK, VIP, [40000, 80]);
        let back = key(TASK, VIP, [80, 40000]);

        assert_eq!(flow(FLOW_FORWARD, TASK, VIP, 80).reverse_key(&there), back);
        assert_eq!(flow(FLOW_REVERSE, VIP, TASK, 80).reverse_key(&back), there);
    }

    #[test]
    fn a_client_under_another_port_is_found_back() {
        let there = key(CLIENT, VIP, [40000, 8080]);
        let back = key(TASK, CLIENT, [80, 50000]);
        let mut forward = flow(FLOW_FORWARD, TASK, Address::UNSPECIFIED, 80);
        forward.client_port = 50000_u16.to_be_bytes();
        let mut reverse = flow(FLOW_REVERSE, VIP, Address::UNSPECIFIED, 8080);
        reverse.client_port = 40000_u16.to_be_bytes();

        assert_eq!(forward.reverse_key(&there), back);
        assert_eq!(reverse.reverse_key(&back), there);
    }

    #[test]
    fn a_translated_port_and_another_network_are_found_back() {
        let mut there = key(CLIENT, VIP, [40000, 8080]);
        there.scope = FlowKey::scope(SCOPE_HOST, 6);
        let back = key(TASK, CLIENT, [80, 40000]);
        let mut answer = flow(FLOW_REVERSE, VIP, Address::UNSPECIFIED, 8080);
        answer.vni = SCOPE_HOST;

        assert_eq!(
            flow(FLOW_FORWARD, TASK, Address::UNSPECIFIED, 80).reverse_key(&there),
            back
        );
        assert_eq!(answer.reverse_key(&back), there);
    }
}
