//! `PORT`, `PORT_RANGE`, `CLIENT`, `VIP`, `BACKEND` and `LOCAL_TASK`: published ports with their clients, virtual addresses,
//! and the tasks behind them.

use std::net::Ipv6Addr;

use aya::maps::lpm_trie::Key;
use overlay_common::{
    endpoint::EndpointKey,
    service::{
        self, Backend, PORT_BY_CLIENT, PORT_DIRECT_RETURN, PORT_ENCRYPTED, PORT_HOST,
        PORT_OF_DOCKER, PORT_REMOTE_TASKS, PORT_RESTRICTED, Port, PortRange, PortRangeKey, TaskKey,
        VIP_BY_CLIENT, Vip,
    },
};
use overlay_model::{
    BackendEntry, BackendId, ClientKey, OverlayAddress, PeerId, PortEntry, PortKey, PortPrefix,
    Protocol, RangeEntry, RingSpan, VipEntry, Vni,
};

use super::{
    Codec, flag,
    route::{from_mapped, mapped_length},
};

impl Codec for PortKey {
    type Encoded = service::PortKey;

    fn encode(self) -> service::PortKey {
        service::PortKey {
            address: self.address.into(),
            port: self.port.to_be_bytes(),
            protocol: self.protocol.number(),
            _reserved: 0,
            following: self.following.to_be_bytes(),
            _unused: [0; 2],
        }
    }

    fn decode(key: service::PortKey) -> Option<Self> {
        let decoded = Self {
            address: key.address.into(),
            protocol: protocol(key.protocol)?,
            port: u16::from_be_bytes(key.port),
            following: u16::from_be_bytes(key.following),
        };
        (decoded.encode() == key && decoded.port != 0).then_some(decoded)
    }
}

impl Codec for PortEntry {
    type Encoded = Port;

    fn encode(self) -> Port {
        Port {
            everywhere: self.everywhere.encode(),
            here: self.here.encode(),
            service: self.service,
            vni: self.vni.into(),
            target: self.target.to_be_bytes(),
            flags: flag(self.is_direct_return, PORT_DIRECT_RETURN)
                | flag(self.is_host, PORT_HOST)
                | flag(self.is_encrypted, PORT_ENCRYPTED)
                | flag(self.is_restricted, PORT_RESTRICTED)
                | flag(self.is_by_client, PORT_BY_CLIENT)
                | flag(self.is_dockers, PORT_OF_DOCKER)
                | flag(self.has_remote_tasks, PORT_REMOTE_TASKS),
            first: self.first.to_be_bytes(),
            following: self.following.to_be_bytes(),
        }
    }

    fn decode(value: Port) -> Option<Self> {
        Some(Self {
            everywhere: RingSpan::decode(value.everywhere)?,
            here: RingSpan::decode(value.here)?,
            service: value.service,
            vni: Vni::decode(value.vni)?,
            first: u16::from_be_bytes(value.first),
            following: u16::from_be_bytes(value.following),
            target: u16::from_be_bytes(value.target),
            is_direct_return: value.flags & PORT_DIRECT_RETURN != 0,
            is_host: value.flags & PORT_HOST != 0,
            is_encrypted: value.flags & PORT_ENCRYPTED != 0,
            is_restricted: value.flags & PORT_RESTRICTED != 0,
            is_by_client: value.flags & PORT_BY_CLIENT != 0,
            is_dockers: value.flags & PORT_OF_DOCKER != 0,
            has_remote_tasks: value.flags & PORT_REMOTE_TASKS != 0,
        })
    }
}

/// A prefix over the address, the protocol and the port.
impl Codec for PortPrefix {
    type Encoded = Key<PortRangeKey>;

    fn encode(self) -> Key<PortRangeKey> {
        let port = PortKey {
            address: self.address,
            protocol: self.protocol,
            port: self.port,
            following: 0,
        };
        let bits = PortRangeKey::FIXED_BITS + u32::from(self.length);
        Key::new(bits, PortRangeKey::new(&port.encode()))
    }

    fn decode(key: Key<PortRangeKey>) -> Option<Self> {
        let data = key.data();
        let length = key.prefix_len().checked_sub(PortRangeKey::FIXED_BITS)?;
        let prefix = Self {
            address: Ipv6Addr::from(data.address).to_canonical(),
            protocol: protocol(data.protocol[0])?,
            port: u16::from_be_bytes(data.port),
            length: u8::try_from(length).ok().filter(|length| *length <= 16)?,
        };
        (prefix.encode().data() == data).then_some(prefix)
    }
}

impl Codec for RangeEntry {
    type Encoded = PortRange;

    fn encode(self) -> PortRange {
        PortRange {
            first: self.first.to_be_bytes(),
            following: self.following.to_be_bytes(),
        }
    }

    fn decode(value: PortRange) -> Option<Self> {
        Some(Self {
            first: u16::from_be_bytes(value.first),
            following: u16::from_be_bytes(value.following),
        })
    }
}

/// A prefix over the published port and the clients' address, IPv4 mapped into IPv6.
impl Codec for ClientKey {
    type Encoded = Key<service::ClientKey>;

    fn encode(self) -> Key<service::ClientKey> {
        let bits = service::ClientKey::FIXED_BITS + mapped_length(self.clients);
        let client = self.clients.network().into();
        Key::new(bits, service::ClientKey::new(&self.port.encode(), client))
    }

    fn decode(key: Key<service::ClientKey>) -> Option<Self> {
        let data = key.data();
        let length = key
            .prefix_len()
            .checked_sub(service::ClientKey::FIXED_BITS)?;
        let decoded = Self {
            port: PortKey {
                address: Ipv6Addr::from(data.address).to_canonical(),
                protocol: protocol(data.protocol[0])?,
                port: u16::from_be_bytes(data.port),
                following: u16::from_be_bytes(data.following),
            },
            clients: from_mapped(data.client, length)?,
        };
        (decoded.encode().data() == data).then_some(decoded)
    }
}

fn protocol(number: u8) -> Option<Protocol> {
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let mut protocols = protocols.into_iter();
    protocols.find(|protocol| protocol.number() == number)
}

impl Codec for VipEntry {
    type Encoded = Vip;

    fn encode(self) -> Vip {
        Vip {
            ring: self.ring.encode(),
            service: self.service,
            flags: flag(self.is_by_client, VIP_BY_CLIENT),
        }
    }

    fn decode(value: Vip) -> Option<Self> {
        Some(Self {
            ring: RingSpan::decode(value.ring)?,
            service: value.service,
            is_by_client: value.flags & VIP_BY_CLIENT != 0,
        })
    }
}

impl Codec for overlay_model::TaskKey {
    type Encoded = TaskKey;

    fn encode(self) -> TaskKey {
        TaskKey {
            address: self.place.address.into(),
            vni: self.place.vni.into(),
            service: self.service,
        }
    }

    fn decode(key: TaskKey) -> Option<Self> {
        Some(Self {
            place: OverlayAddress::decode(EndpointKey::new(key.vni, key.address))?,
            service: key.service,
        })
    }
}

impl Codec for BackendEntry {
    type Encoded = Backend;

    fn encode(self) -> Backend {
        Backend {
            address: self.place.address.into(),
            vni: self.place.vni.into(),
            peer: self.peer.map_or(0, |peer| peer.0),
            service: self.service,
            next: self.next.map_or(0, |next| next.0),
        }
    }

    fn decode(value: Backend) -> Option<Self> {
        Some(Self {
            place: OverlayAddress::decode(EndpointKey::new(value.vni, value.address))?,
            peer: (value.peer != 0).then_some(PeerId(value.peer)),
            service: value.service,
            next: (value.next != 0).then_some(BackendId(value.next)),
        })
    }
}
