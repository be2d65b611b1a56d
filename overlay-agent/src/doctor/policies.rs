//! Rules that close more than was meant.

use std::collections::BTreeSet;

use overlay_api::types::Check;
use overlay_datapath::control::policy::Subject;
use overlay_model::policy::Rules;

use super::{fail, some_of};
use crate::{clock::unix_time, shared::Shared};

const NAME: &str = "policies";

/// Seconds within which Docker usually tells a container's labels.
const PENDING_FOR: u64 = 10;

pub(super) fn checks(shared: &Shared) -> Vec<Check> {
    let (mut unreadable, mut pending) = (BTreeSet::new(), Vec::new());
    let mut read = |kind: &str, name: &str, rules: &Rules| {
        unreadable.extend(
            rules
                .check()
                .err()
                .map(|error| format!("{kind} {name}: {error}")),
        );
    };
    let (desired, zone) = (shared.desired(), shared.names.zone());
    for known in &desired.networks {
        read(
            "network",
            &known.network.name,
            &Rules::of_options(&known.options),
        );
    }
    for service in zone.view().services.values() {
        read("service", &service.name, &Rules::of_labels(&service.labels));
    }
    for endpoint in shared.directory().iter() {
        read("container", &endpoint.name, &endpoint.policy.rules);
        let is_late = unix_time().as_secs() > endpoint.created + PENDING_FOR;
        if is_late && Subject::new(endpoint, desired.network_by_vni(endpoint.vni)).is_pending() {
            pending.push(endpoint.name.clone());
        }
    }
    let mut checks = Vec::new();
    if !unreadable.is_empty() {
        let detail = format!(
            "rules cannot be read: {}",
            some_of(&Vec::from_iter(unreadable))
        );
        checks.push(fail(
            NAME,
            detail,
            "correct them; until then these lists allow nothing",
        ));
    }
    if !pending.is_empty() {
        let detail = format!(
            "containers are closed because their labels are unknown: {}",
            some_of(&pending)
        );
        let remedy = "see the Docker checks here, and for tasks of a service also on a manager";
        checks.push(fail(NAME, detail, remedy));
    }
    checks
}
