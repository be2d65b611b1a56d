//! The network between hosts: one veth pair for two hosts, or a Linux bridge in its own namespace, the switch, for
//! any number.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    Namespace, Session, cards, interrupt, link, process,
    traffic::{PingCount, ping},
};

/// The interface of every host on the underlay.
pub const DEVICE: &str = "eth0";

/// How long links may take until packets pass: the kernel may still be removing thousands of earlier ones.
const READY: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    /// 192.0.2.0/24 only.
    V4,
    /// `2001:db8:77::/64` only.
    V6,
    Dual,
}

/// How the hosts are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One veth pair; two hosts only.
    Direct,
    /// A Linux bridge with a port for each host.
    Switch,
}

#[derive(Clone, Copy, Debug)]
pub struct Wiring {
    pub families: Families,
    pub shape: Shape,
    /// MTU of every interface, in bytes.
    pub mtu: u32,
    /// What every interface does with aggregates.
    pub offloads: Offloads,
    /// `true`: the first host is connected to the switch, or to the other host, by the network cards of a guest of `cargo xtask vm`.
    pub cards: bool,
}

/// What the interfaces of an underlay do with aggregates.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Offloads {
    /// They pass whole.
    On,
    /// There are none: no frame exceeds the MTU.
    Off,
    /// The sender splits them, and the receiver merges packets (GRO).
    Gro,
    /// Only those of plain TCP pass whole. The sender splits those of VXLAN, and the switch merges them.
    PlainTso,
    /// As with network cards: besides, checksums are complete on the wire, and a receiver gets its packets in batches.
    Card,
}

impl Default for Wiring {
    fn default() -> Self {
        Self {
            families: Families::V4,
            shape: Shape::Switch,
            mtu: 1500,
            offloads: Offloads::Card,
            cards: false,
        }
    }
}

impl Wiring {
    /// Two hosts on one veth pair.
    pub fn direct() -> Self {
        Self {
            shape: Shape::Direct,
            ..Self::default()
        }
    }

    /// Both families on a switch.
    pub fn dual() -> Self {
        Self {
            families: Families::Dual,
            ..Self::default()
        }
    }

    /// For measurements: the underlay itself costs as little as possible.
    #[must_use]
    pub fn at_full_speed(self) -> Self {
        Self {
            offloads: Offloads::On,
            ..self
        }
    }

    /// Whether the host at this place has a card of the guest in place of a veth.
    fn has_card(self, place: usize) -> bool {
        self.cards && (place == 0 || self.shape == Shape::Direct)
    }
}

/// A plain host: a namespace with an address on the underlay.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Its name in the cluster's configuration.
    pub name: String,
    pub namespace: Namespace,
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
}

impl Machine {
    /// Its addresses, IPv4 first.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let v4 = self.v4.map(IpAddr::from).into_iter();
        v4.chain(self.v6.map(IpAddr::from)).collect()
    }

    /// The address by which other hosts reach it: IPv4 if it has both.
    pub fn address(&self) -> IpAddr {
        match (self.v4, self.v6) {
            (Some(v4), _) => v4.into(),
            (None, Some(v6)) => v6.into(),
            (None, None) => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

/// Connected hosts. Its machines stay usable as long as any clone of them lives; the switch is removed with this
/// value.
#[derive(Debug)]
pub struct Underlay {
    machines: Vec<Machine>,
    switch: Option<Namespace>,
    wiring: Wiring,
}

impl Underlay {
    /// An underlay in the session of the running test.
    pub fn for_test(names: &[&str], wiring: Wiring) -> Result<(Session, Self)> {
        let session = Session::for_test()?;
        let underlay = Self::build(&session, "u", names, wiring)?;
        Ok((session, underlay))
    }

    /// Creates namespaces `<label>-<name>` for `names` and connects them.
    pub fn build(session: &Session, label: &str, names: &[&str], wiring: Wiring) -> Result<Self> {
        ensure!(
            names.len() < 255,
            "an underlay of {} hosts does not fit in its /24",
            names.len()
        );
        let mut machines = Vec::new();
        for (place, name) in (1..=u8::MAX).zip(names) {
            let (v4, v6) = addresses(wiring.families, place);
            let namespace = host_namespace(session, &format!("{label}-{name}"))?;
            machines.push(Machine {
                name: (*name).to_owned(),
                namespace,
                v4,
                v6,
            });
        }
        let switch = match wiring.shape {
            Shape::Direct => {
                join_directly(&machines, wiring)?;
                None
            }
            Shape::Switch => Some(join_by_switch(session, label, &machines, wiring)?),
        };
        for (place, machine) in machines.iter().enumerate() {
            address(machine, wiring, place)?;
        }
        await_replies(&machines)?;
        Ok(Self {
            machines,
            switch,
            wiring,
        })
    }

    /// Takes a host off the network, as a power cut does: its interface moves to a new namespace, and is down.
    pub fn unplug(&mut self, session: &Session, place: usize, label: &str) -> Result<()> {
        let (machine, fresh) = (&mut self.machines[place], host_namespace(session, label)?);
        let command = format!("link set {DEVICE} netns {}", fresh.name());
        machine.namespace.ip(&[command])?;
        machine.namespace = fresh;
        Ok(())
    }

    /// Gives such a host its addresses back.
    pub fn plug(&self, place: usize) -> Result<()> {
        address(&self.machines[place], self.wiring, place)
    }

    /// Takes the card of the first host from its driver, and sets it up again.
    pub fn reload_card(&self) -> Result<()> {
        cards::reload(&self.machines[0].namespace, DEVICE)?;
        self.plug(0)
    }

    /// Connects the first host to the switch by a second card, which is down.
    pub fn add_card(&self, name: &str) -> Result<()> {
        let (switch, port) = (self.switch()?, format!("to-{name}"));
        cards::join([(&self.machines[0].namespace, name), (switch, &port)])?;
        let mtu = self.wiring.mtu;
        switch.ip(&[format!("link set {port} mtu {mtu} master switch up")])?;
        Ok(())
    }

    /// Makes the batches of every host longer, so that they hold what even an emulated machine sends at once.
    pub fn lengthen_batches(&self) -> Result<()> {
        let mut namespaces = self.machines.iter().map(|machine| &machine.namespace);
        namespaces.try_for_each(|namespace| batch(namespace, Duration::from_millis(2), 100))
    }

    /// The hosts, in the order of their names given to [`Underlay::build`].
    pub fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// The namespace of the switch, with a port `to-<name>` for each host.
    pub fn switch(&self) -> Result<&Namespace> {
        self.switch
            .as_ref()
            .context("hosts on one wire have no switch")
    }

    /// Makes the switch keep the order of each host's packets, as a cable does. A veth device queues a packet on the
    /// processor that sent it, where it may wait while a later one passes on another. Afterwards the first processor
    /// does all the work.
    pub fn keep_order(&self) -> Result<()> {
        let switch = self.switch()?;
        let script =
            "mount -t sysfs sysfs /sys && echo 1 | tee /sys/class/net/to-*/queues/rx-*/rps_cpus";
        switch.exec("unshare", &["--mount", "sh", "-c", script])?;
        Ok(())
    }
}

fn host_namespace(session: &Session, label: &str) -> Result<Namespace> {
    let namespace = session.namespace(label)?;
    if std::path::Path::new("/proc/sys/net/ipv6").exists() {
        namespace.sysctl("net.ipv6.conf.default.accept_dad", "0")?;
    }
    Ok(namespace)
}

fn addresses(families: Families, place: u8) -> (Option<Ipv4Addr>, Option<Ipv6Addr>) {
    let v4 = Ipv4Addr::new(192, 0, 2, place);
    let v6 = Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0, 0, 0, u16::from(place));
    match families {
        Families::V4 => (Some(v4), None),
        Families::V6 => (None, Some(v6)),
        Families::Dual => (Some(v4), Some(v6)),
    }
}

fn join_directly(machines: &[Machine], wiring: Wiring) -> Result<()> {
    let [one, other] = machines else {
        anyhow::bail!("a direct underlay joins two hosts, not {}", machines.len());
    };
    if wiring.cards {
        return cards::join([(&one.namespace, DEVICE), (&other.namespace, DEVICE)]);
    }
    one.namespace.ip(&[format!(
        "link add {DEVICE} mtu {mtu} type veth peer name {DEVICE} mtu {mtu} netns {peer}",
        mtu = wiring.mtu,
        peer = other.namespace.name(),
    )])?;
    Ok(())
}

fn join_by_switch(
    session: &Session,
    label: &str,
    machines: &[Machine],
    wiring: Wiring,
) -> Result<Namespace> {
    let switch = session.namespace(&format!("{label}-switch"))?;
    // Without multicast snooping the bridge floods neighbour solicitations, as the simplest real switch does.
    let mut lines = vec![format!(
        "link add switch mtu {} type bridge mcast_snooping 0",
        wiring.mtu
    )];
    for (place, machine) in machines.iter().enumerate() {
        let port = format!("to-{}", machine.name);
        if wiring.has_card(place) {
            cards::join([(&machine.namespace, DEVICE), (&switch, &port)])?;
        } else {
            lines.push(format!(
                "link add {port} mtu {mtu} type veth peer name {DEVICE} mtu {mtu} netns {host}",
                mtu = wiring.mtu,
                host = machine.namespace.name(),
            ));
        }
        lines.push(format!(
            "link set {port} mtu {} master switch up",
            wiring.mtu
        ));
    }
    lines.push("link set switch up".to_owned());
    switch.ip(&lines)?;
    for machine in machines {
        let features = match wiring.offloads {
            // The switch passes each frame on as it is.
            Offloads::Card => "tx off gro off",
            other @ (Offloads::On | Offloads::Off | Offloads::Gro | Offloads::PlainTso) => {
                other.features()
            }
        };
        set_features(&switch, &format!("to-{}", machine.name), features)?;
    }
    if wiring.offloads == Offloads::PlainTso {
        split_tunnels(&switch, machines)?;
    }
    Ok(switch)
}

/// A veth only merges packets if its peer has no TSO at all. So VXLAN crosses the switch through a pair of its own.
fn split_tunnels(switch: &Namespace, machines: &[Machine]) -> Result<()> {
    let [one, other] = machines else {
        anyhow::bail!("this underlay joins two hosts, not {}", machines.len());
    };
    // GRO needs a socket at the tunnel's port.
    switch
        .ip(&[4788, 4789]
            .map(|port| format!("link add gro{port} up type vxlan id 1 dstport {port}")))?;
    switch.ip(&[
        format!(
            "link add split-{} up type veth peer name split-{}",
            one.name, other.name
        ),
        format!("link set split-{} up", other.name),
    ])?;
    // It stands for a real switch. Without the module, there is nothing to turn off.
    let _missing = switch.sysctl("net.bridge.bridge-nf-call-iptables", "0");
    for Machine { name, .. } in machines {
        set_features(switch, &format!("split-{name}"), Offloads::Gro.features())?;
        for (from, to) in [("to", "split"), ("split", "to")] {
            let chain = format!(
                "type filter hook ingress device {from}-{name} priority 0; udp dport 4788-4789 fwd to {to}-{name};"
            );
            switch.exec(
                "nft",
                &[&format!(
                    "table netdev nic {{ chain {from}-{name} {{ {chain} }}; }}"
                )],
            )?;
        }
    }
    Ok(())
}

fn address(machine: &Machine, wiring: Wiring, place: usize) -> Result<()> {
    let mut lines = Vec::new();
    if let Some(v4) = machine.v4 {
        lines.push(format!("address add {v4}/24 dev {DEVICE}"));
    }
    if let Some(v6) = machine.v6 {
        lines.push(format!("address add {v6}/64 dev {DEVICE} nodad"));
    }
    lines.push(format!("link set {DEVICE} mtu {} up", wiring.mtu));
    machine.namespace.ip(&lines)?;
    if wiring.has_card(place) {
        return Ok(());
    }
    set_features(&machine.namespace, DEVICE, wiring.offloads.features())?;
    if wiring.offloads == Offloads::PlainTso {
        let without_tunnels = "tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off";
        set_features(&machine.namespace, DEVICE, without_tunnels)?;
    }
    if wiring.offloads == Offloads::Card {
        batch(&machine.namespace, Duration::from_micros(200), 2)?;
    }
    Ok(())
}

/// After a packet, the device looks for more only at this `interval`, until it has found none `looks` times.
fn batch(namespace: &Namespace, interval: Duration, looks: u32) -> Result<()> {
    let script = format!(
        "mount -t sysfs sysfs /sys && cd /sys/class/net/{DEVICE} && echo {} >gro_flush_timeout && \
         echo {looks} >napi_defer_hard_irqs",
        interval.as_nanos()
    );
    namespace.exec("unshare", &["--mount", "sh", "-c", &script])?;
    Ok(())
}

/// A link that has just come up drops the first neighbour solicitations, and the next ones follow a second later.
fn await_replies(machines: &[Machine]) -> Result<()> {
    let Some((first, others)) = machines.split_first() else {
        return Ok(());
    };
    for machine in machines {
        let up = || link::find(&machine.namespace, DEVICE).is_ok_and(|link| link.is_up());
        ensure!(
            interrupt::wait_until(READY, up)?,
            "{DEVICE} of {} does not come up",
            machine.namespace.name()
        );
    }
    let addresses = others
        .iter()
        .flat_map(|other| [other.v4.map(IpAddr::from), other.v6.map(IpAddr::from)]);
    for address in addresses.flatten() {
        let answers = || ping(&first.namespace, address, 1).is_ok_and(PingCount::is_complete);
        let answered = interrupt::wait_until(READY, answers)?;
        ensure!(
            answered,
            "{address} does not answer {} on the underlay",
            first.namespace.name()
        );
    }
    Ok(())
}

impl Offloads {
    /// As `ethtool -K` takes them.
    fn features(self) -> &'static str {
        match self {
            Self::On | Self::PlainTso => "",
            Self::Off => "tso off gso off gro off",
            Self::Gro => "tso off gro on",
            Self::Card => "tx off gro on",
        }
    }
}

fn set_features(namespace: &Namespace, device: &str, features: &str) -> Result<()> {
    if !features.is_empty() {
        let mut ethtool = namespace.command("ethtool");
        process::run(ethtool.args(["-K", device]).args(features.split(' ')))?;
    }
    Ok(())
}
