//! Every metric: its name, its meaning, and where its values come from.

mod agent;
mod checks;
mod cluster;
mod datapath;
mod gossip;
mod limits;
mod refusals;
mod security;
#[cfg(test)]
mod tests;
mod traffic;

use std::fmt;

use super::{
    Snapshot,
    family::{Family, text},
};

/// Writes a snapshot in Prometheus' text format, version 0.0.4.
///
/// # Errors
/// Never in practice: the text goes into memory.
pub fn page(snapshot: &Snapshot) -> Result<String, fmt::Error> {
    text(families(snapshot))
}

fn families(snapshot: &Snapshot) -> Vec<Family> {
    let Snapshot {
        process,
        status,
        plane,
        certificates,
        consensus,
        docker_problems,
        problems,
        checks,
    } = snapshot;
    let mut families = agent::families(process, status);
    if let Some(plane) = plane {
        families.extend(datapath::families(&plane.stats));
        families.extend(datapath::lanes(&status.lanes));
        families.extend(traffic::families(plane));
        families.extend(refusals::families(&plane.refusals));
        families.extend(limits::families(&plane.limits));
        families.extend(gossip::ports(&plane.stats.control));
    }
    families.extend(status.names.iter().flat_map(datapath::dns_server));
    if let Some(cluster) = &status.cluster {
        families.extend(cluster::families(cluster));
        families.extend(gossip::members(&cluster.gossip));
    }
    if let Some(consensus) = consensus {
        families.extend(cluster::consensus(consensus));
    }
    if let Some(certificates) = certificates {
        families.extend(security::certificates(certificates));
    }
    families.push(Family::by(
        "kind",
        "overlay_problems",
        "Problems that the agent keeps trying to mend, which `overlay doctor` reports on this node",
        problems.iter().copied(),
    ));
    if !checks.is_empty() {
        families.push(checks::family(checks));
    }
    if !docker_problems.is_empty() {
        families.push(Family::by(
            "kind",
            "overlay_docker_problems",
            "Problems with Docker's objects that `overlay doctor` reports on this node",
            docker_problems.iter().copied(),
        ));
    }
    if let Some(encryption) = &status.encryption {
        families.extend(security::encryption(encryption));
    }
    families
}
