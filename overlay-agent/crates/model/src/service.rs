//! Services: a name and virtual addresses for a set of tasks, and ports that every node publishes for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    ops::RangeInclusive,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{ClientKey, PortKey, ServiceId, Vni, published::overlap};

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterService {
    pub id: ServiceId,
    /// Its name, unique in the cluster.
    pub name: String,
    /// Its networks, each with the VIPs there, IPv4 first; none with [`EndpointMode::Dnsrr`].
    pub networks: BTreeMap<Vni, Vec<IpAddr>>,
    pub mode: EndpointMode,
    pub ports: BTreeSet<PublishedPort>,
    /// Whether the nodes of its tasks answer outside clients directly (`--opt dsr`).
    pub direct_return: bool,
    /// Seconds for which flows to a task continue after its end was announced.
    pub drain_s: u32,
    /// Its health check; `None`: a task is healthy as soon as it exists.
    pub health: Option<HealthCheck>,
    pub labels: BTreeMap<String, String>,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
    /// When it was created, seconds since 1970.
    pub created: u64,
    /// When it was changed last, seconds since 1970.
    pub updated: u64,
    /// Number of its changes, for `service inspect`.
    pub version: u64,
}

impl ClusterService {
    /// The option for direct server return: nodes with tasks answer clients themselves.
    pub const DSR: &str = "dsr";

    /// The option with fixed virtual addresses, separated by commas.
    pub const VIP: &str = "vip";

    /// The option that names a [`Balance`].
    pub const BALANCE: &str = "balance";

    /// Whether these options set or reset [`Self::VIP`] or [`Self::BALANCE`], which earlier releases do not know.
    pub fn has_vip_or_balance(options: &BTreeMap<String, String>) -> bool {
        options.contains_key(Self::VIP) || options.contains_key(Self::BALANCE)
    }

    /// The addresses in a value of the option [`Self::VIP`].
    ///
    /// # Errors
    /// The first part that is no address.
    pub fn parse_vips(value: &str) -> Result<Vec<IpAddr>, &str> {
        let parts = value.split(',').filter(|_| !value.is_empty());
        parts
            .map(|part| part.trim().parse().map_err(|_invalid| part))
            .collect()
    }

    /// The virtual addresses that its user has chosen.
    pub fn fixed_vips(&self) -> Vec<IpAddr> {
        let value = self.options.get(Self::VIP);
        let parsed = value.and_then(|value| Self::parse_vips(value).ok());
        parsed.unwrap_or_default()
    }

    pub fn balance(&self) -> Balance {
        let value = self.options.get(Self::BALANCE);
        let parsed = value.and_then(|value| Balance::parse(value));
        parsed.unwrap_or_default()
    }
}

/// How a node chooses the task for a new flow.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Balance {
    /// Any ready task.
    #[default]
    Even,
    /// A ready task of this node, if there is one.
    Local,
    /// The same task for all flows from one address.
    Client,
}

impl Balance {
    /// Reads a value of the option [`ClusterService::BALANCE`].
    pub fn parse(value: &str) -> Option<Self> {
        match value {
            "" => Some(Self::Even),
            "local" => Some(Self::Local),
            "client" => Some(Self::Client),
            _ => None,
        }
    }
}

/// What a service's name resolves to.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display, strum::EnumString, strum::VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum EndpointMode {
    /// One virtual address in each network, load-balanced in the data plane.
    #[default]
    Vip,
    /// The addresses of the tasks, in random order.
    Dnsrr,
}

/// A transport protocol of a published port.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Protocol {
    /// IP protocol 6.
    #[default]
    Tcp,
    /// IP protocol 17.
    Udp,
    /// IP protocol 132.
    Sctp,
}

impl Protocol {
    /// IANA's protocol number.
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

/// Which nodes publish a port.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum PublishMode {
    /// Every node, for the tasks of all nodes.
    #[default]
    Ingress,
    /// A node with tasks, for its own tasks.
    Host,
}

/// A port that nodes publish for a service or for one endpoint, or a range of ports.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PublishedPort {
    pub protocol: Protocol,
    /// The port of the nodes, never 0; of a range the first one.
    pub published: u16,
    /// The port of the tasks, never 0; of a range the first one.
    pub target: u16,
    /// Which nodes publish it.
    pub mode: PublishMode,
    /// The only address of a node on which it is published; `None`: all of them.
    pub address: Option<IpAddr>,
    /// How many ports follow the first one in a range, on both sides; 0: it is a single port.
    #[serde(default)]
    pub following: u16,
    /// The clients that may use it; none: everybody may.
    #[serde(default)]
    pub from: BTreeSet<IpNet>,
}

impl PublishedPort {
    /// The ports of the nodes.
    pub fn ports(&self) -> RangeInclusive<u16> {
        self.published..=self.published.saturating_add(self.following)
    }

    /// The ports of the tasks.
    pub fn targets(&self) -> RangeInclusive<u16> {
        self.target..=self.target.saturating_add(self.following)
    }

    /// Its key at an address of a node, or at all of them (`0.0.0.0`, `::`).
    pub fn key(&self, address: IpAddr) -> PortKey {
        PortKey {
            address,
            protocol: self.protocol,
            port: self.published,
            following: self.following,
        }
    }

    /// The clients that may use it at this key. None if it is open to all.
    pub fn clients(&self, port: PortKey) -> impl Iterator<Item = ClientKey> {
        let own = self.from.iter().copied();
        let own = own.filter(move |clients| clients.addr().is_ipv4() == port.address.is_ipv4());
        own.map(move |clients| ClientKey { port, clients })
    }

    /// Whether a node could not publish both: a port and an address in common.
    pub fn meets(&self, other: &Self) -> bool {
        let shares_address = match (self.address, other.address) {
            (Some(one), Some(another)) => one == another,
            (None, _) | (_, None) => true,
        };
        self.protocol == other.protocol && overlap(&self.ports(), &other.ports()) && shares_address
    }

    /// Whether both are the same, except for the clients that may use them.
    pub fn is_alike(&self, other: &Self) -> bool {
        let open = |port: &Self| Self {
            from: BTreeSet::new(),
            ..port.clone()
        };
        open(self) == open(other)
    }

    /// What is left of it without these ports of the tasks.
    pub fn without(&self, targets: &RangeInclusive<u16>) -> Vec<Self> {
        let own = self.targets();
        if !overlap(&own, targets) {
            return vec![self.clone()];
        }
        let before = targets.start().saturating_sub(*own.start());
        let after = own.end().saturating_sub(*targets.end());
        let part = |offset: u16, length: u16| {
            Some(Self {
                published: self.published + offset,
                target: self.target + offset,
                following: length.checked_sub(1)?,
                ..self.clone()
            })
        };
        let first = part(0, before);
        let last = after
            .checked_sub(1)
            .and_then(|_| part(self.following - (after - 1), after));
        first.into_iter().chain(last).collect()
    }
}

/// How a node tests whether a task of its own can take new flows.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthCheck {
    pub probe: HealthProbe,
    /// Milliseconds from one test to the next.
    pub interval_ms: u32,
    /// Milliseconds until a test has failed.
    pub timeout_ms: u32,
    /// Consecutive failures after which a task gets no new flows.
    pub retries: u32,
}

/// The test of a health check.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum HealthProbe {
    /// Connects to this port.
    Tcp {
        /// The task's port.
        port: u16,
    },
    /// Sends a GET request; a status from 200 to 399 is a success.
    Http {
        /// The task's port.
        port: u16,
        /// The path, beginning with `/`.
        path: String,
    },
}

impl fmt::Display for HealthProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { port } => write!(f, "tcp {port}"),
            Self::Http { port, path } => write!(f, "http {port}{path}"),
        }
    }
}

/// The service of an endpoint and its state in it, as its node announces them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct TaskClaim {
    pub service: ServiceId,
    /// Whether it takes flows.
    pub state: TaskState,
}

/// Whether a task gets flows.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum TaskState {
    /// Not yet known to be healthy: gets no flows.
    Starting,
    /// Gets new flows.
    Running,
    /// Keeps old flows only: its health check fails.
    Unhealthy,
    /// Keeps old flows only: it is about to end.
    Draining,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range() -> PublishedPort {
        PublishedPort {
            protocol: Protocol::Tcp,
            published: 8000,
            target: 80,
            mode: PublishMode::Ingress,
            address: None,
            following: 10,
            from: BTreeSet::new(),
        }
    }

    #[test]
    fn a_range_without_some_ports_is_what_is_left_of_it() {
        let left = |first, last| {
            let parts = range().without(&(first..=last));
            parts.iter().map(ToString::to_string).collect::<Vec<_>>()
        };

        assert_eq!(left(80, 90), Vec::<String>::new());
        assert_eq!(left(70, 100), Vec::<String>::new());
        assert_eq!(left(91, 99), ["*:8000-8010->80-90/tcp"]);
        assert_eq!(left(80, 80), ["*:8001-8010->81-90/tcp"]);
        assert_eq!(left(90, 90), ["*:8000-8009->80-89/tcp"]);
        assert_eq!(left(81, 88), ["*:8000->80/tcp", "*:8009-8010->89-90/tcp"]);
    }
}
