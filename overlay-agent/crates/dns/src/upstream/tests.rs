use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UdpSocket},
    task::JoinSet,
    time::{Instant, sleep},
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
    /// Answers with this text after a second.
    AnswerLate(&'static [u8]),
    /// Ignores the first query.
    AnswerAgain(&'static [u8]),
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
        for number in 0_u32.. {
            let (length, from) = udp.recv_from(&mut buffer).await.unwrap();
            let query = &buffer[..length];
            let replies = match behaviour {
                Behaviour::AnswerAgain(_) if number == 0 => Vec::new(),
                Behaviour::Answer(text) | Behaviour::AnswerAgain(text) => {
                    vec![reply(query, 0, text)]
                }
                Behaviour::AnswerLate(text) => {
                    sleep(Duration::from_secs(1)).await;
                    vec![reply(query, 0, text)]
                }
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
    ask(&Servers::fixed(&servers).known(), question).await
}

fn text(reply: &[u8]) -> &[u8] {
    assert_eq!(header::id(reply), Some([0xab, 0xcd]));
    &reply[question().end..]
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
    let reply = ask(&Servers::fixed(&servers).known(), &question()).await;
    assert_eq!(text(&reply.unwrap()), b"yes");
}

#[tokio::test]
async fn a_slow_first_resolver_is_waited_for() {
    let resolvers = [Behaviour::AnswerLate(b"own"), Behaviour::Answer(b"public")];

    let reply = answer(&resolvers, &question()).await.unwrap();

    assert_eq!(text(&reply), b"own");
}

#[tokio::test]
async fn one_lost_query_does_not_change_who_is_asked_next() {
    let mut tasks = JoinSet::new();
    let own = resolver(&mut tasks, Behaviour::AnswerAgain(b"own")).await;
    let public = resolver(&mut tasks, Behaviour::Answer(b"public")).await;
    let known = Servers::fixed(&[own, public]).known();

    for expected in [&b"public"[..], b"own"] {
        assert_eq!(text(&ask(&known, &question()).await.unwrap()), expected);
    }
}

#[tokio::test]
async fn a_refusal_is_passed_on_if_no_resolver_answers() {
    for refuse in [Behaviour::Refuse, Behaviour::RefuseWithoutQuestion] {
        let reply = answer(&[refuse, refuse], &question()).await.unwrap();

        assert_eq!(header::code(&reply), Some(5));
        assert_eq!(header::question_end(&reply), Some(question().end));
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_resolver_times_out_before_the_client_each_time() {
    let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let known = Servers::fixed(&[silent.local_addr().unwrap()]).known();

    for _ in 0..2 {
        let started = Instant::now();
        assert_eq!(ask(&known, &question()).await, Err(Failure::Silence));
        assert_eq!(started.elapsed().as_secs(), 4);
    }
}

#[tokio::test]
async fn where_nobody_listens_there_is_no_wait() {
    assert_eq!(answer(&[], &question()).await, Err(Failure::Refused));

    let gone = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let socket_address = gone.local_addr().unwrap();
    drop(gone);
    let known = Servers::fixed(&[socket_address]).known();
    assert_eq!(ask(&known, &question()).await, Err(Failure::Refused));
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
