//! Containers that have a resolver of their own engine, as those of Docker do.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    thread,
    time::Duration,
};

use overlay_tests::{
    Namespace, Pair,
    cluster::{Guest, networks},
    names,
    static_config::Network,
};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const TIMEOUT: Duration = Duration::from_secs(5);

const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;

/// The address of every name that the engine knows.
const KNOWN: [u8; 4] = [172, 18, 0, 2];

/// An engine's resolver, which listens at ports that the kernel chooses.
struct Engine {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Engine {
    fn start(namespace: &Namespace) -> Self {
        let (udp, tcp) = namespace
            .run(|| {
                (
                    UdpSocket::bind((ADDRESS, 0)),
                    TcpListener::bind((ADDRESS, 0)),
                )
            })
            .expect("the namespace");
        let udp = udp.expect("a UDP socket");
        udp.set_read_timeout(Some(TIMEOUT)).expect("a time limit");
        Self {
            udp,
            tcp: tcp.expect("a TCP socket"),
        }
    }

    /// Answers one datagram, with these flags, and with the address if there are none.
    fn answer_datagram(&self, flags: [u8; 2]) {
        let mut query = [0; 512];
        let (length, from) = self.udp.recv_from(&mut query).expect("a question");
        let reply = reply(&query[..length], flags);
        self.udp.send_to(&reply, from).expect("sent");
    }

    fn answer_over_tcp(&self) {
        let (mut stream, _) = self.tcp.accept().expect("a connection");
        let mut length = [0; 2];
        stream.read_exact(&mut length).expect("a length");
        let mut query = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut query).expect("a question");
        let reply = reply(&query, [0, 0]);
        let length = u16::try_from(reply.len()).expect("a short reply");
        let framed = [&length.to_be_bytes()[..], &reply].concat();
        stream.write_all(&framed).expect("sent");
    }
}

fn reply(query: &[u8], flags: [u8; 2]) -> Vec<u8> {
    let mut reply = query.to_vec();
    reply[2] |= 0x80 | flags[0];
    reply[3] |= flags[1];
    if flags == [0, 0] {
        reply[7] = 1;
        // The name of the question; an address of the Internet, for 600 s.
        reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 2, 88, 0, 4]);
        reply.extend(KNOWN);
    }
    reply
}

/// The code of the reply to a query for a name, and its last four bytes.
fn ask(guest: &Guest, name: &str, is_tcp: bool) -> (u8, [u8; 4]) {
    let (reply, _) = names::query(guest.namespace(), name, is_tcp).expect("a reply");
    (reply[3] & 15, *reply.last_chunk().expect("a question"))
}

/// Networks without external access, so that no query leaves for the resolvers of this machine.
#[test]
fn a_container_finds_our_names_and_those_of_its_engine() {
    let internal = networks().into_iter().map(Network::internal).collect();
    let pair = Pair::with(|config| config.networks(internal)).expect("a pair");
    let guest = &pair.one;
    let engine = Engine::start(guest.namespace());

    // Nobody answers for the engine here.
    assert_eq!(ask(guest, "one", false), (0, guest.v4().octets()));
    thread::scope(|scope| {
        scope.spawn(|| engine.answer_datagram([0, 0]));
        assert_eq!(ask(guest, "db", false), (0, KNOWN));
        scope.spawn(|| engine.answer_over_tcp());
        assert_eq!(ask(guest, "db", true), (0, KNOWN));
        scope.spawn(|| engine.answer_datagram([0, SERVER_FAILURE]));
        assert_eq!(ask(guest, "example", false).0, SERVER_FAILURE);
    });

    // The engine restarts and listens elsewhere.
    drop(engine);
    let engine = Engine::start(guest.namespace());
    thread::scope(|scope| {
        scope.spawn(|| engine.answer_datagram([0, 0]));
        assert_eq!(ask(guest, "db", false), (0, KNOWN));
    });
    drop(engine);
    assert_eq!(ask(guest, "db", false).0, NO_SUCH_NAME);
}
