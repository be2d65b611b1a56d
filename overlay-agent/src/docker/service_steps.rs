//! The changes that give the cluster a service as it is wanted. Each port and option is a change of its own, so a
//! refusal costs only that part. Pure.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::ApiError;
use overlay_cluster::state::{Change, CreateService, PortPattern, ServiceEdit};
use overlay_model::{
    ClusterService, ClusterView, EndpointMode, NetworkId, PortSpec, PublishedPort, ServiceId,
    policy,
};

use crate::problems::Problem;

/// Seconds for which connections to a task may go on when it is about to end: as long as `docker stop` waits.
pub(super) const DRAIN_S: u32 = 10;

/// A service as Docker, or the labels of a container, want it. `None`, and labels and options that are not named, stay as
/// they are.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Wanted {
    pub(super) id: ServiceId,
    pub(super) name: String,
    pub(super) networks: BTreeSet<NetworkId>,
    pub(super) mode: EndpointMode,
    /// Each with its published port.
    pub(super) ports: Option<Vec<PortSpec>>,
    pub(super) drain_s: Option<u32>,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) removed_labels: BTreeSet<String>,
    /// An empty value is the default.
    pub(super) options: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Step {
    /// The name of the service.
    pub(super) service: String,
    /// What it does, for "could not …".
    pub(super) action: String,
    pub(super) change: Change,
}

impl Step {
    pub(super) fn problem(&self, error: ApiError) -> Problem {
        let is_outage = if let Change::UpdateService { edit, .. } = &self.change {
            !edit.add_ports.is_empty()
                || !edit.add_networks.is_empty()
                || policy::is_in_labels(&edit.add_labels)
        } else {
            matches!(self.change, Change::CreateService(_))
        };
        Problem {
            is_outage,
            ..Problem::failed(&format!("could not {}", self.action), error)
                .of_service(&self.service)
        }
    }
}

/// The networks that a service has.
pub(super) fn networks_of(known: &ClusterService, view: &ClusterView) -> BTreeSet<NetworkId> {
    let networks = known.networks.keys();
    let networks = networks.filter_map(|vni| view.networks.get(vni));
    networks.map(|network| network.id).collect()
}

impl Wanted {
    /// A service that does not exist yet has only the step that creates it.
    pub(super) fn steps(&self, view: &ClusterView) -> Vec<Step> {
        let Some(known) = view.services.get(&self.id) else {
            return vec![self.creation()];
        };
        let mut edits = vec![("update it".to_owned(), self.basics(known, view))];
        for (name, value) in &self.options {
            if !has_option(known, name, value) {
                let edit = ServiceEdit {
                    options: [(name.clone(), value.clone())].into(),
                    ..ServiceEdit::default()
                };
                edits.push((format!("apply the label overlay.{name}"), edit));
            }
        }
        // After the options: a fixed virtual IP may be on one of these networks.
        let present = networks_of(known, view);
        let left = ServiceEdit {
            remove_networks: present.difference(&self.networks).copied().collect(),
            ..ServiceEdit::default()
        };
        edits.push(("remove it from a network".to_owned(), left));
        for port in self.ports.iter().flatten() {
            let published = port.at(0);
            if !known.ports.contains(&published) {
                let edit = ServiceEdit {
                    add_ports: vec![port.clone()],
                    ..ServiceEdit::default()
                };
                edits.push((format!("publish {published}"), edit));
            }
        }
        if known.is_of_docker() && !known.labels.contains_key(ClusterService::ONLY_CHOSEN) {
            let edit = ServiceEdit {
                add_labels: [(ClusterService::ONLY_CHOSEN.to_owned(), "true".to_owned())].into(),
                ..ServiceEdit::default()
            };
            edits.push(("release its unused addresses".to_owned(), edit));
        }
        edits.retain(|(_, edit)| *edit != ServiceEdit::default());
        let step = |(action, edit)| Step {
            service: self.name.clone(),
            action,
            change: Change::UpdateService {
                service: self.id,
                edit: Box::new(edit),
            },
        };
        edits.into_iter().map(step).collect()
    }

    fn creation(&self) -> Step {
        Step {
            service: self.name.clone(),
            action: "create it in the cluster".to_owned(),
            change: Change::CreateService(Box::new(CreateService {
                id: self.id,
                name: self.name.clone(),
                networks: self.networks.iter().copied().collect(),
                mode: self.mode,
                ports: Vec::new(),
                drain_s: self.drain_s.unwrap_or(DRAIN_S),
                health: None,
                labels: self.labels.clone(),
                options: BTreeMap::new(),
            })),
        }
    }

    /// All that nothing else in the cluster can be in the way of.
    fn basics(&self, known: &ClusterService, view: &ClusterView) -> ServiceEdit {
        let present = networks_of(known, view);
        let mut labels = self.labels.clone();
        labels.retain(|name, value| known.labels.get(name) != Some(value));
        // A port that only gets other clients stays open meanwhile.
        let stays = |port: &PublishedPort| {
            let wanted = self.ports.as_ref();
            wanted.is_none_or(|ports| ports.iter().any(|one| one.at(0).is_alike(port)))
        };
        let removed = known.ports.iter().filter(|port| !stays(port));
        ServiceEdit {
            add_networks: self.networks.difference(&present).copied().collect(),
            remove_ports: removed.map(pattern).collect(),
            add_labels: labels,
            remove_labels: self
                .removed_labels
                .iter()
                .filter(|it| known.labels.contains_key(*it))
                .cloned()
                .collect(),
            mode: Some(self.mode).filter(|mode| *mode != known.mode),
            drain_s: self.drain_s.filter(|drain_s| *drain_s != known.drain_s),
            ..ServiceEdit::default()
        }
    }
}

fn has_option(known: &ClusterService, name: &str, value: &str) -> bool {
    match name {
        ClusterService::DSR => known.direct_return == (value == "true"),
        _ => known.options.get(name).map_or("", String::as_str) == value,
    }
}

fn pattern(port: &PublishedPort) -> PortPattern {
    PortPattern {
        target: port.target,
        following: port.following,
        protocol: port.protocol,
        mode: port.mode,
        published: Some(port.published),
        address: port.address,
    }
}
