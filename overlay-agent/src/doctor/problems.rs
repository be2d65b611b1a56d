//! The agent's list of problems, and the test of the paths that adds to it.

use overlay_api::types::{Check, CheckKind};
use overlay_model::count;

use super::{finding, ok, some_of, warn};
use crate::{
    member::paths::Tested,
    problems::{Kind, Listed, Problem},
};

pub(super) const DOCKER: &str = "docker";
pub(super) const PATHS: &str = "paths";

pub(super) fn check(
    Listed {
        kind,
        problem,
        since,
    }: Listed,
) -> Option<Check> {
    let Problem {
        detail,
        remedy,
        is_outage,
        ..
    } = problem;
    let (name, is_outage) = match kind {
        Kind::Path => (PATHS, true),
        Kind::DataPlane => ("data plane", true),
        Kind::Driver => (DOCKER, true),
        Kind::Routes => ("reply routes", true),
        Kind::Announcement => ("announcements", true),
        Kind::Group => ("multicast", true),
        Kind::Network | Kind::Service | Kind::Container | Kind::Node => (DOCKER, is_outage),
        Kind::Policy => ("policies", is_outage),
        Kind::Names => ("names", is_outage),
        Kind::File => ("endpoint files", is_outage),
        // The checks of the cluster ask the managers themselves.
        Kind::Managers => return None,
    };
    Some(Check {
        age_s: Some(since.elapsed().as_secs()),
        ..finding(is_outage, name, detail, remedy)
    })
}

/// The paths without a problem, and those that could not be tested.
pub(super) fn paths(
    Tested {
        working,
        silent,
        others,
    }: &Tested,
) -> impl Iterator<Item = Check> {
    let untested = (!silent.is_empty()).then(|| {
        warn(
            PATHS,
            format!("not tested: the paths to and from {}", some_of(silent)),
            "check that a current agent runs there, and that the gossip's UDP port is open in both directions",
        )
        .of_kind(CheckKind::UntestedPath)
    });
    let parts = [
        (!working.is_empty())
            .then(|| format!("test packets pass to and from {}", some_of(working))),
        (*others > 0).then(|| {
            format!(
                "{} only tested in the background",
                count(*others as u64, "node")
            )
        }),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    let working = (!working.is_empty()).then(|| ok(PATHS, parts.join("; ")));
    working.into_iter().chain(untested)
}
