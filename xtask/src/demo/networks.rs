//! Containers reach those of their network by address and by name, and no others.

use std::{fs, net::IpAddr};

use anyhow::{Context, Result};
use overlay_tests::{
    service::resolve,
    swarm::{AGREED, await_reply},
    traffic::ping,
};

use super::{
    checks::Checks,
    cluster::{BLUE, Cluster, Member, RED},
};

/// Echo requests for each pair of containers.
const PINGS: u32 = 3;

pub(super) fn show(cluster: &Cluster, checks: &mut Checks) -> Result<()> {
    for (network, members) in [(BLUE, &cluster.blue), (RED, &cluster.red)] {
        connectivity(network, members, checks)?;
    }
    isolation(cluster, checks)?;
    names(cluster, checks)
}

fn connectivity(network: &str, members: &[Member], checks: &mut Checks) -> Result<()> {
    let (mut sent, mut received) = (0, 0);
    for from in members {
        for to in members.iter().filter(|to| to.v4 != from.v4) {
            for address in [IpAddr::from(to.v4), to.v6.into()] {
                // The hosts learn of new containers by gossip.
                await_reply(&from.container, address, AGREED)?;
                let count = ping(from.container.namespace(), address, PINGS)?;
                sent += count.sent;
                received += count.received;
            }
        }
    }
    checks.check(
        received == sent,
        &format!(
            "Network {network}: {received} of {sent} pings between its containers are answered, over IPv4 and IPv6"
        ),
    );
    Ok(())
}

fn isolation(cluster: &Cluster, checks: &mut Checks) -> Result<()> {
    let from = &cluster.blue[0];
    let (mut sent, mut arrived) = (0, 0);
    for to in &cluster.red[..2] {
        let before = pings_received(to)?;
        sent += ping(from.container.namespace(), to.v4.into(), PINGS)?.sent;
        arrived += pings_received(to)? - before;
    }
    checks.check(
        sent > 0 && arrived == 0,
        &format!(
            "Isolation: {arrived} of {sent} pings from {BLUE} arrive on {RED}, on the same host and on another"
        ),
    );
    Ok(())
}

fn names(cluster: &Cluster, checks: &mut Checks) -> Result<()> {
    let (host, member) = (&cluster.hosts()[0], &cluster.blue[1]);
    let name = member.name();
    checks.check(
        resolve(host, BLUE, name)?.contains(&member.v4.into())
            && resolve(host, RED, name)?.is_empty(),
        &format!(
            "DNS: {name} resolves to {} on {BLUE}, and is unknown on {RED}",
            member.v4
        ),
    );
    Ok(())
}

/// The IPv4 echo requests that a container has received.
fn pings_received(member: &Member) -> Result<u32> {
    let namespace = member.container.namespace();
    let table = namespace.run(|| fs::read_to_string("/proc/thread-self/net/snmp"))??;
    let mut rows = table.lines().filter(|line| line.starts_with("Icmp:"));
    let mut count = || {
        let mut columns = rows.next()?.split(' ').zip(rows.next()?.split(' '));
        columns.find(|(name, _)| *name == "InEchos")?.1.parse().ok()
    };
    count().with_context(|| format!("could not read the ICMP counters of {}", member.name()))
}
