//! Finds the nodes with which this one has to exchange encrypted packets. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_kernel::xfrm::{EncryptionPeers, Peer};
use overlay_model::{ClusterView, NodeId, PeerId, PublishMode, Vni};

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
    let mut servers = mesh_servers(view);
    // Nodes of 0.7.0 do not contact the servers of the mesh, but they answer.
    if servers.contains(&this) {
        servers.extend(view.members.keys());
    }
    let wanted = here
        .flat_map(|vni| view.leases_of(vni))
        .map(|lease| lease.node)
        .chain(servers)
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

/// The nodes that may have tasks behind the ports of an encrypted ingress network. Nobody has addresses in that network itself.
fn mesh_servers(view: &ClusterView) -> BTreeSet<NodeId> {
    if !view.networks.values().any(|it| it.ingress && it.encrypted) {
        return BTreeSet::new();
    }
    let services = view.services.values();
    let published = services.filter(|it| {
        it.ports
            .iter()
            .any(|port| port.mode == PublishMode::Ingress)
    });
    let networks: BTreeSet<Vni> = published
        .flat_map(|it| it.networks.keys().copied())
        .collect();
    let leases = networks.into_iter().flat_map(|vni| view.leases_of(vni));
    leases.map(|lease| lease.node).collect()
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::{member, network, service};
    use overlay_model::{ClusterNetwork, Lease, publish};

    use super::*;
    use crate::testing::blue;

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
    fn an_encrypted_ingress_makes_partners_of_the_nodes_with_published_tasks() {
        let node = |number: u8| member(number).id;
        let mut view = encrypted_view(4000);
        view.networks.values_mut().for_each(|it| it.ingress = true);
        view.members = [1, 2, 3].map(|it| (node(it), member(it))).into();
        let mut web = service(1, blue(), "10.1.0.250");
        let port = publish::several(&["8080:80".to_owned()], PublishMode::Ingress).unwrap();
        web.ports = [port[0].at(0)].into();
        view.services.insert(web.id, web.into());
        view.leases = [Lease {
            vni: blue(),
            block: "10.1.0.2/32".parse().unwrap(),
            node: node(2),
            index: 1,
        }]
        .into();

        let wanted = |number| {
            encryption_peers(&view, node(number), &[blue()].into(), &BTreeMap::new()).wanted
        };

        assert_eq!(wanted(1), [node(2)].into());
        assert_eq!(wanted(2), [node(1), node(3)].into());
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
