//! What a manager asks of the nodes during `overlay migrate`, and what they answer.

use serde::{Deserialize, Serialize};

/// One half of a network's migration: to the temporary network, or from it to the one that stays.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Leg {
    pub(crate) source: End,
    pub(crate) destination: End,
    /// Whether the destination is the temporary network.
    pub(crate) is_first: bool,
    /// Whether Traefik is on one of the two.
    pub(crate) has_traefik: bool,
}

/// A network of Docker's.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct End {
    /// Empty while it does not exist.
    pub(crate) id: String,
    pub(crate) name: String,
}

/// What becomes of the containers that are no tasks.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Nothing. The report only says whether dockerd has the source.
    Look,
    /// Nothing. The report has them, and the obstacles.
    Examine,
    Join,
    Leave,
}

/// What a node has on either network of a leg.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) containers: Vec<PlainContainer>,
    /// The containers that the action has changed.
    pub(crate) changed: Vec<String>,
    /// Whether its dockerd lists a network with the name of the source; only for [`Action::Look`].
    pub(crate) has_source: bool,
    /// What keeps the source from being moved, each with its remedy.
    pub(crate) obstacles: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PlainContainer {
    pub(crate) name: String,
    pub(crate) is_traefik: bool,
    /// Whether it has labels for Traefik, and a further network that Traefik may pick.
    pub(crate) may_confuse_traefik: bool,
    pub(crate) has_policy: bool,
}
