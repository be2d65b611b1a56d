//! The demo's hosts, networks and containers.

use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::{Context, Result};
use overlay_tests::{Binaries, Container, Host, Session, Swarm, Wiring};

use crate::bench::Progress;

pub(super) const BLUE: &str = "blue";
pub(super) const RED: &str = "red";

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// A container and its only interface.
pub(super) struct Member {
    pub(super) container: Container,
    pub(super) v4: Ipv4Addr,
    pub(super) v6: Ipv6Addr,
}

/// A manager, at least one worker, and a machine outside. Each network has a container on each host.
pub(super) struct Cluster {
    pub(super) blue: Vec<Member>,
    pub(super) red: Vec<Member>,
    pub(super) swarm: Swarm,
}

impl Cluster {
    pub(super) fn start(session: Session, hosts: u8, binaries: &Binaries) -> Result<Self> {
        let mut progress = Progress::on_terminal(2);
        progress.step("starting the agents");
        let names = [&NAMES[..hosts.into()], &["outside"]].concat();
        let wiring = Wiring::default().at_full_speed();
        let swarm = Swarm::besides(session, wiring, &names, hosts.into(), binaries, "")?;
        progress.step("attaching the containers");
        let members = |network| {
            swarm.network(network, &["--ipv6"])?;
            (0..hosts)
                .map(|host| Member::attach(&swarm, host, network))
                .collect::<Result<Vec<_>>>()
        };
        Ok(Self {
            blue: members(BLUE)?,
            red: members(RED)?,
            swarm,
        })
    }

    pub(super) fn hosts(&self) -> &[Host] {
        &self.swarm.hosts()[..self.blue.len()]
    }

    /// The machine that is not part of the cluster, and runs no agent.
    pub(super) fn outside(&self) -> &Host {
        &self.swarm[self.blue.len()]
    }
}

impl Member {
    fn attach(swarm: &Swarm, host: u8, network: &str) -> Result<Self> {
        let name = format!("{network}-{}", NAMES[usize::from(host)]);
        let (container, attached) = swarm.guest(host.into(), network, &name)?;
        let v4 = attached.need_v4()?;
        let v6 = attached
            .v6
            .with_context(|| format!("{name} has no IPv6 address"))?;
        Ok(Self { container, v4, v6 })
    }

    pub(super) fn name(&self) -> &str {
        self.container.name()
    }
}
