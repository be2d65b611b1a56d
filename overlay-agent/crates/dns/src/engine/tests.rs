use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        OnceLock, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures_util::future::join_all;
use overlay_model::DnsCounts;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UdpSocket},
    task::JoinSet,
};

use super::*;
use crate::{
    Responder, Servers, Source,
    responder::{Step, Transport},
    testing::{BLUE, FakeEngine, VAULT, ip, on, responder_beside, zone},
    wire::header,
};

const FORMAT_ERROR: u8 = 1;
const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;
const REFUSED: u8 = 5;

/// What a resolver does with every query.
#[derive(Clone, Debug)]
enum Behaviour {
    /// Answers with this text.
    Answer(&'static str),
    /// Sends a truncated answer over UDP, and this one over the first TCP connection.
    AnswerOverTcp(&'static str),
    /// Replies with this code.
    Say(u8),
    /// Has this address for the name, and never answers for others, as if its upstream resolvers were dead.
    Know(&'static [u8], [u8; 4]),
    /// The same for several names.
    KnowAll(&'static [&'static [u8]], [u8; 4]),
    /// The same for one, but it takes long to look the name up, and reports that it cannot forward a signed query.
    KnowLate(&'static [u8], [u8; 4]),
    /// Gets this address for the name from an upstream resolver.
    Relay(&'static [u8], [u8; 4]),
    /// Asks this responder, as its client, and passes on the reply. Adds the number to the query's identifier.
    AskBack(Arc<OnceLock<Weak<Responder>>>, u8),
}

/// A resolver at 127.0.0.1.
struct Resolver {
    socket_address: SocketAddr,
    asked: Arc<AtomicUsize>,
    tasks: JoinSet<()>,
}

impl Resolver {
    async fn start(behaviour: Behaviour) -> Self {
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            // Another test's client may use the same port number for TCP.
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        let (socket_address, udp) = (udp.local_addr().unwrap(), Arc::new(udp));
        let asked = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        if let Behaviour::AnswerOverTcp(text) = behaviour {
            tasks.spawn(async move {
                let (mut stream, _) = tcp.accept().await.unwrap();
                while let Ok(length) = stream.read_u16().await {
                    let mut query = vec![0; length.into()];
                    stream.read_exact(&mut query).await.unwrap();
                    let reply = reply(&query, 0, text);
                    let length = reply.len().try_into().unwrap();
                    stream.write_u16(length).await.unwrap();
                    stream.write_all(&reply).await.unwrap();
                }
            });
        }
        let count = Arc::clone(&asked);
        tasks.spawn(async move {
            let mut buffer = [0; 512];
            let mut answering = JoinSet::new();
            loop {
                let (length, from) = udp.recv_from(&mut buffer).await.unwrap();
                count.fetch_add(1, Ordering::Relaxed);
                let (query, udp) = (buffer[..length].to_vec(), Arc::clone(&udp));
                let behaviour = behaviour.clone();
                answering.spawn(async move {
                    let reply = behaviour.reply(query).await;
                    udp.send_to(&reply, from).await.unwrap();
                });
            }
        });
        Self {
            socket_address,
            asked,
            tasks,
        }
    }

    fn asked(&self) -> usize {
        self.asked.load(Ordering::Relaxed)
    }
}

fn is_signed(query: &[u8]) -> bool {
    query.windows(11).any(|it| it == b"hmac-sha256")
}

impl Behaviour {
    async fn reply(self, query: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Answer(text) => reply(&query, 0, text),
            Self::AnswerOverTcp(_) => {
                let mut cut = reply(&query, 0, "");
                cut[2] |= 0x02;
                cut
            }
            Self::Say(code) => reply(&query, code, ""),
            Self::KnowAll(names, address) => {
                match names
                    .iter()
                    .find(|it| query[header::LENGTH..].starts_with(it))
                {
                    Some(name) => Box::pin(Self::Know(name, address).reply(query)).await,
                    None => reply(&query, NO_SUCH_NAME, ""),
                }
            }
            Self::Know(..) | Self::KnowLate(..) if query.len() == header::LENGTH => {
                reply(&query, FORMAT_ERROR, "")
            }
            Self::KnowLate(name, address) if query[header::LENGTH..].starts_with(name) => {
                sleep(SILENCE + 3 * MOMENT).await;
                Box::pin(Self::Know(name, address).reply(query)).await
            }
            Self::KnowLate(..) | Self::Relay(..) if is_signed(&query) => {
                reply(&query, SERVER_FAILURE, "")
            }
            Self::Relay(name, address) => Box::pin(Self::Know(name, address).reply(query)).await,
            Self::Know(name, address) if query[header::LENGTH..].starts_with(name) => {
                let mut reply = reply(&query[..header::question_end(&query).unwrap()], 0, "");
                (reply[7], reply[11]) = (1, 0);
                [
                    &reply,
                    &b"\xc0\x0c\0\x01\0\x01\0\0\x02\x58\0\x04"[..],
                    &address,
                ]
                .concat()
            }
            Self::Know(..) | Self::KnowLate(..) => pending().await,
            Self::AskBack(responder, change) => {
                let responder = responder.get().unwrap().upgrade().unwrap();
                let mut changed = query.clone();
                changed[0] = changed[0].wrapping_add(change);
                let mut reply = Box::pin(reply_of(&responder, &changed, Transport::Udp)).await;
                reply[0] = query[0];
                reply
            }
        }
    }
}

/// The query as a reply, with a text appended.
fn reply(query: &[u8], code: u8, text: &str) -> Vec<u8> {
    let mut reply = query.to_vec();
    reply[2] |= 0x80;
    reply[3] |= code;
    [&reply, text.as_bytes()].concat()
}

async fn reply_of(responder: &Responder, query: &[u8], transport: Transport) -> Vec<u8> {
    match responder.handle(query, Source::Address(ip("127.0.0.1")), transport) {
        Step::Reply(reply) => reply,
        Step::Forward(request) => responder.forward(*request).await.unwrap(),
        Step::Nothing => panic!("no reply"),
    }
}

/// A responder between an engine and the host's resolver.
struct Scene {
    responder: Arc<Responder>,
    sockets: Arc<FakeEngine>,
    engine: Resolver,
    host: Resolver,
}

impl Scene {
    async fn new(network: u32, engine: Behaviour) -> Self {
        Self::of(on(&[network]), engine).await
    }

    async fn of(client: DnsClient, engine: Behaviour) -> Self {
        let engine = Resolver::start(engine).await;
        let host = Resolver::start(Behaviour::Answer("host")).await;
        let sockets = Arc::new(FakeEngine::default());
        let port = engine.socket_address.port();
        sockets.port.store(port, Ordering::Relaxed);
        let servers = Servers::fixed(&[host.socket_address]);
        let responder = responder_beside(Arc::clone(&sockets), zone(), client, servers);
        Self {
            responder: Arc::new(responder),
            sockets,
            engine,
            host,
        }
    }

    /// A scene whose engine hands every query back to the responder.
    async fn round(network: u32, change: u8) -> Self {
        let back = Arc::new(OnceLock::new());
        let scene = Self::new(network, Behaviour::AskBack(Arc::clone(&back), change)).await;
        back.set(Arc::downgrade(&scene.responder)).unwrap();
        scene
    }

    /// The code and the text of the reply to a query for the IPv4 address.
    async fn ask(&self, name: &str, transport: Transport) -> (u8, String) {
        let length = name.len().try_into().unwrap();
        let query = [
            b"\xab\xcd\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00",
            &[length][..],
            name.as_bytes(),
            b"\x00\x00\x01\x00\x01",
        ]
        .concat();
        let reply = reply_of(&self.responder, &query, transport).await;
        assert_eq!(header::id(&reply), Some([0xab, 0xcd]));
        let text = String::from_utf8_lossy(&reply[query.len()..]).into_owned();
        (header::code(&reply).unwrap(), text)
    }

    /// How often the engine and the host's resolver were asked.
    fn asked(&self) -> (usize, usize) {
        (self.engine.asked(), self.host.asked())
    }

    fn counts(&self) -> DnsCounts {
        self.responder.counters.read()
    }
}

fn says(code: u8, text: &str) -> (u8, String) {
    (code, text.to_owned())
}

#[tokio::test]
async fn the_engine_has_the_last_word_on_every_name_that_is_not_ours() {
    let knows = Scene::new(BLUE, Behaviour::Answer("engine")).await;
    let (code, text) = knows.ask("box", Transport::Udp).await;
    assert!(code == 0 && text.ends_with("\x0a\x01\x00\x02"), "{text:?}");
    assert_eq!(knows.asked(), (0, 0));
    assert_eq!(knows.ask("mail", Transport::Udp).await, says(0, "engine"));
    assert_eq!(knows.asked(), (1, 0));

    for code in [NO_SUCH_NAME, SERVER_FAILURE, REFUSED] {
        let fails = Scene::new(BLUE, Behaviour::Say(code)).await;
        assert_eq!(fails.ask("mail", Transport::Udp).await, says(code, ""));
        assert_eq!(fails.asked(), (1, 0));
        let counts = fails.counts();
        assert_eq!((counts.queries, counts.forwarded), (1, 1));
    }
}

#[tokio::test]
async fn the_hosts_resolvers_never_stand_in_for_dockers() {
    for (is_dockers, reply) in [(false, says(0, "host")), (true, says(SERVER_FAILURE, ""))] {
        let client = DnsClient {
            is_dockers,
            ..on(&[BLUE])
        };
        let scene = Scene::of(client, Behaviour::Answer("engine")).await;
        scene.sockets.port.store(0, Ordering::Relaxed);

        assert_eq!(scene.ask("mail", Transport::Udp).await, reply);
    }
}

#[tokio::test]
async fn a_foreign_network_wins_if_it_comes_first_and_has_the_name() {
    let (ours, theirs) = ([10, 1, 0, 2], [10, 9, 0, 7]);
    let name = b"\x03box\x03old\0";
    for (after, engine, expected) in [
        (0, Behaviour::Know(name, theirs), theirs),
        (1, Behaviour::Know(name, theirs), ours),
        (0, Behaviour::Know(name, [10, 8, 0, 7]), ours),
        (0, Behaviour::Know(b"\x02db\x03old\0", theirs), ours),
        (0, Behaviour::Say(NO_SUCH_NAME), ours),
    ] {
        let old = ForeignNetwork {
            name: "old".to_owned(),
            subnets: vec!["10.9.0.0/24".parse().unwrap()],
        };
        let client = DnsClient {
            foreign: vec![(after, old)],
            ..on(&[BLUE])
        };
        let scene = Scene::of(client, engine.clone()).await;

        let query = wire::ask_for_addresses("box").unwrap().message;
        let reply = reply_of(&scene.responder, &query, Transport::Udp).await;

        let found = wire::addresses(&reply);
        assert_eq!(found, [IpAddr::from(expected)], "{after} {engine:?}");
    }
}

#[tokio::test]
async fn a_service_that_has_left_a_foreign_network_is_found_on_ours() {
    const NAME: &[u8] = b"\x03web\x03old\0";
    const TASKS: &[u8] = b"\x05tasks\x03web\x03old\0";
    const BOTH: &[&[u8]] = &[NAME, TASKS];
    let theirs = [10, 9, 0, 7];
    for (names, is_ours) in [(BOTH, false), (&BOTH[..1], true)] {
        let old = ForeignNetwork {
            name: "old".to_owned(),
            subnets: vec!["10.9.0.0/24".parse().unwrap()],
        };
        let client = DnsClient {
            foreign: vec![(0, old)],
            ..on(&[BLUE])
        };
        let scene = Scene::of(client, Behaviour::KnowAll(names, theirs)).await;

        let query = wire::ask_for_addresses("web").unwrap().message;
        let reply = reply_of(&scene.responder, &query, Transport::Udp).await;

        let found = wire::addresses(&reply);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0] != IpAddr::from(theirs), is_ours, "{found:?}");
    }
}

#[tokio::test]
async fn a_foreign_network_keeps_its_name_while_the_engine_is_overloaded() {
    let theirs = [10, 9, 0, 7];
    let networks = ["first", "old"].map(|name| ForeignNetwork {
        name: name.to_owned(),
        subnets: vec!["10.9.0.0/24".parse().unwrap()],
    });
    let client = DnsClient {
        foreign: networks.map(|network| (0, network)).into(),
        ..on(&[BLUE])
    };
    let scene = Scene::of(client, Behaviour::KnowLate(b"\x03box\x03old\0", theirs)).await;

    let query = wire::ask_for_addresses("box").unwrap().message;
    let reply = reply_of(&scene.responder, &query, Transport::Udp).await;

    assert_eq!(wire::addresses(&reply), [IpAddr::from(theirs)]);
}

#[tokio::test]
async fn an_internal_network_has_the_engines_names_and_no_others() {
    let knows = Scene::new(VAULT, Behaviour::Answer("engine")).await;
    assert_eq!(knows.ask("mail", Transport::Udp).await, says(0, "engine"));
    assert_eq!(knows.counts().forwarded, 1);

    let absent = Scene::new(VAULT, Behaviour::Answer("engine")).await;
    absent.sockets.port.store(0, Ordering::Relaxed);
    assert_eq!(
        absent.ask("mail", Transport::Udp).await,
        says(NO_SUCH_NAME, "")
    );
    assert_eq!(absent.asked(), (0, 0));
}

#[tokio::test]
async fn a_query_that_the_engine_hands_back_does_not_go_round() {
    let open = Scene::round(BLUE, 0).await;
    assert_eq!(open.ask("mail", Transport::Udp).await, says(0, "host"));
    assert_eq!(open.asked(), (1, 1));

    let internal = Scene::round(VAULT, 0).await;
    assert_eq!(
        internal.ask("mail", Transport::Udp).await,
        says(NO_SUCH_NAME, "")
    );
    assert_eq!(internal.asked(), (1, 0));
}

/// As through a further resolver, which chooses its own identifiers. One of them soon meets that of a waiting query.
#[tokio::test]
async fn a_query_that_comes_back_with_another_identifier_does_not_go_round_for_ever() {
    let scene = Scene::round(BLUE, 1).await;

    assert_eq!(scene.ask("mail", Transport::Udp).await, says(0, "host"));

    assert_eq!((scene.host.asked(), scene.counts().overrun), (1, 0));
}

#[tokio::test]
async fn equal_queries_at_once_all_get_the_engines_answer() {
    let scene = Scene::new(BLUE, Behaviour::Answer("engine")).await;

    let replies = join_all((0..100).map(|_| scene.ask("mail", Transport::Udp))).await;

    assert!(replies.iter().all(|reply| *reply == says(0, "engine")));
    assert_eq!(scene.asked(), (100, 0));
    assert_eq!(scene.sockets.looks.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn an_engine_is_looked_for_now_and_then_and_when_it_is_gone() {
    let mut scene = Scene::new(BLUE, Behaviour::Answer("engine")).await;
    for _ in 0..3 {
        assert_eq!(scene.ask("mail", Transport::Udp).await, says(0, "engine"));
    }
    assert_eq!(scene.sockets.looks.load(Ordering::Relaxed), 1);

    let restarted = Resolver::start(Behaviour::Answer("again")).await;
    let port = restarted.socket_address.port();
    scene.sockets.port.store(port, Ordering::Relaxed);
    scene.engine.tasks.shutdown().await;

    assert_eq!(scene.ask("mail", Transport::Udp).await, says(0, "again"));
    assert_eq!(scene.sockets.looks.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn the_engine_is_asked_by_the_clients_protocol_and_a_connection_serves_again() {
    let scene = Scene::new(BLUE, Behaviour::AnswerOverTcp("all of it")).await;

    assert_eq!(scene.ask("mail", Transport::Udp).await, says(0, ""));
    for _ in 0..2 {
        let reply = scene.ask("mail", Transport::Tcp).await;
        assert_eq!(reply, says(0, "all of it"));
    }
    assert_eq!(scene.asked(), (1, 0));
}

#[tokio::test]
async fn dockers_copy_of_our_names_adds_none_to_the_zone() {
    let (name, ours, other) = (b"\x04gone\0", [10, 1, 0, 222], [10, 9, 0, 7]);
    for (engine, code) in [
        (Behaviour::Know(name, ours), NO_SUCH_NAME),
        (Behaviour::Know(name, other), 0),
        (Behaviour::Relay(name, ours), 0),
    ] {
        let client = DnsClient {
            is_dockers: true,
            ..on(&[BLUE])
        };
        let scene = Scene::of(client, engine).await;

        let query = wire::ask_for_addresses("gone").unwrap().message;
        let reply = reply_of(&scene.responder, &query, Transport::Udp).await;

        assert_eq!(
            (reply[3] & 0xf, header::has_answers(&reply)),
            (code, code == 0)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_busy_container_of_dockers_keeps_its_relay() {
    for is_dockers in [true, false] {
        let engines = Engines::new(Arc::new(FakeEngine::default()));
        let client = DnsClient {
            is_dockers,
            ..on(&[BLUE])
        };
        let first = engines.slot(&client);

        for _ in 0..3 * DOCKERS_LIFETIME.as_secs() {
            sleep(Duration::from_secs(1)).await;
            engines.slot(&client);
        }

        assert_eq!(Arc::ptr_eq(&first, &engines.slot(&client)), is_dockers);
        sleep(3 * DOCKERS_LIFETIME).await;
        assert!(engines.slots.lock().is_empty());
    }
}
