use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::A},
};
use overlay_model::DnsCounts;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};

use super::*;
use crate::{
    Servers, Source, Zone,
    testing::{BLUE, VAULT, claim, put, responder, zone},
};

const SOON: Duration = Duration::from_secs(20);

/// A running server on its own port.
struct Running {
    responder: Arc<Responder>,
    socket_address: SocketAddr,
    retired: CancellationToken,
    tasks: JoinSet<()>,
}

impl Running {
    async fn start(zone: Zone, networks: &[u32], servers: Servers) -> Self {
        let responder = Arc::new(responder(zone, networks, servers));
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            // Another test's client may use the same port number for TCP.
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        let socket_address = udp.local_addr().unwrap();
        let sockets = (udp.into_std().unwrap(), tcp.into_std().unwrap());
        let listening = Listening::new(sockets, None).unwrap();
        let (retired, mut tasks) = (CancellationToken::new(), JoinSet::new());
        let own = (Arc::clone(&responder), retired.clone());
        tasks.spawn(async move { listening.answer(&own.0, &own.1).await });
        Self {
            responder,
            socket_address,
            retired,
            tasks,
        }
    }

    async fn client(&self) -> UdpSocket {
        let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        client.connect(self.socket_address).await.unwrap();
        client
    }

    async fn ask(&self, query: &[u8]) -> Message {
        let client = self.client().await;
        client.send(query).await.unwrap();
        let mut reply = vec![0; 65_535];
        let length = timeout(SOON, client.recv(&mut reply))
            .await
            .unwrap()
            .unwrap();
        Message::from_vec(&reply[..length]).unwrap()
    }

    fn counts(&self) -> DnsCounts {
        self.responder.counters.read()
    }
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut query = Message::new(7, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    query
}

fn bytes(name: &str, kind: RecordType) -> Vec<u8> {
    query(name, kind).to_vec().unwrap()
}

fn data(reply: &Message) -> Vec<String> {
    let mut data: Vec<String> = reply.answers.iter().map(|it| it.data.to_string()).collect();
    data.sort();
    data
}

async fn query_over_tcp(stream: &mut TcpStream, query: &[u8]) -> Vec<u8> {
    stream
        .write_u16(query.len().try_into().unwrap())
        .await
        .unwrap();
    stream.write_all(query).await.unwrap();
    let length = timeout(SOON, stream.read_u16()).await.unwrap().unwrap();
    let mut reply = vec![0; length.into()];
    stream.read_exact(&mut reply).await.unwrap();
    reply
}

/// A zone with the name `many`, which has more addresses than fit any datagram.
fn zone_with_many_addresses(count: u32) -> Zone {
    let mut zone = zone();
    for number in 0..count {
        let address = Ipv4Addr::from_bits(0x0a40_0000 + number).to_string();
        put(&mut zone, &claim(BLUE, "many", &address));
    }
    zone
}

#[tokio::test]
async fn names_are_answered_in_datagrams() {
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;

    let reply = server.ask(&bytes("Tasks.Web.", RecordType::A)).await;
    assert_eq!(data(&reply), ["10.1.0.11", "10.1.0.12"]);
    let reply = server
        .ask(&bytes("2.0.1.10.in-addr.arpa.", RecordType::PTR))
        .await;
    assert_eq!(data(&reply), ["Box.blue."]);
    let reply = server
        .ask(&bytes("_80._tcp.tasks.web.", RecordType::SRV))
        .await;
    assert_eq!(data(&reply), ["0 0 80 web.1.blue.", "0 0 80 web.2.blue."]);
    assert_eq!(reply.additionals.len(), 3);
    let reply = server.ask(&bytes("box.", RecordType::MX)).await;
    assert_eq!(reply.metadata.response_code, ResponseCode::NoError);
    assert!(reply.answers.is_empty());

    let expected = DnsCounts {
        queries: 4,
        answered: 4,
        ..DnsCounts::default()
    };
    assert_eq!(server.counts(), expected);
}

#[tokio::test]
async fn each_of_several_addresses_comes_first_at_times() {
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;

    let mut first = std::collections::BTreeSet::new();
    for _ in 0..64 {
        let reply = server.ask(&bytes("twin.", RecordType::A)).await;
        first.insert(reply.answers[0].data.to_string());
    }

    assert_eq!(first.len(), 2);
}

#[tokio::test]
async fn strangers_are_refused_and_internal_networks_have_no_other_names() {
    let stranger = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let client = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, 2), 0))
        .await
        .unwrap();
    client
        .send_to(&bytes("box.", RecordType::A), stranger.socket_address)
        .await
        .unwrap();
    let mut reply = [0; 512];
    let length = timeout(SOON, client.recv(&mut reply))
        .await
        .unwrap()
        .unwrap();
    let reply = Message::from_vec(&reply[..length]).unwrap();
    assert_eq!(reply.metadata.response_code, ResponseCode::Refused);
    assert!(reply.answers.is_empty());
    assert_eq!(stranger.counts().refused, 1);

    let internal = Running::start(zone(), &[VAULT], Servers::fixed(&[])).await;
    let reply = internal.ask(&bytes("example.com.", RecordType::A)).await;
    assert_eq!(reply.metadata.response_code, ResponseCode::NXDomain);
}

#[tokio::test]
async fn queries_for_other_names_are_forwarded() {
    let elsewhere = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[elsewhere.socket_address])).await;

    // The other resolver does not know the name either, and has no upstream.
    let with_edns = query("example.com.", RecordType::A)
        .set_edns(Edns::new())
        .to_vec();
    let reply = server.ask(&with_edns.unwrap()).await;
    assert_eq!(reply.metadata.response_code, ResponseCode::ServFail);

    let counts = server.counts();
    assert_eq!((counts.forwarded, counts.unanswered), (1, 0));
    let counts = elsewhere.counts();
    assert_eq!((counts.forwarded, counts.unanswered), (1, 1));
}

/// Clients with musl take no notice of a datagram that reports a failure, and wait.
#[tokio::test]
async fn clients_without_edns_come_over_tcp_to_hear_of_a_failure() {
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let query = bytes("example.com.", RecordType::A);

    let datagram = server.ask(&query).await;
    assert!(datagram.metadata.truncation);
    assert_eq!(datagram.metadata.response_code, ResponseCode::NoError);

    let mut stream = TcpStream::connect(server.socket_address).await.unwrap();
    let reply = query_over_tcp(&mut stream, &query).await;
    let reply = Message::from_vec(&reply).unwrap();
    assert_eq!(reply.metadata.response_code, ResponseCode::ServFail);
}

/// A resolver that knows `mail.corp.test` and `wiki.corp.test`, and the top-level domains `wiki` and `dev`.
async fn corporate_resolver(socket: UdpSocket) {
    let mut buffer = [0; 512];
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
        let mut reply = Message::from_vec(&buffer[..length]).unwrap();
        reply.metadata.message_type = MessageType::Response;
        let name = reply.queries[0].name().clone();
        let text = name.to_ascii();
        if ["mail.corp.test.", "wiki.corp.test."].contains(&text.as_str()) {
            let address = RData::A(A::new(198, 51, 100, 99));
            reply.add_answer(Record::from_rdata(name, 60, address));
        } else if !["wiki.", "dev."].contains(&text.as_str()) {
            reply.metadata.response_code = ResponseCode::NXDomain;
        }
        socket
            .send_to(&reply.to_vec().unwrap(), from)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn short_names_are_found_in_the_hosts_search_domains_unless_a_container_has_them() {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let upstream = socket.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(corporate_resolver(socket));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("resolv.conf");
    std::fs::write(&file, "search other.test corp.test\noptions ndots:1\n").unwrap();
    let (servers, _watcher) = Servers::of_file(&file, &[], &[upstream]);
    let server = Running::start(zone(), &[BLUE], servers).await;

    let found = server.ask(&bytes("mail.", RecordType::A)).await;
    assert_eq!(data(&found), ["198.51.100.99", "mail.corp.test."]);
    let found = server.ask(&bytes("wiki.", RecordType::A)).await;
    assert_eq!(data(&found), ["198.51.100.99", "wiki.corp.test."]);
    let empty = server.ask(&bytes("dev.", RecordType::A)).await;
    assert_eq!(empty.metadata.response_code, ResponseCode::NoError);
    assert!(empty.answers.is_empty());
    let container = server.ask(&bytes("box.", RecordType::A)).await;
    assert_eq!(data(&container), ["10.1.0.2"]);
    for unknown in ["nobody.", "mail.test."] {
        let reply = server.ask(&bytes(unknown, RecordType::A)).await;
        assert_eq!(reply.metadata.response_code, ResponseCode::NXDomain);
    }
}

#[tokio::test]
async fn what_no_datagram_holds_comes_over_tcp() {
    let server = Running::start(zone_with_many_addresses(3000), &[BLUE], Servers::fixed(&[])).await;

    let plain = server.ask(&bytes("many.", RecordType::A)).await;
    assert!(plain.metadata.truncation && plain.answers.len() < 32);
    let mut large = query("many.", RecordType::A);
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    large.set_edns(edns);
    let large = server.ask(&large.to_vec().unwrap()).await;
    assert!(large.metadata.truncation && large.answers.len() > 200);

    let mut stream = TcpStream::connect(server.socket_address).await.unwrap();
    let whole = query_over_tcp(&mut stream, &bytes("many.", RecordType::A)).await;
    assert!(whole.len() > 59_000, "{}", whole.len());
    let whole = Message::from_vec(&whole).unwrap();
    assert_eq!(
        (whole.answers.len(), whole.metadata.truncation),
        (3000, false)
    );
    // A second query on the same connection.
    let reply = query_over_tcp(&mut stream, &bytes("box.", RecordType::A)).await;
    assert_eq!(data(&Message::from_vec(&reply).unwrap()), ["10.1.0.2"]);
}

#[tokio::test]
async fn garbage_gets_nothing_and_harms_nobody() {
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let client = server.client().await;
    for garbage in [&b""[..], b"x", &[0xff; 11], &[0xff; 1000]] {
        client.send(garbage).await.unwrap();
    }
    let mut stream = TcpStream::connect(server.socket_address).await.unwrap();
    stream.write_all(b"\x00\x03xyz").await.unwrap();
    let mut rest = Vec::new();
    timeout(SOON, stream.read_to_end(&mut rest))
        .await
        .unwrap()
        .unwrap();
    assert!(rest.is_empty());

    let reply = server.ask(&bytes("box.", RecordType::A)).await;

    assert_eq!(data(&reply), ["10.1.0.2"]);
    assert_eq!(server.counts().malformed, 5);
}

#[tokio::test]
async fn a_connection_above_the_quota_is_closed_and_counted() {
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let mut first = TcpStream::connect(server.socket_address).await.unwrap();
    let reply = query_over_tcp(&mut first, &bytes("box.", RecordType::A)).await;
    assert_eq!(data(&Message::from_vec(&reply).unwrap()), ["10.1.0.2"]);
    let client = Source::Address(server.socket_address.ip());
    let others = std::iter::from_fn(|| server.responder.connections.admit(client));
    let others: Vec<_> = others.collect();

    let mut last = TcpStream::connect(server.socket_address).await.unwrap();

    let ended = timeout(SOON, last.read(&mut [0; 1])).await.unwrap();
    assert!(matches!(ended, Ok(0) | Err(_)));
    assert_eq!((others.len(), server.counts().dropped), (1023, 1));
}

#[tokio::test]
async fn queries_that_find_the_socket_full_are_counted() {
    const SENT: u64 = 20_000;
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let client = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let query = bytes("box.", RecordType::A);

    // The server shares this thread, so it reads none meanwhile.
    for _ in 0..SENT {
        client.send_to(&query, server.socket_address).unwrap();
    }

    let counted = async {
        while server.counts().queries < SENT {
            tokio::task::yield_now().await;
        }
    };
    timeout(SOON, counted).await.unwrap();
    let counts = server.counts();
    assert!(counts.overrun > 0, "{counts:?}");
    assert_eq!(counts.answered + counts.overrun, SENT);
}

/// Ten thousand queries by one client, a hundred at a time.
#[tokio::test]
async fn of_many_questions_none_is_lost() {
    const ROUNDS: u16 = 100;
    const AT_ONCE: u16 = 100;
    let server = Running::start(zone(), &[BLUE], Servers::fixed(&[])).await;
    let client = server.client().await;
    let mut question = bytes("web.", RecordType::A);
    let mut reply = [0; 512];

    for round in 0..ROUNDS {
        let numbers = round * AT_ONCE..(round + 1) * AT_ONCE;
        for number in numbers.clone() {
            question[..2].copy_from_slice(&number.to_be_bytes());
            client.send(&question).await.unwrap();
        }
        let mut answered = std::collections::BTreeSet::new();
        while answered.len() < AT_ONCE.into() {
            let length = timeout(SOON, client.recv(&mut reply))
                .await
                .unwrap()
                .unwrap();
            assert!(length > 2);
            answered.insert(u16::from_be_bytes([reply[0], reply[1]]));
        }
        assert!(answered.into_iter().eq(numbers));
    }

    let expected = u64::from(ROUNDS) * u64::from(AT_ONCE);
    assert_eq!(server.counts().answered, expected);
}

#[tokio::test]
async fn a_retired_server_answers_what_it_has_taken_and_then_ends() {
    let upstream = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let servers = Servers::fixed(&[upstream.local_addr().unwrap()]);
    let server = Running::start(zone(), &[BLUE], servers).await;
    let (client, mut buffer) = (server.client().await, [0; 512]);
    let mut stream = TcpStream::connect(server.socket_address).await.unwrap();
    let own = bytes("box.", RecordType::A);
    query_over_tcp(&mut stream, &own).await;
    let outside = bytes("example.com.", RecordType::A);
    client.send(&outside).await.unwrap();
    let (length, asker) = upstream.recv_from(&mut buffer).await.unwrap();

    server.retired.cancel();

    buffer[2] |= 0x80;
    upstream.send_to(&buffer[..length], asker).await.unwrap();
    let reply = timeout(SOON, client.recv(&mut buffer)).await.unwrap();
    assert_eq!(reply.unwrap(), length);
    let reply = Message::from_vec(&query_over_tcp(&mut stream, &own).await).unwrap();
    assert_eq!(data(&reply), ["10.1.0.2"]);
    timeout(SOON, server.tasks.join_all()).await.unwrap();
}
