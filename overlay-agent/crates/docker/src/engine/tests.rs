//! The client against a fake of Docker.

use std::{collections::BTreeMap, io, pin::pin, time::UNIX_EPOCH};

use axum::{
    Router,
    extract::Query,
    http::{StatusCode, Uri},
};
use serde_json::json;
use tokio::{net::UnixListener, task::JoinSet};

use super::*;

/// Answers like a Docker whose container got a signal at the very time from which events are wanted. It
/// refuses signals, so that a test sees them.
async fn docker(uri: Uri, Query(query): Query<BTreeMap<String, String>>) -> (StatusCode, String) {
    let reply = match uri.path().rsplit('/').next() {
        Some("version") => json!({"ApiVersion": "1.41"}),
        Some("events") => json!({
            "Type": "container",
            "Action": "kill",
            "Actor": {"ID": "web", "Attributes": {"signal": "15"}},
            "timeNano": query["since"].replace('.', "").parse::<i64>().unwrap(),
        }),
        Some("kill") => {
            let reply = json!({"message": format!("got {}", query["signal"])});
            return (StatusCode::CONFLICT, reply.to_string());
        }
        _ => json!({"Id": "web", "State": {"StartedAt": "1970-01-01T00:01:00.25Z"}}),
    };
    (StatusCode::OK, format!("{reply}\n"))
}

async fn connect(directory: &Path) -> (Engine, JoinSet<io::Result<()>>) {
    let path = directory.join("docker.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let mut server = JoinSet::new();
    server.spawn(axum::serve(listener, Router::new().fallback(docker)).into_future());
    (Engine::connect(&path).await.unwrap(), server)
}

#[tokio::test]
async fn a_container_that_was_started_again_gets_no_signal_of_its_last_run() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, _server) = connect(directory.path()).await;
    let running = engine.container("web").await.unwrap();
    let earlier = Container {
        started_ns: running.started_ns - 1,
        ..running.clone()
    };

    engine.signal(&earlier, "SIGTERM").await.unwrap();
    let sent = engine.signal(&running, "SIGTERM").await.unwrap_err();

    assert_eq!(sent.to_string(), "Docker returned an error: got SIGTERM");
}

#[tokio::test]
async fn events_begin_at_the_call_and_have_the_same_clock_as_starts() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, _server) = connect(directory.path()).await;
    let now = || UNIX_EPOCH.elapsed().unwrap().as_nanos().cast_signed();

    let before = now();
    let mut events = pin!(engine.events());
    let call = before..=now();
    let container = engine.container("web").await.unwrap();
    let event = events.next().await.unwrap().unwrap();

    assert_eq!(container.started_ns, 60_250_000_000);
    assert!(
        matches!(event, EngineEvent::Signalled { at_ns, .. } if call.contains(&at_ns)),
        "{event:?}"
    );
}
