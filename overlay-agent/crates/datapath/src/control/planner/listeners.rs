//! The lists of those who get copies of multicast and broadcast frames.
//!
//! The programs read a list while it changes. So a listener never moves: one that leaves makes a gap, which the next one
//! fills. A list that is too long has one entry beyond the limit, by which the programs know to count the loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::IpAddr,
    ops::RangeInclusive,
};

use overlay_model::{
    Attachment, OverlayAddress, Vni,
    switch::{ANNOUNCEMENT, BROADCAST, List, ListenerKey, MAX_ENDPOINTS, MAX_NODES, UNCHECKED},
};

use super::Facts;
use crate::control::{Change, Key, Row};

const GAP: u32 = 0;

/// The underlay addresses of the other nodes that have listeners, by group.
pub type RemoteListeners = BTreeMap<OverlayAddress, BTreeSet<IpAddr>>;

type Table = BTreeMap<ListenerKey, u32>;

/// Who listens to which group.
#[derive(Debug, Default)]
pub struct Listeners {
    /// The host ends of this node's.
    endpoints: BTreeMap<OverlayAddress, BTreeSet<u32>>,
    /// `None` while they are not known: the lists of an earlier agent stay.
    pub nodes: Option<RemoteListeners>,
}

impl Listeners {
    /// Replaces those of this node.
    pub fn set_endpoints<'a>(&mut self, attachments: impl IntoIterator<Item = &'a Attachment>) {
        self.endpoints.clear();
        for attachment in attachments {
            self.add(attachment);
        }
    }

    pub fn add(&mut self, attachment: &Attachment) {
        for group in groups(attachment) {
            let ends = self.endpoints.entry(group).or_default();
            ends.insert(attachment.host_ifindex);
        }
    }

    /// Takes an endpoint out of all groups.
    pub fn remove(&mut self, attachment: &Attachment) {
        let emptied = self
            .endpoints
            .extract_if(places(attachment.vni), |_, ends| {
                ends.remove(&attachment.host_ifindex);
                ends.is_empty()
            });
        emptied.for_each(drop);
    }

    /// The changes that make `table` right for all networks.
    pub fn all_changes(&self, facts: Facts<'_>, table: &Table) -> Vec<Change> {
        let known = facts.desired.networks.iter().map(|known| known.network.vni);
        let wanted = self.endpoints.keys().map(|group| group.vni);
        let present = table.keys().map(|key| key.group.vni);
        let networks: BTreeSet<Vni> = known.chain(wanted).chain(present).collect();
        let changes = networks.into_iter();
        changes
            .flat_map(|vni| self.changes(vni, facts, table))
            .collect()
    }

    /// The same for one network.
    pub fn changes(&self, vni: Vni, facts: Facts<'_>, table: &Table) -> Vec<Change> {
        let nodes = self.nodes_of(vni, facts);
        let mut wanted = Table::new();
        for (group, ends) in self.endpoints.range(places(vni)) {
            wanted.extend(arrange(
                (*group, List::Endpoints),
                ends,
                MAX_ENDPOINTS,
                table,
            ));
        }
        for (group, peers) in &nodes {
            wanted.extend(arrange((*group, List::Nodes), peers, MAX_NODES, table));
            let numbered = peers.iter().filter(|_| group.address == UNCHECKED);
            wanted.extend(numbered.map(|peer| (key(*group, List::NodesByNumber, *peer), *peer)));
        }
        let (first, last) = places(vni).into_inner();
        let all = key(first, List::Endpoints, 0)..=key(last, List::NodesByNumber, u32::MAX);
        let is_inherited = |key: &ListenerKey| {
            self.nodes.is_none() && key.list != List::Endpoints && key.group.address.is_multicast()
        };
        let present = table.range(all).map(|(key, _)| key).rev();
        let unwanted = present.filter(|key| !wanted.contains_key(key) && !is_inherited(key));
        let new = wanted
            .iter()
            .filter(|(key, value)| table.get(key) != Some(value));
        let removals = unwanted.map(|key| Change::Remove(Key::Listener(*key)));
        removals
            .chain(new.map(|(key, value)| Change::Put(Row::Listener(*key, *value))))
            .collect()
    }

    /// The peers that get the frames of each group of a network.
    fn nodes_of(&self, vni: Vni, facts: Facts<'_>) -> BTreeMap<OverlayAddress, BTreeSet<u32>> {
        let Some(network) = facts.desired.network_by_vni(vni) else {
            return BTreeMap::new();
        };
        let number = |address: &IpAddr| facts.numbers.get(address).map(|peer| peer.0);
        let remote = self.nodes.iter().flat_map(|nodes| nodes.range(places(vni)));
        let remote =
            remote.filter(|(group, _)| network.has_multicast() || group.address == UNCHECKED);
        let mut lists: BTreeMap<OverlayAddress, BTreeSet<u32>> = remote
            .map(|(group, nodes)| (*group, nodes.iter().filter_map(number).collect()))
            .collect();
        let place = |address| OverlayAddress { vni, address };
        let has_unchecked = self.endpoints.contains_key(&place(UNCHECKED));
        for (group, is_wanted) in [
            (BROADCAST, network.has_multicast()),
            (ANNOUNCEMENT, has_unchecked),
        ] {
            if is_wanted {
                let members = facts
                    .desired
                    .others()
                    .filter(|node| node.blocks.contains_key(&vni));
                lists.insert(
                    place(group),
                    members.filter_map(|node| number(&node.address)).collect(),
                );
            }
        }
        lists
    }
}

fn groups(attachment: &Attachment) -> impl Iterator<Item = OverlayAddress> {
    let broadcast = iter::once(BROADCAST).filter(|_| attachment.conflict.is_none());
    let vni = attachment.vni;
    broadcast
        .chain(attachment.listens_to())
        .map(move |address| OverlayAddress { vni, address })
}

fn places(vni: Vni) -> RangeInclusive<OverlayAddress> {
    let place = |address| OverlayAddress { vni, address };
    place(IpAddr::from([0_u8; 4]))..=place(IpAddr::from([u8::MAX; 16]))
}

fn key(group: OverlayAddress, list: List, position: u32) -> ListenerKey {
    ListenerKey {
        group,
        list,
        position,
    }
}

/// The entries of a list with these listeners. Those that `table` has within the limit keep their positions.
fn arrange(
    (group, list): (OverlayAddress, List),
    wanted: &BTreeSet<u32>,
    limit: u32,
    table: &Table,
) -> impl Iterator<Item = (ListenerKey, u32)> + use<> {
    let present = table.range(key(group, list, 0)..key(group, list, limit));
    let mut placed = BTreeSet::new();
    let stays = |listener: u32| {
        if wanted.contains(&listener) && placed.insert(listener) {
            listener
        } else {
            GAP
        }
    };
    let mut listeners: Vec<u32> = present.map(|(_, listener)| *listener).map(stays).collect();
    let mut new = wanted
        .iter()
        .copied()
        .filter(|listener| !placed.contains(listener));
    for gap in listeners.iter_mut().filter(|listener| **listener == GAP) {
        *gap = new.next().unwrap_or(GAP);
    }
    listeners.extend(new.take(limit as usize + 1 - listeners.len()));
    while listeners.pop_if(|last| *last == GAP).is_some() {}
    (0..)
        .map(move |position| key(group, list, position))
        .zip(listeners)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The list of at most three after each of these sets of listeners.
    fn lists(steps: &[&[u32]]) -> Vec<Vec<u32>> {
        let group = OverlayAddress {
            vni: Vni::LEAST,
            address: BROADCAST,
        };
        let mut table = Table::new();
        let step = |wanted: &&[u32]| {
            let wanted = wanted.iter().copied().collect();
            table = arrange((group, List::Endpoints), &wanted, 3, &table).collect();
            table.values().copied().collect()
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_listener_keeps_its_position_and_gaps_are_filled() {
        let expected: [&[u32]; 4] = [&[5, 6, 7], &[5, GAP, 7], &[5, 9, 7], &[5]];
        assert_eq!(lists(&[&[5, 6, 7], &[5, 7], &[5, 7, 9], &[5]]), expected);
    }

    #[test]
    fn one_listener_beyond_the_limit_is_listed_and_moves_up() {
        let expected: [&[u32]; 3] = [&[1, 2, 3, 4], &[4, 2, 3, 5], &[4, 5, 3]];
        assert_eq!(
            lists(&[&[1, 2, 3, 4, 5], &[2, 3, 4, 5], &[3, 4, 5]]),
            expected
        );
    }
}
