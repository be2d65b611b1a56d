//! `NAMESPACE`: which networks the sockets of a network namespace may ask for services.

use overlay_common::socket::{NAMESPACE_DOCKER, NAMESPACE_HOST, NAMESPACE_NETWORKS, Namespace};
use overlay_model::{NamespaceEntry, Vni};

use super::{Codec, flag};

impl Codec for NamespaceEntry {
    type Encoded = Namespace;

    fn encode(self) -> Namespace {
        let mut value = Namespace {
            vnis: [0; NAMESPACE_NETWORKS],
            count: 0,
            flags: flag(self.is_host, NAMESPACE_HOST) | flag(self.is_dockers, NAMESPACE_DOCKER),
        };
        for (slot, vni) in value.vnis.iter_mut().zip(self.networks()) {
            *slot = vni.into();
            value.count += 1;
        }
        value
    }

    fn decode(value: Namespace) -> Option<Self> {
        let vnis = value.vnis.get(..value.count as usize)?;
        let networks: Option<Vec<Vni>> = vnis.iter().copied().map(Vni::decode).collect();
        let mut entry = Self::new(networks?);
        entry.is_host = value.flags & NAMESPACE_HOST != 0;
        entry.is_dockers = value.flags & NAMESPACE_DOCKER != 0;
        (entry.encode() == value).then_some(entry)
    }
}
