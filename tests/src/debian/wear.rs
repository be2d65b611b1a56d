//! What small changes make Docker Swarm and the agents write to disk, among many services.

use std::{ops::Range, time::Duration};

use anyhow::{Context as _, Result};

use super::{Booted, docker::IMAGE};
use crate::interrupt;

/// How many services without tasks there are.
pub const SERVICES: u32 = 200;

const RESTARTS: u32 = 4;
const NEW_SERVICES: u32 = 5;

/// The agents compare their state with Docker's at least once in this time.
const SETTLING: Duration = Duration::from_secs(6);

/// Prints what dockerd and the agent have written to disk, in bytes.
const WRITTEN: &str = "for unit in docker overlay-agent; do cat /proc/$(systemctl show --property MainPID --value $unit)/io; done |
    awk '/^write_bytes/ { sum += $2 } END { printf \"%.0f\", sum }'";

/// Prints the length of Docker's Raft log. Its files are padded with zeros.
const LOGGED: &str = r"for file in /var/lib/docker/swarm/raft/wal*/*.wal; do perl -0777 -ne 'print length(reverse($_) =~ s/^\0*//r), qq(\n)' $file; done |
    awk '{ sum += $1 } END { print sum }'";

/// In bytes.
#[derive(Clone, Copy, Debug)]
pub struct Wear {
    /// What an idle worker writes for each restart of a task on another node.
    pub restart: u32,
    /// What one more service adds to Docker's Raft log.
    pub service: u32,
}

/// Measures with Docker's driver and with ours. `hosts` are a manager and a worker of Docker Swarm that have the package.
pub fn measure(hosts: &Booted) -> Result<[Wear; 2]> {
    hosts.sh(
        0,
        "docker swarm update --task-history-limit 20
        docker network create --driver overlay dockers
        docker network create --driver overlay-ebpf:latest ours",
    )?;
    create_services(hosts, "ours", 0..SERVICES)?;
    hosts.await_success(0, "test $(overlay node ls | grep --count Ready) = 2")?;
    hosts.await_success(
        0,
        &format!("test $(overlay service ls --quiet | wc --lines) = {SERVICES}"),
    )?;
    interrupt::pause(2 * SETTLING)?;
    let of = |network| -> Result<Wear> {
        Ok(Wear {
            restart: of_restart(hosts, network)?,
            service: of_service(hosts, network)?,
        })
    };
    Ok([of("dockers")?, of("ours")?])
}

fn of_restart(hosts: &Booted, network: &str) -> Result<u32> {
    hosts.sh(0, &format!(
        "docker service create --detach --no-resolve-image --name failing-{network} --network {network} --constraint node.role==manager \
         --restart-delay 2s --restart-max-attempts {RESTARTS} {IMAGE} sh -c 'sleep 1; exit 1'"
    ))?;
    let written_after = |failures: u32| {
        let failed = format!(
            "test $(docker service ps failing-{network} | grep --count Failed) -ge {failures}"
        );
        hosts.await_success(0, &failed)?;
        number(hosts, 1, WRITTEN)
    };
    let before = written_after(1)?;
    Ok((written_after(1 + RESTARTS)? - before) / RESTARTS)
}

fn of_service(hosts: &Booted, network: &str) -> Result<u32> {
    interrupt::pause(SETTLING)?;
    let before = number(hosts, 0, LOGGED)?;
    for service in SERVICES..SERVICES + NEW_SERVICES {
        create_services(hosts, network, service..service + 1)?;
        interrupt::pause(SETTLING / 2)?;
    }
    interrupt::pause(SETTLING / 2)?;
    Ok((number(hosts, 0, LOGGED)? - before) / NEW_SERVICES)
}

fn create_services(hosts: &Booted, network: &str, numbers: Range<u32>) -> Result<()> {
    let script = format!(
        "for number in $(seq {} {}); do
            docker service create --detach --no-resolve-image --name {network}_app$number --replicas 0 --network name={network},alias=app$number {IMAGE}
        done",
        numbers.start,
        numbers.end - 1
    );
    hosts.sh(0, &script).map(drop)
}

fn number(hosts: &Booted, place: usize, script: &str) -> Result<u32> {
    let printed = hosts.sh(place, script)?;
    let number = printed.trim().parse();
    number.with_context(|| format!("expected a number instead of `{printed}`"))
}
