//! The kernel's own overlay: a Linux bridge and a vxlan device with static entries, configured as Docker does it.
//!
//! It serves for comparisons with the agent and for interoperability tests.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result};

use crate::{Machine, Namespace, Session, underlay::DEVICE};

/// Bytes that VXLAN adds over IPv4 and over IPv6.
const OVERHEAD_V4: u32 = 50;
const OVERHEAD_V6: u32 = 70;

/// The settings of a network for the kernel's devices.
#[derive(Clone, Copy, Debug)]
pub struct KernelNetwork {
    pub vni: u32,
    pub port: u16,
    /// MTU of the underlay, in bytes; the inner MTU follows from it.
    pub underlay_mtu: u32,
}

/// How a [`KernelHost`] finds containers of other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Search {
    /// By the entries of [`KernelHost::add_remote`] alone.
    Entries,
    /// By flooding, and learning from received packets.
    Flood,
}

/// A machine with a bridge `br0` and a vxlan device `vxlan0` on it.
#[derive(Clone, Debug)]
pub struct KernelHost {
    machine: Machine,
    mtu: u32,
    ports: u32,
}

/// A container on the bridge of a [`KernelHost`].
#[derive(Clone, Debug)]
pub struct KernelContainer {
    /// Its namespace; the interface is `eth0`.
    pub namespace: Namespace,
    pub addresses: Vec<IpAddr>,
    pub mac: String,
}

impl KernelHost {
    /// Creates the devices on `machine`. [`KernelHost::add_remote`] adds the entries for other hosts.
    pub fn new(machine: &Machine, network: KernelNetwork) -> Result<Self> {
        Self::make(machine, network, Search::Entries)
    }

    /// Creates the devices on `machine`. Broadcasts and packets for unknown MACs are flooded to the underlay
    /// addresses `others`, and the device learns from the answers.
    pub fn flooding(machine: &Machine, network: KernelNetwork, others: &[IpAddr]) -> Result<Self> {
        let host = Self::make(machine, network, Search::Flood)?;
        let entries: Vec<String> = others
            .iter()
            .map(|other| {
                format!("fdb append 00:00:00:00:00:00 dev vxlan0 dst {other} self permanent")
            })
            .collect();
        machine.namespace.bridge(&entries)?;
        Ok(host)
    }

    fn make(machine: &Machine, network: KernelNetwork, search: Search) -> Result<Self> {
        let local = machine.address();
        let (overhead, checksums) = if local.is_ipv4() {
            (OVERHEAD_V4, "")
        } else {
            // RFC 6935 allows tunnels to omit the checksum; this host must be configured to accept that.
            (OVERHEAD_V6, "udp6zerocsumrx")
        };
        let search = match search {
            Search::Entries => "nolearning proxy l2miss l3miss",
            Search::Flood => "learning",
        };
        let mtu = network.underlay_mtu - overhead;
        machine.namespace.ip(&[
            format!("link add br0 mtu {mtu} type bridge"),
            format!(
                "link add vxlan0 mtu {mtu} type vxlan id {vni} local {local} dev {DEVICE} dstport {port} \
                 {search} {checksums}",
                vni = network.vni,
                port = network.port,
            ),
            "link set vxlan0 master br0 up".to_owned(),
            "link set br0 up".to_owned(),
        ])?;
        Ok(Self {
            machine: machine.clone(),
            mtu,
            ports: 0,
        })
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Creates the namespace `label` on the bridge, with `addresses` and their prefix lengths. Its MAC is derived
    /// from the first of them.
    pub fn container(
        &mut self,
        session: &Session,
        label: &str,
        addresses: &[(IpAddr, u8)],
    ) -> Result<KernelContainer> {
        let (first, _) = addresses.first().context("a container needs an address")?;
        let mac = mac_of(*first);
        let namespace = session.namespace(label)?;
        self.ports += 1;
        let port = format!("port{}", self.ports);
        self.machine.namespace.ip(&[
            format!(
                "link add {port} mtu {mtu} type veth peer name eth0 mtu {mtu} address {mac} netns {container}",
                mtu = self.mtu,
                container = namespace.name(),
            ),
            format!("link set {port} master br0 up"),
        ])?;
        let mut lines: Vec<String> = addresses
            .iter()
            .map(|(address, prefix)| assign(*address, *prefix))
            .collect();
        lines.push("link set eth0 up".to_owned());
        namespace.ip(&lines)?;
        Ok(KernelContainer {
            namespace,
            addresses: addresses.iter().map(|(address, _)| *address).collect(),
            mac,
        })
    }

    /// Adds the FDB and the neighbour entry of a container behind the host `underlay`.
    pub fn add_remote(&self, address: IpAddr, mac: &str, underlay: IpAddr) -> Result<()> {
        let namespace = &self.machine.namespace;
        namespace.bridge(&[format!(
            "fdb replace {mac} dev vxlan0 dst {underlay} self permanent"
        )])?;
        namespace.ip(&[format!(
            "neighbour replace {address} lladdr {mac} dev vxlan0 nud permanent"
        )])?;
        Ok(())
    }
}

/// The default MAC of an endpoint: `02:42` and its IPv4 address.
pub fn mac_of_v4(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

fn assign(address: IpAddr, prefix: u8) -> String {
    match address {
        IpAddr::V4(_) => format!("address add {address}/{prefix} dev eth0"),
        IpAddr::V6(_) => format!("address add {address}/{prefix} dev eth0 nodad"),
    }
}

fn mac_of(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => mac_of_v4(v4),
        IpAddr::V6(v6) => {
            let [.., a, b, c, d] = v6.octets();
            format!("02:46:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
        }
    }
}
