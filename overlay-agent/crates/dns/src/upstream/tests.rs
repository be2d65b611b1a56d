use std::net::{IpAddr, Ipv4Addr};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UdpSocket},
    task::JoinSet,
};

use super::*;

/// How a test resolver handles a query.
#[derive(Clone, Copy, Debug)]
enum Behaviour {
    /// Answers with this text.
    Answer(&'static [u8]),
    /// First sends answers with a wrong identifier and to a wrong question.
    AnswerAfterForgeries(&'static [u8]),
    /// Sends a truncated answer over UDP, and the whole one over TCP.
    AnswerOverTcp(&'static [u8]),
    Refuse,
    /// Refuses with a header alone.
    RefuseWithoutQuestion,
    Silence,
}

/// A query for `a.`, with an identifier that no other test uses.
fn question() -> Question {
    let message = b"\xab\xcd\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x01a\x00\x00\x01\x00\x01";
    Question {
        message: message.to_vec(),
        end: message.len(),
        is_tcp: false,
    }
}

/// The query as an answer, with a text appended.
fn reply(query: &[u8], code: u8, text: &[u8]) -> Vec<u8> {
    let mut reply = query.to_vec();
    reply[2] |= 0x80;
    reply[3] |= code;
    [&reply, text].concat()
}

async fn resolver(tasks: &mut JoinSet<()>, behaviour: Behaviour) -> SocketAddr {
    let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let socket_address = udp.local_addr().unwrap();
    if let Behaviour::AnswerOverTcp(text) = behaviour {
        // Another test's client may use the same port number for TCP.
        let Ok(tcp) = TcpListener::bind(socket_address).await else {
            return Box::pin(resolver(tasks, behaviour)).await;
        };
        tasks.spawn(async move {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut query = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut query).await.unwrap();
            let reply = reply(&query, 0, text);
            stream
                .write_u16(reply.len().try_into().unwrap())
                .await
                .unwrap();
            stream.write_all(&reply).await.unwrap();
        });
    }
    tasks.spawn(async move {
        let mut buffer = [0; 512];
        loop {
            let (length, from) = udp.recv_from(&mut buffer).await.unwrap();
            let query = &buffer[..length];
            let replies = match behaviour {
                Behaviour::Answer(text) => vec![reply(query, 0, text)],
                Behaviour::AnswerAfterForgeries(text) => {
                    let mut other_id = reply(query, 0, b"lie");
                    other_id[0] ^= 1;
                    let mut other_name = reply(query, 0, b"lie");
                    other_name[13] = b'b';
                    let no_answer = [query, b"lie"].concat();
                    vec![
                        other_id,
                        other_name,
                        no_answer,
                        b"lie".to_vec(),
                        reply(query, 0, text),
                    ]
                }
                Behaviour::AnswerOverTcp(_) => {
                    let mut cut = reply(query, 0, b"");
                    cut[2] |= 0x02;
                    vec![cut]
                }
                Behaviour::Refuse => vec![reply(query, 5, b"")],
                Behaviour::RefuseWithoutQuestion => {
                    let mut bare = reply(&query[..header::LENGTH], 5, b"");
                    bare[5] = 0;
                    vec![bare]
                }
                Behaviour::Silence => Vec::new(),
            };
            for reply in replies {
                udp.send_to(&reply, from).await.unwrap();
            }
        }
    });
    socket_address
}

/// The answer when there are resolvers with these behaviours.
async fn answer(behaviours: &[Behaviour], question: &Question) -> Result<Vec<u8>, Failure> {
    let mut tasks = JoinSet::new();
    let mut servers = Vec::new();
    for behaviour in behaviours {
        servers.push(resolver(&mut tasks, *behaviour).await);
    }
    let upstream = Upstream::new(Servers::fixed(&servers));
    let permit = upstream.admit(client(1)).unwrap();
    permit.ask(question).await
}

fn text(reply: &[u8]) -> &[u8] {
    assert_eq!(header::id(reply), Some([0xab, 0xcd]));
    &reply[question().end..]
}

fn client(number: u8) -> Source {
    Source::Address([127, 0, 0, number].into())
}

#[tokio::test]
async fn an_answer_comes_back_under_the_clients_identifier() {
    let reply = answer(&[Behaviour::Answer(b"yes")], &question())
        .await
        .unwrap();

    assert_eq!(text(&reply), b"yes");
}

#[tokio::test]
async fn only_an_answer_to_the_question_counts() {
    let reply = answer(&[Behaviour::AnswerAfterForgeries(b"truth")], &question())
        .await
        .unwrap();

    assert_eq!(text(&reply), b"truth");
}

#[tokio::test]
async fn the_next_resolver_is_asked_where_one_is_silent_refuses_or_is_gone() {
    for first in [Behaviour::Silence, Behaviour::Refuse] {
        let reply = answer(&[first, Behaviour::Answer(b"yes")], &question())
            .await
            .unwrap();
        assert_eq!(text(&reply), b"yes", "{first:?}");
    }
    let mut tasks = JoinSet::new();
    let gone = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let servers = [
        gone.local_addr().unwrap(),
        resolver(&mut tasks, Behaviour::Answer(b"yes")).await,
    ];
    drop(gone);
    let upstream = Upstream::new(Servers::fixed(&servers));
    let reply = upstream
        .admit(client(1))
        .unwrap()
        .ask(&question())
        .await
        .unwrap();
    assert_eq!(text(&reply), b"yes");
    // The resolver that answered is asked first from now on.
    assert_eq!(upstream.first(&upstream.servers.now()), 1);
}

#[tokio::test]
async fn a_refusal_is_passed_on_if_no_resolver_answers() {
    for refuse in [Behaviour::Refuse, Behaviour::RefuseWithoutQuestion] {
        let reply = answer(&[refuse, refuse], &question()).await.unwrap();

        assert_eq!(header::code(&reply), Some(5));
        assert_eq!(header::question_end(&reply), Some(question().end));
    }
}

#[tokio::test]
async fn a_silent_resolver_times_out_before_the_client_and_sooner_the_next_time() {
    let mut tasks = JoinSet::new();
    let silent = resolver(&mut tasks, Behaviour::Silence).await;
    let upstream = Upstream::new(Servers::fixed(&[silent]));

    for time_limit in [TIMEOUT, SHORT_TIMEOUT] {
        assert_eq!(upstream.time_limit(), time_limit);
        let permit = upstream.admit(client(1)).unwrap();
        let started = Instant::now();
        assert_eq!(permit.ask(&question()).await, Err(Failure::Silence));
        assert!(started.elapsed() >= time_limit);
    }
    upstream.remember(None);
    assert_eq!(upstream.time_limit(), TIMEOUT);
}

#[tokio::test]
async fn where_nobody_listens_there_is_no_wait() {
    assert_eq!(answer(&[], &question()).await, Err(Failure::Refused));

    let gone = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let socket_address = gone.local_addr().unwrap();
    drop(gone);
    let upstream = Upstream::new(Servers::fixed(&[socket_address]));
    let permit = upstream.admit(client(1)).unwrap();
    assert_eq!(permit.ask(&question()).await, Err(Failure::Refused));
}

#[tokio::test]
async fn a_cut_answer_is_completed_for_those_who_can_take_it() {
    let behaviours = [Behaviour::AnswerOverTcp(b"all of it")];
    let stream = Question {
        is_tcp: true,
        ..question()
    };

    let datagram = answer(&behaviours, &question()).await.unwrap();
    let whole = answer(&behaviours, &stream).await.unwrap();

    assert!(header::is_truncated(&datagram));
    assert_eq!(text(&whole), b"all of it");
}

#[test]
fn questions_on_their_way_are_bounded_for_all_and_for_each() {
    let upstream = Upstream::new(Servers::fixed(&[]));

    let mut permits: Vec<_> = (0..300).filter_map(|_| upstream.admit(client(1))).collect();
    assert_eq!(permits.len(), MAX_IN_FLIGHT_PER_CLIENT);
    permits.extend(
        (2..9)
            .flat_map(|number| vec![client(number); 200])
            .filter_map(|it| upstream.admit(it)),
    );
    assert_eq!(permits.len(), MAX_IN_FLIGHT);

    drop(permits);
    assert!(upstream.admit(client(1)).is_some());
    assert!(upstream.clients().is_empty());
}

#[tokio::test]
async fn the_hosts_resolvers_are_reloaded_without_ourselves() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("resolv.conf");
    let own: IpAddr = "169.254.53.53".parse().unwrap();
    let (servers, mut watcher) = Servers::of_file(&path, &[own], &[]);
    assert!(servers.now().is_empty());

    std::fs::write(&path, "nameserver 169.254.53.53\nnameserver 192.0.2.53\n").unwrap();
    watcher.reload();
    assert_eq!(*servers.now(), ["192.0.2.53:53".parse().unwrap()]);

    std::fs::write(
        &path,
        b"# f\xfcr alle\nnameserver 127.0.0.53\nnameserver fe80::1%1\n",
    )
    .unwrap();
    watcher.reload();
    let texts: Vec<String> = servers.now().iter().map(ToString::to_string).collect();
    assert_eq!(texts, ["127.0.0.53:53", "[fe80::1%1]:53"]);

    std::fs::remove_file(&path).unwrap();
    watcher.reload();
    assert!(servers.now().is_empty());
}
