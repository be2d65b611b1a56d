//! The two networks that are compared.

use std::net::IpAddr;

use anyhow::{Context as _, Result, ensure};

use super::{
    case::{Case, Kind, Offloads, Way},
    probe::{self, Arrival, PORT},
};
use crate::{
    Container, KernelHost, Machine, Namespace, Service, Session, Swarm, Underlay, Wiring,
    interrupt, kernel_vxlan::KernelNetwork, link, process, swarm::AGREED, underlay::DEVICE,
};

/// An IPv4 and an IPv6 address.
type Addresses = [IpAddr; 2];

/// Two nodes and a host outside. The client and its neighbour are on the first node, a service's task on the second.
pub(super) struct Side {
    pub(super) mtu: usize,
    containers: [(Namespace, Addresses); 3],
    hosts: [(Namespace, Addresses); 3],
    vip: Addresses,
    /// The switch, and its port for each host.
    ports: (Namespace, Vec<String>),
    _underlay: Option<Underlay>,
}

impl Side {
    pub(super) fn of_agents(swarm: &Swarm, options: &[&str]) -> Result<Self> {
        swarm.network("blue", &[&["--ipv6"], options].concat())?;
        let options = format!("--network blue --publish {PORT}:{PORT} --publish {PORT}:{PORT}/udp");
        let service = Service::create(swarm, "task", &options.split(' ').collect::<Vec<_>>())?;
        let mut mtu = 0;
        let mut container = |place: usize, name, options: &[&str]| -> Result<_> {
            let container = Container::new(swarm.session(), name)?;
            let eth0 = container.attach(&swarm[place], "blue", options)?;
            mtu = eth0.link.mtu as usize;
            Ok((container.namespace().clone(), both(&eth0.addresses())?))
        };
        let containers = [
            container(0, "client", &[])?,
            container(0, "near", &[])?,
            container(1, "far", &["--service", "task"])?,
        ];
        let side = Self {
            mtu,
            containers,
            hosts: hosts(swarm.underlay().machines())?,
            vip: both(&service.vips(0, "blue")?)?,
            ports: prepare(swarm.underlay())?,
            _underlay: None,
        };
        side.await_ways()
    }

    /// The first node's rules stand for the virtual IP, the published port and outside access.
    pub(super) fn of_bridges(session: &Session, wiring: Wiring, mtu: usize) -> Result<Self> {
        let addresses = |last: u8| {
            [
                IpAddr::from([10, 1, 0, last]),
                IpAddr::from([0xfd00, 1, 0, 0, 0, 0, 0, last.into()]),
            ]
        };
        let underlay = Underlay::build(session, "r", &["ra", "rb", "rx"], wiring)?;
        let [a, b, _] = underlay.machines() else {
            unreachable!("three names")
        };
        let network = KernelNetwork {
            vni: 4096,
            port: 4789,
            underlay_mtu: mtu as u32 + 50,
        };
        let mut nodes = [
            KernelHost::flooding(a, network, &[b.address()])?,
            KernelHost::flooding(b, network, &[a.address()])?,
        ];
        let ([gateway_v4, gateway_v6], [far_v4, far_v6], vip) =
            (addresses(1), addresses(4), addresses(9));
        let mut container = |place: usize, name, last| -> Result<_> {
            let [v4, v6] = addresses(last);
            let made = nodes[place].container(session, name, &[(v4, 24), (v6, 64)])?;
            made.namespace
                .ip(&[gateway_v4, gateway_v6].map(|it| format!("route add default via {it}")))?;
            Ok((made.namespace, [v4, v6]))
        };
        let containers = [
            container(0, "r-client", 2)?,
            container(0, "r-near", 3)?,
            container(1, "r-far", 4)?,
        ];
        let [vip_v4, vip_v6] = vip;
        for (v4, v6) in [(gateway_v4, gateway_v6), (vip_v4, vip_v6)] {
            a.namespace.ip(&[
                format!("address add {v4}/24 dev br0"),
                format!("address add {v6}/64 dev br0 nodad"),
            ])?;
        }
        a.namespace.sysctl("net.ipv4.ip_forward", "1")?;
        a.namespace.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        let published = format!("iifname {DEVICE} meta l4proto {{ tcp, udp }} th dport {PORT}");
        let to_task = format!(
            "{published} dnat ip to {far_v4}; {published} dnat ip6 to {far_v6}; \
             ip daddr {vip_v4} dnat ip to {far_v4}; ip6 daddr {vip_v6} dnat ip6 to {far_v6}"
        );
        translate(&a.namespace, "prerouting", &to_task)?;
        let hidden = format!(
            "iifname br0 oifname {DEVICE} masquerade; iifname != {DEVICE} ct status dnat masquerade"
        );
        translate(&a.namespace, "postrouting", &hidden)?;
        let side = Self {
            mtu,
            containers,
            hosts: hosts(underlay.machines())?,
            vip,
            ports: prepare(&underlay)?,
            _underlay: Some(underlay),
        };
        side.await_ways()
    }

    fn await_ways(self) -> Result<Self> {
        for (way, is_v4) in Way::ALL
            .into_iter()
            .flat_map(|way| [(way, true), (way, false)])
        {
            let case = Case {
                kind: Kind::Udp,
                way,
                is_v4,
                size: 1,
                messages: 1,
            };
            let works = || probe::run(&self, &case).is_ok_and(|it| it.arrival == Arrival::Echoed);
            ensure!(interrupt::wait_until(AGREED, works)?, "no answer: {case:?}");
        }
        Ok(self)
    }

    /// A card of the guest keeps what its driver has chosen.
    pub(super) fn set(&self, offloads: Offloads, has_card: bool) -> Result<()> {
        let mut devices = Vec::new();
        for (number, place) in [0, 0, 1].into_iter().enumerate() {
            let (container, host) = (&self.containers[number].0, &self.hosts[place].0);
            let eth0 = link::find(container, "eth0")?;
            let mut links = link::list(host)?.into_iter();
            let end = links
                .find(|it| Some(it.index) == eth0.peer)
                .context("host end not found")?;
            devices.push((container, eth0.name, offloads.containers[number]));
            devices.push((host, end.name, offloads.host_ends[number]));
        }
        let (switch, ports) = &self.ports;
        for port in ports.iter().skip(has_card.into()) {
            let state = if offloads.switch { "on" } else { "off" };
            switch.exec("ethtool", &["-K", port, "tx", state])?;
        }
        let hosts = self.hosts.iter().zip(offloads.hosts).skip(has_card.into());
        devices.extend(hosts.map(|((host, _), is_on)| (host, DEVICE.to_owned(), is_on)));
        for (namespace, device, is_on) in devices {
            let state = if is_on { "on" } else { "off" };
            let features = [
                "tx",
                "tso",
                "gso",
                "gro",
                "tx-udp-segmentation",
                "rx-udp-gro-forwarding",
            ];
            let features = features.into_iter().flat_map(|feature| [feature, state]);
            process::run(
                namespace
                    .command("ethtool")
                    .args(["-K", &device])
                    .args(features),
            )?;
        }
        Ok(())
    }

    /// The client, the server, and the address at which the client reaches it.
    pub(super) fn ends(&self, case: &Case) -> (&Namespace, &Namespace, IpAddr) {
        let ([client, near, far], [node, _, outside]) = (&self.containers, &self.hosts);
        let (from, to, addresses) = match case.way {
            Way::SameHost => (client, near, near.1),
            Way::OtherHost => (client, far, far.1),
            Way::VirtualIp => (client, far, self.vip),
            Way::PublishedPort => (outside, far, node.1),
            Way::Outside => (client, outside, outside.1),
        };
        (&from.0, &to.0, addresses[usize::from(!case.is_v4)])
    }
}

/// Makes every change of the packets' order the hosts' doing, and easy to see. Returns the switch and its ports.
fn prepare(underlay: &Underlay) -> Result<(Namespace, Vec<String>)> {
    underlay.keep_order()?;
    underlay.lengthen_batches()?;
    let ports = underlay
        .machines()
        .iter()
        .map(|it| format!("to-{}", it.name));
    Ok((underlay.switch()?.clone(), ports.collect()))
}

fn both(addresses: &[IpAddr]) -> Result<Addresses> {
    addresses
        .try_into()
        .with_context(|| format!("not one address of each family: {addresses:?}"))
}

fn hosts(machines: &[Machine]) -> Result<[(Namespace, Addresses); 3]> {
    let host = |place: usize| -> Result<_> {
        let machine = &machines[place];
        let (v4, v6) = machine
            .v4
            .zip(machine.v6)
            .context("a host lacks an address")?;
        Ok((machine.namespace.clone(), [v4.into(), v6.into()]))
    };
    Ok([host(0)?, host(1)?, host(2)?])
}

fn translate(namespace: &Namespace, hook: &str, rules: &str) -> Result<()> {
    let table = format!(
        "table inet nat {{ chain {hook} {{ type nat hook {hook} priority 0; {rules}; }}; }}"
    );
    process::feed(namespace.command("nft").args(["-f", "-"]), &table).map(drop)
}
