//! The host's edge: what its kernel forwards between the outside and the gateway.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::PortKey;

/// What the host has to forward.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Forwarded {
    /// The published ports and ranges, each with the first port that the host's forward rules see.
    pub ports: BTreeMap<PortKey, u16>,
    /// Single ports of these ranges that other processes have.
    pub taken: BTreeSet<PortKey>,
    /// Those whose new clients are left to Docker's routing mesh.
    pub yielded: BTreeSet<PortKey>,
    /// Whether a network of this node or a task of these ports has had IPv6.
    pub has_ipv6: bool,
}

/// Which clients of published ports skip the host's netfilter.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum DirectPath {
    #[default]
    All,
    /// Those of ports with direct server return, and the connections that do so already.
    DirectReturn,
    /// Only the connections that do so already.
    Open,
    None,
}

/// The path of published ports' clients, by its reason.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum PortPath {
    #[default]
    Firewall,
    /// XDP or direct server return would skip the host's bans.
    FirewallForBans,
    DirectBySetting,
    DirectForXdp,
    /// Only ports with direct server return skip the firewall.
    DirectForReturn,
    DirectWithoutGateway,
}

impl PortPath {
    pub fn direct(self) -> DirectPath {
        match self {
            Self::Firewall | Self::FirewallForBans => DirectPath::None,
            Self::DirectForReturn => DirectPath::DirectReturn,
            Self::DirectBySetting | Self::DirectForXdp | Self::DirectWithoutGateway => {
                DirectPath::All
            }
        }
    }
}
