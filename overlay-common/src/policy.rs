//! Policies: who may open connections to an endpoint, and to whom it may open them.
//!
//! Names, lists of rules and sets of ports are known by 64-bit hashes of their contents. 0 stands for none.

use crate::{address::Address, shared::shared};

shared! {
    /// Value of `POLICY`, keyed by the interface index of the host end.
    pub struct Policy [48] {
        /// The lists `allow-from` of the network and of the endpoint. One must allow a connection, unless both are 0.
        pub from: [u64; 2],
        /// The same of `allow-to`. Each that is not 0 must allow it.
        pub to: [u64; 2],
        /// The endpoint's [`Identity::name`], or 0 while that is unknown.
        pub name: u64,
        /// VXLAN network identifier, host byte order.
        pub vni: u32,
        /// `POLICY_` flags.
        pub flags: u32,
    }

    /// Value of `BRIDGE_PORT`, keyed by the interface index of a container's port of `docker_gwbridge`.
    pub struct BridgePort [16] {
        /// A list in `RULE` that allows the ports which Docker publishes for the container.
        pub published: u64,
        /// The host end of the container's endpoint whose policy and counters apply.
        pub endpoint: u32,
        /// The last four bytes of the container's Ethernet address on the bridge, or zeros if that is not known.
        pub mac_end: [u8; 4],
    }

    /// Value of `IDENTITY`, keyed by an address in a network: the names by which rules know it.
    pub struct Identity [24] {
        /// Its service, or else its container.
        pub name: u64,
        pub container: u64,
        pub stack: u64,
    }

    /// Key of the trie `RULE`. The value is a set in `RULE_PORTS`, or [`ALL_PORTS`].
    pub struct RuleKey [28] {
        pub list: [u8; 8],
        /// `KIND_`.
        pub kind: [u8; 4],
        /// An address, or a name and zeros.
        pub peer: [u8; 16],
    }

    /// Key of the trie `RULE_PORTS`.
    pub struct PortsKey [12] {
        pub set: [u8; 8],
        /// Zero.
        pub _reserved: u8,
        /// [`ICMP`] in both families.
        pub protocol: u8,
        /// Network byte order; 0 for ICMP.
        pub port: [u8; 2],
    }

    /// Key of `FLOW_LOG`.
    pub struct LogKey [48] {
        /// The endpoint's name, or 0 if `own` is unknown.
        pub own: u64,
        /// The peer's name, or 0.
        pub peer: u64,
        /// The peer's address if it has no name, else `::`.
        pub address: Address,
        pub vni: u32,
        /// The endpoint's host end if it has no name yet, else 0.
        pub ifindex: u32,
        /// The receiver's port, network byte order.
        pub port: [u8; 2],
        /// As in [`PortsKey`].
        pub protocol: u8,
        /// 1 if the peer has opened the connections, else 0.
        pub is_inbound: u8,
        /// A [`Judgement`] by number.
        pub judgement: u32,
    }

    /// Value of `FLOW_LOG`.
    pub struct LogEntry [32] {
        /// The peer's address at the first connection.
        pub address: Address,
        pub connections: u64,
        /// Second of the last one, `CLOCK_MONOTONIC`.
        pub seen: u64,
    }
}

/// [`Policy::flags`]: nothing is refused.
pub const POLICY_AUDIT: u32 = 1;
/// [`Policy::flags`]: its rules are not known yet.
pub const POLICY_PENDING: u32 = 2;

/// [`RuleKey::kind`].
pub const KIND_NAME: [u8; 4] = [0, 0, 0, 1];
/// [`RuleKey::kind`].
pub const KIND_IPV4: [u8; 4] = [0, 0, 0, 4];
/// [`RuleKey::kind`].
pub const KIND_IPV6: [u8; 4] = [0, 0, 0, 6];

/// The set with every protocol and port.
pub const ALL_PORTS: u64 = 0;

/// The protocol number of ICMP in rules.
pub const ICMP: u8 = 1;

/// [`Flow::session`](crate::flow::Flow::session): the peer has opened it.
pub const SESSION_INBOUND: u8 = 1;

/// No rule applies, as to DNS.
pub const SESSION_EXEMPT: u8 = 2;

/// It is not in `FLOW_LOG` yet.
pub const SESSION_UNLOGGED: u8 = 4;

/// The endpoint has opened or accepted it.
pub const SESSION_KNOWN: u8 = 8;

/// [`Flow::allowed`](crate::flow::Flow::allowed): by the rules of the sender.
pub const ALLOWED_BY_SENDER: u32 = 1;

/// The same for the receiver's rules.
pub const ALLOWED_BY_RECEIVER: u32 = 2;

/// What is added to an entry of `RULE_EPOCH`. The bits below stay free for the `ALLOWED_` flags.
pub const EPOCH_STEP: u32 = 4;

/// Entries of `RULE_EPOCH`. The first is part of every sum.
pub const EPOCHS: u32 = 16_384;

/// The entry of `RULE_EPOCH` that changes with the names and the rules of whoever has this address. A connection is checked
/// again when the sum for its addresses has changed, so a container that starts costs the others nothing.
#[inline(always)]
pub const fn epoch_slot(address: &Address) -> u32 {
    let hash =
        (address.words[0] ^ address.words[1].swap_bytes()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (hash >> (u64::BITS - EPOCHS.ilog2())) as u32 | 1
}

/// The name of this node's addresses. Hashes are larger than these names.
pub const HOST: u64 = 1;
/// The name of public addresses outside of the network.
pub const INTERNET: u64 = 2;
/// The name of private addresses outside of the network.
pub const PRIVATE: u64 = 3;

/// What the rules say about a connection. The numbers are an ABI.
#[repr(u32)]
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Judgement {
    Allowed = 0,
    /// The peer's names or the endpoint's rules are not known yet.
    Unknown = 1,
    /// Forbidden, but it passes.
    Audited = 2,
    Refused = 3,
}

/// [`INTERNET`], [`PRIVATE`], or 0 for link-local, multicast and reserved addresses.
#[inline(always)]
pub const fn class_of(address: &Address) -> u64 {
    if !address.is_v4() {
        return match address.words[0].to_ne_bytes()[0] {
            0x20..=0x3f => INTERNET,
            0xfc | 0xfd => PRIVATE,
            _ => 0,
        };
    }
    match address.last_four() {
        [10, ..] | [100, 64..=127, ..] | [172, 16..=31, ..] | [192, 168, ..] => PRIVATE,
        [0 | 127 | 224..=255, ..] | [169, 254, ..] => 0,
        _ => INTERNET,
    }
}

#[cfg(test)]
mod tests {
    use core::net::IpAddr;

    use super::*;

    #[test]
    fn addresses_are_public_private_or_neither() {
        let table = [
            (INTERNET, "1.1.1.1 100.128.0.1 172.32.0.1 2001:db8::1"),
            (
                PRIVATE,
                "10.0.0.1 100.64.0.1 172.31.0.1 192.168.1.1 fd00::1",
            ),
            (0, "169.254.7.7 224.0.0.251 255.255.255.255 fe80::1 ff02::1"),
        ];
        for (class, addresses) in table {
            for text in addresses.split(' ') {
                let address: IpAddr = text.parse().unwrap();
                assert_eq!(class_of(&address.into()), class, "{text}");
            }
        }
    }
}
