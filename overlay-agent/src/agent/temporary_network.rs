//! The network that stands in for another one during `overlay migrate`. Pure.

use std::collections::BTreeMap;

use overlay_docker::{engine::NetworkSpec, is_our_driver};
use overlay_model::{ClusterNetwork, ClusterView};
use serde::{Deserialize, Serialize};

/// The label of a temporary network that has its [`Journal`].
pub(crate) const JOURNAL: &str = "migration.overlay-ebpf";

/// All that a migration stores. Everything else follows from Docker's objects.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Journal {
    /// The identifier of the network as it was found.
    pub(crate) found: String,
    pub(crate) from: NetworkSpec,
    pub(crate) to: NetworkSpec,
}

pub(crate) fn journal(labels: &BTreeMap<String, String>) -> Option<Journal> {
    serde_json::from_str(labels.get(JOURNAL)?).ok()
}

/// The name of the network for which a temporary one stands in.
pub(crate) fn stands_in_for(labels: &BTreeMap<String, String>) -> Option<String> {
    Some(journal(labels)?.from.name)
}

/// The network whose changeable options, such as its policy, a temporary one follows. While there is none, it keeps them itself.
pub(crate) fn followed_by<'a>(
    temporary: &ClusterNetwork,
    view: &'a ClusterView,
) -> Option<&'a ClusterNetwork> {
    let found = journal(&temporary.labels)?.from;
    // The cluster keeps a network for a while after Docker has removed it, so it may still have one of an earlier migration.
    let is_current =
        |it: &&ClusterNetwork| is_our_driver(&found.driver) || it.created > temporary.created;
    view.network(&found.name).filter(is_current)
}
