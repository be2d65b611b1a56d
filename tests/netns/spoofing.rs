//! Spoofed packets: a container that sends from another one's address is dropped, and the drops are counted.

use std::{
    net::{IpAddr, SocketAddr, UdpSocket},
    time::Duration,
};

use anyhow::Result;
use overlay_tests::{
    Counters, Pair,
    cluster::Guest,
    link,
    static_config::Encap,
    traffic::{Forgery, Ping},
    underlay::Families,
};

use crate::scene::{addresses, neighbour, pair, ping_both_families, wire};

/// Unused addresses near those of container `one`.
const SPOOFED: [(&str, u8); 2] = [("10.1.0.50", 23), ("fd00:1::50", 64)];

const PORT: u16 = 7000;

/// How long a datagram may take.
const TIMEOUT: Duration = Duration::from_secs(5);

fn scene() -> (Pair, Guest) {
    let pair = pair(wire(Families::V4), Encap::Native);
    let near = neighbour(&pair);
    ping_both_families(&pair.one, &near).expect("a greeting, near");
    ping_both_families(&pair.one, &pair.two).expect("a greeting, far");
    (pair, near)
}

/// The counters of host `a` during `action`. No container in `deaf` may receive anything.
fn without_delivery(
    pair: &Pair,
    deaf: [&Guest; 2],
    action: impl FnOnce() -> Result<()>,
) -> Counters {
    let received = || deaf.map(|guest| link::received(guest.namespace(), "eth0").expect("a count"));
    let before = received();
    let [a, b] = Counters::during([&pair.a, &pair.b], action).expect("counters");
    assert_eq!(before, received(), "{a:?} {b:?}");
    assert_eq!(a.carried(), [], "{a:?}");
    assert_eq!(b.carried(), [], "{b:?}");
    a
}

/// Pings that must not be answered.
fn fail(ping: Ping<'_>) -> Result<()> {
    let timeout = Duration::from_millis(200);
    let pinged = Ping { timeout, ..ping }.run()?;
    assert_eq!(pinged.count.received, 0, "{}", pinged.output);
    Ok(())
}

/// The last step leaves neighbour entries, after which the container asks no questions.
#[test]
fn spoofed_packets_are_dropped_and_counted() {
    let (pair, near) = scene();
    a_forged_source_is_dropped_and_the_true_one_is_not(&pair, &near);
    another_ip_address_of_the_interface_is_dropped(&pair, &near);
    questions_from_another_ethernet_address_are_not_answered(&pair, &near);
    another_ethernet_address_is_dropped(&pair, &near);
}

fn another_ethernet_address_is_dropped(pair: &Pair, near: &Guest) {
    let true_mac = &pair.one.eth0.link.mac;
    for false_mac in ["02:42:0a:01:00:63", &near.eth0.link.mac] {
        let counted = without_delivery(pair, [near, &pair.two], || {
            change_mac(pair, near, false_mac)?;
            for target in [near, &pair.two].into_iter().flat_map(addresses) {
                fail(Ping::new(pair.one.namespace(), target))?;
            }
            Ok(())
        });

        assert!(counted.drop("spoofed-mac") >= 12, "{counted:?}");
        assert_eq!(counted.drop("spoofed-address"), 0, "{counted:?}");
    }

    change_mac(pair, near, true_mac).expect("itself again");
    ping_both_families(&pair.one, near).expect("a greeting");
}

/// Changes the Ethernet address of container `one`, and adds neighbour entries, which the kernel has dropped.
fn change_mac(pair: &Pair, near: &Guest, mac: &str) -> Result<()> {
    let mut lines = vec![format!("link set eth0 address {mac}")];
    for guest in [near, &pair.two] {
        lines.extend(addresses(guest).map(|address| {
            let mac = &guest.eth0.link.mac;
            format!("neighbour replace {address} lladdr {mac} dev eth0 nud permanent")
        }));
    }
    pair.one.namespace().ip(&lines).map(drop)
}

fn questions_from_another_ethernet_address_are_not_answered(pair: &Pair, near: &Guest) {
    let counted = without_delivery(pair, [near, &pair.two], || {
        pair.one
            .namespace()
            .ip(&["link set eth0 address 02:42:0a:01:00:63"])?;
        fail(Ping::new(pair.one.namespace(), near.v4().into()))
    });

    assert!(counted.drop("spoofed-mac") > 0, "{counted:?}");
    assert_eq!(counted.walk("arp-answered"), 0, "{counted:?}");
}

fn another_ip_address_of_the_interface_is_dropped(pair: &Pair, near: &Guest) {
    let targets = [near, &pair.two].map(addresses);
    for (place, (name, length)) in SPOOFED.iter().enumerate() {
        let counted = without_delivery(pair, [near, &pair.two], || {
            let line = format!("address add {name}/{length} dev eth0 nodad");
            pair.one.namespace().ip(&[line])?;
            for addresses in targets {
                let ping = Ping {
                    source: Some(name.parse()?),
                    ..Ping::new(pair.one.namespace(), addresses[place])
                };
                fail(ping)?;
            }
            // The kernel would prefer this address for IPv6.
            let line = format!("address del {name}/{length} dev eth0");
            pair.one.namespace().ip(&[line]).map(drop)
        });

        assert!(counted.drop("spoofed-address") >= 6, "{counted:?}");
        assert_eq!(counted.drop("spoofed-mac"), 0, "{counted:?}");
    }

    ping_both_families(&pair.one, &pair.two).expect("its own addresses still work");
}

fn a_forged_source_is_dropped_and_the_true_one_is_not(pair: &Pair, near: &Guest) {
    for (place, (nobody, _)) in SPOOFED.iter().enumerate() {
        let itself = addresses(&pair.one)[place];
        let another = addresses(near)[place];
        let receiver = SocketAddr::new(addresses(&pair.two)[place], PORT);
        let server = pair
            .two
            .namespace()
            .run(|| UdpSocket::bind(receiver))
            .expect("the namespace")
            .expect("a socket");
        server.set_read_timeout(Some(TIMEOUT)).expect("a limit");
        let send = |source: IpAddr, payload: &[u8]| {
            let forgery = Forgery {
                source: SocketAddr::new(source, PORT),
                destination: receiver,
                payload,
            };
            forgery.send(pair.one.namespace())
        };

        let counted = without_delivery(pair, [near, &pair.two], || {
            send(nobody.parse()?, b"nobody")?;
            send(another, b"another")
        });
        send(itself, b"itself").expect("a datagram");

        assert_eq!(counted.losses(), [("spoofed-address", 2)], "{counted:?}");
        let mut room = [0; 64];
        let (length, from) = server.recv_from(&mut room).expect("a datagram");
        assert_eq!((&room[..length], from.ip()), (&b"itself"[..], itself));
    }
}
