//! Sends the same generated traffic over a Linux bridge with a vxlan device and over the agent's network, and compares
//! what arrives, and in which order.

mod case;
mod probe;
mod side;

use std::{fmt::Write as _, panic::resume_unwind, thread};

use anyhow::{Result, ensure};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};
use rand::{SeedableRng as _, rngs::StdRng};

use self::{
    case::{Case, Kind, Offloads, Way},
    probe::Arrival,
    side::Side,
};
use crate::{
    Counters, Namespace, Swarm, Wiring, link, setting::number, traffic::Capture, underlay::DEVICE,
};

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
    /// Whether the first node of each side has a card of the guest. What ours sends is checked on the wire then.
    pub cards: bool,
}

impl Comparison<'_> {
    /// Runs rounds of cases, each with other offloads. Fails with all differences.
    pub fn run(self, rounds: u64, cases: usize) -> Result<()> {
        let wiring = Wiring {
            cards: self.cards,
            ..Wiring::dual()
        };
        let swarm = Swarm::with(wiring, &["a", "b", "x"], 2, self.config)?;
        let ours = Side::of_agents(&swarm, self.network)?;
        let bridge = Side::of_bridges(swarm.session(), wiring, ours.mtu)?;
        let wire = self.cards.then(|| {
            let (switch, card) = (
                swarm.underlay().switch()?,
                link::find(swarm[0].namespace(), DEVICE)?,
            );
            let filter = format!("ether src {}", card.mac);
            Capture::whole(
                switch,
                "to-a",
                &filter,
                100_000,
                swarm.session().directory(),
            )
        });
        let wire = wire.transpose()?;
        let first = number(SEED, 1);
        let mut report = String::new();
        for seed in first..first + rounds * number(ROUNDS, 1) {
            let mut random = StdRng::seed_from_u64(seed);
            let offloads = Offloads::choose(&mut random, seed % 2 == 1 || self.cards);
            ours.set(offloads, self.cards)?;
            bridge.set(offloads, self.cards)?;
            let cases: Vec<Case> = (0..cases)
                .map(|_| Case::choose(&mut random, ours.mtu))
                .collect();
            for difference in on_first_processor(|| differences(&swarm, [&bridge, &ours], &cases))?
            {
                writeln!(report, "{SEED}={seed}, {offloads:?}: {difference}")?;
            }
        }
        ensure!(report.is_empty(), "differences from a bridge:\n{report}");
        if let Some((count, wrong)) = wire.map(Capture::check).transpose()? {
            ensure!(
                count > cases && wrong.is_empty(),
                "of {count} frames: {wrong:#?}"
            );
        }
        Ok(())
    }
}

/// A veth queues a packet on its sender's processor, so a sender that moves to another may overtake itself.
fn on_first_processor<T: Send>(action: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let pinned = || {
        let mut first = CpuSet::new();
        first.set(0)?;
        sched_setaffinity(Pid::from_raw(0), &first)?;
        action()
    };
    thread::scope(|scope| scope.spawn(pinned).join()).unwrap_or_else(|panic| resume_unwind(panic))
}

/// A message that fits the network's MTU must arrive at the first attempt if it does on the bridge. Larger ones may be
/// lost while a sender learns the path's MTU, as often as there. What the bridge keeps in order must be in order.
///
/// Also checks that the nodes count each lost message, by at least one and at most all of its packets, and nothing else.
fn differences(swarm: &Swarm, [bridge, ours]: [&Side; 2], cases: &[Case]) -> Result<Vec<String>> {
    let mut differences = Vec::new();
    let mut before = refused(swarm)?;
    for case in cases {
        let (expected, seen) = (probe::run(bridge, case)?, probe::run(ours, case)?);
        let after = refused(swarm)?;
        let counted = after - std::mem::replace(&mut before, after);
        let lost = seen.lost as u64;
        let is_accounted_for = (lost..=lost * case.most_packets()).contains(&counted);
        let is_worse = seen.lost > expected.lost || seen.is_reordered && !expected.is_reordered;
        // An unconnected raw socket of IPv6 learns no MTU (`rawv6_err`), so on the bridge its large answers may never arrive.
        let is_better = (case.kind, case.way, case.is_v4)
            == (Kind::OtherProtocol, Way::Outside, false)
            && case.size > ours.mtu
            && (expected.arrival, seen.arrival) == (Arrival::Received, Arrival::Echoed);
        if seen.arrival != expected.arrival && !is_better || is_worse || !is_accounted_for {
            differences.push(format!(
                "{case:?}: on the bridge {expected:?}, here {seen:?} and {counted} packets counted as dropped"
            ));
        }
        // Otherwise only one side would have to learn the path's MTU in a later case.
        if seen.lost != expected.lost {
            [bridge, ours]
                .into_iter()
                .try_for_each(|side| forget_mtus(side, case))?;
        }
    }
    Ok(differences)
}

fn forget_mtus(side: &Side, case: &Case) -> Result<()> {
    let (client, server, _) = side.ends(case);
    let family = if case.is_v4 { "-4" } else { "-6" };
    for end in [client, server] {
        end.exec("ip", &[family, "route", "flush", "cache"])?;
    }
    Ok(())
}

/// The packets that both nodes have dropped or returned.
fn refused(swarm: &Swarm) -> Result<u64> {
    let mut total = 0;
    for host in &swarm.hosts()[..2] {
        let counters = Counters::of(host)?;
        total += counters.walk("mtu-told") + too_big_for_kernel(host.namespace())?;
        total += counters
            .losses()
            .iter()
            .map(|(_, packets)| packets)
            .sum::<u64>();
    }
    Ok(total)
}

/// Answers from outside are refused by the host's kernel if they do not fit the container's network.
fn too_big_for_kernel(host: &Namespace) -> Result<u64> {
    let listed = host.exec("nstat", &["-asz", "IpFragFails", "Icmp6OutPktTooBigs"])?;
    let counts = listed
        .lines()
        .filter_map(|line| line.split_whitespace().nth(1));
    counts.map(|count| Ok(count.parse::<u64>()?)).sum()
}
