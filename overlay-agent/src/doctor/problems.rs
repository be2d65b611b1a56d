//! The agent's list of problems, and the test of the paths that adds to it.

use std::time::Duration;

use overlay_api::types::Check;
use overlay_model::count;

use super::{cluster::duration, fail, ok, some_of, warn};
use crate::{
    problems::{Kind, Listed, Problem},
    swarm::paths::Tested,
};

pub(super) const DOCKER: &str = "docker";
const PATHS: &str = "paths";

/// From this age on, a problem's line has it.
const OLD: Duration = Duration::from_mins(1);

pub(super) fn check(
    Listed {
        kind,
        problem,
        since,
    }: Listed,
) -> Check {
    let Problem {
        mut detail,
        remedy,
        stops_tasks,
        ..
    } = problem;
    if since.elapsed() >= OLD {
        detail = format!("{detail} (for {})", duration(since.elapsed().as_secs()));
    }
    let name = match kind {
        Kind::Path => return fail(PATHS, detail, remedy),
        Kind::DataPlane => return fail("data plane", detail, remedy),
        Kind::Driver => return fail(DOCKER, detail, remedy),
        Kind::Node if stops_tasks => return fail(DOCKER, detail, remedy),
        Kind::Network | Kind::Service | Kind::Container | Kind::Node => DOCKER,
        Kind::Policy => "policies",
        Kind::Routes => "reply routes",
        Kind::File => "endpoint files",
        Kind::Announcement => "announcements",
        Kind::Group => "multicast",
    };
    warn(name, detail, remedy)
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
            "upgrade nodes that run a release before 0.4.0; otherwise check the gossip's UDP port, and the logs of both agents",
        )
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
