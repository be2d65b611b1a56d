//! What nodes and managers report about themselves.

use std::net::Ipv4Addr;

use hyper::HeaderMap;
use overlay_model::{RequestId, Role};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    client::{Client, ClientOptions, Jitter},
    pki::{
        Credentials,
        testing::{NOW, tls},
    },
    server::{
        DuplicateNode, KnownAgent, Managers as _,
        fake::{Cluster, FakeManager, FakeRequest},
        headers::add_agent,
        testing::{TestServer, fixed, node, short},
    },
};

const HERE: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// The address that the fake managers have for every node.
const HOME: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

fn client(credentials: Credentials, server: &TestServer) -> Client {
    let managers = vec![server.address];
    Client::new(
        fixed(credentials),
        managers,
        ClientOptions::tcp(Jitter::new(|| 0)),
    )
}

/// Watches from a source address, with additional headers; returns the response header and the connection.
async fn watch_from(
    server: &TestServer,
    source: Ipv4Addr,
    credentials: Credentials,
    headers: &str,
) -> (String, TlsStream<tokio::net::TcpStream>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((source, 0).into()).unwrap();
    let stream = socket.connect(server.address).await.unwrap();
    let connector = TlsConnector::from(tls(credentials).client().clone());
    let name = ServerName::from(server.address.ip());
    let mut stream = connector.connect(name, stream).await.unwrap();
    let request = format!("GET /v1/watch HTTP/1.1\r\nHost: m\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.contains("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    (head, stream)
}

#[tokio::test]
async fn node_and_manager_know_each_others_version_and_clock() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, short()).await;
    let worker = node(&cluster, Role::Worker);
    let id = worker.identity().node;
    let client = client(worker, &server);

    let greeted = client.greet(server.address, 0).await.unwrap();

    assert!(greeted.refusal.is_none());
    assert_eq!(greeted.greeting.ahead(NOW), Some(0));
    let version = Some(env!("CARGO_PKG_VERSION").to_owned());
    assert_eq!(greeted.greeting.version, version);
    let KnownAgent {
        from,
        version: reported,
        ahead,
        ..
    } = cluster.known_agents.latest().remove(&id).unwrap();
    assert_eq!((from, reported, ahead), (HERE.into(), version, Some(0)));
}

#[tokio::test]
async fn an_agent_that_says_nothing_is_an_older_one() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, short()).await;
    let worker = node(&cluster, Role::Worker);
    let id = worker.identity().node;

    let (head, _stream) = watch_from(&server, HERE, worker, "").await;

    assert!(head.contains("overlay-version: "), "{head}");
    let agent = cluster.known_agents.latest().remove(&id).unwrap();
    assert_eq!((agent.version, agent.ahead), (None, None));
}

#[tokio::test]
async fn a_removed_node_is_forgotten_and_gets_no_answer() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, short()).await;
    let worker = node(&cluster, Role::Worker);
    let id = worker.identity().node;
    let client = client(worker, &server);
    client.greet(server.address, 0).await.unwrap();

    cluster.state().removed.insert(id);
    let greeted = client.greet(server.address, 0).await.unwrap();

    assert!(greeted.refusal.is_some());
    assert!(cluster.known_agents.latest().is_empty());
}

#[tokio::test]
async fn a_copy_of_a_machine_hears_that_it_is_one_and_gets_nothing() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, short()).await;
    let worker = node(&cluster, Role::Worker);
    let id = worker.identity().node;
    let run = "overlay-run: 1\r\noverlay-run-seconds: 600\r\n";
    let _original = watch_from(&server, HOME, worker.clone(), run).await;
    let mut own = HeaderMap::new();
    add_agent(&mut own, NOW);
    let own = own["overlay-run"].to_str().unwrap();
    let run = format!("overlay-run: {own}\r\noverlay-run-seconds: 300\r\n");

    let (head, _copy) = watch_from(&server, HERE, worker.clone(), &run).await;

    assert!(head.contains("overlay-original: 127.0.0.2\r\n"), "{head}");
    let manager = FakeManager {
        cluster: cluster.clone(),
        address: server.address,
    };
    let found = DuplicateNode {
        node: id,
        original: Some(HOME.into()),
        copies: vec![HERE.into()],
    };
    assert_eq!(
        cluster
            .known_agents
            .duplicates(|node| manager.registered_addresses(node)),
        [found]
    );
    let client = client(worker, &server);
    assert_eq!(client.original(), None);
    let request = FakeRequest::Lease("blue".to_owned());
    let asked: Result<String, _> = client.request(RequestId::from_random(1), &request).await;

    let refused = asked.unwrap_err().to_string();
    assert!(
        refused.contains("is a clone of the node at 127.0.0.2"),
        "{refused}"
    );
    assert_eq!(client.original(), Some(HOME.into()));
}
