//! Ports that an endpoint publishes itself, with a client outside the cluster.

mod clients;
mod ranges;

use std::{io::ErrorKind, net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Container, Host, Namespace, Session, Underlay, Wiring,
    cluster::{self, BLUE},
    eventually,
    traffic::{Connection, any, exchange::echo_messages, sockets},
};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Larger than any TCP window, so that both sides send aggregates.
const LARGE: usize = 3_000_000;

/// A host with a container that publishes ports, and a client beside it.
struct Scene {
    host: Host,
    web: Container,
    client: Namespace,
    /// The host's addresses, each with the client's of that family.
    addresses: Vec<(IpAddr, IpAddr)>,
    _underlay: Underlay,
    _session: Session,
}

impl Scene {
    fn new() -> Result<Self> {
        let (session, underlay) = Underlay::for_test(&["a", "client"], Wiring::dual())?;
        let [a, client] = underlay.machines() else {
            panic!("two machines")
        };
        let config = cluster::config(&underlay.machines()[..1]);
        let host = Host::for_test(&session, a, &config)?;
        Ok(Self {
            web: Container::new(&session, "web")?,
            client: client.namespace.clone(),
            addresses: a.addresses().into_iter().zip(client.addresses()).collect(),
            host,
            _underlay: underlay,
            _session: session,
        })
    }

    /// Attaches the container with these published ports and with external access.
    fn attach(&self, ports: &[&str]) -> Result<String> {
        let netns = self.web.namespace().path().display().to_string();
        let mut arguments = vec!["attach", "--netns", &netns, "--network", BLUE];
        arguments.extend(["--name", "web"]);
        for port in ports {
            arguments.extend(["--publish", port]);
        }
        let attached = self.host.overlay(&arguments)?;
        self.web.namespace().ip(&[
            "route replace default via 10.1.0.1",
            "route replace default via fd00:1::1 dev eth0",
        ])?;
        Ok(attached)
    }

    fn expect_refused(&self, node: IpAddr, port: u16) {
        let error = self
            .client
            .connect((node, port), TIMEOUT)
            .expect_err("closed");
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{node} {port}");
    }

    /// Sends data to a published port and receives it back; the server must see the client's address.
    fn exchange(&self, node: IpAddr, client: IpAddr, (port, target): (u16, u16)) -> Result<()> {
        let listener = self.web.namespace().listen(("::", target))?;
        let connection = Connection::open(&self.client, (node, port), &listener);
        let Connection {
            client: near,
            server,
            source,
        } = connection.with_context(|| format!("{node} {port}"))?;
        ensure!(
            source.ip() == client,
            "{node} {port}: the server saw {source}"
        );
        echo_messages(&near, &server, &[LARGE]).with_context(|| format!("{node} {port}"))
    }

    /// One UDP request and its reply.
    fn request(&self, node: IpAddr, client: IpAddr, (port, target): (u16, u16)) -> Result<()> {
        let server = self.web.namespace().udp(("::", target), TIMEOUT)?;
        let socket = self.client.udp(any(node, 0), TIMEOUT)?;
        let source = sockets::echo(&socket, (node, port).into(), &server);
        let source = source.with_context(|| format!("{node} {port}/udp"))?;
        ensure!(
            source.ip() == client,
            "{node} {port}/udp: the server saw {source}"
        );
        Ok(())
    }
}

#[test]
fn a_client_reaches_a_container_by_its_nodes_ports() {
    let mut scene = Scene::new().expect("a scene");
    scene
        .attach(&["8080:80", "5353:53/udp", "9000-9001:90-91"])
        .expect("attached");
    let all = |scene: &Scene| {
        for (node, client) in scene.addresses.clone() {
            for ports in [(8080, 80), (9001, 91)] {
                scene.exchange(node, client, ports).expect("a reply");
            }
            scene.request(node, client, (5353, 53)).expect("a reply");
        }
    };
    all(&scene);

    scene.host.kill_agent().expect("killed");
    all(&scene);
    scene.host.start_agent().expect("started");
    all(&scene);

    let shown = scene.host.overlay(&["endpoint", "inspect", "web"]);
    assert!(shown.expect("shown").contains("9001"));
    scene.host.overlay(&["detach", "web"]).expect("detached");
    let (node, _) = scene.addresses[0];
    scene.expect_refused(node, 8080);
}

#[test]
fn clients_come_by_every_device_that_the_host_has() {
    let scene = Scene::new().expect("a scene");
    scene.attach(&["8080:80", "5353:53/udp"]).expect("attached");
    let (host, client) = (scene.host.namespace(), &scene.client);
    let pair = format!(
        "link add eth9 type veth peer name eth9 netns {}",
        client.name()
    );
    host.ip(&[pair]).expect("a second network");
    for (namespace, place) in [(host, 1), (client, 2)] {
        let lines = [
            "link set eth9 up".to_owned(),
            format!("address add 198.51.100.{place}/24 dev eth9"),
            format!("address add 2001:db8:9::{place}/64 dev eth9 nodad"),
        ];
        namespace.ip(&lines).expect("addresses");
    }

    for net in ["198.51.100.", "2001:db8:9::"] {
        let [node, client] = [1, 2].map(|place| format!("{net}{place}").parse());
        let (node, client) = (node.expect("an address"), client.expect("an address"));
        let is_open = || scene.request(node, client, (5353, 53)).is_ok();
        eventually(3 * TIMEOUT, format!("{node} does not answer"), is_open);
        scene.exchange(node, client, (8080, 80)).expect("a reply");
    }
}

#[test]
fn a_port_that_somebody_has_is_refused_with_the_holders_name() {
    let scene = Scene::new().expect("a scene");
    let listener = scene
        .host
        .namespace()
        .listen("[::]:8080")
        .expect("a listener");

    let error = scene.attach(&["8080:80"]).unwrap_err();

    let error = format!("{error:#}");
    let holder = format!("in use by process {}", std::process::id());
    assert!(error.contains(&holder), "{error}");
    drop(listener);
    scene.attach(&["8080:80"]).expect("attached");
    let taken = scene.host.namespace().listen("0.0.0.0:8080").unwrap_err();
    assert_eq!(taken.kind(), std::io::ErrorKind::AddrInUse);
}

#[test]
fn a_port_may_be_bound_to_one_address_and_chosen_freely() {
    let scene = Scene::new().expect("a scene");
    let (node, client) = scene.addresses[0];
    scene
        .attach(&[&format!("{node}:8080:80"), "81"])
        .expect("attached");
    let shown = scene.host.overlay_json(&["endpoint", "inspect", "web"]);
    let shown = shown.expect("shown");
    let chosen = shown[0]["ports"][1]["published"].as_u64().expect("a port");
    assert!((32_768..61_000).contains(&chosen), "{shown}");

    let bound = scene.exchange(node, client, (8080, 80));
    let free = scene.exchange(node, client, (chosen as u16, 81));

    bound.expect("by its address");
    free.expect("by the chosen port");
    let (other, _) = scene.addresses[1];
    scene.expect_refused(other, 8080);
}
