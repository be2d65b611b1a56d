//! Policies: the rules of networks, services and containers, and the names by which rules know an endpoint.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{
    ClusterNetwork, ClusterService, ClusterView, PublishedPort, ServiceId,
    rule::{self, Ports},
};

/// The option of a network that says what happens to forbidden connections.
pub const MODE: &str = "policy";
/// Its default.
pub const ENFORCE: &str = "enforce";
/// Its value with which they are only counted.
pub const AUDIT: &str = "audit";

/// Every option of a network that is about its policy.
pub const OPTIONS: [&str; 3] = [Direction::From.key(), Direction::To.key(), MODE];

/// The label of a service that names its stack.
pub const STACK: &str = "com.docker.stack.namespace";

/// The label by which a service of Docker's that has no stack names one for rules.
pub const GROUP: &str = "overlay.group";

/// The two keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub enum Direction {
    From,
    To,
}

impl Direction {
    pub const BOTH: [Self; 2] = [Self::From, Self::To];

    /// The name of the flag, and of a network's option.
    pub const fn key(self) -> &'static str {
        match self {
            Self::From => "allow-from",
            Self::To => "allow-to",
        }
    }

    pub const fn label(self) -> &'static str {
        match self {
            Self::From => "overlay.allow-from",
            Self::To => "overlay.allow-to",
        }
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key())
    }
}

/// The network and the list that a service's label such as `overlay.network.NAME.allow-from` sets.
pub fn network_rule(label: &str) -> Option<(&str, Direction)> {
    let (name, key) = label.strip_prefix("overlay.network.")?.rsplit_once('.')?;
    let direction = Direction::BOTH.into_iter().find(|it| it.key() == key)?;
    Some((name, direction))
}

/// Both lists as typed. One that is missing restricts nothing, and one that cannot be read allows nothing.
#[derive(Clone, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Rules {
    /// Who may connect to it, as for `--allow-from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_from: Option<String>,
    /// To whom it may connect, as for `--allow-to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_to: Option<String>,
}

impl Rules {
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Self {
        Self::named(labels, Direction::label)
    }

    pub fn of_options(options: &BTreeMap<String, String>) -> Self {
        Self::named(options, Direction::key)
    }

    fn named(values: &BTreeMap<String, String>, name: fn(Direction) -> &'static str) -> Self {
        let [allow_from, allow_to] = Direction::BOTH.map(|it| values.get(name(it)).cloned());
        Self {
            allow_from,
            allow_to,
        }
    }

    pub fn labels(&self) -> impl Iterator<Item = (String, String)> {
        let label = |it: Direction| Some((it.label().to_owned(), self.get(it)?.to_owned()));
        Direction::BOTH.into_iter().filter_map(label)
    }

    pub fn get(&self, direction: Direction) -> Option<&str> {
        match direction {
            Direction::From => self.allow_from.as_deref(),
            Direction::To => self.allow_to.as_deref(),
        }
    }

    pub fn set(&mut self, direction: Direction, list: Option<String>) {
        match direction {
            Direction::From => self.allow_from = list,
            Direction::To => self.allow_to = list,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.allow_from.is_none() && self.allow_to.is_none()
    }

    /// # Errors
    /// What is wrong with the first list that cannot be read.
    pub fn check(&self) -> Result<(), String> {
        Direction::BOTH.into_iter().try_for_each(|direction| {
            let parsed = self.get(direction).map(rule::parse).transpose();
            parsed
                .map(drop)
                .map_err(|problem| format!("{direction}: {problem}"))
        })
    }
}

/// Whether options of a network, or labels of a service, have anything of a policy.
pub fn is_in_options(options: &BTreeMap<String, String>) -> bool {
    OPTIONS.iter().any(|option| options.contains_key(*option))
}

/// See [`is_in_options`].
pub fn is_in_labels(labels: &BTreeMap<String, String>) -> bool {
    Direction::BOTH
        .iter()
        .any(|it| labels.contains_key(it.label()))
}

/// Whether the options of a network put it into audit mode.
pub fn is_audited(options: &BTreeMap<String, String>) -> bool {
    options.get(MODE).is_some_and(|mode| mode == AUDIT)
}

impl ClusterNetwork {
    pub fn is_audited(&self) -> bool {
        is_audited(&self.options)
    }
}

impl ClusterView {
    pub fn has_policies(&self) -> bool {
        self.networks.values().any(|it| is_in_options(&it.options))
            || self.services.values().any(|it| is_in_labels(&it.labels))
    }
}

/// What is known of the rules that apply to a container. The greatest value of its endpoints is that of the container.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum RuleState {
    /// It is known to have none.
    Absent,
    Present,
    /// It may have some. Only an answer of Docker or of the managers ends this state, and no error or timeout does.
    Unknown,
}

/// An interface of a container. Those on networks that the user has added with another driver are not ours to close.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Interface {
    /// The programs see its packets: an endpoint, or a port of Docker's gateway to which they are attached.
    Watched,
    /// One that Docker has added by itself, on its gateway or its ingress network, and that no program sees.
    Unwatched,
}

/// What becomes of the packets at an interface.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Treatment {
    Open,
    /// The rules decide.
    Filtered,
    /// The programs drop them, or the interface is down.
    Closed,
}

impl RuleState {
    pub const fn treatment(self, interface: Interface) -> Treatment {
        match (self, interface) {
            (Self::Absent, _) => Treatment::Open,
            (Self::Present, Interface::Watched) => Treatment::Filtered,
            (Self::Present, Interface::Unwatched) | (Self::Unknown, _) => Treatment::Closed,
        }
    }

    pub fn closes(self, interface: Interface) -> bool {
        self.treatment(interface) == Treatment::Closed
    }
}

/// What a task gets from its service.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ServicePolicy {
    pub id: ServiceId,
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub rules: Rules,
    /// The targets of its published ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub published: Vec<Ports>,
}

impl From<&ClusterService> for ServicePolicy {
    fn from(service: &ClusterService) -> Self {
        Self {
            id: service.id,
            name: service.name.clone(),
            stack: service.labels.get(STACK).cloned(),
            rules: Rules::of_labels(&service.labels),
            published: service.ports.iter().map(targets).collect(),
        }
    }
}

/// The ports of the tasks behind a published port.
pub fn targets(port: &PublishedPort) -> Ports {
    let (first, last) = port.targets().into_inner();
    Ports::Range(port.protocol, first, last)
}

/// What other nodes must know of a container, besides its name and its service.
#[derive(Clone, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub enum Origin {
    #[default]
    Plain,
    /// Docker has not told its labels yet.
    Pending,
    /// Compose has made it.
    Compose { project: String, service: String },
    /// It was attached to a network of Docker Swarm without Docker, so Docker's resolver lacks its name. Only claims say so, and
    /// only nodes with 0.7.0 care: they keep queries from that resolver while they are upgraded.
    BesideDocker,
}

/// An endpoint's own part of its policy. Its network has the rest.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointPolicy {
    pub rules: Rules,
    /// Lists among its labels that may come from its image. Such a list restricts, but never adds to what another one allows.
    #[serde(skip_serializing_if = "Rules::is_empty")]
    pub fallback: Rules,
    /// A copy, so that a task keeps its rules if its service is removed first.
    pub service: Option<ServicePolicy>,
    pub origin: Origin,
    /// Whether the labels that Docker has not told yet may have rules.
    pub expects_rules: bool,
}

impl EndpointPolicy {
    /// The policy of a container whose labels Docker has not told yet.
    pub fn pending(expects_rules: bool) -> Self {
        Self {
            origin: Origin::Pending,
            expects_rules,
            ..Self::default()
        }
    }

    /// The container's lists, without those of [`Self::fallback`] that give way to its service's.
    pub fn container_rules(&self) -> Rules {
        let mut rules = self.rules.clone();
        for direction in Direction::BOTH {
            let of_service = self.service.as_ref().and_then(|it| it.rules.get(direction));
            if rules.get(direction).or(of_service).is_none() {
                rules.set(direction, self.fallback.get(direction).map(str::to_owned));
            }
        }
        rules
    }

    /// Whether the container or its service has a list.
    pub fn has_lists(&self) -> bool {
        !self.rules.is_empty()
            || !self.fallback.is_empty()
            || self.service.as_ref().is_some_and(|it| !it.rules.is_empty())
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The stack that its rules mean by `stack`, and by short names.
    pub fn stack(&self) -> Option<&str> {
        match (&self.service, &self.origin) {
            (Some(service), _) => service.stack.as_deref(),
            (None, Origin::Compose { project, .. }) => Some(project),
            (None, Origin::Plain | Origin::Pending | Origin::BesideDocker) => None,
        }
    }
}

/// The names by which rules know an address. Aliases are not among them: every container chooses its own.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct Names {
    pub service: Option<String>,
    /// `None` for a virtual address.
    pub container: Option<String>,
    pub stack: Option<String>,
}

impl Names {
    /// `service`: the one of which the container is a task. `None` while its names are not known.
    pub fn of(container: &str, service: Option<&ServicePolicy>, origin: &Origin) -> Option<Self> {
        let (service, stack) = match (origin, service) {
            (Origin::Pending, _) => return None,
            (_, Some(service)) => (Some(service.name.clone()), service.stack.clone()),
            (Origin::Compose { project, service }, None) => {
                (Some(format!("{project}_{service}")), Some(project.clone()))
            }
            (Origin::Plain | Origin::BesideDocker, None) => (None, None),
        };
        Some(Self {
            service,
            container: Some(container.to_owned()),
            stack,
        })
    }

    pub fn of_vip(service: &ServicePolicy) -> Self {
        Self {
            service: Some(service.name.clone()),
            container: None,
            stack: service.stack.clone(),
        }
    }

    /// The service, or else the container.
    pub fn name(&self) -> &str {
        let name = self.service.as_deref().or(self.container.as_deref());
        name.unwrap_or_default()
    }
}

/// How a rule of an endpoint in `stack` names a service or container: without the stack, if that reads as a name.
pub fn short_name(name: &str, stack: Option<&str>) -> Option<rule::Peer> {
    let short = stack.and_then(|stack| name.strip_prefix(stack)?.strip_prefix('_'));
    let mut parsed = short
        .into_iter()
        .chain([name])
        .filter_map(|it| it.parse().ok());
    parsed.find(|peer| matches!(peer, rule::Peer::Name(_)))
}
