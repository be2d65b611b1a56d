//! Finds the nodes with which this one has to exchange encrypted packets. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_kernel::xfrm::{EncryptionPeers, Peer};
use overlay_model::{ClusterView, NodeId, PeerId, Vni};

/// Derived from the managers' view, the networks that this node subscribes to, and the numbers of its peers.
///
/// A node with addresses in an encrypted network may have endpoints there. A node that only forwards outside clients
/// into the network has none: it contacts the nodes that do, and they answer.
pub(super) fn encryption_peers(
    view: &ClusterView,
    this: NodeId,
    subscribed: &BTreeSet<Vni>,
    numbers: &BTreeMap<IpAddr, PeerId>,
) -> EncryptionPeers {
    let others = view.members.values().filter(|member| member.id != this);
    let peer = |address: IpAddr| Peer {
        address,
        number: numbers.get(&address).map(|number| number.0),
    };
    let encrypted = view.networks.values().filter(|network| network.encrypted);
    let here = encrypted
        .clone()
        .map(|network| network.network.vni)
        .filter(|vni| subscribed.contains(vni));
    let wanted = here
        .flat_map(|vni| view.leases_of(vni))
        .map(|lease| lease.node)
        .filter(|node| *node != this && view.members.contains_key(node))
        .collect();
    EncryptionPeers {
        peers: others
            .map(|member| (member.id, peer(member.data_path)))
            .collect(),
        wanted,
        guards: encrypted.count() > 0,
    }
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::{member, network};
    use overlay_model::{ClusterNetwork, Lease};

    use super::*;

    /// A view with no nodes and one encrypted network.
    fn encrypted_view(vni: u32) -> ClusterView {
        let vni = Vni::try_from(vni).unwrap();
        let encrypted = ClusterNetwork {
            encrypted: true,
            ..network("secret", vni, "10.1.0.0/24")
        };
        ClusterView {
            networks: BTreeMap::from([(vni, encrypted)]),
            ..ClusterView::default()
        }
    }

    #[test]
    fn those_with_addresses_in_an_encrypted_network_of_this_node_are_partners() {
        let node = |number: u8| member(number).id;
        let mut view = encrypted_view(4096);
        for number in 1..=4 {
            view.members.insert(node(number), member(number));
        }
        let lease = |number: u8, block: &str| Lease {
            vni: Vni::try_from(4096).unwrap(),
            block: block.parse().unwrap(),
            node: node(number),
            index: 1,
        };
        view.leases = [
            lease(1, "10.0.0.0/30"),
            lease(2, "10.0.0.4/30"),
            lease(9, "10.0.0.8/30"),
        ]
        .into();
        let vni = Vni::try_from(4096).unwrap();
        let numbers = BTreeMap::from([(member(2).data_path, PeerId(7))]);

        let away = encryption_peers(&view, node(1), &BTreeSet::new(), &numbers);
        let there = encryption_peers(&view, node(1), &[vni].into(), &numbers);

        assert!(away.wanted.is_empty());
        assert!(away.guards);
        assert_eq!(there.wanted, [node(2)].into());
        let known: Vec<_> = there.peers.keys().copied().collect();
        assert_eq!(known, [node(2), node(3), node(4)]);
        assert_eq!(there.peers[&node(2)].number, Some(7));
        assert_eq!(there.peers[&node(3)].number, None);
    }

    #[test]
    fn without_an_encrypted_network_nothing_is_guarded() {
        let mut view = encrypted_view(4096);
        for network in view.networks.values_mut() {
            network.encrypted = false;
        }
        let vni = Vni::try_from(4096).unwrap();

        let plain = encryption_peers(
            &view,
            NodeId::from_random(1),
            &[vni].into(),
            &BTreeMap::new(),
        );

        assert!(!plain.guards);
        assert!(plain.wanted.is_empty());
    }
}
