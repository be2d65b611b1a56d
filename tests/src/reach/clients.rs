//! Clients that reach a host through different kinds of devices, and the host's addresses.

use std::{fs, net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::tags::Tagger;
use crate::{Host, Namespace, Session, Swarm, interrupt, process::Daemon};

/// A VPN's device: its packets have no Ethernet header.
const TUN: &str = "tun4";

/// Somebody outside who reaches the first host by one device.
pub(super) struct Client {
    /// What the device is.
    pub(super) name: &'static str,
    pub(super) namespace: Namespace,
    /// The host's addresses on that device.
    pub(super) nearest: [IpAddr; 2],
    own: [IpAddr; 2],
    /// Processes and threads that carry its packets.
    _carriers: Vec<Carrier>,
}

#[expect(dead_code, reason = "they work until they are dropped")]
enum Carrier {
    Tagger(Tagger),
    Tunnel(Daemon),
}

impl Client {
    /// Its address of the same family as `other`.
    pub(super) fn own(&self, other: IpAddr) -> IpAddr {
        self.own[usize::from(other.is_ipv6())]
    }
}

/// The addresses of both ends of a link: the host's and the client's.
fn ends(number: u8) -> [[IpAddr; 2]; 2] {
    [1, 2].map(|end| {
        [
            [198, 51, 100, number * 4 + end].into(),
            [0x2001, 0xdb8, number.into(), 0, 0, 0, 0, end.into()].into(),
        ]
    })
}

fn add(namespace: &Namespace, device: &str, addresses: [IpAddr; 2]) -> Result<()> {
    let [v4, v6] = addresses;
    let lines = [
        format!("link set {device} up"),
        format!("address add {v4}/30 dev {device}"),
        format!("address add {v6}/64 dev {device} nodad"),
    ];
    namespace.ip(&lines).map(drop)
}

/// A client whose default route leads to the host by its device `device`, which is there.
fn client(
    host: &Host,
    namespace: Namespace,
    name: &'static str,
    number: u8,
    (near, device): (&str, &str),
) -> Result<Client> {
    let [nearest, own] = ends(number);
    add(host.namespace(), near, nearest)?;
    add(&namespace, device, own)?;
    lead(&namespace, nearest)?;
    Ok(Client {
        name,
        namespace,
        nearest,
        own,
        _carriers: Vec::new(),
    })
}

/// Sends everything that a client has no other route for to the host.
fn lead(namespace: &Namespace, host: [IpAddr; 2]) -> Result<()> {
    let routes = host.map(|address| format!("route add default via {address}"));
    namespace.ip(&routes).map(drop)
}

fn wire(one: (&Namespace, &str), other: (&Namespace, &str)) -> Result<()> {
    let (namespace, name) = one;
    let line = format!(
        "link add {name} type veth peer name {} netns {}",
        other.1,
        other.0.name()
    );
    namespace.ip(&[line]).map(drop)
}

/// A client for each kind of device.
pub(super) fn clients(swarm: &Swarm) -> Result<Vec<Client>> {
    let (host, session) = (&swarm[0], swarm.session());
    Ok(vec![
        on_underlay(swarm)?,
        by_second_card(host, session)?,
        by_bridge(host, session)?,
        with_priority_tags(host, session)?,
        by_tunnel(host, session)?,
    ])
}

/// A client for each kind of device that not every kernel has.
pub(super) fn clients_by_modules(swarm: &Swarm) -> Result<[Client; 2]> {
    Ok([by_vlan(swarm)?, by_wireguard(swarm)?])
}

/// A VLAN on the underlay's device.
fn by_vlan(swarm: &Swarm) -> Result<Client> {
    let namespace = swarm.session().namespace("by-vlan")?;
    let add = "link add link eth0 name eth0.20 type vlan id 20";
    let hand_over = format!("link set eth0.20 netns {}", namespace.name());
    swarm[0].namespace().ip(&[add])?;
    swarm[2].namespace().ip(&[add, &hand_over])?;
    client(&swarm[0], namespace, "a VLAN", 5, ("eth0.20", "eth0.20"))
}

/// A tunnel over the underlay. The client's device keeps its socket on the host where it was made.
fn by_wireguard(swarm: &Swarm) -> Result<Client> {
    let namespace = swarm.session().namespace("by-wg")?;
    let wg = |host: &Host, line: &str| {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        host.namespace().exec("wg", &arguments)
    };
    let (host, far) = (&swarm[0], &swarm[2]);
    let key = swarm.session().directory().join("wg.key");
    for end in [host, far] {
        end.namespace().ip(&["link add wg6 type wireguard"])?;
        fs::write(&key, wg(end, "genkey")?)?;
        wg(
            end,
            &format!("set wg6 listen-port 51820 private-key {}", key.display()),
        )?;
    }
    for (end, other) in [(host, far), (far, host)] {
        let (peer, at) = (wg(other, "show wg6 public-key")?, other.machine().address());
        wg(
            end,
            &format!("set wg6 peer {peer} endpoint {at}:51820 allowed-ips 0.0.0.0/0,::/0"),
        )?;
    }
    far.namespace()
        .ip(&[format!("link set wg6 netns {}", namespace.name())])?;
    client(host, namespace, "WireGuard", 6, ("wg6", "wg6"))
}

/// The third host of the swarm's underlay.
fn on_underlay(swarm: &Swarm) -> Result<Client> {
    let both = |place: usize| -> Result<[IpAddr; 2]> {
        let machine = swarm[place].machine();
        let v4 = machine.v4.context("no IPv4 address")?;
        Ok([v4.into(), machine.v6.context("no IPv6 address")?.into()])
    };
    let namespace = swarm[2].namespace().clone();
    lead(&namespace, both(0)?)?;
    Ok(Client {
        name: "the underlay",
        namespace,
        nearest: both(0)?,
        own: both(2)?,
        _carriers: Vec::new(),
    })
}

fn by_second_card(host: &Host, session: &Session) -> Result<Client> {
    let namespace = session.namespace("by-card")?;
    wire((host.namespace(), "card1"), (&namespace, "eth0"))?;
    client(host, namespace, "a second card", 1, ("card1", "eth0"))
}

fn by_bridge(host: &Host, session: &Session) -> Result<Client> {
    let namespace = session.namespace("by-bridge")?;
    wire((host.namespace(), "port2"), (&namespace, "eth0"))?;
    host.namespace().ip(&[
        "link add br2 type bridge",
        "link set port2 master br2",
        "link set port2 up",
    ])?;
    client(host, namespace, "a bridge", 2, ("br2", "eth0"))
}

/// A switch between the client and the host adds IEEE 802.1Q tags that only have a priority.
fn with_priority_tags(host: &Host, session: &Session) -> Result<Client> {
    let namespace = session.namespace("tagged")?;
    let switch = session.namespace("tagging")?;
    wire((host.namespace(), "card3"), (&switch, "host"))?;
    wire((&namespace, "eth0"), (&switch, "client"))?;
    // Frames must leave whole and with their checksums, as they do on a real wire.
    for (end, device) in [(host.namespace(), "card3"), (&namespace, "eth0")] {
        end.exec(
            "ethtool",
            &["-K", device, "tx", "off", "tso", "off", "gso", "off"],
        )?;
    }
    switch.ip(&["link set host up", "link set client up"])?;
    let client = client(host, namespace, "priority tags", 3, ("card3", "eth0"))?;
    Ok(Client {
        _carriers: vec![Carrier::Tagger(Tagger::start(&switch, "client", "host")?)],
        ..client
    })
}

/// Two tun devices whose packets are carried over a pair of sockets, as a VPN does it.
fn by_tunnel(host: &Host, session: &Session) -> Result<Client> {
    let namespace = session.namespace("by-tun")?;
    let directory = session.directory();
    let socket = |end: &str| directory.join(format!("tun-{end}")).display().to_string();
    let mut carriers = Vec::new();
    for (inside, own, other) in [
        (host.namespace(), "host", "client"),
        (&namespace, "client", "host"),
    ] {
        let mut command = inside.command("socat");
        command.arg(format!("TUN,tun-name={TUN},tun-type=tun,iff-no-pi"));
        command.arg(format!(
            "UNIX-SENDTO:{},bind={}",
            socket(other),
            socket(own)
        ));
        let log = directory.join(format!("tun-{own}.log"));
        let daemon = Daemon::start(&format!("tun-{own}"), &mut command, &log)?;
        let is_there = || inside.ip(&[format!("link show {TUN}")]).is_ok();
        let is_there = interrupt::wait_until(Duration::from_secs(10), is_there)?;
        ensure!(is_there, "no tun device: {}", daemon.log_tail(5));
        carriers.push(Carrier::Tunnel(daemon));
    }
    let client = client(host, namespace, "a VPN", 4, (TUN, TUN))?;
    Ok(Client {
        _carriers: carriers,
        ..client
    })
}

/// Addresses that the host has elsewhere: on its loopback device, on a device that leads nowhere, and in ranges that its
/// routing table calls local.
pub(super) fn others(host: &Host) -> Result<Vec<IpAddr>> {
    host.namespace().ip(&[
        "address add 203.0.113.1/32 dev lo",
        "address add 2001:db8:a::1/128 dev lo",
        "link add dead5 type bridge",
        "link set dead5 up",
        "address add 203.0.113.65/28 dev dead5",
        "address add 2001:db8:b::1/64 dev dead5 nodad",
        "route add local 203.0.113.128/25 dev lo",
        "route add local 2001:db8:c::/64 dev lo",
    ])?;
    let texts = [
        "203.0.113.1",
        "2001:db8:a::1",
        "203.0.113.65",
        "2001:db8:b::1",
        "203.0.113.200",
        "2001:db8:c::200",
    ];
    texts
        .iter()
        .map(|text| text.parse().context("an address"))
        .collect()
}
