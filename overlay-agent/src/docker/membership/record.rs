//! What Docker's swarm knows of ours: the labels of a config, which only Docker's managers can read. Pure.

use std::{collections::BTreeMap, net::SocketAddr};

/// The name of the config. Of several managers that want to form a swarm, only one can create it.
pub(super) const CONFIG: &str = "overlay-ebpf";

const SWARM: &str = "overlay.swarm";
const TOKEN: &str = "overlay.token";
const MANAGERS: &str = "overlay.managers";
const SINCE: &str = "overlay.since";

/// All that a host needs to join a swarm.
#[derive(Clone, Eq, PartialEq)]
pub(super) struct Admission {
    /// The swarm's identifier.
    pub(super) swarm: String,
    pub(super) token: String,
    pub(super) managers: Vec<SocketAddr>,
}

impl Admission {
    /// From the labels of the config, or the options of a network.
    pub(super) fn read(pairs: &BTreeMap<String, String>) -> Option<Self> {
        let managers = pairs.get(MANAGERS)?.split(',');
        Some(Self {
            swarm: pairs.get(SWARM)?.clone(),
            token: pairs.get(TOKEN)?.clone(),
            managers: managers.filter_map(|it| it.parse().ok()).collect(),
        })
    }

    pub(super) fn pairs(&self) -> BTreeMap<String, String> {
        let managers: Vec<String> = self.managers.iter().map(ToString::to_string).collect();
        BTreeMap::from([
            (SWARM.to_owned(), self.swarm.clone()),
            (TOKEN.to_owned(), self.token.clone()),
            (MANAGERS.to_owned(), managers.join(",")),
        ])
    }
}

#[derive(Clone, Eq, PartialEq)]
pub(super) struct Record {
    /// With the token for managers.
    pub(super) admission: Admission,
    /// Since when our swarm follows Docker's, seconds since 1970.
    pub(super) since: u64,
}

impl Record {
    /// `None` while the swarm is being formed.
    pub(super) fn read(labels: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self {
            admission: Admission::read(labels)?,
            since: labels.get(SINCE)?.parse().ok()?,
        })
    }

    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.admission.pairs();
        labels.insert(SINCE.to_owned(), self.since.to_string());
        labels
    }
}
