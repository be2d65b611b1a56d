//! How long a swarm takes to react to a new endpoint, a crashed agent and a crashed leader.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use overlay_tests::{
    Container, Swarm, interrupt,
    swarm::{AGREED, await_reply},
};

use super::NETWORK;
use crate::bench::{progress::Progress, report::Report};

/// From the start of an attachment on one host until a ping from another host is answered.
pub(super) fn first_packets(
    swarm: &Swarm,
    case: &str,
    rounds: u32,
    report: &mut Report,
) -> Result<()> {
    let (client, _) = swarm.guest(0, NETWORK, "asker")?;
    let mut progress = Progress::new(rounds.into());
    for round in 0..rounds as usize {
        progress.step(&format!(
            "{case}: attaching an endpoint and pinging it from another host"
        ));
        let index = 1 + round % (swarm.hosts().len() - 1);
        let guest = Container::new(swarm.session(), &format!("late{round}"))?;
        let begun = Instant::now();
        let eth0 = guest.attach(&swarm[index], NETWORK, &[])?;
        await_reply(&client, eth0.need_v4()?.into(), AGREED)?;
        report.overlay(
            case,
            "first_packet",
            "ms",
            begun.elapsed().as_secs_f64() * 1e3,
        );
        guest.detach(&swarm[index], NETWORK)?;
    }
    drop(progress);
    client.detach(&swarm[0], NETWORK)
}

/// From the death of an agent until every other one has detected it.
pub(super) fn crashes(
    swarm: &mut Swarm,
    case: &str,
    rounds: u32,
    report: &mut Report,
) -> Result<()> {
    let mut progress = Progress::new(rounds.into());
    let count = swarm.hosts().len();
    for round in 0..rounds as usize {
        progress.step(&format!("{case}: killing an agent"));
        let victim = count - 1 - round % (count - super::MANAGERS);
        swarm.host_mut(victim).kill_agent()?;
        let begun = Instant::now();
        let everybody = || {
            let mut others = swarm.hosts().iter().enumerate();
            others.all(|(index, host)| index == victim || failed(host) == Some(1))
        };
        let noticed = interrupt::poll_until(Duration::from_mins(2), everybody)?;
        ensure!(
            noticed,
            "not all nodes detected the crash within two minutes"
        );
        report.overlay(
            case,
            "crash_known",
            "ms",
            begun.elapsed().as_secs_f64() * 1e3,
        );
        swarm.host_mut(victim).start_agent()?;
        swarm.await_members(count)?;
    }
    drop(progress);
    Ok(())
}

/// From the death of the leader until another manager has created a network.
pub(super) fn failovers(
    swarm: &mut Swarm,
    case: &str,
    managers: usize,
    rounds: u32,
    report: &mut Report,
) -> Result<()> {
    let mut progress = Progress::new(rounds.into());
    for round in 0..rounds {
        progress.step(&format!("{case}: killing the leader"));
        let mut leader = None;
        interrupt::wait_until(AGREED, || {
            leader = swarm.leader(0);
            leader.is_some()
        })?;
        let leader = leader.unwrap_or(0);
        let other = (leader + 1) % managers;
        swarm.host_mut(leader).kill_agent()?;
        let begun = Instant::now();
        let name = format!("failover{round}");
        let written = interrupt::poll_until(AGREED, || {
            swarm[other].overlay(&["network", "create", &name]).is_ok()
        })?;
        ensure!(written, "no other manager took over within {AGREED:?}");
        report.overlay(case, "failover", "ms", begun.elapsed().as_secs_f64() * 1e3);
        swarm.host_mut(leader).start_agent()?;
        swarm.await_members(swarm.hosts().len())?;
    }
    drop(progress);
    Ok(())
}

fn failed(host: &overlay_tests::Host) -> Option<u64> {
    let status = host.api().get("/status").ok()?;
    status["cluster"]["gossip"]["failed"].as_u64()
}
