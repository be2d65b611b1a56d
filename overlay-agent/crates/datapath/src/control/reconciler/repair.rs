//! Repairs what others have changed.

use overlay_model::Attachment;

use super::{
    Change, Datapath, Hook, HostNetwork, OperationError, OperationErrorKind, Program, Reconciler,
    Underlay,
};
use crate::control::{Action, DriftKind, DriftReport, Key, Repair, Tables, order::rank, planner};

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Checks everything and repairs what differs; returns how many objects were checked, and the repairs. For
    /// callers that can wait; others compare elsewhere and pass the result to [`Self::repair`].
    pub fn audit<'a>(
        &mut self,
        attachments: impl IntoIterator<Item = &'a Attachment> + Clone,
    ) -> Result<(u64, Vec<Repair>), OperationError> {
        let drift = match self.expected() {
            Some(expected) => DriftReport::take(&self.datapath, &expected)?,
            None => DriftReport::default(),
        };
        Ok((drift.checked, self.repair(&drift, attachments)?))
    }

    /// Checks each suspect again and repairs what really differs. It also rereads the underlay, and does what an
    /// earlier failure left undone; neither counts as a repair.
    pub fn repair<'a>(
        &mut self,
        drift: &DriftReport,
        attachments: impl IntoIterator<Item = &'a Attachment> + Clone,
    ) -> Result<Vec<Repair>, OperationError> {
        let mut repairs = Vec::new();
        self.repair_tunnel(&mut repairs)?;
        if !self.omitted_entries.is_empty() {
            // Space may have become free.
            self.omitted_entries.clear();
            self.applied = None;
        }
        let tables = self.applied.as_ref();
        if tables.is_some_and(|tables| has_own_ports(tables, attachments.clone())) {
            self.refresh()?;
        } else {
            self.sync(attachments)?;
        }
        self.repair_gateway(&mut repairs)?;
        self.purge(drift, &mut repairs)?;
        self.repair_entries(drift, &mut repairs)?;
        self.repair_hooks(drift, &mut repairs)?;
        Ok(repairs)
    }

    fn repair_tunnel(&mut self, repairs: &mut Vec<Repair>) -> Result<(), OperationError> {
        let (ifindex, repaired) = self.host_network.ensure_tunnel()?;
        repairs.extend(repaired.map(|action| Repair {
            kind: DriftKind::Tunnel,
            object: format!("interface {ifindex}"),
            action,
        }));
        let hook = |ifindex| Hook {
            program: Program::FromTunnel,
            ifindex,
        };
        if ifindex == self.tunnel {
            // The hook was dropped if the device vanished during an audit. Its successor has the same index.
            self.hooks.insert(hook(ifindex));
            return Ok(());
        }
        self.datapath.retarget(ifindex)?;
        self.datapath.detach(hook(self.tunnel))?;
        self.hooks.remove(&hook(self.tunnel));
        self.hooks.insert(hook(ifindex));
        self.tunnel = ifindex;
        self.attach_again()
    }

    /// Attaches every hook again, because the programs were loaded anew.
    pub fn attach_again(&mut self) -> Result<(), OperationError> {
        for hook in self.hooks.clone() {
            self.attach_or_forget(hook)?;
        }
        Ok(())
    }

    fn purge(
        &mut self,
        drift: &DriftReport,
        repairs: &mut Vec<Repair>,
    ) -> Result<(), OperationError> {
        for table in &drift.nonsense {
            let count = self.datapath.purge(*table)?;
            if count > 0 {
                repairs.push(Repair {
                    kind: DriftKind::Entry(*table),
                    object: format!("invalid entries ({count})"),
                    action: Action::Removed,
                });
            }
        }
        Ok(())
    }

    fn repair_entries(
        &mut self,
        drift: &DriftReport,
        repairs: &mut Vec<Repair>,
    ) -> Result<(), OperationError> {
        let Some(expected) = &self.applied else {
            return Ok(());
        };
        let mut changes = Vec::new();
        for key in &drift.entries {
            let actual = self.datapath.get(key)?;
            match expected.get(key) {
                wanted if wanted == actual => {}
                Some(row) => changes.push((Change::Put(row), action(actual.is_some()))),
                None => changes.push((Change::Remove(*key), Action::Removed)),
            }
        }
        changes.sort_by_key(|(change, _)| rank(change));
        for (change, action) in changes {
            self.write(&change)?;
            repairs.push(entry_repair(&change.key(), action));
        }
        Ok(())
    }

    fn repair_hooks(
        &mut self,
        drift: &DriftReport,
        repairs: &mut Vec<Repair>,
    ) -> Result<(), OperationError> {
        let tunnel = Hook {
            program: Program::FromTunnel,
            ifindex: self.tunnel,
        };
        for hook in drift.hooks.iter().copied().chain([tunnel]) {
            let is_wanted = self.hooks.contains(&hook);
            if is_wanted && !self.datapath.is_attached(hook)? && self.attach_or_forget(hook)? {
                repairs.push(Repair {
                    kind: DriftKind::Hook(hook.program),
                    object: hook.location(),
                    action: Action::Added,
                });
            }
        }
        Ok(())
    }

    /// Attaches a hook. If its device is gone, the hook is dropped, and the result is false.
    pub(super) fn attach_or_forget(&mut self, hook: Hook) -> Result<bool, OperationError> {
        match self.datapath.attach(hook) {
            Ok(()) => Ok(true),
            Err(error) if error.kind == OperationErrorKind::Gone => {
                self.hooks.remove(&hook);
                Ok(false)
            }
            Err(error) if hook.program == Program::XdpUnderlay => {
                self.hooks.remove(&hook);
                self.disable_xdp(hook, &error);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

fn entry_repair(key: &Key, action: Action) -> Repair {
    Repair {
        kind: DriftKind::Entry(key.table()),
        object: key.to_string(),
        action,
    }
}

fn action(was_there: bool) -> Action {
    if was_there {
        Action::Changed
    } else {
        Action::Added
    }
}

/// Whether the tables have the ports that endpoints publish themselves. A service replaces such an entry while it
/// publishes the same port, and then removes it.
fn has_own_ports<'a>(
    tables: &Tables,
    attachments: impl IntoIterator<Item = &'a Attachment>,
) -> bool {
    let mut connected = attachments.into_iter().filter(|one| one.conflict.is_none());
    connected.all(|one| {
        let ports = one.ports.iter();
        let mut keys = ports.flat_map(|port| planner::port_keys(port, one.addresses()));
        keys.all(|key| tables.ports.contains_key(&key))
    })
}
