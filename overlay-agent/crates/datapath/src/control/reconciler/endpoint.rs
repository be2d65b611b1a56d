//! Adds and removes single endpoints, without comparing all other entries.

use overlay_model::{Attachment, NamespaceEntry, PortKey, Vni, chain};

use super::{
    Change, Datapath, Ended, Hook, HostNetwork, OperationError, Program, Reconciler, Underlay,
    planner,
};
use crate::control::{Key, Row};

/// Where the container's packets come in.
pub(super) fn hook(attachment: &Attachment) -> Hook {
    Hook {
        program: Program::FromContainer,
        ifindex: attachment.host_ifindex,
    }
}

/// The keys of the ports that an endpoint publishes itself.
fn published_keys(attachment: &Attachment) -> Vec<PortKey> {
    let ports = attachment.ports.iter();
    let keys = ports.flat_map(|port| planner::port_keys(port, attachment.addresses()));
    keys.collect()
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Connects an endpoint whose interface exists. It can be reached only after it can send, so that
    /// no answer of it is lost. Nothing is left behind when it fails.
    pub fn add(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let connected = self.connect(attachment);
        if connected.is_err()
            && let Err(error) = self.remove(attachment)
        {
            tracing::warn!(
                endpoint = attachment.name,
                error = chain(&error),
                "could not remove the table entries of a failed attachment; will retry at the next audit"
            );
        }
        connected
    }

    fn connect(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        self.reserve(&published_keys(attachment))?;
        self.plan_policy(attachment);
        self.write_policies([])?;
        self.put(self.with_way(planner::interface_row(attachment, self.pools)))?;
        let hook = hook(attachment);
        self.datapath.attach(hook)?;
        self.hooks.insert(hook);
        self.put(planner::station_row(attachment))?;
        self.put_endpoint_rows(attachment)?;
        let transit = planner::transit_rows(attachment, self.pools);
        for row in transit {
            self.put(row)?;
        }
        self.publish(attachment)?;
        self.join_groups(attachment)?;
        self.register_namespace(attachment)
    }

    fn put_endpoint_rows(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let tables = self.applied.as_ref();
        let is_balanced = tables.is_some_and(|tables| tables.has_vips(attachment.vni));
        for mut row in planner::endpoint_rows(attachment) {
            if let Row::Endpoint(_, entry) = &mut row {
                entry.balanced = is_balanced;
            }
            self.put(self.with_way(row))?;
        }
        Ok(())
    }

    /// Takes over the source check and the groups of an endpoint, unless it is isolated.
    pub fn update(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        if attachment.conflict.is_some() {
            return Ok(());
        }
        self.put(self.with_way(planner::interface_row(attachment, self.pools)))?;
        self.put_endpoint_rows(attachment)?;
        self.join_groups(attachment)
    }

    /// Makes the endpoint's namespace known to the socket programs.
    pub fn register_namespace(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let Some(cookie) = attachment.cookie else {
            return Ok(());
        };
        let entry = self
            .namespace(cookie)?
            .with(attachment.vni, attachment.is_dockers);
        self.put(Row::Namespace(cookie, entry))
    }

    /// Writes the reply paths of a container after one of its endpoints, which was `before`, has changed or gone. `endpoints` are all
    /// that the container has now.
    pub fn update_reply_paths(
        &mut self,
        before: &Attachment,
        endpoints: &[&Attachment],
    ) -> Result<(), OperationError> {
        let mut connected = endpoints.to_vec();
        connected.retain(|it| it.conflict.is_none() && it.cookie.is_some());
        let rows = planner::reply_rows(&connected);
        for row in &rows {
            if self.stored(&row.key())? != Some(*row) {
                self.put(*row)?;
            }
        }
        let all = endpoints.iter().copied().chain([before]);
        for container in all.flat_map(planner::repliers) {
            for position in 0..planner::REPLY_PATHS {
                let key = Key::ReplyPath((container, position));
                if rows.iter().all(|row| row.key() != key) && self.stored(&key)?.is_some() {
                    self.take(key)?;
                }
            }
        }
        Ok(())
    }

    /// The entry of a namespace for the socket programs.
    fn namespace(&self, cookie: u64) -> Result<NamespaceEntry, OperationError> {
        Ok(match self.stored(&Key::Namespace(cookie))? {
            Some(Row::Namespace(_, entry)) => entry,
            Some(_) | None => NamespaceEntry::default(),
        })
    }

    /// Removes a network from the entry of a namespace.
    fn leave(&mut self, cookie: u64, vni: Vni) -> Result<(), OperationError> {
        let entry = self.namespace(cookie)?.without(vni);
        let change = if entry.is_empty() {
            Change::Remove(Key::Namespace(cookie))
        } else {
            Change::Put(Row::Namespace(cookie, entry))
        };
        let written = self.write(&change);
        self.record(&change);
        written
    }

    /// Disconnects an endpoint, also if only parts of it are left. Every step is tried; the first failure is
    /// returned.
    pub fn remove(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        self.policies.remove_bridge_port(attachment);
        let outcome = self.write_policies([]).and(self.cut_off(attachment));
        let hook = hook(attachment);
        self.hooks.remove(&hook);
        outcome.and(self.datapath.detach(hook))
    }

    /// Isolates an endpoint: no packets reach it, and its own packets are dropped at its hook, which stays. What
    /// cannot be written now is written by the next audit.
    pub fn isolate(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let network = self.desired.network_by_vni(attachment.vni);
        self.policies.isolate_bridge_port(attachment, network);
        self.write_policies([]).and(self.cut_off(attachment))
    }

    fn cut_off(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let mut outcome = match attachment.cookie {
            Some(cookie) => self.leave(cookie, attachment.vni),
            None => Ok(()),
        };
        outcome = outcome.and(self.unpublish(attachment));
        outcome = outcome.and(self.leave_groups(attachment));
        let station = planner::station_row(attachment);
        if self.is_own(&station) {
            outcome = outcome.and(self.take(station.key()));
        }
        let transit = planner::transit_rows(attachment, self.pools);
        let keys = transit.map(|row| row.key());
        let keys = keys.chain(planner::endpoint_rows(attachment).map(|row| row.key()));
        for key in keys.chain([Key::Interface(attachment.host_ifindex)]) {
            outcome = outcome.and(self.take(key));
        }
        self.policies.remove_endpoint(attachment);
        outcome.and(self.write_policies([]).map(drop))
    }

    /// Has a connected endpoint answer at its published ports, which are reserved.
    pub fn publish(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let rows = planner::published_rows(attachment);
        rows.into_iter().try_for_each(|row| self.put(row))
    }

    /// Has an endpoint answer at its published ports no longer, and releases them. What cannot be written now is
    /// written by the next audit.
    pub fn unpublish(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        let rows = planner::published_rows(attachment).into_iter().rev();
        let rows: Vec<Row> = rows
            .filter(|row| self.is_still_own(row, attachment))
            .collect();
        let mut outcome = Ok(());
        for row in &rows {
            outcome = outcome.and(self.take(row.key()));
        }
        self.release(rows.iter().filter_map(|row| {
            if let Key::Port(key) = row.key() {
                Some(key)
            } else {
                None
            }
        }));
        outcome
    }

    /// Removes an entry. Even if that fails it is not wanted any more, and the next audit removes it.
    fn take(&mut self, key: Key) -> Result<(), OperationError> {
        let change = Change::Remove(key);
        let outcome = self.write(&change);
        if let Key::Backend(id) = key
            && let Some(Row::Backend(_, was)) = self.row(&key)
        {
            self.ended.push(Ended { id, was });
        }
        self.record(&change);
        outcome
    }

    /// Whether a row of an endpoint's ports is not another's under the same key. What belongs to a port goes with it.
    fn is_still_own(&self, row: &Row, attachment: &Attachment) -> bool {
        let port = if let Row::PortRange(prefix, entry) = row {
            prefix.range(entry)
        } else if let Row::Client(key, ()) = row {
            key.port
        } else {
            return self.is_own(row);
        };
        let port = self.row(&Key::Port(port));
        port.is_none_or(|port| planner::published_rows(attachment).contains(&port))
    }

    /// Whether a row is not another's under the same key.
    fn is_own(&self, row: &Row) -> bool {
        self.row(&row.key()).is_none_or(|present| present == *row)
    }

    fn row(&self, key: &Key) -> Option<Row> {
        self.applied.as_ref().and_then(|tables| tables.get(key))
    }

    pub(super) fn put(&mut self, row: Row) -> Result<(), OperationError> {
        let change = Change::Put(row);
        self.write(&change)?;
        self.record(&change);
        Ok(())
    }

    pub(super) fn record(&mut self, change: &Change) {
        if let Some(tables) = &mut self.applied {
            tables.record(change);
        }
    }
}
