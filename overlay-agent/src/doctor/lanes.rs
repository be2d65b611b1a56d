//! Networks that ask for lanes, and the peers that do not get them.

use std::collections::BTreeMap;

use overlay_api::types::Check;
use overlay_model::count;

use super::{ok, some_of, warn};
use crate::{
    shared::Shared,
    status::lanes::{Obstacle, Survey},
};

const NAME: &str = "direct routing";

pub(super) fn checks(shared: &Shared) -> Vec<Check> {
    let paths = Survey::of(shared).paths();
    let mut by_reason: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (path, obstacle) in &paths {
        if let Some(remedy) = obstacle.and_then(remedy) {
            let peers = by_reason.entry((&path.reason, remedy)).or_default();
            peers.push(format!(
                "{} in {} ({})",
                path.node, path.network, path.subnet
            ));
        }
    }
    if by_reason.is_empty() && !paths.is_empty() {
        let direct = paths.iter().filter(|(path, _)| path.direct).count();
        let all = count(paths.len() as u64, "path");
        return vec![ok(
            NAME,
            format!("in use on {direct} of {all}; `overlay status` lists them"),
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
fn remedy(obstacle: Obstacle) -> Option<&'static str> {
    match obstacle {
        Obstacle::NoRoute | Obstacle::Ipsec | Obstacle::NoEthernet => None,
        Obstacle::Configured => Some("remove that setting, or the network's option direct-routing"),
        Obstacle::Unanswered(_) => Some(
            "open that port between the nodes for all source ports, and upgrade the other node",
        ),
        Obstacle::Paused => Some(
            "look for a device between the nodes that drops or inspects long TCP connections, or remove the network's option direct-routing",
        ),
    }
}
