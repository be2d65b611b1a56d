//! The memory and CPU usage of idle agents.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use overlay_tests::{Host, Namespace, Swarm, interrupt};
use serde_json::json;

use super::NETWORK;
use crate::bench::{agent_use::Process, progress::Progress, report::Report};

/// How long the cluster may take to learn of all endpoints.
const KNOWN: Duration = Duration::from_mins(2);

/// Spreads endpoints over the hosts, then measures each agent while it is idle.
pub(super) fn show(
    swarm: &Swarm,
    case: &str,
    endpoints: u32,
    seconds: u32,
    report: &mut Report,
) -> Result<()> {
    let _namespaces = spread(swarm, case, endpoints)?;
    await_claims(swarm, endpoints)?;
    report.overlay(case, "endpoints", "", f64::from(endpoints));

    let agents = swarm.hosts().iter().map(Process::agent_of);
    let agents: Vec<Process> = agents.collect::<Result<_>>()?;
    let shares = Process::idle_shares(&agents, Duration::from_secs(seconds.into()))?;
    for (agent, share) in agents.iter().zip(shares) {
        report.overlay(case, "idle_cpu", "%", share);
        report.overlay(case, "idle_rss", "MB", agent.resident_megabytes()?);
    }
    Ok(())
}

fn spread(swarm: &Swarm, case: &str, endpoints: u32) -> Result<Vec<Namespace>> {
    let mut progress = Progress::new(endpoints.into());
    let mut namespaces = Vec::new();
    for number in 0..endpoints {
        progress.step(&format!("{case}: attaching endpoints"));
        let name = format!("e{number}");
        let namespace = swarm.session().bare_namespace(&name)?;
        attach(
            &swarm[number as usize % swarm.hosts().len()],
            &namespace,
            &name,
        )?;
        namespaces.push(namespace);
    }
    Ok(namespaces)
}

fn attach(host: &Host, namespace: &Namespace, name: &str) -> Result<()> {
    let request = json!({ "netns": namespace.path(), "network": NETWORK, "name": name });
    let attached = host.api().post("/endpoints", &request);
    attached.map(drop).with_context(|| {
        let log = host.log_tail();
        format!("could not attach {name}; last lines of the agent's log:\n{log}")
    })
}

fn await_claims(swarm: &Swarm, endpoints: u32) -> Result<()> {
    let count = swarm.hosts().len();
    for (index, host) in swarm.hosts().iter().enumerate() {
        let own = (0..endpoints as usize)
            .filter(|number| number % count == index)
            .count();
        let others = u64::from(endpoints) - own as u64;
        let mut known = None;
        let all = interrupt::wait_until(KNOWN, || {
            let status = host.api().get("/status");
            known = status
                .ok()
                .and_then(|status| status["cluster"]["gossip"]["claims"].as_u64());
            known == Some(others)
        })?;
        ensure!(
            all,
            "host {} has received only {known:?} of {others} remote endpoints",
            host.name()
        );
    }
    Ok(())
}
