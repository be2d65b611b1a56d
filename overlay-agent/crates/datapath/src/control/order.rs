//! The changes from actual to desired tables, in an order that never leaves a dangling reference.

use super::{Change, Key, Row, Table, Tables};

/// Tables whose entries are named by others.
const REFERRED: [Table; 12] = [
    Table::Peer,
    Table::PeerAddress,
    Table::Network,
    // Without its stamp, a backend would lead to any holder of its address.
    Table::BackendStamp,
    Table::Backend,
    Table::Ring,
    Table::Ports,
    Table::Rule,
    // Without its stamp, an address's names would apply to any holder.
    Table::Holder,
    // A port stays published while it moves from one entry to another.
    Table::Client,
    Table::Port,
    Table::PortRange,
];

/// Every change that turns `actual` into `desired`, in a safe order.
///
/// First go entries that name others, which also frees space; then everything wanted is written, what
/// is named before what names it; last go entries that nothing names any more. A route that moves to
/// another peer is overwritten in between, while both peers are there.
pub fn changes<'a>(actual: &'a Tables, desired: &'a Tables) -> impl Iterator<Item = Change> + 'a {
    let remove = move |table: Table| unwanted(actual, desired, table).map(Change::Remove);
    let put = move |table: Table| wanted(actual, desired, table).map(Change::Put);
    let backwards = Table::ALL.into_iter().rev();
    let referring = backwards.clone().filter(|table| !REFERRED.contains(table));
    let referred = backwards.filter(|table| REFERRED.contains(table));
    let before = referring.flat_map(remove);
    let during = Table::ALL.into_iter().flat_map(put);
    before.chain(during).chain(referred.flat_map(remove))
}

/// Entries of a table that are wanted and missing or different.
fn wanted<'a>(
    actual: &'a Tables,
    desired: &'a Tables,
    table: Table,
) -> impl Iterator<Item = Row> + 'a {
    let rows = (!actual.shares(desired, table)).then(|| desired.rows(table));
    let is_wanted = |row: &Row| actual.get(&row.key()).as_ref() != Some(row);
    rows.into_iter().flatten().filter(is_wanted)
}

/// Keys of a table's entries that are not wanted.
fn unwanted<'a>(
    actual: &'a Tables,
    desired: &'a Tables,
    table: Table,
) -> impl Iterator<Item = Key> + 'a {
    let rows = (!actual.shares(desired, table)).then(|| actual.rows(table));
    let keys = rows.into_iter().flatten().map(|row| row.key());
    keys.filter(|key| desired.get(key).is_none())
}

/// Where a change belongs among others, for changes that come from elsewhere than [`changes`].
pub(super) fn rank(change: &Change) -> (u8, usize) {
    match change {
        Change::Remove(key) => {
            let table = key.table();
            let step = if REFERRED.contains(&table) { 2 } else { 0 };
            (step, Table::ALL.len() - table as usize)
        }
        Change::Put(row) => (1, row.key().table() as usize),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::conformance;

    #[test]
    fn entries_are_removed_before_what_they_name() {
        let full = Tables::default().with_rows(conformance::rows());
        let empty = Tables::default();

        let removed: Vec<Change> = changes(&full, &empty).collect();
        let written: Vec<Change> = changes(&empty, &full).collect();

        let mut cleared: Vec<Table> = removed.iter().map(|change| change.key().table()).collect();
        cleared.dedup();
        let order = [
            Table::ReplyPath,
            Table::Namespace,
            Table::Node,
            Table::Transit,
            Table::Vip,
            Table::Lan,
            Table::OwnRange,
            Table::OwnAddress,
            Table::Listener,
            Table::LocalMac,
            Table::Endpoint,
            Table::Interface,
            Table::Policy,
            Table::BridgePort,
            Table::Identity,
            Table::LocalTask,
            Table::Block,
            Table::Route,
            Table::PeerDevice,
            Table::PortRange,
            Table::Port,
            Table::Client,
            Table::Holder,
            Table::Rule,
            Table::Ports,
            Table::Ring,
            Table::Backend,
            Table::BackendStamp,
            Table::Network,
            Table::PeerAddress,
            Table::Peer,
        ];
        assert_eq!(cleared, order);
        assert!(removed.is_sorted_by_key(rank) && written.is_sorted_by_key(rank));
        assert_eq!(written.len(), conformance::rows().len());
    }
}
