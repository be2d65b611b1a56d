//! `cargo xtask test --nightly`: what the release gate leaves out, as a series of runs of single suites.

use std::{env, time::UNIX_EPOCH};

use super::{Options, Which};

/// The variables with the seeds of property tests and of generated tests. Both are 1 in all other runs.
const SEEDS: [&str; 2] = ["PROPTEST_RNG_SEED", "OVERLAY_SEED"];

/// The suites that have generated tests, tests that the gate leaves out, or that profit from the assertions of the debug build.
const OF_THE_GATE: [Which; 6] = [
    Which::Unit,
    Which::Program,
    Which::Netns,
    Which::Services,
    Which::Engines,
    Which::Upgrade,
];

const WITH_FURTHER_KERNELS: [Which; 3] = [Which::Vm, Which::Arm64, Which::Cards];

/// The runs of the night, or those of the suite that `options` names.
pub(super) fn runs(options: &Options) -> Vec<Options> {
    let run = |which| Options {
        which: Some(which),
        ..options.clone()
    };
    let suites = OF_THE_GATE.into_iter().chain(WITH_FURTHER_KERNELS);
    let mut runs: Vec<Options> = suites.map(run).collect();
    runs.retain(|run| options.which.is_none() || run.which == options.which);
    runs
}

/// New values for those seeds that the user has not chosen.
pub(super) fn new_seeds() -> Vec<(&'static str, String)> {
    let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let usual = SEEDS
        .into_iter()
        .filter(|it| env::var(it).ok().is_none_or(|seed| seed == "1"));
    usual.map(|variable| (variable, seed.to_string())).collect()
}
