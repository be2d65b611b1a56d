//! What the agent knows of this host's Docker. The driver in `crate::docker` keeps it up to date, and the API and `doctor` read it, too.

pub(crate) mod attached;
mod client;
#[cfg(test)]
pub(crate) mod fake;
mod follow;
mod grace_period;
pub(crate) mod inventory;
pub(crate) mod joining;
pub(crate) mod records;
mod standing;

use std::{collections::BTreeMap, net::IpAddr, time::Instant};

use overlay_api::{ApiError, types::DnsRules};
use overlay_config::Settings;
use overlay_docker::engine::{ContainerId, EngineNetwork};
use overlay_files::FileError;
use parking_lot::Mutex;

use self::{
    client::Client, follow::Comparisons, grace_period::Excused, inventory::Inventory,
    standing::Progress,
};
pub(crate) use self::{records::Records, standing::Standing};

#[derive(Debug)]
pub(crate) struct Docker {
    pub(crate) client: Client,
    pub(crate) inventory: Inventory,
    /// Empty unless the agent is a Docker driver.
    pub(crate) records: Records,
    /// How far this node has come in joining the cluster.
    pub(crate) progress: Progress,
    pub(crate) comparisons: Comparisons,
    pub(crate) findings: Findings,
}

/// What the driver has found, for `doctor` and the API.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) excused: Mutex<Excused>,
    /// The services that are on Docker's overlay driver and on this one, by name.
    pub(crate) half_moved: Mutex<Vec<String>>,
    pub(crate) dns_rules: Mutex<BTreeMap<ContainerId, DnsRules>>,
}

impl Docker {
    /// `started` is when the agent did.
    pub(crate) fn open(settings: &Settings, started: Instant) -> Result<Self, FileError> {
        let records = if settings.docker.is_enabled {
            Records::open(&settings.data_dir)?
        } else {
            Records::default()
        };
        Ok(Self {
            client: Client::new(settings.docker.engine.clone(), started.into()),
            inventory: Inventory::default(),
            records,
            progress: Progress::default(),
            comparisons: Comparisons::default(),
            findings: Findings::default(),
        })
    }
}

/// Why an address cannot be a fixed virtual IP.
pub(crate) fn assignable_vip(address: IpAddr, network: &EngineNetwork) -> ApiError {
    let name = &network.name;
    let help = match network.ranges.iter().find(|it| it.contains(&address)) {
        Some(range) => format!("choose an address of its subnet outside {range}"),
        None => format!(
            "create {name} with --ip-range, and choose an address of its subnet outside that range"
        ),
    };
    ApiError::conflict(format!(
        "Docker may assign {address} to another service or a task in network {name}"
    ))
    .with_help(help)
}
