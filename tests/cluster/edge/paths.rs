//! The path through the host's firewall and the direct path: which one is taken, and what both must do.

use super::*;

fn await_path(scene: &Scene, words: &str) {
    let mut said = String::new();
    let is_said = interrupt::wait_until(AGREED, || {
        said = scene.swarm[0]
            .output(&["doctor", "--format=json"])
            .expect("a diagnosis");
        said.contains(&format!("\"clients of published ports {words}"))
    });
    assert!(is_said.expect("not interrupted"), "{said}");
}

fn write(scene: &Scene, rule: &str) {
    for family in FAMILIES {
        let rule = rule.replace("CLIENT", &family.client(2).to_string());
        restore(scene.host(), family, &[rule]).expect("a rule");
    }
}

fn connect_all(scene: &Scene, client: u8) -> Vec<Connection> {
    let pairs = Scene::ways(LOCAL)
        .map(|(family, subject)| scene.connect(subject, family.client(client), family.host(0)));
    pairs.collect::<io::Result<_>>().expect("connections")
}

/// As on a bridge, the first one is lost, and tells the task the MTU.
fn replies_exceed_the_link(scene: &Scene) {
    scene
        .host()
        .ip(&["link set wan0 mtu 1300"])
        .expect("a narrow uplink");
    for (family, subject) in Scene::ways(BRIDGED) {
        for (client, size) in [(2, 1350), (3, 3000)] {
            let way = scene.inbound(subject, family.client(client), family.host(0));
            let asked = way.ask([1, size]).or_else(|_lost| way.ask([1, size]));
            assert!(asked.is_ok(), "{size} bytes from {}", way.to);
        }
    }
}

#[test]
fn the_direct_path_skips_every_ban_and_is_left_without_a_lost_connection() {
    let mut scene = Scene::new("services: {skip_firewall: true}\n").expect("a scene");
    write(&scene, "filter -A DOCKER-USER -s CLIENT -p tcp -j DROP");
    write(
        &scene,
        "filter -A DOCKER-USER -p tcp ! --syn -m conntrack --ctstate NEW -j DROP",
    );
    await_path(
        &scene,
        "take the direct path and skip the host's firewall (services.skip_firewall)",
    );
    let [banned, others] = [2, 9].map(|client| connect_all(&scene, client));
    replies_exceed_the_link(&scene);
    scene
        .host()
        .ip(&["link set wan0 mtu 1450"])
        .expect("the usual uplink");

    scene.swarm[0].write_swarm_config("").expect("the defaults");
    scene.swarm.host_mut(0).restart_agent().expect("restarted");

    await_path(&scene, "pass the host's firewall");
    for pair in others.iter().cycle().take(100) {
        exchange(pair).expect("an open connection");
    }
    assert!(banned.iter().all(|pair| exchange(pair).is_err()));
}

#[test]
fn direct_server_return_gives_way_to_a_ban() {
    let mut scene = Scene::new("").expect("a scene");
    scene.patience = super::PATIENT;
    let other = scene.swarm[1].namespace();
    let uplink = format!(
        "link add wan2 up type veth peer wan2 netns {}",
        scene.outside.namespace().name()
    );
    other
        .ip(&[
            &uplink,
            "address add 198.18.2.1/24 dev wan2",
            "address add 2001:db8:d::1/64 dev wan2 nodad",
            "route add 203.0.113.0/24 via 198.18.2.2",
            "route add 2001:db8:c::/64 via 2001:db8:d::2",
        ])
        .expect("the other node's own way to the clients");
    scene
        .outside
        .namespace()
        .ip(&[
            "link set wan2 up",
            "address add 198.18.2.2/24 dev wan2",
            "address add 2001:db8:d::2/64 dev wan2",
        ])
        .expect("a third uplink");
    for name in ["local", "remote"] {
        scene.swarm[0]
            .overlay(&["service", "update", "--opt", "dsr", name])
            .expect("an update");
    }
    await_path(&scene, "pass the host's firewall, but take the direct path");
    let early_ban = "PREROUTING -s CLIENT -j DROP";
    write(&scene, &format!("raw -A {early_ban}"));
    for (family, subject) in Scene::ways(LOCAL) {
        let connects = |subject| {
            scene
                .connect(subject, family.client(2), family.host(0))
                .is_ok()
        };
        eventually(AGREED, "the direct path", || connects(subject));
        assert!(!connects(SINGLE));
    }
    write(&scene, &format!("raw -D {early_ban}"));
    let [banned, mut others] = [2, 9].map(|client| connect_all(&scene, client));

    write(&scene, "filter -A DOCKER-USER -s CLIENT -j DROP");

    await_path(&scene, "pass the host's firewall, because it has bans");
    assert!(banned.iter().all(|pair| exchange(pair).is_err()));
    others.extend(connect_all(&scene, 9));
    let use_all = || others.iter().cycle().take(200).try_for_each(exchange);
    use_all().expect("beside the ban");
    write(&scene, "filter -F DOCKER-USER");
    await_path(&scene, "pass the host's firewall, but take the direct path");
    use_all().expect("after the ban");
}

#[test]
fn dockers_containers_and_unusual_datagrams_pass_the_firewall() {
    let scene = Scene::new("").expect("a scene");
    for (family, subject) in Scene::ways(SINGLE) {
        let own = format!("{}2", family.bridge).parse().expect("an address");
        let mut way = scene.inbound(subject, own, family.host(0));
        way.client.0 = scene.subjects[BRIDGED].container.namespace();
        for is_filtered in [1, 0] {
            filter_bridges(&scene, family, is_filtered);
            assert_eq!(way.ask([1, 1]).ok(), Some(own), "{}", way.to);
        }
    }
    let [ipv4, _] = FAMILIES;
    let outside = scene.outside.namespace();
    outside
        .exec("ethtool", &["-K", "wan0", "tx", "off"])
        .expect("no offload");
    for subject in BRIDGED..=REMOTE {
        let way = scene.inbound(subject, ipv4.client(2), ipv4.host(0));
        let [_, server] = way.sockets(Type::DGRAM).map(UdpSocket::from);
        let raw = overlay_tests::traffic::raw::open(outside, way.to.ip(), 17).expect("a socket");
        // Without a checksum.
        let datagram = [5000, way.to.port(), 10, 0, 7].map(u16::to_be_bytes);

        raw.send_to(datagram.as_flattened(), way.to).expect("sent");

        assert_eq!(server.recv(&mut [0; 9]).ok(), Some(2), "{}", way.to);
    }
    replies_exceed_the_link(&scene);
}

/// As SIP and `WireGuard` do.
#[test]
fn a_peer_that_never_stops_sending_reaches_each_new_container() {
    let scene = Scene::new("").expect("a scene");
    let (host, outside) = (&scene.swarm[0], scene.outside.namespace());
    for family in FAMILIES {
        let bind = |at: &Namespace, address| at.udp((address, 5060), QUIET).expect("a socket");
        let peer = bind(outside, family.client(2));
        let send = || peer.send_to(b"?", (family.host(0), 5060)).expect("sent");
        let mut neighbours = Vec::new();
        for round in 0..3 {
            let name = format!("{}-{round}", family.iptables);
            send();
            let (container, _) = scene
                .swarm
                .guest_with(0, "blue", &name, &["--publish=5060:5060/udp"])
                .expect("attached");
            let server = bind(container.namespace(), family.any);

            server
                .send_to(b"!", (family.client(2), 5060))
                .expect("sent");
            send();

            assert_eq!(
                peer.recv_from(&mut [0]).expect(&name).1,
                (family.host(0), 5060).into()
            );
            server.recv(&mut [0]).expect(&name);
            container.detach_at_once(host, "blue").expect("detached");
            // It takes the transit address.
            let next = scene.swarm.guest(0, "blue", &format!("next-{name}"));
            neighbours.push(next.expect("a container"));
        }
    }
}

/// A rule at the place of `DOCKER-INGRESS` stands for Docker's routing mesh, which needs IPVS.
#[test]
fn a_port_changes_hands_with_dockers_routing_mesh_and_keeps_its_connections() {
    let scene = Scene::new("").expect("a scene");
    let (family, yielded) = (FAMILIES[0], "overlay.docker.yielded");
    let mesh = "nat -A PREROUTING -p tcp --dport 9001 -j DNAT --to 172.17.0.3:9000";
    restore(scene.host(), family, &[mesh.to_owned()]).expect("a rule");
    let served_by = |subject| {
        let way = Way {
            to: (family.host(0), 9001).into(),
            ..scene.inbound(subject, family.client(2), family.host(0))
        };
        let mut pair = None;
        let connects = || {
            pair = way.connect().ok();
            pair.is_some()
        };
        interrupt::wait_until(AGREED, connects).expect("no interruption");
        pair.expect("a connection")
    };
    let update = |option: &str, label: &str| {
        let updated = scene.swarm[0].overlay(&["service", "update", option, label, "local"]);
        updated.expect("an update");
    };

    let ours = served_by(LOCAL);
    update("--label-add", &format!("{yielded}=9001/tcp"));
    let dockers = served_by(BRIDGED_MESH);
    exchange(&ours).expect("the connection to our task");
    update("--label-rm", yielded);
    served_by(LOCAL);
    exchange(&dockers).expect("the connection through Docker");
}
