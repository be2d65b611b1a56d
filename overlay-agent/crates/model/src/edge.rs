//! The host's edge: what its kernel forwards between the outside and the gateway.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{BackendId, PortKey};

/// What the host has to forward.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Forwarded {
    /// The published ports and ranges. Without a value, the programs choose the task.
    pub ports: BTreeMap<PortKey, Option<HostPort>>,
    /// The tasks behind the others by their transit addresses, also those that take no new connections.
    pub tasks: BTreeMap<IpAddr, BackendId>,
    /// Those of them whose connections the programs must track: they have one port for these clients and for those of the
    /// routing mesh, or Docker's gateway, so that they may send nothing else to ours.
    pub tracked: BTreeSet<IpAddr>,
    /// Single ports of these ranges that other processes have.
    pub taken: BTreeSet<PortKey>,
    /// Those whose new clients are left to Docker's routing mesh.
    pub yielded: BTreeSet<PortKey>,
    /// Whether a network of this node or a task of these ports has had IPv6.
    pub has_ipv6: bool,
    /// Whether a container of this node has Docker's gateway.
    pub has_docker_gateway: bool,
    /// Whether one leaves through ours.
    pub has_own_gateway: bool,
    /// Whether new clients of some published ports skip the host's netfilter.
    pub has_direct_path: bool,
}

/// A port that leads to tasks of this node alone, so that the host can translate it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HostPort {
    /// The transit addresses among which a hash chooses for a new connection.
    pub tasks: Vec<IpAddr>,
    /// Their port; of a range, the first one.
    pub target: u16,
    /// Whether only the client's address is hashed.
    pub is_by_client: bool,
    /// Who may use it, if not everyone.
    pub clients: Option<Vec<IpNet>>,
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
