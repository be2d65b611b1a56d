//! The two hosts of the density bench, with the network `dense`.

use anyhow::{Result, bail};
use overlay_tests::{
    Host, Session, StaticConfig, Swarm, Underlay, Wiring,
    static_config::{Limits, Network, Node},
};
use serde_json::json;

use super::Run;

const SUBNET: &str = "10.2.0.0/16";

/// A host for many endpoints, and another host.
pub(super) enum Cluster {
    Static {
        hosts: Box<[Host; 2]>,
        _underlay: Underlay,
    },
    Swarm {
        swarm: Box<Swarm>,
        services: u32,
    },
}

impl Cluster {
    /// Starts the agents, with room for `endpoints`.
    pub(super) fn start(run: &Run<'_>, label: &str, endpoints: u32) -> Result<Self> {
        let defaults = Limits::default();
        let limits = Limits {
            endpoints: defaults.endpoints.max(endpoints + 16),
            ..defaults
        };
        match run.services {
            Some(services) => Self::swarm(run, label, limits.endpoints, services.min(endpoints)),
            None => Self::from_files(run, label, limits),
        }
    }

    fn from_files(run: &Run<'_>, label: &str, limits: Limits) -> Result<Self> {
        let underlay = Underlay::build(&run.session, label, &["a", "b"], Wiring::direct())?;
        let [a, b] = underlay.machines() else {
            bail!("an underlay of two hosts has other hosts")
        };
        let nodes = vec![
            Node::on(a).blocks("dense", &["10.2.0.0/17"]),
            Node::on(b).blocks("dense", &["10.2.128.0/24"]),
        ];
        let networks = vec![Network::new("dense", 4096, &[SUBNET])];
        let config = StaticConfig::new(nodes, networks).limits(limits);
        let start = |machine| Host::start(&run.session, label, machine, &config, run.binaries);
        Ok(Self::Static {
            hosts: Box::new([start(a)?, start(b)?]),
            _underlay: underlay,
        })
    }

    fn swarm(run: &Run<'_>, label: &str, room: u32, services: u32) -> Result<Self> {
        let lines = format!("datapath: {{limits: {{endpoints: {room}}}}}\n");
        let session = Session::open(label)?;
        let swarm = Swarm::configured(
            session,
            Wiring::direct(),
            &["a", "b"],
            1,
            run.binaries,
            &lines,
        )?;
        swarm.network("dense", &["--subnet", SUBNET])?;
        eprintln!("creating {services} services …");
        for number in 0..services {
            overlay_tests::interrupt::check()?;
            let service = json!({ "name": service_name(number), "networks": ["dense"] });
            swarm[0].api().post("/services", &service)?;
        }
        let swarm = Box::new(swarm);
        Ok(Self::Swarm { swarm, services })
    }

    fn hosts(&self) -> &[Host] {
        match self {
            Self::Static { hosts, .. } => hosts.as_slice(),
            Self::Swarm { swarm, .. } => swarm.hosts(),
        }
    }

    /// The host for the many endpoints; in a swarm, the manager.
    pub(super) fn near(&self) -> &Host {
        &self.hosts()[0]
    }

    pub(super) fn near_mut(&mut self) -> &mut Host {
        match self {
            Self::Static { hosts, .. } => &mut hosts[0],
            Self::Swarm { swarm, .. } => swarm.host_mut(0),
        }
    }

    /// The other host.
    pub(super) fn far(&self) -> &Host {
        &self.hosts()[1]
    }

    /// The service of which an endpoint is a task.
    pub(super) fn service_of(&self, endpoint: u32) -> Option<String> {
        match self {
            Self::Static { .. } => None,
            Self::Swarm { services, .. } => endpoint.checked_rem(*services).map(service_name),
        }
    }
}

fn service_name(number: u32) -> String {
    format!("s{number}")
}
