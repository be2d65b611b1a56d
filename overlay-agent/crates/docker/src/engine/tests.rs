//! The client against a fake of Docker.

#![expect(clippy::disallowed_methods, reason = "they are what is tested")]

use std::pin::pin;

use axum::{
    Router,
    extract::Query,
    http::{StatusCode, Uri},
    response::Redirect,
};
use futures_util::StreamExt as _;
use tokio::{net::UnixListener, task::JoinSet};

use super::*;

/// Answers like a Docker whose container got a signal at the very time from which events are wanted.
async fn docker(uri: Uri, Query(query): Query<BTreeMap<String, String>>) -> (StatusCode, String) {
    let reply = match uri.path().rsplit('/').next() {
        Some("version") => json!({"ApiVersion": "1.41"}),
        Some("events") => json!({
            "Type": "container",
            "Action": "kill",
            "Actor": {"ID": "web", "Attributes": {"signal": "15"}},
            "timeNano": query["since"].replace('.', "").parse::<i64>().unwrap(),
        }),
        Some("services") => json!([
            {"ID": "later", "Spec": {"Name": "web", "Labels": null, "RollbackConfig": {"FailureAction": "rollback"},
                "TaskTemplate": {"Networks": [{"Target": "n1", "Aliases": ["www"]}], "Runtime": {"New": 1},
                    "ContainerSpec": {"Labels": {"overlay.drain": "5s", "overlay.source-check": "off"}}}},
                "Endpoint": {"VirtualIPs": [{"NetworkID": "n1", "Addr": "10.0.1.2/24"}], "Ports": [
                    {"Protocol": "quic", "PublishedPort": 443, "TargetPort": 443},
                    {"Protocol": "tcp", "PublishedPort": 8080, "TargetPort": 80}]}},
            {"ID": "odd", "Spec": {"Name": 7}},
        ]),
        Some("missing" | "start") => {
            let reply = json!({"message": uri.path()});
            return (StatusCode::INTERNAL_SERVER_ERROR, reply.to_string());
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
        matches!(event, EngineEvent::Container(_, ContainerEvent::Signalled(it)) if call.contains(&it.at_ns)),
        "{event:?}"
    );
}

#[tokio::test]
async fn an_older_docker_is_asked_for_its_own_version() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, _server) = connect(directory.path()).await;

    let refused = engine.network("missing").await.unwrap_err();

    let path = "/v1.41/networks/missing";
    assert!(refused.to_string().ends_with(path), "{refused}");
}

#[tokio::test]
async fn a_name_never_leads_to_another_path() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, _server) = connect(directory.path()).await;

    for (name, sent) in [
        ("../a?b#", "..%2Fa%3Fb%23"),
        ("%2e%2e", "%252e%252e"),
        ("..\\a", "..%5Ca"),
    ] {
        let id = ContainerId::new(name);
        let refused = engine.start(&id).await.unwrap_err().to_string();
        let path = format!("/v1.41/containers/{sent}/start");
        assert!(refused.ends_with(&path), "{refused}");
    }
    for name in [".", ".."] {
        assert!(engine.container(name).await.unwrap_err().is_not_found());
        assert!(engine.network(name).await.unwrap().is_none());
    }
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("docker.sock");
    let moved = Router::new().fallback(async || Redirect::permanent("/elsewhere"));
    let mut server = JoinSet::new();
    server.spawn(axum::serve(UnixListener::bind(&path).unwrap(), moved).into_future());

    let error = Engine::connect(&path).await.unwrap_err();

    assert!(
        matches!(error, EngineError::Refused { status: 308, .. }),
        "{error}"
    );
}

#[tokio::test]
async fn a_missing_docker_is_named_with_the_cause() {
    let error = Engine::connect(Path::new("/proc/none")).await.unwrap_err();

    assert_eq!(
        overlay_model::chain(&error),
        "could not connect to Docker at /proc/none: No such file or directory"
    );
}

#[tokio::test]
async fn unknown_values_and_one_unreadable_service_leave_the_others_readable() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, _server) = connect(directory.path()).await;

    let services = engine.services().await.unwrap();

    let [web] = &services.objects[..] else {
        panic!("{services:?}");
    };
    assert_eq!(web.networks["n1"], ["www"]);
    assert_eq!(web.labels.keys().collect::<Vec<_>>(), ["overlay.drain"]);
    assert_eq!(web.addresses["n1"].to_string(), "10.0.1.2");
    assert_eq!((web.ports.len(), web.ports[0].published), (1, Some(8080)));
    assert!(services.may_hide("odd") && !services.may_hide("removed"));
}

#[test]
fn a_port_that_is_only_exposed_counts_as_listed() {
    for (ports, is_listed) in [
        (json!({"80/tcp": null}), true),
        (json!({}), false),
        (json!(null), false),
    ] {
        let reply = replies::read(json!({"NetworkSettings": {"Ports": ports}})).unwrap();

        assert_eq!(
            replies::container(reply).has_listed_ports,
            is_listed,
            "{ports}"
        );
    }
}

#[test]
fn the_labels_of_a_task_make_no_other_container_a_task() {
    let labels = json!({"com.docker.swarm.service.id": "s1", "com.docker.swarm.task.id": "t1"});
    for (name, expected) in [
        ("/web.1.t1", Some("s1")),
        ("/copy", None),
        ("/web.1.t2", None),
    ] {
        let inspected = json!({"Name": name, "Config": {"Labels": labels}});
        let listed = json!({"Names": [name], "Labels": labels});

        let inspected = replies::container(replies::read(inspected).unwrap());
        let listed = replies::listed_container(replies::read(listed).unwrap());

        assert_eq!(inspected.swarm_service.as_deref(), expected, "{name}");
        assert_eq!(listed.swarm_service.as_deref(), expected, "{name}");
    }
}

#[test]
fn a_list_has_the_name_the_state_and_the_health() {
    use ContainerState::{Ended, Restarting, Running, Unknown};
    use overlay_model::TaskState;

    for (state, status, expected) in [
        ("running", "Up 3 hours", (Running, None)),
        (
            "running",
            "Up 3 hours (healthy)",
            (Running, Some(TaskState::Running)),
        ),
        (
            "running",
            "Up 3 hours (unhealthy)",
            (Running, Some(TaskState::Unhealthy)),
        ),
        (
            "running",
            "Up 1 second (health: starting)",
            (Running, Some(TaskState::Starting)),
        ),
        ("paused", "Up 3 hours (Paused)", (Running, None)),
        (
            "restarting",
            "Restarting (1) 2 seconds ago",
            (Restarting, None),
        ),
        ("exited", "Exited (0) 2 seconds ago", (Ended, None)),
        ("hibernating", "", (Unknown, None)),
    ] {
        let reply = json!({"Names": ["/app/db", "/db"], "State": state, "Status": status});

        let listed = replies::listed_container(replies::read(reply).unwrap());

        assert_eq!(listed.name, "db");
        assert_eq!((listed.state, listed.health), expected, "{status}");
    }
}
