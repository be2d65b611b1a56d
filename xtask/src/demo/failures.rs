//! Requests while an agent is killed, and while a host fails.

use std::time::{Duration, Instant};

use anyhow::Result;
use overlay_tests::{
    interrupt,
    service::{bring_back, cut_off},
    traffic::{Load, Target},
};

use super::{
    checks::Checks,
    cluster::Cluster,
    service::{Web, from_outside},
};

/// How long the agent stays down.
const DOWNTIME: Duration = Duration::from_secs(5);

/// How long after a host's failure requests may fail.
const FAILOVER: Duration = Duration::from_secs(3);

/// The time for which requests are watched before a failure and after the recovery.
const MARGIN: Duration = Duration::from_secs(1);

pub(super) fn show(cluster: &mut Cluster, web: &Web, checks: &mut Checks) -> Result<()> {
    killed_agent(cluster, web, checks)?;
    failed_host(cluster, checks)
}

/// The worker has tasks, and gets the requests from outside.
fn killed_agent(cluster: &mut Cluster, web: &Web, checks: &mut Checks) -> Result<()> {
    let targets = [
        web.asked_by(&cluster.blue[0]),
        from_outside(cluster, &cluster.hosts()[1]),
    ];
    let loads = targets.each_ref().map(load);
    let worker = cluster.swarm.host_mut(1);
    interrupt::pause(MARGIN)?;
    worker.kill_agent()?;
    interrupt::pause(DOWNTIME)?;
    worker.start_agent()?;
    interrupt::pause(MARGIN)?;
    let (mut sent, mut failed) = (0, 0);
    for load in loads {
        let record = load.stop()?;
        sent += record.attempts().len();
        failed += record.failures().count();
    }
    checks.check(
        sent > 0 && failed == 0,
        &format!(
            "The agent of host {} is killed, and starts again after {} s: {failed} of {sent} requests fail",
            worker.name(),
            DOWNTIME.as_secs()
        ),
    );
    Ok(())
}

fn failed_host(cluster: &Cluster, checks: &mut Checks) -> Result<()> {
    let victim = cluster.hosts().len() - 1;
    let mut target = from_outside(cluster, &cluster.hosts()[0]);
    target.timeout = Duration::from_millis(500);
    let load = load(&target);
    interrupt::pause(MARGIN)?;
    let begun = Instant::now();
    cut_off(&cluster.swarm, victim)?;
    interrupt::pause(FAILOVER * 2)?;
    let record = load.stop()?;
    bring_back(&cluster.swarm, victim)?;

    let later = record.since(begun + FAILOVER);
    let (sent, failed) = (later.attempts().len(), later.failures().count());
    checks.check(
        sent > 0 && failed == 0,
        &format!(
            "Host {} is unplugged: its tasks get requests for {:.1} s, and then {failed} of {sent} requests fail",
            cluster.hosts()[victim].name(),
            record.outage(begun).as_secs_f64(),
        ),
    );
    Ok(())
}

fn load(target: &Target) -> Load {
    target.load(4, Duration::from_millis(10))
}
