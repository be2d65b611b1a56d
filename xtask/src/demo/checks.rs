//! The checks of the demo, each printed as a line that begins with ✓ or ✗.

use std::{fs, net::IpAddr};

use anyhow::{Context, Result};
use overlay_tests::{
    Container, Namespace, Session,
    traffic::{Iperf, PingCount, ping},
};

use super::cluster::{BLUE, Cluster, Member, RED};
use crate::bench::Progress;

/// Echo requests for each pair.
const REQUESTS: u32 = 2;

/// An address that only one container of the red network has, on the first host; no blue container has it.
const ONLY_RED: &str = "10.1.1.200";

/// Counts the failed checks.
#[derive(Default)]
pub(super) struct Checks {
    failed: u32,
}

impl Checks {
    pub(super) fn failed(&self) -> u32 {
        self.failed
    }

    /// Every container reaches every other one of its network, over both families.
    pub(super) fn everyone_answers(&mut self, cluster: &Cluster) -> Result<()> {
        for network in [BLUE, RED] {
            let members: Vec<&Member> = cluster.members(network).collect();
            let pairs = members.len() * (members.len() - 1);
            let mut progress = Progress::new(members.len() as u64);
            let mut silent = [Vec::new(), Vec::new()];
            for from in &members {
                progress.step(&format!(
                    "pinging from {} to all containers on {network}",
                    from.container.name()
                ));
                for to in members
                    .iter()
                    .filter(|to| to.container.name() != from.container.name())
                {
                    for (addresses, silent) in [IpAddr::from(to.v4), to.v6.into()]
                        .into_iter()
                        .zip(&mut silent)
                    {
                        if !answers(from.container.namespace(), addresses)? {
                            silent.push((from.container.name(), to.container.name()));
                        }
                    }
                }
            }
            drop(progress);
            for (family, silent) in ["IPv4", "IPv6"].iter().zip(silent) {
                let answered = pairs - silent.len();
                self.check(
                    silent.is_empty(),
                    &format!(
                        "{network}: ping over {family} works for {answered} of {pairs} container pairs"
                    ),
                );
                for (from, to) in silent {
                    println!("    {from} got no reply from {to}");
                }
            }
        }
        Ok(())
    }

    /// Containers of the two networks never reach each other, not even at an address that both networks use.
    pub(super) fn networks_are_isolated(
        &mut self,
        session: &Session,
        cluster: &Cluster,
    ) -> Result<()> {
        let [blue, _, blue_far] = cluster.trio(BLUE)?;
        let [red, _, red_far] = cluster.trio(RED)?;
        let address = blue_far.v4;
        self.check(
            address == red_far.v4,
            &format!(
                "{} and {} have the same address, {address}",
                blue_far.container.name(),
                red_far.container.name()
            ),
        );
        for (from, to, other) in [(blue, blue_far, red_far), (red, red_far, blue_far)] {
            let before = [received(&to.container)?, received(&other.container)?];
            let answered = answers(from.container.namespace(), to.v4.into())?;
            let after = [received(&to.container)?, received(&other.container)?];
            let packets = [after[0] - before[0], after[1] - before[1]];
            self.check(
                answered && packets[0] > 0 && packets[1] == 0,
                &format!(
                    "{} pings {address}: {} receives {} packets; {} on the other network receives {}",
                    from.container.name(),
                    to.container.name(),
                    packets[0],
                    other.container.name(),
                    packets[1],
                ),
            );
        }
        let only_red = Container::new(session, "red-only")?;
        only_red.attach(&cluster.hosts()[0], RED, &["--ip", ONLY_RED])?;
        let address = ONLY_RED.parse().context("BUG: invalid address")?;
        let in_red = answers(red_far.container.namespace(), address)?;
        let in_blue = [blue, blue_far]
            .iter()
            .map(|from| answers(from.container.namespace(), address))
            .collect::<Result<Vec<bool>>>()?;
        self.check(
            in_red && !in_blue.contains(&true),
            &format!("{ONLY_RED} exists only on red: reachable from red, unreachable from blue"),
        );
        only_red.detach(&cluster.hosts()[0], RED)
    }

    /// iperf3 across hosts and on one host.
    pub(super) fn bulk_data_flows(&mut self, session: &Session, cluster: &Cluster) -> Result<()> {
        let [one, two, far] = cluster.trio(BLUE)?;
        for (to, location) in [(far, "between hosts"), (two, "on one host")] {
            let iperf = Iperf {
                client: one.container.namespace(),
                server: to.container.namespace(),
                address: to.v4.into(),
                seconds: 2,
                directory: session.directory(),
            };
            let (names, result) = (
                format!("{} to {}", one.container.name(), to.container.name()),
                iperf.tcp(1),
            );
            let line = match &result {
                Ok(tcp) => format!(
                    "iperf3 {location}, {names}: {:.2} Gbit/s",
                    tcp.bits_per_second / 1e9
                ),
                Err(error) => format!("iperf3 {location}, {names}: {error:#}"),
            };
            self.check(result.is_ok_and(|tcp| tcp.bytes > 0.0), &line);
        }
        Ok(())
    }

    /// Prints one check and its result.
    pub(super) fn check(&mut self, holds: bool, what: &str) {
        self.failed += u32::from(!holds);
        println!("{} {what}", if holds { '✓' } else { '✗' });
    }
}

fn answers(from: &Namespace, to: IpAddr) -> Result<bool> {
    ping(from, to, REQUESTS).map(PingCount::is_complete)
}

/// Packets that the container's interface has received.
fn received(container: &Container) -> Result<u64> {
    let table = container
        .namespace()
        .run(|| fs::read_to_string("/proc/thread-self/net/dev"))?;
    let table = table.context("could not read the container's interface counters")?;
    let row = table
        .lines()
        .find_map(|line| line.trim().strip_prefix("eth0:"));
    // Bytes come first.
    let packets = row
        .and_then(|row| row.split_whitespace().nth(1))
        .and_then(|number| number.parse().ok());
    packets.with_context(|| format!("no counters found for eth0 in {}", container.name()))
}
