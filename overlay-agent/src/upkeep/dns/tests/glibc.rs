//! Tests with glibc's resolver: a server in a network namespace of its own, and `getent` there with the `resolv.conf`
//! of containers.

use std::{
    fs, io,
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::Path,
    sync::Arc,
    time::Duration,
};

use overlay_dns::{
    Counters, DnsClient, DnsClients, Endpoint, EngineSockets, Listening, NetworkFacts, Origin,
    ResolvConf, Responder, Servers, Source, Zone,
};
use overlay_kernel::netlink::{Namespace, Socket};
use overlay_model::{NamespaceId, OverlayAddress};
use tokio::{net::TcpSocket, process::Command, runtime, sync::watch, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{ip, vni};

const LOOPBACK: u32 = 1;
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct AnyClient;

impl DnsClients for AnyClient {
    fn client_at(&self, _source: Source) -> Option<DnsClient> {
        Some(DnsClient::plain(
            Namespace::current().unwrap().id(),
            vec![vni(4096)],
        ))
    }
}

#[derive(Debug)]
struct NoEngine;

impl EngineSockets for NoEngine {
    fn datagrams(&self, _namespace: NamespaceId) -> io::Result<Option<UdpSocket>> {
        Ok(None)
    }

    fn stream(&self, _namespace: NamespaceId) -> io::Result<TcpStream> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    fn way_out(&self, _namespace: NamespaceId) -> io::Result<(TcpSocket, SocketAddr)> {
        Err(io::ErrorKind::NetworkUnreachable.into())
    }
}

fn zone() -> Zone {
    let mut zone = Zone::default();
    let facts = NetworkFacts {
        name: "blue".to_owned(),
        subnets: vec!["10.1.0.0/24".parse().unwrap()],
        ..NetworkFacts::default()
    };
    zone.set_networks(&[(vni(4096), facts)].into());
    for (name, address) in [
        ("box", "10.1.0.2"),
        ("db.example", "10.1.0.3"),
        ("box", "fd00:1::2"),
    ] {
        let place = OverlayAddress {
            vni: vni(4096),
            address: ip(address),
        };
        let endpoint = Endpoint::new(name, &"ab".repeat(32), &[]);
        zone.set_endpoint(place, Origin::Local, Some(endpoint));
    }
    zone
}

/// The output of `getent` with this `resolv.conf` on the host, its words joined by spaces.
async fn getent(directory: &Path, host: &str, arguments: &[&str]) -> String {
    let file = directory.join("resolv.conf");
    let content = ResolvConf::parse(host).for_container(&[ip("169.254.53.53")]);
    fs::write(&file, content).unwrap();
    let script = "mount --bind \"$1\" /etc/resolv.conf && shift && exec getent \"$@\"";
    let ran = Command::new("unshare")
        .args(["--mount", "sh", "-c", script, "sh"])
        .arg(&file)
        .args(arguments)
        .output();
    let output = timeout(TIMEOUT, ran).await.unwrap().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let text = String::from_utf8(output.stdout).unwrap();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

async fn ask() {
    let (_sender, zone) = watch::channel(Arc::new(zone()));
    let counters = Arc::new(Counters::default());
    let responder = Responder::new(
        zone,
        Arc::new(AnyClient),
        Arc::new(NoEngine),
        Servers::fixed(&[]),
        2,
        counters,
    );
    let address = "169.254.53.53:53";
    let sockets = (UdpSocket::bind(address), TcpListener::bind(address));
    let listening = Listening::new((sockets.0.unwrap(), sockets.1.unwrap()), None).unwrap();
    let (responder, mut tasks) = (Arc::new(responder), JoinSet::new());
    tasks.spawn(async move {
        listening
            .answer(&responder, &CancellationToken::new())
            .await;
    });

    let directory = tempfile::tempdir().unwrap();
    let plain = "nameserver 192.0.2.53\n";
    let search = "nameserver 192.0.2.53\nsearch other.example example\n";
    for (host, arguments, found) in [
        (plain, ["hosts", "box"], "fd00:1::2 box"),
        (
            plain,
            ["ahostsv4", "Box"],
            "10.1.0.2 STREAM Box 10.1.0.2 DGRAM 10.1.0.2 RAW",
        ),
        (plain, ["hosts", "box.blue"], "fd00:1::2 box.blue"),
        (plain, ["hosts", "db.example"], "10.1.0.3 db.example"),
        (plain, ["hosts", "10.1.0.3"], "10.1.0.3 db.example.blue"),
        // The host's search domains apply to names outside our zone.
        (search, ["hosts", "db"], "10.1.0.3 db.example"),
        (search, ["hosts", "box"], "fd00:1::2 box"),
        (plain, ["hosts", "db"], ""),
        (plain, ["hosts", "10.1.0.9"], ""),
    ] {
        let output = getent(directory.path(), host, &arguments).await;
        assert_eq!(output, found, "{arguments:?} with {host:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn glibc_finds_names_through_the_file_that_containers_get() {
    let namespace = Namespace::create().expect("creating a network namespace requires root");
    let mut socket = Socket::open_in(&namespace).unwrap();
    socket.set_up(LOOPBACK).unwrap();
    socket
        .add_address(LOOPBACK, ip("169.254.53.53"), 32)
        .unwrap();

    // One thread, because a namespace belongs to a thread.
    let asking = namespace.run(|| {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(ask());
    });
    asking.unwrap();
}
