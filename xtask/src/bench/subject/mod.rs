//! The subjects of the comparison: each has its own two hosts on the same kind of underlay.

mod bridge;
mod dense;
mod docker;
mod host;
mod kernel;
mod overlay;
mod routed;
mod swarm;

use std::{any::Any, collections::BTreeMap, fmt, path::Path};

use anyhow::Result;
use overlay_tests::{Binaries, Session, StaticConfig, Wiring, esp};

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
    /// The same with a virtual IP by DNAT and masquerading
    KernelVip,
    /// A Linux bridge with masquerading and published ports, as Docker makes it
    Bridge,
    /// overlay with native encapsulation
    Overlay,
    /// overlay with the kernel's vxlan device
    OverlayDevice,
    /// overlay with netkit pairs instead of veth pairs (Linux 6.12)
    OverlayNetkit,
    /// overlay in a swarm instead of a static cluster
    Swarm,
    /// The same with direct routing
    Direct,
    /// overlay in a swarm with ten rules on each host
    Rules,
    /// The same with 10 000 rules on each host
    ManyRules,
    /// overlay in a swarm, through a virtual IP
    Vip,
    /// The same with ten rules on each host
    VipRules,
    /// A virtual IP with direct routing
    VipDirect,
    /// Docker containers on Docker's own overlay network
    Docker,
    /// Docker containers on a network of overlay's driver, without lanes
    DriverTunnel,
    /// The same with default settings
    Driver,
    /// The same with lanes on every NIC
    DriverDirect,
    /// A service on Docker's own overlay network, by its virtual IP and its published port (with `--kernel`)
    DockerService,
    /// The same on a network of overlay's driver
    DriverService,
    /// Docker's own encrypted network as it is installed, without `esp4_offload` (with `--kernel`)
    DockerEncrypted,
    /// An encrypted network of overlay's driver
    DriverEncrypted,
    /// Plain host networking with ESP (the baseline for encryption)
    HostEsp,
    /// A Linux bridge with a vxlan device and ESP
    KernelEsp,
    /// overlay with an encrypted network, in a swarm
    Encrypted,
    /// The same with ESP in UDP, as behind NAT
    EncryptedUdp,
}

impl Name {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Routed => "routed",
            Self::Kernel => "kernel",
            Self::KernelVip => "kernel-vip",
            Self::Vip => "vip",
            Self::VipRules => "vip-rules",
            Self::Bridge => "bridge",
            Self::Overlay => "overlay",
            Self::OverlayDevice => "overlay-device",
            Self::OverlayNetkit => "overlay-netkit",
            Self::Swarm => "swarm",
            Self::Direct => "direct",
            Self::VipDirect => "vip-direct",
            Self::DriverDirect => "driver-direct",
            Self::DriverTunnel => "driver-tunnel",
            Self::Rules => "rules",
            Self::ManyRules => "many-rules",
            Self::Docker => "docker",
            Self::Driver => "driver",
            Self::HostEsp => "host-esp",
            Self::KernelEsp => "kernel-esp",
            Self::Encrypted => "encrypted",
            Self::EncryptedUdp => "encrypted-udp",
            Self::DockerService => "docker-service",
            Self::DriverService => "driver-service",
            Self::DockerEncrypted => "docker-encrypted",
            Self::DriverEncrypted => "driver-encrypted",
        }
    }

    /// Whether it runs none of our programs.
    pub(super) fn is_peer(self) -> bool {
        matches!(
            self,
            Self::Host
                | Self::Routed
                | Self::Kernel
                | Self::KernelVip
                | Self::Bridge
                | Self::Docker
                | Self::DockerService
                | Self::DockerEncrypted
                | Self::HostEsp
                | Self::KernelEsp
        )
    }

    pub(super) fn has_engines(self) -> bool {
        self.as_str().starts_with("docker") || self.as_str().starts_with("driver")
    }

    pub(super) fn is_encrypted(self) -> bool {
        self.as_str().contains("encrypted") || self.as_str().ends_with("-esp")
    }

    /// The name of a session or a namespace.
    fn label(self) -> String {
        self.as_str().replace('-', "")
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
    routes: BTreeMap<Location, Vec<Route>>,
    /// Agents and devices, which live as long as the subject.
    resources: Vec<Box<dyn Any>>,
}

/// Routes with the hosts that they need.
type Part<T> = (T, Vec<(Location, Route)>);

impl Subject {
    fn empty(name: Name) -> Self {
        Self {
            name,
            routes: BTreeMap::new(),
            resources: Vec::new(),
        }
    }

    /// One with containers on two hosts and on one.
    fn new<T: Any>(name: Name, (resources, remote, local): (T, Route, Route)) -> Self {
        Self::empty(name).with((
            resources,
            vec![(Location::Remote, remote), (Location::Local, local)],
        ))
    }

    fn with<T: Any>(mut self, (resources, routes): Part<T>) -> Self {
        for (location, route) in routes {
            self.routes.entry(location).or_default().push(route);
        }
        self.resources.push(Box::new(resources));
        self
    }

    pub(crate) fn host(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = host::build(session, "plain", wiring)?;
        let same = [Location::Out, Location::In, Location::Own]
            .map(|location| (location, built.1.clone()));
        Ok(Self::new(Name::Host, built).with(((), same.into())))
    }

    pub(crate) fn bridge(session: &Session, wiring: Wiring) -> Result<Self> {
        let edge = Self::empty(Name::Bridge).with(bridge::edge(session, wiring)?);
        Ok(edge.with(bridge::own(session, wiring)?))
    }

    pub(crate) fn host_esp(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = host::build(session, "esp", wiring)?;
        esp::between(built.0.machines())?;
        Ok(Self::new(Name::HostEsp, built))
    }

    pub(crate) fn routed(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = routed::build(session, wiring)?;
        Ok(Self::new(Name::Routed, built))
    }

    pub(crate) fn kernel(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = kernel::build(session, "kernel", wiring, 0)?;
        Ok(Self::new(Name::Kernel, built))
    }

    pub(crate) fn kernel_vip(session: &Session, wiring: Wiring) -> Result<Self> {
        let (resources, mut remote, _) = kernel::build(session, "kernvip", wiring, 0)?;
        remote.address = resources.add_vip()?;
        Ok(Self::empty(Name::KernelVip).with((resources, vec![(Location::Remote, remote)])))
    }

    pub(crate) fn kernel_esp(session: &Session, wiring: Wiring) -> Result<Self> {
        let built = kernel::build(session, "kernesp", wiring, ESP_OVERHEAD)?;
        esp::between(built.0.machines())?;
        Ok(Self::new(Name::KernelEsp, built))
    }

    /// Our overlay; `configure` makes it the subject of this name.
    pub(crate) fn overlay(
        name: Name,
        session: &Session,
        wiring: Wiring,
        configure: fn(StaticConfig) -> StaticConfig,
        binaries: &Binaries,
    ) -> Result<Self> {
        let built = overlay::build(session, name.as_str(), wiring, configure, binaries)?;
        let own = host::route(built.0.machines())?;
        let edge = overlay::edge(session, name.as_str(), wiring, configure, binaries)?;
        Ok(Self::new(name, built)
            .with(((), vec![(Location::Own, own)]))
            .with(edge))
    }

    /// Our overlay in its own swarm.
    pub(crate) fn swarm(wiring: Wiring, binaries: &Binaries) -> Result<Self> {
        let built = swarm::build("swarm", wiring, (&[], ""), binaries)?;
        Ok(Self::new(Name::Swarm, built))
    }

    /// The same with this many rules on each host, which every packet must pass at both ends.
    pub(crate) fn with_rules(
        name: Name,
        count: usize,
        wiring: Wiring,
        binaries: &Binaries,
    ) -> Result<Self> {
        let mut built = swarm::build(&name.label(), wiring, (&[], ""), binaries)?;
        built.0.add_rules(count)?;
        Ok(Self::new(name, built))
    }

    /// A swarm whose servers are tasks, with this many rules on each host.
    pub(crate) fn with_vip(
        name: Name,
        rules: usize,
        wiring: Wiring,
        binaries: &Binaries,
    ) -> Result<Self> {
        let mut built = swarm::with_services(&name.label(), wiring, binaries)?;
        if rules > 0 {
            built.0.add_rules(rules)?;
        }
        Ok(Self::new(name, built))
    }

    /// A swarm whose network has direct routing.
    pub(crate) fn direct(name: Name, wiring: Wiring, binaries: &Binaries) -> Result<Self> {
        let built = if name == Name::VipDirect {
            swarm::with_services(&name.label(), wiring, binaries)?
        } else {
            swarm::build(&name.label(), wiring, (&[], ""), binaries)?
        };
        built.0.route_directly()?;
        Ok(Self::new(name, built))
    }

    /// An encrypted network of ours in its own swarm, whose agents have these `settings`.
    pub(crate) fn encrypted(
        name: Name,
        settings: &str,
        wiring: Wiring,
        binaries: &Binaries,
    ) -> Result<Self> {
        let options = ["--opt", "encrypted"];
        let built = swarm::build(&name.label(), wiring, (&options, settings), binaries)?;
        Ok(Self::new(name, built))
    }

    /// Containers of Docker Swarm: on a network of ours if there is a package, else on Docker's own overlay.
    pub(crate) fn docker(
        name: Name,
        wiring: Wiring,
        maker: RootfsBuilder,
        package: Option<&Path>,
    ) -> Result<Self> {
        Ok(Self::empty(name).with(docker::build(name, wiring, maker, package)?))
    }

    /// Adds [`Location::Dense`], if this subject can have it.
    pub(crate) fn and_dense(
        self,
        session: &Session,
        wiring: Wiring,
        binaries: Option<&Binaries>,
    ) -> Result<Self> {
        Ok(match (self.name, binaries) {
            (Name::Kernel, _) => self.with(dense::kernel(session, wiring)?),
            (Name::Overlay, Some(binaries)) => self.with(dense::overlay(wiring, binaries)?),
            _ => self,
        })
    }

    /// Its ends at `location`, if it has that.
    pub(crate) fn routes(&self, location: Location) -> Option<&[Route]> {
        self.routes.get(&location).map(Vec::as_slice)
    }
}
