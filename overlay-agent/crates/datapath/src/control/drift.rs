//! Drift: differences between the kernel and the desired state, and the repairs made.

use std::collections::BTreeSet;

use super::{Hook, Inspect, Key, OperationError, Program, Table, Tables};

/// What the kernel should hold at some moment; cheap to copy.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    pub tables: Tables,
    pub hooks: BTreeSet<Hook>,
}

/// Where the kernel differed from what was expected. Only suspects: entries may have been written meanwhile, so each
/// is checked again before it is repaired.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DriftReport {
    /// Objects that were looked at.
    pub checked: u64,
    /// Entries that are missing, different or not wanted.
    pub entries: BTreeSet<Key>,
    /// Tables with invalid entries.
    pub nonsense: BTreeSet<Table>,
    /// Hooks that are not in place.
    pub hooks: BTreeSet<Hook>,
}

impl DriftReport {
    /// Compares the kernel's state with the expected one.
    pub fn take(inspect: &impl Inspect, expected: &Expected) -> Result<Self, OperationError> {
        let mut report = Self::default();
        for table in Table::ALL {
            report.compare(inspect, &expected.tables, table)?;
        }
        for hook in &expected.hooks {
            report.checked += 1;
            if !inspect.is_attached(*hook)? {
                report.hooks.insert(*hook);
            }
        }
        Ok(report)
    }

    fn compare(
        &mut self,
        inspect: &impl Inspect,
        expected: &Tables,
        table: Table,
    ) -> Result<(), OperationError> {
        let mut matching = 0;
        let nonsense = inspect.rows(table, &mut |row| {
            self.checked += 1;
            if expected.get(&row.key()) == Some(row) {
                matching += 1;
            } else {
                self.entries.insert(row.key());
            }
        })?;
        if nonsense > 0 {
            self.nonsense.insert(table);
        }
        if matching < expected.len(table) {
            let mut missing: BTreeSet<Key> = expected.rows(table).map(|row| row.key()).collect();
            inspect.rows(table, &mut |row| {
                missing.remove(&row.key());
            })?;
            self.entries.extend(missing);
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DriftKind {
    /// An entry of a table.
    Entry(Table),
    /// A program's attachment.
    Hook(Program),
    Tunnel,
    /// The gateway's devices, addresses and routes.
    Gateway,
    /// The rules that let containers reach the outside.
    Rules,
    /// An endpoint whose interface or namespace is gone, or whose host end was switched off.
    Endpoint,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// It was missing.
    Added,
    /// It was different.
    Changed,
    /// It should not have been there.
    Removed,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Repair {
    pub kind: DriftKind,
    pub object: String,
    pub action: Action,
}
