//! Whether busy connections to other nodes get lanes, and why not.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_api::types::{PeerLanes, PeerPath};
use overlay_datapath::bpf::{self, LaneHistory};
use overlay_model::{ClusterNetwork, Encap, LaneUse, UnderlayRoute, chain};
use tracing::debug;

use crate::shared::Shared;

/// Why busy connections to a peer stay in the tunnel.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("datapath.encap is set to device")]
    Configured,
    #[error("the host has no route to the node")]
    NoRoute,
    #[error("the host's IPsec policies apply to the node")]
    Ipsec,
    #[error("the interface to the node is not Ethernet")]
    NoEthernet,
    #[error(
        "offers get no answer: TCP to port {0} does not arrive unchanged, or the node has no lanes"
    )]
    Unanswered(u16),
    #[error("lanes have stalled, and are paused")]
    Paused,
}

/// What is known of the lanes at one moment.
pub(crate) struct Survey<'a> {
    shared: &'a Shared,
    histories: BTreeMap<IpAddr, LaneHistory>,
}

impl<'a> Survey<'a> {
    pub(crate) fn of(shared: &'a Shared) -> Self {
        let peers = shared.summary().peer_ids.clone();
        let histories = or_default(bpf::lane_histories(&shared.pins, &peers));
        Self { shared, histories }
    }

    pub(crate) fn obstacle(&self, peer: IpAddr) -> Option<Obstacle> {
        let settings = &self.shared.settings;
        let history = self.histories.get(&peer).copied().unwrap_or_default();
        match self.route(peer) {
            _ if settings.encap == Encap::Device => Some(Obstacle::Configured),
            None => Some(Obstacle::NoRoute),
            Some(route) if route.has_host_policy() => Some(Obstacle::Ipsec),
            Some(route) if !route.is_ethernet => Some(Obstacle::NoEthernet),
            Some(_) if history.pause.is_some() => Some(Obstacle::Paused),
            Some(_) => history
                .is_unanswered
                .then_some(Obstacle::Unanswered(settings.lane_port)),
        }
    }

    /// Whether this node offers a network's busy connections to a peer a lane, unless there is an obstacle.
    pub(crate) fn is_wanted(&self, network: &ClusterNetwork, peer: IpAddr) -> bool {
        match network.lanes() {
            LaneUse::Never => false,
            LaneUse::WithoutOffload => self.route(peer).is_some_and(|it| it.lacks_offload),
            LaneUse::Always => true,
        }
    }

    fn route(&self, peer: IpAddr) -> Option<UnderlayRoute> {
        self.shared.summary().underlay_routes.get(&peer).copied()
    }

    /// The peers that have had an offer or a lane.
    pub(crate) fn peers(&self) -> Vec<PeerLanes> {
        if self.histories.is_empty() {
            return Vec::new();
        }
        let (desired, lanes) = (
            self.shared.desired(),
            or_default(bpf::lanes(&self.shared.pins)),
        );
        let describe = |(peer, history): (&IpAddr, &LaneHistory)| {
            Some(PeerLanes {
                node: desired.node_at(*peer)?.name.clone(),
                open: lanes.open.get(peer).copied().unwrap_or_default(),
                opened: history.lanes,
                stalls: history.stalls,
                pause_s: history.pause.map(|it| it.as_secs() + 1),
                obstacle: self.obstacle(*peer).map(|it| it.to_string()),
            })
        };
        self.histories.iter().filter_map(describe).collect()
    }

    /// The paths of the networks that ask for lanes, each with what keeps it in the tunnel.
    pub(crate) fn paths(&self) -> Vec<(PeerPath, Option<Obstacle>)> {
        let (desired, mut paths) = (self.shared.desired(), Vec::new());
        for known in desired
            .networks
            .iter()
            .filter(|it| it.lanes() == LaneUse::Always)
        {
            let network = &known.network;
            for node in desired
                .others()
                .filter(|it| it.blocks.contains_key(&network.vni))
            {
                let obstacle = self.obstacle(node.address);
                paths.extend(network.subnets.iter().map(|subnet| {
                    let path = PeerPath {
                        node: node.name.clone(),
                        network: network.name.clone(),
                        subnet: subnet.to_string(),
                        direct: obstacle.is_none(),
                        reason: obstacle.map_or_else(
                            || "busy connections get lanes".to_owned(),
                            |it| it.to_string(),
                        ),
                    };
                    (path, obstacle)
                }));
            }
        }
        paths
    }
}

/// The audit reports maps that cannot be read.
fn or_default<T: Default>(read: Result<T, bpf::Error>) -> T {
    let report = |error: &bpf::Error| debug!(error = chain(error), "could not read the lanes");
    read.inspect_err(report).unwrap_or_default()
}
