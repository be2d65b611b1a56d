//! The order in which Docker searches a container's networks for a name.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Where an endpoint's network stands among those of its container. The default leaves that to the networks' names.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SearchOrder {
    pub position: usize,
    /// The container's networks of other drivers, each with its position, ascending.
    pub foreign: Vec<(usize, ForeignNetwork)>,
}

/// A network whose names only Docker's resolver knows.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ForeignNetwork {
    pub name: String,
    pub subnets: Vec<IpNet>,
}

impl SearchOrder {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
