//! Networks that ask for direct routing, and the peers that do not get it.

use std::collections::BTreeMap;

use overlay_api::types::Check;
use overlay_datapath::control::planner::direct_routing::Obstacle;
use overlay_model::count;

use super::{ok, some_of, warn};
use crate::{shared::Shared, status::local::peer_paths};

const NAME: &str = "direct routing";

pub(super) fn checks(shared: &Shared) -> Vec<Check> {
    let paths = peer_paths(shared);
    let mut by_reason: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (path, obstacle) in &paths {
        if let Some(remedy) = obstacle.as_ref().and_then(remedy) {
            by_reason
                .entry((&path.reason, remedy))
                .or_default()
                .push(format!(
                    "{} in {} ({})",
                    path.node, path.network, path.subnet
                ));
        }
    }
    if by_reason.is_empty() && !paths.is_empty() {
        let direct = paths.iter().filter(|(path, _)| path.direct).count();
        return vec![ok(
            NAME,
            format!(
                "in use on {direct} of {}; `overlay status` lists them",
                count(paths.len() as u64, "path")
            ),
        )];
    }
    let warnings = by_reason.into_iter().map(|((reason, remedy), peers)| {
        warn(
            NAME,
            format!("VXLAN is used to {}, because {reason}", some_of(&peers)),
            format!("this only affects performance; {remedy}"),
        )
    });
    warnings.collect()
}

/// `None` where the tunnel is the right way.
fn remedy(obstacle: &Obstacle) -> Option<&'static str> {
    match obstacle {
        Obstacle::NoRoute
        | Obstacle::Ipsec
        | Obstacle::NoEthernet
        | Obstacle::Router(_)
        | Obstacle::Probing => None,
        Obstacle::OtherNetwork(_) | Obstacle::HostRoute(_) => {
            Some("use a network with a different subnet")
        }
        Obstacle::Configured => Some("remove that setting, or the network's option direct-routing"),
        Obstacle::NoReply => Some(
            "let the subnet pass between the nodes without connection tracking, and run `overlay doctor` on the other node",
        ),
        Obstacle::Bridge(_) => Some(
            "use an interface outside a bridge for the cluster, or remove the network's option direct-routing",
        ),
        Obstacle::Unanswered { .. } => Some(
            "if it recurs, exempt the subnet from port rules and NAT between the nodes, or remove the network's option direct-routing",
        ),
        Obstacle::Failed(_) => {
            Some("correct that error, or use the option direct-routing on fewer networks")
        }
    }
}
