//! From the wanted services to entries of the tables: numbers of services and backends, rings and their regions.
//! Pure; it remembers what it assigned.

mod earlier;
mod installed;
mod numbers;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use earlier::Earlier;
use installed::Installed;
use numbers::Numbers;
pub use numbers::{is_released, usual_number};
use overlay_model::{Balanced, PeerId, ServiceChange, ServiceId};

use super::{Key, Row, Tables, rings::Regions, tables::Published};

/// The default number of slots for all rings.
const USUAL_SLOTS: u32 = 1 << 20;

#[derive(Debug)]
pub struct Balancer {
    wanted: BTreeMap<ServiceId, Balanced>,
    installed: BTreeMap<ServiceId, Installed>,
    regions: Regions,
    numbers: Numbers,
    /// What an earlier agent left; `None` before the tables were read.
    earlier: Option<Earlier>,
    /// The nodes whose tasks stay although only an earlier agent knew them; `None`: all.
    awaited: Option<BTreeSet<IpAddr>>,
    first_backend: u32,
    /// Whether docker-proxy serves the IPv6 clients of Docker's routing mesh.
    has_docker_proxy: bool,
}

/// The entries that change with a service.
#[derive(Debug, Default)]
pub struct TableUpdate {
    /// Every wanted entry that may be different.
    pub rows: Vec<Row>,
    /// Entries that are not wanted any more.
    pub gone: Vec<Key>,
    /// Whether its rings are smaller than they should be.
    pub is_undersized: bool,
}

impl Default for Balancer {
    fn default() -> Self {
        Self::new(USUAL_SLOTS, 1)
    }
}

impl Balancer {
    /// For an array of so many slots. No backend gets a lower number than `first_backend`: flows may still have
    /// numbers that an earlier agent assigned.
    pub fn new(slots: u32, first_backend: u32) -> Self {
        Self {
            wanted: BTreeMap::new(),
            installed: BTreeMap::new(),
            regions: Regions::new(slots),
            numbers: Numbers::default(),
            earlier: None,
            awaited: None,
            first_backend,
            has_docker_proxy: false,
        }
    }

    /// Replaces the wanted state of these services.
    pub fn want(&mut self, changes: &[ServiceChange]) {
        for (id, wanted) in changes {
            match wanted {
                Some(wanted) => self.wanted.insert(*id, wanted.clone()),
                None => self.wanted.remove(id),
            };
        }
    }

    /// Returns the services that may change.
    pub fn set_docker_proxy(&mut self, is_there: bool) -> Vec<ServiceId> {
        if std::mem::replace(&mut self.has_docker_proxy, is_there) == is_there {
            return Vec::new();
        }
        let of_docker = self.wanted.iter().filter(|(_, it)| !it.dockers.is_empty());
        of_docker.map(|(id, _)| *id).collect()
    }

    /// The ports whose new clients are left to Docker's routing mesh.
    pub fn yielded(&self) -> impl Iterator<Item = &overlay_model::PublishedPort> {
        self.wanted.values().flat_map(|wanted| &wanted.yielded)
    }

    /// Takes over what an earlier agent left in the tables. Only the first call does something.
    pub fn adopt(&mut self, actual: &Tables) {
        if self.earlier.is_some() {
            return;
        }
        let mut earlier = Earlier::read(actual);
        earlier.reserve_regions(&mut self.regions);
        self.numbers
            .start(earlier.last_backend(), self.first_backend);
        self.earlier = Some(earlier);
    }

    /// Drops the tasks that only an earlier agent knew: by now the other nodes have announced theirs, `except`
    /// those at these addresses. Returns the services that may change.
    pub fn drop_unconfirmed(&mut self, except: BTreeSet<IpAddr>) -> Vec<ServiceId> {
        self.awaited = Some(except);
        let installed = self.installed.iter();
        let unconfirmed = installed.filter(|(_, installed)| installed.has_unconfirmed());
        unconfirmed.map(|(id, _)| *id).collect()
    }

    /// Everything that should be in the tables.
    pub fn plan_all(&mut self, peers: &BTreeMap<IpAddr, PeerId>) -> TableUpdate {
        let ids: BTreeSet<ServiceId> = self
            .wanted
            .keys()
            .chain(self.installed.keys())
            .copied()
            .collect();
        let mut all = TableUpdate::default();
        for id in ids {
            let changes = self.plan_service(id, peers, Extent::Everything);
            all.rows.extend(changes.rows);
            all.is_undersized |= changes.is_undersized;
        }
        if let Some(earlier) = &mut self.earlier {
            earlier.release(&mut self.regions);
        }
        all
    }

    /// The changes for one service. Regions that it no longer uses are not allocated again before [`Self::commit`].
    pub fn plan_one(&mut self, id: ServiceId, peers: &BTreeMap<IpAddr, PeerId>) -> TableUpdate {
        self.plan_service(id, peers, Extent::Changes)
    }

    /// The ports of all services.
    pub fn ports(&self) -> Published {
        let installed = self.installed.iter();
        let ports = installed
            .filter_map(|(id, installed)| Some(installed.port_entries(self.wanted.get(id)?)));
        let clients = self
            .installed
            .values()
            .flat_map(|installed| &installed.clients);
        Published {
            ports: ports.flatten().collect(),
            clients: clients.copied().collect(),
        }
    }

    /// The changes are written: released regions can be allocated again.
    pub fn commit(&mut self) {
        self.regions.reclaim();
    }

    fn plan_service(
        &mut self,
        id: ServiceId,
        peers: &BTreeMap<IpAddr, PeerId>,
        extent: Extent,
    ) -> TableUpdate {
        let before = self.installed.remove(&id);
        let Some(wanted) = self.wanted.get(&id) else {
            self.numbers.forget_service(id);
            return before.map_or_else(TableUpdate::default, |before| TableUpdate {
                gone: before.removed(&mut self.regions),
                ..TableUpdate::default()
            });
        };
        let number = self.numbers.of_service(id);
        let before = before.unwrap_or_else(|| {
            let earlier = self.earlier.as_mut();
            earlier.map_or_else(Installed::default, |earlier| earlier.installed(number))
        });
        let mut step = installed::Step {
            number,
            wanted,
            peers,
            awaited: self.awaited.as_ref(),
            has_docker_proxy: self.has_docker_proxy,
            regions: &mut self.regions,
            numbers: &mut self.numbers,
        };
        let after = step.take(&before);
        let update = after.changes_since(&before, wanted, extent, peers);
        self.installed.insert(id, after);
        update
    }
}

/// Which entries are returned.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Extent {
    Everything,
    /// Without slots that stay as they are.
    Changes,
}
