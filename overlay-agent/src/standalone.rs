//! The data plane without an agent, to measure how long its tables take to fill.

use anyhow::Result;
use overlay_config::Settings;
use overlay_datapath::bpf::{Features, KernelDatapath, MapUse, Pins, map_uses};

use crate::{host_network::KernelTraffic, owner::datapath_config};

/// Programs that are attached nowhere, and tables that only their owner writes. They stay in the run directory's bpffs
/// until that is unmounted.
#[derive(Debug)]
pub struct StandaloneDatapath {
    pub datapath: KernelDatapath,
    settings: Settings,
    pins: Pins,
}

impl StandaloneDatapath {
    /// Loads the programs as an agent with these settings does, in the network namespace of the calling thread.
    ///
    /// # Errors
    /// What the kernel refuses.
    pub fn load(settings: Settings) -> Result<Self> {
        let features = Features::probe(settings.attach)?;
        let pins = Pins::prepare(&settings.run_dir, &settings.limits)?;
        let address = std::net::Ipv4Addr::LOCALHOST.into();
        let config = datapath_config(&settings, address, &features, 1);
        let traffic = KernelTraffic::open()?;
        let mode = features.attach;
        let datapath =
            KernelDatapath::load(pins.clone(), config, mode, traffic, &settings.run_dir)?;
        Ok(Self {
            datapath,
            settings,
            pins,
        })
    }

    /// Size and memory of every table.
    ///
    /// # Errors
    /// What the kernel refuses.
    pub fn uses(&self) -> Result<Vec<MapUse>> {
        Ok(map_uses(&self.pins, &self.settings.limits)?)
    }
}
