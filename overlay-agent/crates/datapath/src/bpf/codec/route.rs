//! `ROUTE` and `BLOCK`: which peer has a remote address or block.

use std::net::{IpAddr, Ipv6Addr};

use aya::maps::lpm_trie::Key;
use ipnet::IpNet;
use overlay_common::route::{BlockKey, Route};
use overlay_model::{PeerId, RouteEntry, Vni};

use super::{Codec, network_or_probes};

/// Bits before the IPv4 address in a mapped one.
const MAPPED_BITS: u32 = 96;

/// Stands for a VNI that no network has.
const OUTSIDE: u32 = 0;

impl Codec for RouteEntry {
    type Encoded = Route;

    fn encode(self) -> Route {
        Route {
            peer: self.peer.0,
            mac: self.mac.encode(),
            _reserved: [0; 2],
        }
    }

    fn decode(value: Route) -> Option<Self> {
        Some(Self {
            peer: PeerId(value.peer),
            mac: Codec::decode(value.mac)?,
        })
    }
}

/// A prefix over the VNI and the address, IPv4 mapped into IPv6.
impl Codec for (Vni, IpNet) {
    type Encoded = Key<BlockKey>;

    fn encode(self) -> Key<BlockKey> {
        let (vni, block) = self;
        key(vni.into(), block)
    }

    fn decode(key: Key<BlockKey>) -> Option<Self> {
        let (vni, block) = read(&key)?;
        Some((network_or_probes(vni)?, block))
    }
}

/// The same outside of all networks.
impl Codec for IpNet {
    type Encoded = Key<BlockKey>;

    fn encode(self) -> Key<BlockKey> {
        key(OUTSIDE, self)
    }

    fn decode(key: Key<BlockKey>) -> Option<Self> {
        let (vni, block) = read(&key)?;
        (vni == OUTSIDE).then_some(block)
    }
}

fn key(vni: u32, block: IpNet) -> Key<BlockKey> {
    let prefix = BlockKey::VNI_BITS + mapped_length(block);
    Key::new(prefix, BlockKey::new(vni, block.network().into()))
}

fn read(key: &Key<BlockKey>) -> Option<(u32, IpNet)> {
    let BlockKey { vni, address } = key.data();
    let prefix = key.prefix_len().checked_sub(BlockKey::VNI_BITS)?;
    Some((u32::from_be_bytes(vni), from_mapped(address, prefix)?))
}

/// The length of a block's prefix, with IPv4 mapped into IPv6.
pub(super) fn mapped_length(block: IpNet) -> u32 {
    let family_bits = match block {
        IpNet::V4(_) => MAPPED_BITS,
        IpNet::V6(_) => 0,
    };
    family_bits + u32::from(block.prefix_len())
}

/// The block with this first address and prefix.
pub(super) fn from_mapped(address: [u8; 16], length: u32) -> Option<IpNet> {
    let (address, length) = in_family(Ipv6Addr::from(address), length);
    let block = IpNet::new(address, u8::try_from(length).ok()?).ok()?;
    (block.network() == address).then_some(block)
}

fn in_family(address: Ipv6Addr, prefix: u32) -> (IpAddr, u32) {
    match (address.to_ipv4_mapped(), prefix.checked_sub(MAPPED_BITS)) {
        (Some(address), Some(prefix)) => (IpAddr::V4(address), prefix),
        (Some(_) | None, Some(_) | None) => (IpAddr::V6(address), prefix),
    }
}
