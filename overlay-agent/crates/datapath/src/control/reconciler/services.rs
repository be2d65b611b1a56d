//! Applies changes of services, one service at a time.

use std::{collections::BTreeSet, net::IpAddr};

use overlay_model::{BackendEntry, BackendId, EndpointEntry, ServiceChange, ServiceId, Vni};

use super::{Change, Datapath, HostNetwork, OperationError, Reconciler, Underlay, changes};
use crate::control::{Balancer, Key, Row, Tables, balancer::is_released, order::rank};

/// A backend that was removed: flows to it are dead.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ended {
    /// Its number, which no other gets.
    pub id: BackendId,
    /// What it was.
    pub was: BackendEntry,
}

/// What has to be done beside the tables when backends are removed: their clients have connections that will never be
/// answered.
pub trait BackendCleanup: std::fmt::Debug + Send {
    /// These backends are out of the tables already. Must not block for long.
    fn ended(&mut self, backends: &[Ended]);
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Sets the balancer, which knows the maps' capacity for rings and the lowest number for backends.
    #[must_use]
    pub fn with_balancer(mut self, balancer: Balancer) -> Self {
        self.balancer = balancer;
        self
    }

    /// Replaces the wanted state of these services, and writes the differences; returns how many. A failure leaves
    /// the rest to the next audit.
    pub fn balance(&mut self, changes: &[ServiceChange]) -> Result<usize, OperationError> {
        self.balancer.want(changes);
        self.write_services(changes.iter().map(|(id, _)| *id))
    }

    /// Drops the tasks of other nodes that only an earlier agent knew, `except` those of the nodes at these addresses.
    pub fn drop_unconfirmed(&mut self, except: BTreeSet<IpAddr>) -> Result<usize, OperationError> {
        let services = self.balancer.drop_unconfirmed(except);
        self.write_services(services)
    }

    /// Sets whether docker-proxy serves the IPv6 clients of Docker's routing mesh.
    pub fn set_docker_proxy(&mut self, is_there: bool) -> Result<usize, OperationError> {
        match self.balancer.set_docker_proxy(is_there) {
            services if services.is_empty() => Ok(0),
            services => self.write_services(services),
        }
    }

    /// The backends that were removed since the last call.
    pub fn take_removed_backends(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.ended)
    }

    fn write_services(
        &mut self,
        services: impl IntoIterator<Item = ServiceId>,
    ) -> Result<usize, OperationError> {
        let Some(mut tables) = self.applied.take() else {
            return Ok(0);
        };
        let mut writes = Vec::new();
        for id in services {
            let update = self.balancer.plan_one(id, &self.numbers);
            if update.is_undersized {
                warn_crowded(id);
            }
            let rows = update.rows.into_iter();
            let puts = rows.filter(|row| tables.get(&row.key()).as_ref() != Some(row));
            writes.extend(puts.map(Change::Put));
            for key in &update.gone {
                self.omitted_entries.remove(key);
            }
            let gone = update.gone.into_iter();
            let gone = gone.filter(|key| tables.get(key).is_some());
            writes.extend(gone.map(Change::Remove));
        }
        keep_moved(&mut writes);
        writes.retain(|change| match change {
            Change::Put(Row::Port(key, entry)) => {
                self.hold(key, entry) || tables.ports.contains_key(key)
            }
            Change::Put(_) | Change::Remove(_) => true,
        });
        writes.extend(self.range_changes(&tables, &writes));
        writes.extend(balanced_marks(&tables, &writes));
        // Backends before the slots that name them, and these before the entry that names the ring; removals in the
        // reverse order.
        writes.sort_by_key(rank);
        let is_guarded = tables.is_anything_encrypted();
        let mut wanted = Tables::default();
        for change in &writes {
            if let Change::Put(Row::Port(..)) = change {
                wanted.record(change);
            }
        }
        self.guard(&wanted)?;
        for change in &writes {
            if self.write_unless_full(change)? {
                self.note_removed(&tables, change);
                tables.record(change);
            }
        }
        let is_guard_needed = tables.is_anything_encrypted();
        self.release(writes.iter().filter_map(|change| match change {
            Change::Remove(Key::Port(key)) => Some(*key),
            Change::Put(_) | Change::Remove(_) => None,
        }));
        self.balancer.commit();
        self.applied = Some(tables);
        if is_guarded && !is_guard_needed {
            self.attach_to_underlay()?;
        }
        Ok(writes.len())
    }

    /// What has to change in the table of ranges together with ports that change.
    fn range_changes(&self, tables: &Tables, writes: &[Change]) -> Vec<Change> {
        let is_range = |change: &Change| matches!(change.key(), Key::Port(key) if key.is_range());
        if !writes.iter().any(is_range) {
            return Vec::new();
        }
        let mut wanted = tables.clone();
        for change in writes
            .iter()
            .filter(|change| matches!(change.key(), Key::Port(_)))
        {
            wanted.record(change);
        }
        wanted.lead_to_ranges(&self.taken_ports());
        changes(tables, &wanted)
            .filter(|change| matches!(change.key(), Key::PortRange(_)))
            .collect()
    }

    pub(super) fn note_removed(&mut self, tables: &Tables, change: &Change) {
        if let Change::Remove(Key::Backend(id)) = change
            && let Some(was) = tables.backends.get(id)
        {
            self.ended.push(Ended { id: *id, was: *was });
        }
    }
}

/// Marks the endpoints of networks that get their first virtual address: they may get answers from it now. They keep
/// the mark until the tables are compared as a whole.
fn balanced_marks(tables: &Tables, writes: &[Change]) -> Vec<Change> {
    let networks: BTreeSet<Vni> = writes
        .iter()
        .filter_map(|change| match change {
            Change::Put(Row::Vip(place, entry)) if !is_released(entry) => Some(place.vni),
            Change::Put(_) | Change::Remove(_) => None,
        })
        .collect();
    if networks.is_empty() {
        return Vec::new();
    }
    let endpoints = tables.endpoints.iter();
    let unmarked =
        endpoints.filter(|(place, entry)| !entry.balanced && networks.contains(&place.vni));
    let marked = unmarked.map(|(place, entry)| {
        let entry = EndpointEntry {
            balanced: true,
            ..*entry
        };
        Change::Put(Row::Endpoint(*place, entry))
    });
    marked.collect()
}

/// An entry that one service gives up and another one takes is not removed: a port may move.
fn keep_moved(writes: &mut Vec<Change>) {
    let put: BTreeSet<Key> = writes
        .iter()
        .filter_map(|change| match change {
            Change::Put(row) => Some(row.key()),
            Change::Remove(_) => None,
        })
        .collect();
    writes.retain(|change| match change {
        Change::Put(_) => true,
        Change::Remove(key) => !put.contains(key),
    });
}

fn warn_crowded(service: ServiceId) {
    tracing::warn!(
        %service,
        "not enough load-balancing slots for the service; increase datapath.limits.slots and restart the agent"
    );
}
