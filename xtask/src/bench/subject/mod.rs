//! The subjects of the comparison: each has its own two hosts on the same kind of underlay.

mod docker;
mod host;
mod kernel;
mod overlay;
mod routed;
mod swarm;

use std::fmt;

use anyhow::Result;
use overlay_tests::{Binaries, Session, StaticConfig, Underlay, Wiring, debian::Hosts, esp};

use super::{case::Location, measure::Route};
use crate::debian::RootfsBuilder;

/// ESP overhead in an outer packet of 1500 bytes, as the agent calculates it.
const ESP_OVERHEAD: u32 = 34;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Name {
    /// Plain host networking (the baseline)
    Host,
    /// Containers with routed traffic and no tunnel
    Routed,
    /// A Linux bridge with a vxlan device
    Kernel,
    /// overlay with native encapsulation
    Overlay,
    /// overlay with the kernel's vxlan device
    OverlayDevice,
    /// overlay with netkit pairs instead of veth pairs (Linux 6.12)
    OverlayNetkit,
    /// overlay in a swarm instead of a static cluster
    Swarm,
    /// Docker containers on Docker's own overlay network
    Docker,
    /// Docker containers on a network of overlay's driver
    Driver,
    /// Plain host networking with ESP (the baseline for encryption)
    HostEsp,
    /// A Linux bridge with a vxlan device and ESP
    KernelEsp,
    /// overlay with an encrypted network, in a swarm
    Encrypted,
}

impl Name {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Routed => "routed",
            Self::Kernel => "kernel",
            Self::Overlay => "overlay",
            Self::OverlayDevice => "overlay-device",
            Self::OverlayNetkit => "overlay-netkit",
            Self::Swarm => "swarm",
            Self::Docker => "docker",
            Self::Driver => "driver",
            Self::HostEsp => "host-esp",
            Self::KernelEsp => "kernel-esp",
            Self::Encrypted => "encrypted",
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

#[derive(Debug)]
pub(crate) struct Subject {
    pub(crate) name: Name,
    remote: Route,
    local: Route,
    /// Agents and devices, which live as long as the subject.
    _resources: Resources,
}

#[derive(Debug)]
#[expect(dead_code, reason = "held for their Drop")]
enum Resources {
    Host(host::Resources),
    Routed(Underlay),
    Kernel(kernel::Resources),
    Overlay(overlay::Resources),
    Swarm(swarm::Resources),
    Docker(Hosts),
    /// The caller keeps them.
    Elsewhere,
}

impl Subject {
    fn new<T>(
        name: Name,
        (bed, remote, local): (T, Route, Route),
        keep: fn(T) -> Resources,
    ) -> Self {
        Self {
            name,
            remote,
            local,
            _resources: keep(bed),
        }
    }

    pub(crate) fn host(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = host::build(session, "plain", wiring)?;
        Ok(Self::new(Name::Host, built, Resources::Host))
    }

    pub(crate) fn host_esp(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = host::build(session, "esp", wiring)?;
        esp::between(built.0.machines())?;
        Ok(Self::new(Name::HostEsp, built, Resources::Host))
    }

    pub(crate) fn routed(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = routed::build(session, wiring)?;
        Ok(Self::new(Name::Routed, built, Resources::Routed))
    }

    pub(crate) fn kernel(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = kernel::build(session, "kernel", wiring, 0)?;
        Ok(Self::new(Name::Kernel, built, Resources::Kernel))
    }

    pub(crate) fn kernel_esp(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = kernel::build(session, "kernesp", wiring, ESP_OVERHEAD)?;
        esp::between(built.0.machines())?;
        Ok(Self::new(Name::KernelEsp, built, Resources::Kernel))
    }

    /// Our overlay; `configure` makes it the subject of this name.
    pub(crate) fn overlay(
        name: Name,
        session: &Session,
        wiring: Wiring,
        configure: fn(StaticConfig) -> StaticConfig,
        binaries: &Binaries,
    ) -> Result<Self> {
        let built = overlay::build(session, &name.to_string(), wiring, configure, binaries)?;
        Ok(Self::new(name, built, Resources::Overlay))
    }

    /// Our overlay in its own swarm.
    pub(crate) fn swarm(wiring: Wiring, binaries: &Binaries) -> Result<Self> {
        let built = swarm::build("swarm", wiring, &[], binaries)?;
        Ok(Self::new(Name::Swarm, built, Resources::Swarm))
    }

    /// An encrypted network of ours in its own swarm.
    pub(crate) fn encrypted(wiring: Wiring, binaries: &Binaries) -> Result<Self> {
        let options = ["--opt", "encrypted"];
        let built = swarm::build("encrypted", wiring, &options, binaries)?;
        Ok(Self::new(Name::Encrypted, built, Resources::Swarm))
    }

    /// Containers of Docker: on a network of ours if there are programs for agents, else on Docker's own overlay.
    pub(crate) fn docker(
        wiring: Wiring,
        maker: RootfsBuilder,
        binaries: Option<&Binaries>,
    ) -> Result<Self> {
        let name = if binaries.is_some() {
            Name::Driver
        } else {
            Name::Docker
        };
        let built = docker::build(&name.to_string(), wiring, maker, binaries)?;
        Ok(Self::new(name, built, Resources::Docker))
    }

    /// A subject whose resources the caller keeps.
    pub(crate) fn running(name: Name, remote: Route, local: Route) -> Self {
        Self {
            name,
            remote,
            local,
            _resources: Resources::Elsewhere,
        }
    }

    /// Its two ends at `location`.
    pub(crate) fn route(&self, location: Location) -> &Route {
        match location {
            Location::Remote => &self.remote,
            Location::Local => &self.local,
        }
    }
}
