//! Reserves published ports on the host: its own processes must not use them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_model::{PortEntry, PortKey};

use super::{
    Datapath, HostNetwork, OperationError, OperationErrorKind, Reconciler, Tables, Underlay,
};

/// Who keeps the host's processes from a published port.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Holder {
    Agent,
    /// dockerd binds the ports of its routing mesh, whatever the driver. If it cannot, Docker 29.0 to 29.6 crash when they close a UDP port
    /// (<https://github.com/moby/moby/issues/53022>), and Docker 29.8 does not publish the port.
    Docker,
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Ports that should be published and that another process has, with the reason.
    pub fn refused_ports(&self) -> impl Iterator<Item = (&PortKey, &str)> {
        let refused = self.refused_ports.iter();
        refused.map(|(key, reason)| (key, reason.as_str()))
    }

    /// Ports that are published at an address that this host does not have.
    pub fn ports_elsewhere(&self) -> impl Iterator<Item = &PortKey> {
        self.applied
            .iter()
            .flat_map(|tables| tables.ports.keys())
            .filter(|key| !key.address.is_unspecified())
            .filter(|key| {
                !self.held_ports.contains_key(key) && !self.refused_ports.contains_key(key)
            })
    }

    /// Reserves ports for a new endpoint; none of them if one is taken.
    pub fn reserve(&mut self, keys: &[PortKey]) -> Result<(), OperationError> {
        let tables = self.applied.as_ref();
        let published = keys.iter().find_map(|key| {
            let other = published_with(&tables?.ports, key)?;
            Some((key, other))
        });
        if let Some((key, other)) = published {
            let source = format!("{other} is already published");
            return Err(OperationError::new(
                "publish",
                key,
                OperationErrorKind::Taken,
                source,
            ));
        }
        let new: Vec<PortKey> = keys
            .iter()
            .copied()
            .filter(|key| !self.held_ports.contains_key(key))
            .collect();
        for key in &new {
            let held = self.host_network.hold_port(key).and_then(|taken| {
                let kind = OperationErrorKind::Taken;
                let taken = taken.into_iter().next();
                taken.map_or(Ok(()), |taken| {
                    Err(OperationError::new("publish", key, kind, taken.reason))
                })
            });
            if let Err(error) = held {
                for key in &new {
                    self.host_network.release_port(key);
                }
                return Err(error);
            }
        }
        self.held_ports
            .extend(new.into_iter().map(|key| (key, Holder::Agent)));
        Ok(())
    }

    pub fn release(&mut self, keys: impl IntoIterator<Item = PortKey>) {
        for key in keys {
            self.held_ports.remove(&key);
            self.host_network.release_port(&key);
        }
    }

    /// Reserves the ports of `desired`, and leaves out those that another process has. Ports that are in the tables
    /// already stay: while no agent ran, they were not reserved.
    pub(super) fn hold_wanted(&mut self, actual: &Tables, desired: &mut Tables) {
        let mut refused = std::mem::take(&mut self.refused_ports);
        refused.retain(|key, _| published_with(&desired.ports, key).is_some());
        self.refused_ports = refused;
        let ports = Arc::make_mut(&mut desired.ports);
        ports.retain(|key, entry| self.hold(key, entry) || actual.ports.contains_key(key));
        let clients = Arc::make_mut(&mut desired.clients);
        clients.retain(|key, ()| ports.contains_key(&key.port));
        desired.lead_to_ranges(&self.taken_ports());
    }

    /// Single ports that another process has.
    pub(super) fn taken_ports(&self) -> BTreeSet<PortKey> {
        let refused = self.refused_ports.keys().copied();
        refused.filter(|key| !key.is_range()).collect()
    }

    /// Reserves one port or range; false if another process has the port. Of a range, others may have some ports.
    pub(super) fn hold(&mut self, key: &PortKey, entry: &PortEntry) -> bool {
        if entry.is_dockers {
            if self.held_ports.insert(*key, Holder::Docker) != Some(Holder::Docker) {
                self.host_network.leave_port_to_docker(key);
                self.refused_ports
                    .retain(|refused, _| !key.overlaps(refused));
            }
            return true;
        }
        let is_incomplete =
            key.is_range() && self.refused_ports.keys().any(|taken| key.overlaps(taken));
        if self.held_ports.get(key) == Some(&Holder::Agent) && !is_incomplete {
            return true;
        }
        match self.host_network.hold_port(key) {
            Ok(taken) => {
                self.held_ports.insert(*key, Holder::Agent);
                if key.is_range() {
                    let taken: BTreeSet<PortKey> = taken.iter().map(|taken| taken.key).collect();
                    self.refused_ports
                        .retain(|refused, _| !key.overlaps(refused) || taken.contains(refused));
                } else {
                    self.refused_ports.remove(key);
                }
                for taken in taken {
                    self.refuse(taken.key, taken.reason);
                }
                true
            }
            // The node that has the address forwards clients to this node's tasks. Each audit tries to reserve the port.
            Err(error) if error.kind == OperationErrorKind::NoAddress => {
                self.refused_ports.remove(key);
                true
            }
            Err(error) => {
                self.refuse(*key, reason(&error));
                false
            }
        }
    }

    fn refuse(&mut self, key: PortKey, reason: String) {
        if self.refused_ports.get(&key) != Some(&reason) {
            tracing::warn!(port = %key, reason, "could not publish port on this node");
        }
        self.refused_ports.insert(key, reason);
    }

    /// Releases the ports that `desired` does not publish any more.
    pub(super) fn release_unwanted(&mut self, desired: &Tables) {
        let unwanted: BTreeSet<PortKey> = self
            .held_ports
            .keys()
            .copied()
            .filter(|key| !desired.ports.contains_key(key))
            .collect();
        self.release(unwanted);
    }
}

/// The port or range in a table that has a port in common with this one, at the same address.
fn published_with<'a>(
    ports: &'a BTreeMap<PortKey, PortEntry>,
    key: &PortKey,
) -> Option<&'a PortKey> {
    if let Some((same, _)) = ports.get_key_value(key) {
        return Some(same);
    }
    let first = PortKey {
        port: 0,
        following: 0,
        ..*key
    };
    let last = PortKey {
        port: *key.ports().end(),
        following: u16::MAX,
        ..*key
    };
    let mut others = ports.range(first..=last).map(|(other, _)| other).rev();
    others.find(|other| other.overlaps(key))
}

/// What the layer below says, which names the holder.
fn reason(error: &OperationError) -> String {
    error.source.to_string()
}
