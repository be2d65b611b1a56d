//! Compares the demo's containers with plain hosts and the kernel's overlay.

use anyhow::Result;
use overlay_tests::{Session, Wiring};

use super::cluster::{BLUE, Cluster};
use crate::bench::{Case, Name, Placement, Route, Slices, Subject, Suite};

/// Enough for a rough comparison; `cargo xtask bench` measures precisely.
const CASES: [&str; 2] = ["tcp-1", "round-trip"];
const ROUNDS: u32 = 3;
const SECONDS: u32 = 1;
const IDLE_TIMEOUT: u32 = 3;

pub(super) fn show(session: &Session, cluster: &Cluster) -> Result<()> {
    let [one, two, far] = cluster.trio(BLUE)?;
    let route = |to: &super::cluster::Member| Route {
        client: one.container.namespace().clone(),
        server: to.container.namespace().clone(),
        address: to.v4.into(),
    };
    let subjects = [
        Subject::host(session, Wiring::default().at_full_speed())?,
        Subject::kernel(session, Wiring::default().at_full_speed())?,
        Subject::running(Name::Overlay, route(far), route(two)),
    ];
    let cases = Case::all()
        .into_iter()
        .filter(|case| CASES.contains(&case.to_string().as_str()));
    let suite = Suite {
        cases: cases.collect(),
        rounds: ROUNDS,
        seconds: SECONDS,
        slices: Slices::FEW,
        idle_timeout: IDLE_TIMEOUT,
        is_awake: false,
        placement: Placement::for_this_machine(),
    };
    suite.run(&subjects, session.directory())?;
    println!(
        "These are {ROUNDS} short runs each. For more cases and more accurate results, run `cargo xtask bench`."
    );
    Ok(())
}
