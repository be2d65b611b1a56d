//! Names as the C libraries of Debian and Alpine find them, with a resolver of the host that refuses, lies or is silent.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use overlay_tests::{
    Host, Pair,
    cluster::{BLUE, RED, networks},
    names, process,
    resolvers::{Found, Library, parse},
    static_config::Network,
    words,
};

const UPSTREAM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5300);

/// How long the test resolver waits before it looks whether the test is over.
const TICK: Duration = Duration::from_millis(5);

/// After this many milliseconds without an answer, musl asks again; glibc waits longer.
const AT_ONCE: u64 = 2500;

/// How long musl waits at most, in milliseconds, and some for a busy machine.
const PATIENCE: u64 = 5000 + 1500;

/// glibc makes two attempts, and would wait as long for each without the agent's SERVFAIL.
const TWO_ATTEMPTS: u64 = 2 * 5000;

const SERVER_FAILURE: u8 = 2;
const REFUSED: u8 = 5;
const TRUNCATED: u8 = 0x02;

/// Each name, the number of its addresses, and how long the answer may take. The first label tells the test resolver what
/// to do.
const NAMES: [(&str, usize, u64); 9] = [
    ("one", 2, AT_ONCE),
    ("known.example", 1, AT_ONCE),
    ("unknown.example", 0, AT_ONCE),
    ("refused.example", 0, AT_ONCE),
    ("failing.example", 0, AT_ONCE),
    ("bare.example", 0, AT_ONCE),
    ("forged.example", 1, AT_ONCE),
    ("many.example", 200, AT_ONCE),
    ("silent.example", 0, PATIENCE),
];

/// An answer with as many addresses, if the query is for IPv4.
fn answer(query: &[u8], count: u8) -> Vec<u8> {
    const IPV4: [u8; 4] = [0, 1, 0, 1];
    let mut reply = query.to_vec();
    reply[2] |= 0x80;
    if query.ends_with(&IPV4) {
        reply[7] = count;
        for last in 0..count {
            // The name of the question; an address of the Internet, for 60 s.
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 198, 51, 100, last]);
        }
    }
    reply
}

fn replies(query: &[u8]) -> Vec<Vec<u8>> {
    let failure = |code: u8| {
        let mut reply = answer(query, 0);
        reply[3] |= code;
        reply
    };
    let name = &query[13..13 + usize::from(query[12])];
    match name {
        b"known" => vec![answer(query, 1)],
        b"refused" => vec![failure(REFUSED)],
        b"failing" => vec![failure(SERVER_FAILURE)],
        b"bare" => {
            let mut reply = failure(REFUSED);
            reply.truncate(12);
            reply[5] = 0;
            vec![reply]
        }
        b"forged" => {
            let mut other_id = answer(query, 9);
            other_id[0] ^= 1;
            let mut other_name = answer(query, 9);
            other_name[13] ^= 1;
            vec![other_id, other_name, b"garbage".to_vec(), answer(query, 1)]
        }
        b"many" => {
            let mut reply = answer(query, 25);
            reply[2] |= TRUNCATED;
            vec![reply]
        }
        b"silent" => Vec::new(),
        _ => vec![failure(3)],
    }
}

/// Answers until the test is over.
fn resolve(udp: &UdpSocket, tcp: &TcpListener, is_over: &AtomicBool) {
    let mut buffer = [0; 512];
    while !is_over.load(Ordering::Relaxed) {
        if let Ok((length, from)) = udp.recv_from(&mut buffer) {
            for reply in replies(&buffer[..length]) {
                udp.send_to(&reply, from).expect("sent");
            }
        }
        while let Ok((stream, _)) = tcp.accept() {
            answer_over_tcp(stream).expect("a query over TCP");
        }
    }
}

fn answer_over_tcp(mut stream: TcpStream) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut query = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut query)?;
    let reply = answer(&query, 200);
    let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &reply].concat())
}

/// What a container on a network finds.
fn find(host: &Host, network: &str, program: &Path, names: &[&str]) -> Vec<Found> {
    let program = program.to_str().expect("a plain path");
    let mut run = host.cli(&["run", "--network", network, "--", program]);
    let printed = process::run(run.args(names)).expect("success");
    parse(&printed).expect("results")
}

fn check(host: &Host, library: Library, program: &Path) {
    let names = NAMES.map(|(name, ..)| name);
    for (found, (name, count, limit)) in find(host, BLUE, program, &names).iter().zip(NAMES) {
        // musl knows 48 addresses of a name at most, and earlier releases do not use TCP.
        let is_right = match library {
            Library::Musl if count > 25 => found.count >= 25,
            Library::Glibc | Library::Musl => found.count == count,
        };
        assert!(is_right, "{name} with {library}: {found:?}");
        let limit = match library {
            Library::Glibc if limit == PATIENCE => TWO_ATTEMPTS,
            Library::Glibc | Library::Musl => limit,
        };
        assert!(found.took < limit, "{name} with {library}: {found:?}");
    }
    let [known, unknown] = find(host, RED, program, &["boxed", "known.example"])
        .try_into()
        .expect("two results");
    assert_eq!((known.count, unknown.count), (1, 0), "{library}");
    assert!(unknown.took < AT_ONCE, "{library}: {unknown:?}");
}

#[test]
fn timed_every_name_is_answered_before_a_resolver_loses_patience() {
    let [blue, red] = networks().try_into().expect("two networks");
    let all = vec![blue, Network::internal(red)];
    let pair = Pair::with(|config| config.networks(all).upstream(UPSTREAM)).expect("a pair");
    let host = &pair.a;
    let directory = pair.session().directory();
    let programs = [Library::Glibc, Library::Musl]
        .map(|library| (library, library.build(directory).expect("a program")));
    let sockets = host
        .namespace()
        .run(|| (UdpSocket::bind(UPSTREAM), TcpListener::bind(UPSTREAM)));
    let (udp, tcp) = sockets.expect("the namespace");
    let (udp, tcp) = (udp.expect("a UDP socket"), tcp.expect("a TCP socket"));
    udp.set_read_timeout(Some(TICK)).expect("a time limit");
    tcp.set_nonblocking(true).expect("a socket");
    let mut boxed = host.cli(&words(&format!(
        "run --network {RED} --name boxed -- sleep 1000"
    )));
    let log = directory.join("boxed.log");
    let _boxed = process::Daemon::start("boxed", &mut boxed, &log).expect("started");

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| resolve(&udp, &tcp, &is_over));
        let checks = programs
            .each_ref()
            .map(|(library, program)| scope.spawn(move || check(host, *library, program)));
        let silent = names::query(pair.one.namespace(), "silent", false);
        let results = checks.map(thread::ScopedJoinHandle::join);
        is_over.store(true, Ordering::Relaxed);
        for result in results {
            result.expect("the right answers");
        }
        let (reply, _) = silent.expect("a reply before the client loses patience");
        assert_eq!(reply[3] & 15, SERVER_FAILURE);
    });
}
