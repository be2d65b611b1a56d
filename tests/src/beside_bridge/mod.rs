//! Sends the same generated traffic over a Linux bridge with a vxlan device and over the agent's network, and compares
//! what arrives.

mod case;
mod probe;
mod side;

use std::{env, fmt::Write as _};

use anyhow::{Context as _, Result, ensure};
use rand::{SeedableRng as _, rngs::StdRng};

use self::{
    case::{Case, Offloads},
    side::Side,
};
use crate::{Binaries, Counters, Session, Swarm, Wiring, underlay::Families};

/// The variable that chooses other cases.
const SEED: &str = "OVERLAY_SEED";

/// The variable that multiplies the number of rounds.
const ROUNDS: &str = "OVERLAY_ROUNDS";

/// The settings of the agent's side.
#[derive(Clone, Copy, Debug, Default)]
pub struct Comparison<'a> {
    /// Lines of every agent's configuration.
    pub config: &'a str,
    /// Further arguments of `network create`.
    pub network: &'a [&'a str],
}

impl Comparison<'_> {
    /// Runs rounds of cases, each with other offloads. Fails with all differences.
    pub fn run(self, rounds: u64, cases: usize) -> Result<()> {
        let wiring = Wiring {
            families: Families::Dual,
            ..Wiring::default()
        };
        let (session, binaries) = (Session::for_test()?, Binaries::find()?);
        let swarm = Swarm::besides(session, wiring, &["a", "b", "x"], 2, &binaries, self.config)?;
        let ours = Side::of_agents(&swarm, self.network)?;
        let bridge = Side::of_bridges(swarm.session(), wiring, ours.mtu)?;
        let first = number(SEED, 1)?;
        let mut report = String::new();
        for seed in first..first + rounds * number(ROUNDS, 1)? {
            let mut random = StdRng::seed_from_u64(seed);
            let offloads = Offloads::choose(&mut random);
            ours.set(offloads)?;
            bridge.set(offloads)?;
            let cases: Vec<Case> = (0..cases)
                .map(|_| Case::choose(&mut random, ours.mtu))
                .collect();
            for difference in differences(&swarm, [&bridge, &ours], &cases)? {
                writeln!(report, "{SEED}={seed}, {offloads:?}: {difference}")?;
            }
        }
        ensure!(report.is_empty(), "differences from a bridge:\n{report}");
        Ok(())
    }
}

/// Also checks that the programs count what is lost, and nothing else.
fn differences(swarm: &Swarm, [bridge, ours]: [&Side; 2], cases: &[Case]) -> Result<Vec<String>> {
    let mut differences = Vec::new();
    let mut counted = refused(swarm)?;
    let mut newly_counted = || refused(swarm).map(|now| now - std::mem::replace(&mut counted, now));
    for case in cases {
        let (expected, seen) = (probe::run(bridge, case)?, probe::run(ours, case)?);
        if seen.arrival != expected.arrival {
            differences.push(format!(
                "{case:?}: on the bridge {expected:?}, here {seen:?}"
            ));
        }
        if seen.lost > 0 && newly_counted()? == 0 && seen.lost > expected.lost {
            differences.push(format!(
                "{case:?}: no drop was counted: on the bridge {expected:?}, here {seen:?}"
            ));
        }
    }
    if newly_counted()? > 0 {
        let hosts = [
            Counters::of(&swarm[0])?.drops,
            Counters::of(&swarm[1])?.drops,
        ];
        differences.push(format!(
            "drops were counted, but nothing was lost; all so far: {hosts:?}"
        ));
    }
    Ok(differences)
}

/// The packets that both nodes have dropped or returned.
fn refused(swarm: &Swarm) -> Result<u64> {
    let mut total = 0;
    for host in &swarm.hosts()[..2] {
        let counters = Counters::of(host)?;
        total += counters.walk("mtu-told");
        total += counters
            .losses()
            .iter()
            .map(|(_, packets)| packets)
            .sum::<u64>();
    }
    Ok(total)
}

fn number(variable: &str, default: u64) -> Result<u64> {
    let number = env::var(variable).map_or(Ok(default), |text| text.parse());
    number.with_context(|| format!("{variable} must be a number"))
}
