//! Options of networks that do not do what they seem to. Docker's command line shows no warning of a driver.

use overlay_api::types::Check;
use overlay_cluster::state::{misspelt_options, only_docker_encrypts};
use overlay_model::spelling::likely_key;

use super::warn;
use crate::shared::Shared;

const NAME: &str = "options";

pub(super) fn mistakes(shared: &Shared) -> Vec<Check> {
    let mut checks = Vec::new();
    for known in shared.all_networks() {
        let name = &known.network.name;
        // The check of policies has a better remedy for their lists.
        let misspelt = misspelt_options(&known.options).filter(|it| likely_key(it.0).is_none());
        checks.extend(misspelt.map(|(typed, meant)| {
            warn(
                NAME,
                format!("network {name}: the option {typed} has no effect"),
                format!("create the network again with the option {meant}"),
            )
        }));
        checks.extend(only_docker_encrypts(&known.options).map(|warning| {
            warn(
                NAME,
                format!("network {name}: {warning}"),
                "create the network again, with encrypted=true or without the option",
            )
        }));
    }
    checks
}
