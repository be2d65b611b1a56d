//! A model of stack files, and what happens to a stack in a test.

use std::fmt::Write as _;

use overlay_tests::debian::docker::IMAGE;
use serde_json::{Value, json};

use crate::scene::{Kernel, OTHER_RESOLVER, OUTSIDE_ADDRESS};

/// Names are constants.
pub(crate) type Name = &'static str;

/// The name of the key `extra_hosts`.
pub(crate) const EXTRA_HOST: Name = "legacy";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Driver {
    Docker,
    Ours,
}

impl Driver {
    pub(crate) fn name(self) -> Name {
        match self {
            Self::Docker => "overlay",
            Self::Ours => "overlay-ebpf:latest",
        }
    }
}

/// One of the two deployments of a story.
#[derive(Debug)]
pub(crate) struct Variant {
    pub(crate) driver: Driver,
    /// The stack's name, with which the names of all its objects begin.
    pub(crate) name: String,
    /// Gives it other ports and subnets than all variants that run at the same time.
    pub(crate) slot: u16,
    pub(crate) kernel: Kernel,
}

impl Variant {
    /// The number at which a port of the model is published. Those of a story are less than 100 apart, or far apart.
    pub(crate) fn port(&self, number: u16) -> u16 {
        number + 100 * self.slot
    }

    /// The name of the story's second stack.
    pub(crate) fn neighbour(&self) -> String {
        format!("{}-edge", self.name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkKey {
    Internal,
    Attachable,
    /// It has a `name`, without the stack's prefix.
    Named,
    /// It is made with `docker network create`.
    External,
    /// It has Docker's driver in both variants.
    OfDocker,
    Encrypted,
    Mtu,
    Labelled,
    /// The third byte and the length of the prefix.
    Subnet(u8, u8),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Network {
    pub(crate) name: Name,
    pub(crate) keys: Vec<NetworkKey>,
}

impl Network {
    pub(crate) fn has(&self, key: NetworkKey) -> bool {
        self.keys.contains(&key)
    }

    /// Its name in Docker.
    pub(crate) fn full_name(&self, variant: &Variant) -> String {
        self.name_in(&variant.name)
    }

    pub(crate) fn name_in(&self, stack: &str) -> String {
        let is_named = self.has(NetworkKey::Named) || self.has(NetworkKey::External);
        let joint = if is_named { '-' } else { '_' };
        format!("{stack}{joint}{}", self.name)
    }

    fn settings(&self, variant: &Variant) -> Value {
        let mut network = json!({"driver": variant.driver.name()});
        for key in &self.keys {
            match *key {
                NetworkKey::Internal => network["internal"] = json!(true),
                NetworkKey::Attachable => network["attachable"] = json!(true),
                NetworkKey::Named => network["name"] = json!(self.full_name(variant)),
                NetworkKey::OfDocker => network["driver"] = json!(Driver::Docker.name()),
                NetworkKey::Encrypted if variant.kernel.has_esp => {
                    network["driver_opts"]["encrypted"] = json!("");
                }
                NetworkKey::Encrypted | NetworkKey::External => {}
                NetworkKey::Mtu => {
                    network["driver_opts"]["com.docker.network.driver.mtu"] = json!("1400");
                }
                NetworkKey::Labelled => network["labels"] = json!({"example.tier": self.name}),
                NetworkKey::Subnet(third, length) => {
                    let subnet = format!("10.{}.{third}.0/{length}", 100 + variant.slot);
                    network["ipam"]["driver"] = json!("default");
                    push(&mut network["ipam"]["config"], json!({"subnet": subnet}));
                }
            }
        }
        network
    }

    /// The command that creates it, if it is external.
    pub(crate) fn creation(&self, variant: &Variant) -> String {
        let settings = self.settings(variant);
        // Strings of JSON are quoted for the shell, too.
        let mut words = vec![format!(
            "docker network create --driver {}",
            settings["driver"]
        )];
        let flags = ["internal", "attachable"].into_iter();
        words.extend(
            flags
                .filter(|flag| settings[flag] == true)
                .map(|flag| format!("--{flag}")),
        );
        for (key, flag) in [("driver_opts", "opt"), ("labels", "label")] {
            let pairs = settings[key].as_object().into_iter().flatten();
            words.extend(pairs.map(|(name, value)| format!("--{flag} {name}={value}")));
        }
        let pools = settings["ipam"]["config"].as_array().into_iter().flatten();
        words.extend(pools.map(|pool| format!("--subnet {}", pool["subnet"])));
        words.push(self.full_name(variant));
        words.join(" ")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    pub(crate) fn name(self) -> Name {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// A setting of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Replicas(u8),
    Global,
    Job,
    GlobalJob,
    /// Its tasks end when this name answers.
    Awaits(Name),
    /// A network. Without one, the service is on `default`.
    On(Name),
    /// A network, and an alias there.
    Alias(Name, Name),
    /// A network, with an option for the interface there.
    InterfaceOption(Name),
    Dnsrr,
    /// An ingress port for port 80.
    Port(u16, Protocol),
    /// Three ingress ports from this one on, for ports 80 to 82.
    Range(u16, Protocol),
    /// An ingress port for port 81, whose number Docker chooses.
    AnyPort(Protocol),
    /// A port with `mode: host` for port 82.
    HostPort(u16, Protocol),
    /// The same, whose number Docker chooses.
    AnyHostPort(Protocol),
    Hostname(Name),
    Dns,
    DnsSearch,
    ExtraHost,
    Sysctl,
    Healthcheck,
    StartFirst,
    /// Stands for a new image.
    Revised,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) name: Name,
    pub(crate) keys: Vec<Key>,
}

impl Service {
    pub(crate) fn is_job(&self) -> bool {
        self.keys.contains(&Key::Job) || self.keys.contains(&Key::GlobalJob)
    }

    fn settings(&self, variant: &Variant) -> Value {
        let mut service = json!({
            "image": IMAGE,
            "environment": {"TASK": "{{.Task.ID}}", "PROBES": "/probes"},
            "volumes": ["/share/probes:/probes"],
            "stop_grace_period": "1s",
            "deploy": {"restart_policy": {"delay": "1s"}},
        });
        if !self.is_job() {
            let at_once =
                json!({"parallelism": 0, "monitor": "100ms", "failure_action": "continue"});
            service["deploy"]["update_config"] = at_once.clone();
            service["deploy"]["rollback_config"] = at_once;
        }
        for key in &self.keys {
            key.write(&mut service, variant);
        }
        service
    }
}

impl Key {
    fn write(self, service: &mut Value, variant: &Variant) {
        match self {
            Self::Replicas(count) => service["deploy"]["replicas"] = json!(count),
            Self::Global => service["deploy"]["mode"] = json!("global"),
            Self::Job => service["deploy"]["mode"] = json!("replicated-job"),
            Self::GlobalJob => service["deploy"]["mode"] = json!("global-job"),
            Self::Awaits(name) => service["environment"]["AWAIT"] = json!(name),
            Self::On(network) => {
                let settings = service["networks"][network].take();
                service["networks"][network] = settings;
            }
            Self::Alias(network, alias) => {
                push(&mut service["networks"][network]["aliases"], json!(alias));
            }
            Self::InterfaceOption(network) => {
                service["networks"][network]["driver_opts"] = json!({"com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.log_martians=1"});
            }
            Self::Dnsrr => service["deploy"]["endpoint_mode"] = json!("dnsrr"),
            Self::Port(number, protocol) => {
                let port = format!("{}:80/{}", variant.port(number), protocol.name());
                push(&mut service["ports"], json!(port));
            }
            Self::Range(number, protocol) => {
                let first = variant.port(number);
                let ports = format!("{first}-{}:80-82/{}", first + 2, protocol.name());
                push(&mut service["ports"], json!(ports));
            }
            Self::AnyPort(protocol) => {
                push(
                    &mut service["ports"],
                    json!({"target": 81, "protocol": protocol.name()}),
                );
            }
            Self::HostPort(_, protocol) | Self::AnyHostPort(protocol) => {
                let mut port = json!({"target": 82, "protocol": protocol.name(), "mode": "host"});
                if let Self::HostPort(number, _) = self {
                    port["published"] = json!(variant.port(number));
                }
                push(&mut service["ports"], port);
            }
            Self::Hostname(template) => service["hostname"] = json!(template),
            Self::Dns => service["dns"] = json!([OTHER_RESOLVER]),
            Self::DnsSearch => service["dns_search"] = json!(["example"]),
            Self::ExtraHost => {
                service["extra_hosts"] = json!([format!("{EXTRA_HOST}:{OUTSIDE_ADDRESS}")]);
            }
            Self::Sysctl => service["sysctls"] = json!({"net.ipv4.conf.all.rp_filter": "1"}),
            Self::Healthcheck => {
                service["healthcheck"] = json!({"test": ["CMD", "true"], "interval": "3s"});
            }
            Self::StartFirst => {
                for part in ["update_config", "rollback_config"] {
                    service["deploy"][part]["order"] = json!("start-first");
                }
            }
            Self::Revised => service["environment"]["REVISION"] = json!("2"),
        }
    }

    /// The numbers that it publishes.
    pub(crate) fn fixed_ports(self) -> Vec<(u16, Protocol)> {
        if let Self::Range(first, protocol) = self {
            (first..first + 3)
                .map(|number| (number, protocol))
                .collect()
        } else if let Self::Port(number, protocol) | Self::HostPort(number, protocol) = self {
            vec![(number, protocol)]
        } else {
            Vec::new()
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stack {
    pub(crate) networks: Vec<Network>,
    pub(crate) services: Vec<Service>,
}

impl Stack {
    /// Adds a network, or replaces the one of this name.
    pub(crate) fn network(mut self, name: Name, keys: &[NetworkKey]) -> Self {
        self.networks.retain(|network| network.name != name);
        let keys = keys.to_vec();
        self.networks.push(Network { name, keys });
        self
    }

    /// Adds a service, or replaces the one of this name.
    pub(crate) fn service(self, name: Name, keys: &[Key]) -> Self {
        let mut stack = self.without(name);
        let keys = keys.to_vec();
        stack.services.push(Service { name, keys });
        stack
    }

    /// Adds keys to a service.
    pub(crate) fn with(mut self, name: Name, keys: &[Key]) -> Self {
        let service = self
            .services
            .iter_mut()
            .find(|service| service.name == name);
        service.expect("a service").keys.extend(keys);
        self
    }

    pub(crate) fn without(mut self, name: Name) -> Self {
        self.services.retain(|service| service.name != name);
        self
    }

    pub(crate) fn yaml(&self, variant: &Variant) -> String {
        let mut file = json!({"version": "3.12"});
        for network in &self.networks {
            file["networks"][network.name] = if network.has(NetworkKey::External) {
                json!({"external": true, "name": network.full_name(variant)})
            } else {
                network.settings(variant)
            };
        }
        for service in &self.services {
            file["services"][service.name] = service.settings(variant);
        }
        serde_yaml::to_string(&file).expect("YAML")
    }
}

/// A container of `docker run`, on an attachable network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Container {
    pub(crate) place: usize,
    pub(crate) network: Name,
    pub(crate) alias: Name,
}

/// A stack, and what happens to it.
#[derive(Clone, Debug)]
pub(crate) struct Story {
    pub(crate) first: Stack,
    /// The file of the update, and of the second deployment. Only the latter changes networks that exist.
    pub(crate) second: Stack,
    /// A service of the second file, and its number of tasks after the update.
    pub(crate) scale: (Name, u8),
    /// Another stack, which runs all the time.
    pub(crate) neighbour: Option<Stack>,
    pub(crate) container: Option<Container>,
}

impl Story {
    pub(crate) fn new(
        first: Stack,
        update: impl FnOnce(Stack) -> Stack,
        scale: (Name, u8),
    ) -> Self {
        Self {
            second: update(first.clone()),
            first,
            scale,
            neighbour: None,
            container: None,
        }
    }

    fn stacks(&self) -> impl Iterator<Item = &Stack> {
        [&self.first, &self.second]
            .into_iter()
            .chain(&self.neighbour)
    }

    /// The services of all files, some more than once.
    pub(crate) fn services(&self) -> impl Iterator<Item = &Service> {
        self.stacks().flat_map(|stack| &stack.services)
    }

    /// The networks of all files, each as it first appears.
    pub(crate) fn networks(&self) -> Vec<&Network> {
        let mut networks: Vec<_> = self.stacks().flat_map(|stack| &stack.networks).collect();
        networks.sort_by_key(|network| network.name);
        networks.dedup_by_key(|network| network.name);
        networks
    }

    pub(crate) fn external_networks(&self) -> impl Iterator<Item = &Network> {
        let networks = self.networks().into_iter();
        networks.filter(|network| network.has(NetworkKey::External))
    }

    /// The command that starts the container, and the place of its host.
    pub(crate) fn container_start(&self, variant: &Variant) -> Option<(usize, String)> {
        let Container {
            place,
            network,
            alias,
        } = self.container?;
        let network = self
            .networks()
            .into_iter()
            .find(|known| known.name == network);
        let network = network.expect("a network").full_name(variant);
        let name = &variant.name;
        let run = format!(
            "docker run --detach --name {name}-plain --network {network} --network-alias {alias} \
             --env TASK={name}-$RANDOM$RANDOM --env PROBES=/probes --volume /share/probes:/probes {IMAGE}"
        );
        Some((place, run))
    }

    /// All that is needed to repeat it by hand.
    pub(crate) fn describe(&self, variant: &Variant) -> String {
        let external = self
            .external_networks()
            .map(|network| network.creation(variant));
        let mut parts: Vec<_> = external.map(|command| ("before", command + "\n")).collect();
        parts.extend(
            self.neighbour
                .iter()
                .map(|stack| ("another stack", stack.yaml(variant))),
        );
        parts.push(("deploy", self.first.yaml(variant)));
        parts.extend(
            self.container_start(variant)
                .map(|(_, run)| ("then", run + "\n")),
        );
        parts.push(("update, and second deploy", self.second.yaml(variant)));
        parts.push(("scale", format!("{}={}\n", self.scale.0, self.scale.1)));
        let mut text = String::new();
        for (title, part) in parts {
            write!(text, "# {title}\n{part}").expect("a string");
        }
        text
    }
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = Value::Array(vec![item]),
    }
}
