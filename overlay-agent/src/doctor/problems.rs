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
        mut detail, remedy, ..
    } = problem;
    if since.elapsed() >= OLD {
        detail = format!("{detail} (for {})", duration(since.elapsed().as_secs()));
    }
    let name = match kind {
        Kind::Path => return fail(PATHS, detail, remedy),
        Kind::DataPlane => return fail("data plane", detail, remedy),
        Kind::Driver => return fail(DOCKER, detail, remedy),
        Kind::Network | Kind::Service | Kind::Container | Kind::Node => DOCKER,
        Kind::Policy => "policies",
        Kind::Routes => "reply routes",
        Kind::File => "endpoint files",
        Kind::Announcement => "announcements",
        Kind::Group => "multicast",
    };
    warn(name, detail, remedy)
}

/// The paths without a problem.
pub(super) fn paths(
    Tested {
        working,
        silent,
        others,
    }: &Tested,
) -> Option<Check> {
    let parts = [
        (!working.is_empty())
            .then(|| format!("test packets pass to and from {}", some_of(working))),
        (!silent.is_empty()).then(|| {
            format!(
                "not tested: {} (no answer: the gossip's UDP port is blocked, or an earlier release)",
                some_of(silent)
            )
        }),
        (*others > 0).then(|| {
            format!(
                "{} only tested in the background",
                count(*others as u64, "node")
            )
        }),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| ok(PATHS, parts.join("; ")))
}
