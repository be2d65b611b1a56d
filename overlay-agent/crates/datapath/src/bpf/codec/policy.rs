//! `POLICY`, `BRIDGE_PORT`, `IDENTITY`, `RULE` and `RULE_PORTS`.

use std::net::Ipv6Addr;

use aya::maps::lpm_trie::Key;
use ipnet::{IpNet, Ipv6Net};
use overlay_common::{
    address::Address,
    policy::{
        self, BridgePort, Identity, KIND_IPV4, KIND_IPV6, KIND_NAME, POLICY_AUDIT, POLICY_PENDING,
        Policy,
    },
};
use overlay_model::{BridgePortEntry, IdentityEntry, PolicyEntry, PortsKey, RuleKey, Target, Vni};

use super::{
    Codec, flag,
    route::{from_mapped, mapped_length},
};

/// Bits of a rule's key before its peer.
const BEFORE_PEER: u32 = 96;
/// Bits of a key of ports before the port.
const BEFORE_PORT: u32 = 80;

impl Codec for PolicyEntry {
    type Encoded = Policy;

    fn encode(self) -> Policy {
        Policy {
            from: self.from,
            to: self.to,
            name: self.name,
            vni: self.vni.into(),
            flags: flag(self.is_audited, POLICY_AUDIT) | flag(self.is_pending, POLICY_PENDING),
        }
    }

    fn decode(value: Policy) -> Option<Self> {
        Some(Self {
            from: value.from,
            to: value.to,
            name: value.name,
            vni: Vni::decode(value.vni)?,
            is_audited: value.flags & POLICY_AUDIT != 0,
            is_pending: value.flags & POLICY_PENDING != 0,
        })
    }
}

impl Codec for BridgePortEntry {
    type Encoded = BridgePort;

    fn encode(self) -> BridgePort {
        BridgePort {
            published: self.published,
            endpoint: self.endpoint,
            mac_end: self.mac_end,
        }
    }

    fn decode(value: BridgePort) -> Option<Self> {
        Some(Self {
            endpoint: value.endpoint,
            published: value.published,
            mac_end: value.mac_end,
        })
    }
}

impl Codec for IdentityEntry {
    type Encoded = Identity;

    fn encode(self) -> Identity {
        Identity {
            name: self.name,
            container: self.container,
            stack: self.stack,
        }
    }

    fn decode(value: Identity) -> Option<Self> {
        Some(Self {
            name: value.name,
            container: value.container,
            stack: value.stack,
        })
    }
}

impl Codec for RuleKey {
    type Encoded = Key<policy::RuleKey>;

    fn encode(self) -> Self::Encoded {
        let (kind, peer, length) = match self.target {
            Target::Name(name) => (KIND_NAME, Address { words: [name, 0] }, u128::BITS),
            Target::Addresses(range) => {
                let kind = if range.addr().is_ipv4() {
                    KIND_IPV4
                } else {
                    KIND_IPV6
                };
                (kind, range.network().into(), mapped_length(range))
            }
        };
        let (list, peer) = (self.list.to_ne_bytes(), peer.bytes());
        Key::new(BEFORE_PEER + length, policy::RuleKey { list, kind, peer })
    }

    fn decode(key: Self::Encoded) -> Option<Self> {
        let policy::RuleKey { list, kind, peer } = key.data();
        let length = key.prefix_len().checked_sub(BEFORE_PEER)?;
        let target = match kind {
            KIND_NAME => Target::Name(Address::from_v6(peer).words[0]),
            KIND_IPV4 => Target::Addresses(from_mapped(peer, length)?),
            _ => {
                let range = Ipv6Net::new(Ipv6Addr::from(peer), length.try_into().ok()?);
                Target::Addresses(IpNet::V6(range.ok()?))
            }
        };
        let list = u64::from_ne_bytes(list);
        only_if_same(Self { list, target }, &key)
    }
}

impl Codec for PortsKey {
    type Encoded = Key<policy::PortsKey>;

    fn encode(self) -> Self::Encoded {
        let key = policy::PortsKey {
            set: self.set.to_ne_bytes(),
            _reserved: 0,
            protocol: self.protocol,
            port: self.port.to_be_bytes(),
        };
        Key::new(BEFORE_PORT + u32::from(self.length), key)
    }

    fn decode(key: Self::Encoded) -> Option<Self> {
        let data = key.data();
        let decoded = Self {
            set: u64::from_ne_bytes(data.set),
            protocol: data.protocol,
            port: u16::from_be_bytes(data.port),
            length: key.prefix_len().checked_sub(BEFORE_PORT)?.try_into().ok()?,
        };
        only_if_same(decoded, &key)
    }
}

fn only_if_same<K: aya::Pod + PartialEq, T: Codec<Encoded = Key<K>>>(
    decoded: T,
    key: &Key<K>,
) -> Option<T> {
    let again = decoded.encode();
    (again.prefix_len() == key.prefix_len() && again.data() == key.data()).then_some(decoded)
}
