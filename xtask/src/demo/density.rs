//! More containers on one network of one host than a Linux bridge accepts.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use overlay_tests::{
    Namespace, interrupt,
    neighbours::NeighbourLimit,
    swarm::{AGREED, await_reply},
    traffic::sweep,
};

use super::{checks::Checks, cluster::Cluster};
use crate::bench::{
    Progress,
    density::{bridge, endpoints::attach},
};

const NETWORK: &str = "dense";
const CONTAINERS: u32 = 1100;

/// Returns the containers. Removing them keeps the kernel busy for seconds, which would disturb later checks.
pub(super) fn show(cluster: &Cluster, checks: &mut Checks) -> Result<Vec<Namespace>> {
    let (swarm, host) = (&cluster.swarm, &cluster.hosts()[0]);
    let (ports, rejection) = bridge::capacity(swarm.session())?;
    checks.check(
        rejection.is_some(),
        &format!("A Linux bridge, which Docker's driver uses, is full with {ports} containers"),
    );
    swarm.network(NETWORK, &["--subnet=10.2.0.0/16"])?;
    let (mut containers, mut addresses) = (Vec::new(), Vec::<Ipv4Addr>::new());
    let mut progress = Progress::on_terminal(CONTAINERS.into());
    for number in 0..CONTAINERS {
        progress.step("attaching containers");
        interrupt::check()?;
        let name = format!("{NETWORK}-{number}");
        let namespace = swarm.session().bare_namespace(&name)?;
        addresses.push(attach(host, NETWORK, &namespace, &name)?);
        containers.push(namespace);
    }
    drop(progress);
    let (far, _) = swarm.guest(1, NETWORK, "dense-b")?;
    let last = *addresses.last().context("BUG: no containers")?;
    await_reply(&far, last.into(), AGREED)?;
    // Both ends of each ping need a neighbour entry, and all namespaces share one table.
    let _limit = NeighbourLimit::raise(8 * u64::from(CONTAINERS))?;
    let silent = sweep(far.namespace(), &addresses)?.len();
    checks.check(
        silent == 0,
        &format!(
            "{} of {CONTAINERS} containers on one network of host {} answer pings from another host",
            addresses.len() - silent,
            host.name()
        ),
    );
    Ok(containers)
}
