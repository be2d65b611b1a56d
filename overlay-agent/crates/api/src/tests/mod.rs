//! Requests from client to server and back, and what goes wrong between them.

mod paths;
pub(crate) mod reference;

use std::{io::Write as _, path::PathBuf, time::Duration};

use futures_util::StreamExt;
use overlay_model::{Availability, MacAddress};

use super::{
    ApiError, Client, ClientError, ErrorKind,
    fake::{FakeAgent, Replies, endpoint, event, network},
    refusals,
    types::{
        Addresses, AttachRequest, BackupFile, Detach, Explain, GetNetwork, GetStatus,
        NetworkCreate, NetworkPrune, NodeUpdate, SwarmLeave, SwarmRestore, parse_role,
    },
};

fn request(name: &str) -> AttachRequest {
    AttachRequest {
        netns: PathBuf::from("/proc/1/ns/net"),
        network: "blue".to_owned(),
        name: name.to_owned(),
        ..AttachRequest::default()
    }
}

fn detach(name: &str, network: Option<&str>) -> Detach {
    Detach {
        name: name.to_owned(),
        network: network.map(str::to_owned),
    }
}

fn explain(source: &str, destination: &str, network: Option<&str>) -> Explain {
    Explain {
        source: source.to_owned(),
        destination: destination.to_owned(),
        network: network.map(str::to_owned),
    }
}

fn refusal(error: ClientError) -> ApiError {
    let ClientError::Refused(refusal) = error else {
        panic!("no refusal: {error:?}");
    };
    refusal
}

/// An agent that never replies.
fn hanging() -> FakeAgent {
    let Replies(routes) = Replies::none();
    Replies(routes.on(async |_, _: GetStatus| std::future::pending().await)).start()
}

#[tokio::test]
async fn what_is_too_long_is_refused_with_its_limit_before_it_is_sent() {
    let nobody = Client::new(&PathBuf::from("/proc/none"));
    let (longest, long) = ("%".repeat(4096), "a".repeat(70_000));

    for error in [
        nobody.send(detach(&long, None)).await.unwrap_err(),
        nobody.send(explain("a", &long, None)).await.unwrap_err(),
    ] {
        let message = "the name is too long: 70000 bytes exceeds the limit of 4096";
        assert_eq!(error.to_string(), message);
    }
    let large = nobody.send(request(&long.repeat(30))).await.unwrap_err();
    assert!(
        large.to_string().ends_with("the limit of 2097152"),
        "{large}"
    );
    let fits = nobody
        .send(explain(&longest, &longest, Some(&longest)))
        .await;
    assert!(matches!(fits, Err(ClientError::NotRunning { .. })));
}

#[tokio::test]
async fn requests_and_replies_arrive_as_they_are() {
    let sent = AttachRequest {
        addresses: vec!["10.1.0.77".parse().unwrap()],
        mac: Some(MacAddress([2, 0, 0, 0, 0, 7])),
        ..request("web")
    };
    let expected = sent.clone();
    let agent = Replies::none().on(move |call: AttachRequest| {
        assert_eq!(call, expected);
        Ok(endpoint("web"))
    });

    let made = agent.start().client().send(sent).await.unwrap();

    assert_eq!(made, endpoint("web"));
}

#[tokio::test]
async fn names_survive_the_url_whatever_they_are_like() {
    let agent = Replies::none()
        .on(|call: GetNetwork| Ok(network(&call.name)))
        .on(|_: NetworkPrune| Ok(Vec::new()))
        .on(|call: Explain| Err(ApiError::not_found(call.source + &call.destination)))
        .start();
    let client = agent.client();

    // Some are called like a verb.
    for name in [
        "prune",
        "init",
        "all",
        "a.b",
        "a/b?c=d&e%f ü#",
        "../status",
        "..\\a",
        "%2e%2e",
        "...",
        " a\t\n",
    ] {
        let verbose = false;
        let name = name.to_owned();
        let request = GetNetwork {
            name: name.clone(),
            verbose,
        };
        assert_eq!(client.send(request).await.unwrap().name, name);
        let refused = client.send(explain(&name, "/&", None)).await.unwrap_err();
        assert_eq!(refusal(refused).error, name + "/&");
    }
}

#[tokio::test]
async fn dots_as_a_name_reach_no_other_path() {
    let nobody = Client::new(&PathBuf::from("/proc/none"));

    for name in [".", ".."] {
        let refused = refusal(nobody.send(detach(name, None)).await.unwrap_err());

        assert_eq!(refused.kind, ErrorKind::NotFound);
        assert!(refused.error.contains(&format!("`{name}`")), "{refused}");
    }
}

#[tokio::test]
async fn refusals_keep_their_kind_and_help() {
    let expected = refusals::no_network("red");
    let reply = expected.clone();
    let agent = Replies::none().on(move |_: Detach| Err(reply.clone()));

    let refused = agent.start().client().send(detach("web", None)).await;

    let refused = refusal(refused.unwrap_err());
    assert_eq!(refused, expected);
    assert_eq!(refused.kind, ErrorKind::NotFound);
    assert!(refused.help.is_some());
}

#[tokio::test]
async fn only_backups_may_be_long() {
    let agent = Replies::none()
        .on(|_: SwarmRestore| Err(refusals::is_static()))
        .on(|_: AttachRequest| Ok(endpoint("web")))
        .start();
    let client = agent.client();
    let long = "a".repeat(3 << 20);
    let restore = SwarmRestore {
        files: vec![BackupFile::new(long.clone().into_bytes().into())],
        addresses: Addresses::default(),
        gossip_port: None,
        availability: Availability::Active,
    };

    let arrived = refusal(client.send(restore).await.unwrap_err());
    client.send(request(&long)).await.unwrap_err();

    assert_eq!(arrived, refusals::is_static());
    assert_eq!(agent.asked().len(), 1);
}

#[test]
fn there_are_two_roles() {
    assert_eq!(
        parse_role("king").unwrap_err(),
        ApiError::bad_request("invalid role `king`: expected worker or manager")
    );
}

fn understood<T>() -> Result<T, ApiError> {
    Err(ApiError::unavailable("this was understood"))
}

#[tokio::test]
async fn requests_of_another_version_are_refused_in_json() {
    let agent = Replies::none()
        .on(|_: GetStatus| understood())
        .on(|_: Explain| understood())
        .on(|_: AttachRequest| understood())
        .on(|_: NetworkCreate| understood())
        .on(|_: NodeUpdate| understood())
        .on(|_: SwarmLeave| understood())
        .start();
    for (request, body, status, error) in [
        ("GET /nothing", "", 404, "API path /nothing not found"),
        (
            "PUT /status",
            "",
            400,
            "method PUT is not allowed for /status",
        ),
        (
            "GET /explain",
            "",
            400,
            "Failed to deserialize query string",
        ),
        ("POST /endpoints", "", 400, "invalid request to attach: EOF"),
        (
            "POST /endpoints",
            r#"{"netns":"/x","network":"x","name":"x","aliases":[],"colour":1}"#,
            400,
            "invalid request to attach: unknown field `colour`",
        ),
        (
            "POST /networks",
            r#"{"name":"x","colour":1}"#,
            400,
            "invalid request to create a network:",
        ),
        (
            "POST /nodes/a",
            r#"{"role":"king"}"#,
            400,
            "invalid request to update a node:",
        ),
        (
            "POST /swarm/leave?force=maybe",
            "",
            400,
            "Failed to deserialize query string",
        ),
    ] {
        let path = super::socket_path(agent.run_dir());
        let length = body.len();
        let head = format!(
            "{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
        );
        let answer = tokio::task::spawn_blocking(move || {
            let mut stream = std::os::unix::net::UnixStream::connect(path).unwrap();
            write!(stream, "{head}{body}").unwrap();
            std::io::read_to_string(stream).unwrap()
        });
        let answer = answer.await.unwrap();

        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{answer}"
        );
        assert!(
            answer.contains(&format!(r#"{{"error":"{error}"#)),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn events_stream_until_the_agent_stops() {
    let agent = Replies::none().start();
    let events = agent.client().events().await.unwrap();
    let mut events = Box::pin(events);

    for n in 0..3 {
        assert_eq!(events.next().await.unwrap().unwrap(), event(n));
    }
    let stop = agent.stopped();
    let (took, end) = tokio::join!(stop, events.next());

    assert!(end.is_none());
    assert!(took < Duration::from_secs(4), "{took:?}");
}

#[tokio::test]
async fn a_missing_agent_is_named_with_the_way_to_start_it() {
    let directory = tempfile::tempdir().unwrap();
    let client = Client::new(directory.path());

    let error = client.send(GetStatus::default()).await.unwrap_err();

    let run_dir = directory.path().display();
    assert_eq!(
        overlay_model::chain(&error),
        format!(
            "could not connect to the agent at {run_dir}/agent.sock: No such file or directory"
        )
    );
    let help = format!(
        "start it with `overlay-agent --run-dir {run_dir}`, or use --run-dir to select a running agent"
    );
    assert_eq!(error.help(), Some(help));
    assert!(matches!(
        client.events().await.err(),
        Some(ClientError::NotRunning { .. })
    ));
}

#[tokio::test]
async fn a_dead_agents_socket_is_the_same() {
    let directory = tempfile::tempdir().unwrap();
    drop(std::os::unix::net::UnixListener::bind(super::socket_path(directory.path())).unwrap());

    let error = Client::new(directory.path())
        .send(GetStatus::default())
        .await
        .unwrap_err();

    assert!(matches!(error, ClientError::NotRunning { .. }), "{error}");
}

#[tokio::test]
async fn a_hanging_agent_is_given_up() {
    let agent = hanging();
    let client = agent.client().with_timeout(Duration::from_millis(50));

    let error = client.send(GetStatus::default()).await.unwrap_err();

    assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
}

#[tokio::test]
async fn a_hanging_request_does_not_keep_the_agent_from_stopping() {
    let agent = hanging();
    let client = agent.client().with_timeout(Duration::from_millis(100));
    client.send(GetStatus::default()).await.unwrap_err();
    let client = agent.client();
    let mut asking = tokio::task::JoinSet::new();
    asking.spawn(async move { client.send(GetStatus::default()).await });
    tokio::time::sleep(Duration::from_millis(100)).await;

    let took = agent.stopped().await;

    assert!(took < Duration::from_secs(3), "{took:?}");
}

#[tokio::test]
async fn an_agent_that_breaks_off_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let listener = tokio::net::UnixListener::bind(super::socket_path(directory.path())).unwrap();
    let client = Client::new(directory.path());

    let break_off = async { drop(listener.accept().await.unwrap()) };
    let (asked, ()) = tokio::join!(client.send(GetStatus::default()), break_off);

    let error = asked.unwrap_err();
    assert!(matches!(error, ClientError::Broken { .. }), "{error}");
}
