//! Applies changes of the desired state while the agent runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use overlay_model::{Attachment, Desired, Exact, Node, OverlayAddress};

use super::{
    Change, Datapath, HostNetwork, OperationError, Reconciler, Underlay, planner, policies,
};
use crate::control::{
    Key, Row, Tables,
    order::{changes, rank},
};

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Replaces the desired state and writes the differences; returns how many. The underlay is read again
    /// only if the nodes' addresses changed. A failure leaves the rest to the next audit.
    pub fn apply_desired<'a>(
        &mut self,
        desired: Arc<Desired>,
        exact: Arc<BTreeMap<OverlayAddress, Exact>>,
        attachments: impl IntoIterator<Item = &'a Attachment> + Clone,
    ) -> Result<usize, OperationError> {
        let has_same_nodes =
            self.desired.this == desired.this && addresses(&self.desired) == addresses(&desired);
        let has_only_new_blocks =
            self.exact == exact && differ_only_in_blocks(&self.desired, &desired);
        let changed = policies::changed_networks(&self.desired, &desired);
        self.desired = desired;
        self.exact = exact;
        if self.applied.is_some() && !changed.is_empty() {
            let there = attachments.clone().into_iter();
            let there: Vec<&Attachment> = there.filter(|it| changed.contains(&it.vni)).collect();
            self.update_policies(there)?;
        }
        let Some(actual) = self.applied.take() else {
            return self.sync(attachments);
        };
        if has_only_new_blocks {
            return self.apply_blocks(&actual);
        }
        if !has_same_nodes {
            // The numbers come first, since the underlay's routes are looked up for them.
            self.number(&actual);
            self.read_underlay()?;
        }
        let remote = planner::remote_tables(self.facts());
        let desired = actual.clone().with_remote_of(&remote);
        let desired = desired.with_published(self.balancer.ports());
        let written = self.apply(&actual, desired)?;
        Ok(written + self.attach_to_underlay()?)
    }

    /// Every task of Docker Swarm changes a block, so this looks at no other table.
    fn apply_blocks(&mut self, actual: &Tables) -> Result<usize, OperationError> {
        let mut desired = actual.clone();
        desired.blocks = planner::blocks(self.facts()).into();
        let mut count = 0;
        for change in changes(actual, &desired) {
            self.write(&change)?;
            count += 1;
        }
        self.applied = Some(desired);
        Ok(count)
    }

    /// Applies changes of single addresses that moved, came or went, without checking any other; returns how many
    /// entries were written. A failure leaves the rest to the next audit.
    pub fn reroute(
        &mut self,
        moved: &[(OverlayAddress, Option<Exact>)],
    ) -> Result<usize, OperationError> {
        let mut writes = Vec::with_capacity(moved.len());
        let known = Arc::make_mut(&mut self.exact);
        for (place, exact) in moved {
            match exact {
                Some(exact) => known.insert(*place, *exact),
                None => known.remove(place),
            };
            let entry = exact
                .as_ref()
                .and_then(|exact| planner::route_entry(&self.numbers, exact));
            writes.push(match entry {
                Some(entry) => Change::Put(Row::Route(*place, entry)),
                None => Change::Remove(Key::Route(*place)),
            });
        }
        let Some(mut tables) = self.applied.take() else {
            return Ok(0);
        };
        writes.retain(|change| match change {
            Change::Put(row) => tables.get(&row.key()).as_ref() != Some(row),
            Change::Remove(key) => tables.get(key).is_some(),
        });
        // Removals first: they free space.
        writes.sort_by_key(rank);
        for change in &writes {
            self.write(change)?;
            tables.record(change);
        }
        self.applied = Some(tables);
        Ok(writes.len())
    }
}

fn addresses(desired: &Desired) -> BTreeSet<IpAddr> {
    desired.nodes.iter().map(|node| node.address).collect()
}

/// Whether some node has other blocks, but in the same networks, and nothing else differs.
fn differ_only_in_blocks(one: &Desired, other: &Desired) -> bool {
    let is_alike = |(one, other): (&Node, &Node)| {
        (&one.name, one.address) == (&other.name, other.address)
            && one.blocks.keys().eq(other.blocks.keys())
    };
    let Desired {
        this,
        nodes,
        networks,
        ingress,
    } = one;
    (*this, networks, *ingress) == (other.this, &other.networks, other.ingress)
        && *nodes != other.nodes
        && nodes.len() == other.nodes.len()
        && nodes.iter().zip(&other.nodes).all(is_alike)
}
