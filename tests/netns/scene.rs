//! Set-up and traffic that several of these tests share.

use std::{
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Counters, Namespace, Pair, Underlay, Wiring,
    cluster::{self, Guest},
    static_config::Encap,
    traffic::{Exchange, Ping, Pinged},
    underlay::Families,
};

/// Two hosts on one wire.
pub(crate) fn wire(families: Families) -> Wiring {
    Wiring {
        families,
        ..Wiring::direct()
    }
}

/// A pair on an underlay wired like that.
pub(crate) fn pair(wiring: Wiring, encap: Encap) -> Pair {
    let (session, underlay) = Underlay::for_test(&["a", "b"], wiring).expect("an underlay");
    let config = cluster::config(underlay.machines()).encap(encap);
    Pair::on(session, underlay, &config).expect("a pair")
}

/// Replaces both containers with ones that have learned no neighbours and no MTUs.
pub(crate) fn renew(pair: &mut Pair) {
    let [one, two] = [(&pair.one, &pair.a), (&pair.two, &pair.b)].map(|(old, host)| {
        old.detach_at_once(host, cluster::BLUE).expect("detached");
        Guest::new(pair.session(), host, &format!("{}x", old.name())).expect("a container")
    });
    (pair.one, pair.two) = (one, two);
}

/// What a host counts for the two directions between hosts.
pub(crate) fn walks_of(encap: Encap) -> [&'static str; 2] {
    match encap {
        Encap::Native | Encap::Auto => ["decapsulated", "encapsulated"],
        Encap::Device => ["device", "tunnelled"],
    }
}

/// Another container on host `a`.
pub(crate) fn neighbour(pair: &Pair) -> Guest {
    Guest::new(pair.session(), &pair.a, "near").expect("a container")
}

/// The addresses of a container, IPv4 first.
pub(crate) fn addresses(guest: &Guest) -> [IpAddr; 2] {
    [guest.v4().into(), guest.v6().into()]
}

/// The addresses of a machine with both families, IPv4 first.
pub(crate) fn both(machine: &overlay_tests::Machine) -> [IpAddr; 2] {
    machine.addresses().try_into().expect("both families")
}

/// Three small requests in both families.
pub(crate) fn ping_both_families(from: &Guest, to: &Guest) -> Result<()> {
    addresses(to)
        .into_iter()
        .try_for_each(|to| answers(Ping::new(from.namespace(), to)).map(drop))
}

/// Pings; a lost reply is an error that quotes ping.
pub(crate) fn answers(ping: Ping<'_>) -> Result<Pinged> {
    let pinged = ping.run()?;
    ensure!(pinged.count.is_complete(), "{ping:?}: {}", pinged.output);
    Ok(pinged)
}

/// ICMP, TCP and UDP in both families.
pub(crate) fn exchange_all(from: &Guest, to: &Guest) -> Result<()> {
    ping_both_families(from, to)?;
    for address in addresses(to) {
        exchange_messages(from.namespace(), to.namespace(), address)?;
    }
    Ok(())
}

/// TCP and UDP, in messages of one byte, of as many as fit a packet, and of many packets.
pub(crate) fn exchange_messages(
    client: &Namespace,
    server: &Namespace,
    address: IpAddr,
) -> Result<()> {
    let exchange = Exchange::new(client, server, address);
    exchange.tcp(&[1, 1000, 300_000])?;
    exchange.udp(&[1, 1000])
}

/// Fails unless these are all counted walks, and no packet was dropped for a relevant reason.
pub(crate) fn expect_only(counted: &Counters, walks: &[&str]) {
    let names: Vec<&str> = counted.carried().iter().map(|(walk, _)| *walk).collect();
    assert_eq!(names, walks, "{counted:?}");
    assert_eq!(counted.losses(), [], "{counted:?}");
}

/// Fails unless exactly so many packets took these walks, and none was dropped for a relevant reason.
pub(crate) fn expect_exactly(counted: &Counters, walks: &[(&str, u64)]) {
    assert_eq!(counted.carried(), walks, "{counted:?}");
    assert_eq!(counted.losses(), [], "{counted:?}");
}

/// Changes the MTU of a container's interface from inside, as a privileged container can.
pub(crate) fn set_mtu(guest: &Guest, mtu: u32) -> Result<()> {
    guest
        .namespace()
        .ip(&[format!("link set eth0 mtu {mtu}")])
        .with_context(|| format!("changing the MTU of {}", guest.name()))?;
    Ok(())
}

/// A UDP socket on every address of a namespace.
pub(crate) struct Inbox(UdpSocket);

impl Inbox {
    pub(crate) const PORT: u16 = 7000;

    /// How long to wait for packets that must not come.
    const QUIET_PERIOD: Duration = Duration::from_millis(500);

    pub(crate) fn of(namespace: &Namespace) -> Self {
        Self(
            namespace
                .udp(("::", Self::PORT), Self::QUIET_PERIOD)
                .expect("a socket"),
        )
    }

    /// Number of datagrams received, until none comes for a while.
    pub(crate) fn count(&self) -> u64 {
        let mut count = 0;
        loop {
            match self.0.recv(&mut [0; 64]) {
                Ok(_) => count += 1,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return count,
                Err(error) => panic!("{error}"),
            }
        }
    }
}
