//! Answers from the outside that are unusual in some way.

use super::*;

fn offload(namespace: &Namespace, features: &str) {
    let arguments: Vec<&str> = ["-K", "eth0"]
        .into_iter()
        .chain(features.split(' '))
        .collect();
    namespace.exec("ethtool", &arguments).expect("features");
}

#[test]
fn answers_arrive_if_the_hosts_card_verifies_no_checksums() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    offload(&scene.outside.namespace, "tx off");
    offload(scene.host.namespace(), "rx off");

    for address in both(&scene.outside) {
        let exchange = Exchange::new(guest.namespace(), &scene.outside.namespace, address);
        exchange
            .udp(&[48, 100, 512, 1200].repeat(30))
            .expect("echoed");
    }
}

#[test]
fn packets_that_may_be_fragmented_stay_so_and_arrive_in_any_size() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let (outside, [address, _]) = (&scene.outside.namespace, both(&scene.outside));
    for namespace in [guest.namespace(), outside] {
        namespace
            .sysctl("net.ipv4.ip_no_pmtu_disc", "1")
            .expect("no bit against fragments");
    }
    let strict = "table ip strict { chain in { type filter hook input priority 0; \
                  ip protocol icmp drop; ip frag-off & 0x4000 != 0 drop; }; }";
    nft(outside, strict).expect("a deaf server");
    let exchange = Exchange::new(guest.namespace(), outside, address);

    exchange
        .udp(&[[100; 80].as_slice(), &[1422, 1423, 1472, 1473, 9000]].concat())
        .expect("echoed");
}

/// A card with LRO hands over segments that are longer than any that the server has sent.
#[test]
fn merged_segments_arrive() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let (host, outside) = (scene.host.namespace(), &scene.outside.namespace);
    let pair = format!(
        "link add wire up mtu 9000 type veth peer name wan0 mtu 9000 netns {}",
        outside.name()
    );
    host.ip(&[
        &pair,
        "link set wire arp off",
        "link add wan0 link wire up mtu 1500 type macvlan",
        "address add 198.51.100.1/24 dev wan0",
    ])
    .expect("a card");
    outside
        .ip(&["link set wan0 up", "address add 198.51.100.2/24 dev wan0"])
        .expect("a server");
    scene
        .host
        .overlay(&["audit"])
        .expect("programs at the card");
    outside
        .exec("ethtool", &["-K", "wan0", "tso", "off", "gso", "off"])
        .expect("no aggregates");
    let deaf = "table inet deaf { chain in { type filter hook input priority 0; \
                ip protocol icmp drop; }; }";
    nft(outside, deaf).expect("a deaf server");

    guest
        .namespace()
        .ip(&["route add 198.51.100.2 via 10.1.0.1 advmss 8000"])
        .expect("long segments");
    let listener = listen(outside, [198, 51, 100, 2].into());
    let connection = open(guest.namespace(), 0, &listener);

    for _ in 0..100 {
        sockets::pass(&connection.server, &connection.client, 6000).expect("received");
    }
}

#[test]
fn a_helper_of_the_host_lets_a_tftp_server_answer_from_another_port() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let (outside, [address, _]) = (&scene.outside.namespace, both(&scene.outside));
    let helper = "table ip helpers { ct helper tftp { type \"tftp\" protocol udp; }; \
                  chain in { type filter hook prerouting priority 0; udp dport 69 ct helper set \"tftp\"; }; }";
    let added = nft(scene.host.namespace(), helper);
    let is_missing = |error: &_| format!("{error:#}").contains("No such file or directory");
    require_feature("the helper for TFTP", added, is_missing);
    let [server, transfer] = [69, 0].map(|port| udp(outside, (address, port).into()));
    let client = udp(guest.namespace(), any(address, 0));

    client
        .send_to(b"\0\x01file\0octet\0", (address, 69))
        .expect("sent");
    let (_, source) = server.recv_from(&mut [0; 64]).expect("a request");

    for block in 1..100 {
        transfer.send_to(&[0, 3, 0, block], source).expect("sent");
        let (_, sender) = client.recv_from(&mut [0; 4]).expect("a block");
        client.send_to(&[0, 4, 0, block], sender).expect("sent");
        assert_eq!(
            transfer.recv_from(&mut [0; 4]).expect("acknowledged").1,
            source
        );
    }
}
