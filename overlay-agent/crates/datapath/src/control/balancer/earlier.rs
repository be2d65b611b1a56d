//! What an earlier agent left in the tables: a restart must neither move rings nor end flows to tasks that the other
//! nodes have not announced yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{BackendId, FIRST_LOCAL_NUMBER, OverlayAddress, PeerId, PortKey, RingSpan};

use super::installed::{Backend, Installed, Ring, RingKey, Scope};
use crate::control::{
    Tables,
    rings::{self, Regions},
};

#[derive(Debug, Default)]
pub(super) struct Earlier {
    last_backend: u32,
    services: BTreeMap<u32, Installed>,
}

impl Earlier {
    pub(super) fn read(tables: &Tables) -> Self {
        let nodes: BTreeMap<PeerId, IpAddr> = tables
            .peers
            .iter()
            .map(|(id, peer)| (*id, peer.remote))
            .collect();
        let mut earlier = Self::default();
        let mut open: BTreeSet<u32> = BTreeSet::new();
        for (place, vip) in tables.vips.iter() {
            let ring_key = RingKey::of(*place, Scope::Everywhere);
            earlier.remember(vip.service, ring_key, vip.ring);
            open.extend(numbers_in(tables, vip.ring));
            let installed = earlier.services.entry(vip.service).or_default();
            installed.vips.insert(*place);
        }
        for (key, port) in tables.ports.iter().filter(|(_, port)| !port.is_local()) {
            for (scope, span) in [
                (Scope::Everywhere, port.everywhere),
                (Scope::Here, port.here),
            ] {
                let address = key.address;
                let place = OverlayAddress {
                    vni: port.vni,
                    address,
                };
                earlier.remember(port.service, RingKey::of(place, scope), span);
                open.extend(numbers_in(tables, span));
            }
            earlier.publish(port.service, *key);
        }
        for key in tables.clients.keys() {
            if let Some(port) = tables.ports.get(&key.port).filter(|port| !port.is_local()) {
                let installed = earlier.services.entry(port.service).or_default();
                installed.clients.insert(*key);
            }
        }
        for (id, backend) in tables.backends.iter() {
            if id.0 >= FIRST_LOCAL_NUMBER {
                continue;
            }
            earlier.last_backend = earlier.last_backend.max(id.0);
            let node = match backend.peer {
                None => None,
                Some(peer) => match nodes.get(&peer) {
                    Some(node) => Some(*node),
                    None => continue,
                },
            };
            let installed = earlier.services.entry(backend.service).or_default();
            installed.backends.insert(
                backend.place,
                Backend {
                    id: *id,
                    node,
                    stamp: tables.backend_stamps.get(id).copied(),
                    is_confirmed: false,
                    is_open: open.contains(&id.0),
                },
            );
        }
        earlier
    }

    fn remember(&mut self, service: u32, ring_key: RingKey, span: RingSpan) {
        if span.size == 0 || span.size == RingSpan::SINGLE {
            return;
        }
        let installed = self.services.entry(service).or_default();
        installed.rings.insert(ring_key, Ring::unknown(span));
    }

    fn publish(&mut self, service: u32, key: PortKey) {
        let installed = self.services.entry(service).or_default();
        installed.ports.insert(key);
    }

    /// Reserves the regions of its rings. A ring with an impossible region is dropped.
    pub(super) fn reserve_regions(&mut self, regions: &mut Regions) {
        for installed in self.services.values_mut() {
            installed.rings.retain(|_, ring| regions.reserve(ring.span));
        }
    }

    /// The greatest backend number in the tables.
    pub(super) fn last_backend(&self) -> u32 {
        self.last_backend
    }

    /// What it had for one service. Only the first call returns it.
    pub(super) fn installed(&mut self, number: u32) -> Installed {
        self.services.remove(&number).unwrap_or_default()
    }

    /// Releases the rings of services that are gone.
    pub(super) fn release(&mut self, regions: &mut Regions) {
        for installed in std::mem::take(&mut self.services).into_values() {
            for ring in installed.rings.into_values() {
                regions.release(ring.span);
            }
        }
    }
}

fn numbers_in(tables: &Tables, span: RingSpan) -> BTreeSet<u32> {
    if span.size == RingSpan::SINGLE {
        return BTreeSet::from([span.first]);
    }
    let (start, length) = rings::region(span);
    let entries = tables.slots.range(start..start.saturating_add(length));
    let numbers = entries.flat_map(|(_, slots)| slots.iter().copied());
    numbers
        .filter(|number| BackendId(*number) != BackendId(0))
        .collect()
}
