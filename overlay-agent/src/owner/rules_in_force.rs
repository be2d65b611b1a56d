//! The rules of networks and services that this node enforces, in `<run-dir>/rules.json`.
//!
//! The view on disk is saved a moment later, and not at all while the disk is full. Without this file, the next agent would start with
//! the rules of that view, and lift newer ones until a manager answers.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use overlay_datapath::control::policy::Subject;
use overlay_files::{
    FileError,
    format::{self, Formatted},
};
use overlay_model::{
    Attachment, ClusterView, NetworkId, ServiceId, Vni, chain,
    policy::{self, Direction, RuleState, Rules},
};
use serde::{Deserialize, Serialize};
use tracing::warn;

const FILE: &str = "rules.json";
const FORMAT: u64 = 1;

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct RulesInForce {
    /// That of the view from which they come.
    index: u64,
    /// All networks.
    networks: Vec<Network>,
    /// Those that have rules.
    services: Vec<(ServiceId, Rules)>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
struct Network {
    id: NetworkId,
    vni: Vni,
    /// Those of [`policy::OPTIONS`].
    options: BTreeMap<String, String>,
}

fn is_of_policy(option: &str) -> bool {
    policy::OPTIONS.contains(&option)
}

impl RulesInForce {
    pub(crate) fn of(view: &ClusterView) -> Self {
        let networks = view.networks.iter().map(|(&vni, known)| {
            let mut options = known.options.clone();
            options.retain(|name, _| is_of_policy(name));
            let id = known.id;
            Network { id, vni, options }
        });
        let services = view.services.values();
        let services = services.map(|it| (it.id, Rules::of_labels(&it.labels)));
        Self {
            index: view.index,
            networks: networks.collect(),
            services: services.filter(|(_, rules)| !rules.is_empty()).collect(),
        }
    }

    /// Whatever their indices.
    pub(crate) fn are_same(&self, other: &Self) -> bool {
        self.networks == other.networks && self.services == other.services
    }

    pub(crate) fn are_newer(&self, view: &ClusterView) -> bool {
        self.index > view.index
    }

    /// Gives the networks and services of an older view these rules.
    pub(crate) fn apply_to(&self, view: &mut ClusterView) {
        for Network { id, vni, options } in &self.networks {
            if let Some(known) = view.networks.get_mut(vni).filter(|it| it.id == *id) {
                known.options.retain(|name, _| !is_of_policy(name));
                known.options.extend(options.clone());
            }
        }
        for (id, rules) in &self.services {
            if let Some(known) = view.services.get_mut(id) {
                let labels = &mut Arc::make_mut(known).labels;
                labels.retain(|name, _| Direction::BOTH.iter().all(|it| it.label() != name));
                labels.extend(rules.labels());
            }
        }
    }

    pub(super) fn rules_of(&self, endpoint: &Attachment) -> RuleState {
        let Some(network) = self.networks.iter().find(|it| it.vni == endpoint.vni) else {
            return RuleState::Unknown;
        };
        let subject = Subject {
            own: endpoint.policy.clone(),
            ..Subject::of_options(&network.options)
        };
        subject.enforced_rules()
    }

    /// `None` in a static cluster, and after a boot.
    pub(crate) fn read(run_dir: &Path) -> Option<Self> {
        let read = || -> anyhow::Result<Option<Self>> {
            let text = overlay_files::read(&run_dir.join(FILE))?;
            Ok(text.map(|it| format::read(&it, FORMAT)).transpose()?)
        };
        read().unwrap_or_else(|error| {
            warn!(
                error = chain(&*error),
                "could not read which rules are in force"
            );
            None
        })
    }

    pub(crate) fn write(&self, run_dir: &Path) {
        let path = run_dir.join(FILE);
        let write = || -> anyhow::Result<()> {
            let (format, content) = (FORMAT, self);
            let text = serde_json::to_vec(&Formatted { format, content })?;
            Ok(overlay_files::replace(
                &path,
                &path.with_extension("new"),
                &text,
            )?)
        };
        if let Err(error) = write() {
            warn!(
                error = chain(&*error),
                "could not note which rules are in force; the next agent will start with those on disk"
            );
            // An outdated file would prove that containers have no rules.
            drop(Self::remove(run_dir));
        }
    }

    pub(super) fn remove(run_dir: &Path) -> Result<(), FileError> {
        overlay_files::remove(&run_dir.join(FILE))
    }
}
