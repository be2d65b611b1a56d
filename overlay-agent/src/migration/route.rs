//! What a network is to become, and how far it has come. Pure.

use ipnet::IpNet;
use overlay_api::{
    ApiError,
    types::{Migration, NetworkCreate},
};
use overlay_cluster::state::{ENCRYPTED, VNI, encrypted, normalise};
use overlay_docker::{
    DOCKERS_DRIVER, DRIVER, PLUGIN,
    engine::{NetworkSpec, WholeNetwork},
    is_our_driver,
};
use overlay_model::{ClusterNetwork, ClusterView, spelling, subnet::overlap};

use crate::agent::{
    read_options,
    temporary_network::{JOURNAL, Journal, journal, stands_in_for},
};

/// Containers search their networks in alphabetical order, and hardly any name lies between one and the same with this ending.
const ENDING: &str = "--migrating";

/// Docker's limit.
const LONGEST_NAME: usize = 63;

pub(super) fn temporary_name(network: &str) -> String {
    let name = network.chars().take(LONGEST_NAME - ENDING.len());
    name.chain(ENDING.chars()).collect()
}

/// What is known besides Docker's networks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context<'a> {
    pub(super) view: &'a ClusterView,
    /// Whether dockerd's `default-network-opts` encrypt the networks of its own driver.
    pub(super) encrypts_by_default: bool,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Route {
    journal: Journal,
    pub(super) wanted: NetworkSpec,
    /// Whether the network that was found is the wanted one.
    is_unchanged: bool,
    /// The network that has the name now.
    pub(super) named: Option<WholeNetwork>,
    pub(super) temporary: Option<WholeNetwork>,
}

impl Route {
    pub(super) fn of(
        name: &str,
        call: &Migration,
        networks: &[WholeNetwork],
        context: Context<'_>,
    ) -> Result<Self, ApiError> {
        let named = networks.iter().find(|it| it.spec.name == name);
        let begun = networks.iter().find_map(|it| {
            let journal = journal(&it.spec.labels).filter(|it| it.from.name == name)?;
            Some((it, journal))
        });
        let (journal, mut wanted) = if let Some((_, journal)) = &begun {
            (journal.clone(), resumed(journal, call)?)
        } else {
            let missing = || ApiError::not_found(format!("Docker has no network named {name}"));
            let named = named.ok_or_else(missing)?;
            check_kind(named)?;
            let from = as_it_works(named.spec.clone(), context);
            let (found, to) = (named.id.clone(), changed(from.clone(), call)?);
            let wanted = to.clone();
            (Journal { found, from, to }, wanted)
        };
        let is_unchanged = wanted == journal.from;
        // The journal has the policy of its first day.
        let original = named.map_or(&journal.from, |it| &it.spec);
        let specs = [original]
            .into_iter()
            .chain(begun.iter().map(|it| &it.0.spec));
        let known = specs
            .filter(|it| is_our_driver(&it.driver))
            .find_map(|it| context.view.network(&it.name));
        if let Some(known) = known {
            check_options(call, known)?;
            take_changeable(&mut wanted, known);
        }
        Ok(Self {
            is_unchanged,
            journal,
            wanted,
            named: named.cloned(),
            temporary: begun.map(|(it, _)| it.clone()),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.wanted.name
    }

    /// The network as the first run has found it.
    pub(super) fn original(&self) -> &NetworkSpec {
        &self.journal.from
    }

    /// Whether the name belongs to the network that is to stay.
    pub(super) fn has_final_network(&self) -> bool {
        self.named.as_ref().is_some_and(|it| {
            if it.id == self.journal.found {
                self.is_unchanged
            } else {
                it.spec.driver == self.wanted.driver
            }
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.has_final_network() && self.temporary.is_none()
    }

    pub(super) fn temporary_name(&self) -> String {
        temporary_name(self.name())
    }

    /// It has the driver that is wanted, so that a driver that does not work is noticed while the network is still there. Its subnet
    /// is the first of Docker's pools that is large enough, and overlaps none of `taken`.
    pub(super) fn temporary_spec(
        &self,
        pools: &[IpNet],
        taken: &[IpNet],
    ) -> Result<NetworkSpec, ApiError> {
        let lengths = self.original().subnets().map(|it| it.prefix_len());
        let length = lengths.min().unwrap_or(24).clamp(16, 24);
        let mut candidates = pools.iter().flat_map(|it| it.subnets(length)).flatten();
        let subnet = candidates.find(|it| !taken.iter().any(|other| overlap(*it, *other)));
        let subnet = subnet.ok_or_else(|| {
            let error =
                format!("Docker's address pools have no free /{length} for a temporary network");
            ApiError::conflict(error).with_help("remove networks that are not used")
        })?;
        let mut spec = self.wanted.clone();
        spec.name = self.temporary_name();
        spec.set_subnet(subnet);
        let journal = serde_json::to_string(&self.journal).map_err(|it| ApiError::internal(&it))?;
        spec.labels.insert(JOURNAL.to_owned(), journal);
        Ok(spec)
    }
}

fn check_kind(network: &WholeNetwork) -> Result<(), ApiError> {
    let NetworkSpec { name, driver, .. } = &network.spec;
    let obstacle = if let Some(original) = stands_in_for(&network.spec.labels) {
        format!("it only stands in for network {original}; name that one")
    } else if network.ingress {
        "Docker keeps its ingress network on its own driver; published ports move with their services".to_owned()
    } else if network.scope != "swarm" {
        "it belongs to this host, and not to Docker Swarm".to_owned()
    } else if driver != DOCKERS_DRIVER && !is_our_driver(driver) {
        format!("its driver is `{driver}`, and neither {DOCKERS_DRIVER} nor {DRIVER}")
    } else if network.config_from.values().any(|it| !it.is_empty()) {
        "each node has its own settings for it (--config-from)".to_owned()
    } else {
        return Ok(());
    };
    let error = format!("network {name} cannot be migrated: {obstacle}");
    Err(ApiError::bad_request(error))
}

/// The settings that are in force, in a form that means the same to both drivers.
fn as_it_works(mut spec: NetworkSpec, context: Context<'_>) -> NetworkSpec {
    // Docker lists the identifier that it has allocated among the options.
    spec.options.remove(VNI);
    let is_encrypted = if !is_our_driver(&spec.driver) {
        // Docker's driver ignores the value.
        spec.options.contains_key(ENCRYPTED) || context.encrypts_by_default
    } else if let Some(known) = context.view.network(&spec.name) {
        spelling::adopt_labels(&mut spec.options, &mut spec.labels);
        take_changeable(&mut spec, known);
        known.encrypted
    } else {
        encrypted(&spec.options).unwrap_or(true)
    };
    set_encrypted(&mut spec, is_encrypted);
    spec
}

fn take_changeable(spec: &mut NetworkSpec, known: &ClusterNetwork) {
    spec.options
        .retain(|key, _| !ClusterNetwork::is_changeable(key));
    let present = known.options.clone().into_iter();
    spec.options
        .extend(present.filter(|(key, _)| ClusterNetwork::is_changeable(key)));
}

/// A network of this driver keeps its changeable options, so a migration cannot set them.
fn check_options(call: &Migration, known: &ClusterNetwork) -> Result<(), ApiError> {
    let name = &known.network.name;
    for (option, mut value) in call.options.clone() {
        normalise(&option, &mut value);
        if ClusterNetwork::is_changeable(&option) && known.options.get(&option) != Some(&value) {
            let error = format!("the option {option} of network {name} needs no migration");
            let help = format!("run `overlay network update --opt {option}=VALUE {name}`");
            return Err(ApiError::bad_request(error).with_help(help));
        }
    }
    Ok(())
}

fn set_encrypted(spec: &mut NetworkSpec, is_encrypted: bool) {
    spec.options.remove(ENCRYPTED);
    if is_encrypted {
        spec.options.insert(ENCRYPTED.to_owned(), "true".to_owned());
    }
}

fn changed(mut spec: NetworkSpec, call: &Migration) -> Result<NetworkSpec, ApiError> {
    if call.back {
        DOCKERS_DRIVER.clone_into(&mut spec.driver);
    } else if !is_our_driver(&spec.driver) {
        PLUGIN.clone_into(&mut spec.driver);
    }
    for (option, mut value) in call.options.clone() {
        normalise(&option, &mut value);
        spec.options.insert(option, value);
    }
    let name = spec.name.clone();
    let refused = |reason: String| {
        ApiError::bad_request(format!("network {name} cannot be migrated: {reason}"))
    };
    let is_encrypted = encrypted(&spec.options).map_err(|it| refused(it.to_string()))?;
    set_encrypted(&mut spec, is_encrypted);
    if let Some(subnet) = call.subnet.filter(|it| !spec.subnets().eq([*it])) {
        spec.set_subnet(subnet);
    }
    if !call.back {
        let mut request = NetworkCreate {
            subnets: spec.subnets().collect(),
            options: spec.options.clone(),
            labels: spec.labels.clone(),
            ..NetworkCreate::new(name.clone())
        };
        read_options(&mut request).map_err(|it| refused(it.error))?;
    }
    Ok(spec)
}

/// Docker cannot change the journal, so a later run can only go on, or turn back.
fn resumed(journal: &Journal, call: &Migration) -> Result<NetworkSpec, ApiError> {
    let mut ends = [&journal.to, &journal.from].into_iter();
    let end = ends.find(|it| is_our_driver(&it.driver) != call.back);
    let unchanged = Migration {
        back: call.back,
        ..Migration::default()
    };
    let wanted = changed(end.unwrap_or(&journal.to).clone(), &unchanged)?;
    if changed(wanted.clone(), call)? != wanted {
        let name = &wanted.name;
        let error = format!("the migration of network {name} has begun with other settings");
        let help = "finish it without --opt and --subnet, then migrate the network again";
        return Err(ApiError::conflict(error).with_help(help));
    }
    Ok(wanted)
}
