//! What is wrong, and errors.

use std::process::ExitCode;

use overlay_api::{
    ApiError, Client,
    fake::Replies,
    refusals,
    types::{Diagnose, Explain, ListEndpoints},
};
use serde_json::json;

use super::{answer, ask, assert_printed, json, on_terminal, refused, replying, verb};
use crate::answer::Stdout;

#[tokio::test]
async fn doctor_marks_verdicts() {
    let kernel = json!({"name": "kernel", "verdict": "ok", "detail": "6.18.44"});
    let netkit = json!({
        "name": "netkit", "verdict": "warn", "detail": "not in this kernel",
        "remedy": "use Linux 6.7 or newer",
    });
    let port = json!({
        "name": "port", "verdict": "fail", "detail": "4789 is taken", "remedy": "stop what uses it",
        "kind": "other",
    });
    let healthy = replying::<Diagnose>(json!([kernel, netkit]));
    let ill = replying::<Diagnose>(json!([kernel, netkit, port]));

    let good = ask(&healthy, "doctor").await.unwrap();
    let bad = ask(&ill, "doctor").await.unwrap();

    assert_eq!(
        good.text,
        "\
✓ kernel  6.18.44
! netkit  not in this kernel
          → use Linux 6.7 or newer

1 passed, 1 warning, 0 failed
"
    );
    assert_eq!(good.code, ExitCode::SUCCESS);
    assert!(
        bad.text
            .contains("✗ port    4789 is taken\n          → stop what uses it")
    );
    assert_eq!(bad.code, ExitCode::FAILURE);
    let line = r"doctor --format {{.Name}}\t{{.Verdict}}";
    assert_printed(&ill, [(line, "kernel\tok\nnetkit\twarn\nport\tfail\n")]).await;
    assert_eq!(json(&ill, "doctor").await[2], port);

    assert_eq!(
        on_terminal(&ill, "doctor").await,
        "\
✗ port    4789 is taken
          → stop what uses it
! netkit  not in this kernel
          → use Linux 6.7 or newer

1 passed, 1 warning, 1 failed
"
    );
    assert_eq!(on_terminal(&ill, "doctor --all").await, bad.text);
    let moved = json!({"name": "half moved", "verdict": "ok", "detail": "shop_web"});
    let moving = replying::<Diagnose>(json!([kernel, moved]));
    assert!(
        on_terminal(&moving, "doctor")
            .await
            .starts_with("✓ migration  shop_web\n\n2 passed")
    );
    let perfect = replying::<Diagnose>(json!([kernel]));
    assert_eq!(
        on_terminal(&perfect, "doctor").await,
        "1 passed, 0 warnings, 0 failed\n"
    );
}

#[tokio::test]
async fn doctor_counts_the_nodes_of_a_whole_cluster() {
    let check = |node| json!({"node": node, "name": "dns", "verdict": "warn", "detail": "slow"});
    let agent = replying::<Diagnose>(json!([check("a"), check("a"), check("b")]));

    let text = ask(&agent, "doctor").await.unwrap().text;

    assert!(
        text.ends_with("\n2 nodes, 3 warnings, 0 failed\n"),
        "{text}"
    );
}

#[tokio::test]
async fn doctor_finds_a_missing_agent() {
    let directory = tempfile::tempdir().unwrap();
    let client = Client::new(directory.path());

    let output = answer(&client, verb("overlay doctor"), None, Stdout::Pipe)
        .await
        .unwrap();

    assert_eq!(output.code, ExitCode::FAILURE);
    assert!(
        output
            .text
            .starts_with("✗ agent  could not connect to the agent at /"),
        "{}",
        output.text
    );
    assert!(
        output
            .text
            .contains("→ start it with `overlay-agent --run-dir")
    );
}

#[tokio::test]
async fn explain_says_which_step_decides() {
    let explained = |arrives, verdict: &str, detail: &str| {
        replying::<Explain>(json!({
            "source": "web", "destination": "10.1.0.70", "network": "blue", "arrives": arrives,
            "steps": [
                {"step": "source", "verdict": "ok", "detail": "web sends as 10.1.0.2"},
                {"step": "MTU", "verdict": "note", "detail": "packets over 1450 bytes are refused"},
                {"step": "route", "verdict": verdict, "detail": detail},
            ],
        }))
    };
    let healthy = explained(true, "ok", "block 10.1.0.64/26 of node b");
    let ill = explained(false, "stop", "nobody has it");

    let good = ask(&healthy, "explain web 10.1.0.70 --network blue");
    let good = good.await.unwrap();
    let bad = ask(&ill, "explain web 10.1.0.70").await.unwrap();

    assert_eq!(
        good.text,
        "\
web → 10.1.0.70 on blue
✓ source  web sends as 10.1.0.2
! MTU     packets over 1450 bytes are refused
✓ route   block 10.1.0.64/26 of node b
the packet would be delivered, as far as this node can tell
"
    );
    assert_eq!(good.code, ExitCode::SUCCESS);
    assert_eq!(
        healthy.asked(),
        ["GET /explain?destination=10.1.0.70&network=blue&source=web"]
    );
    assert_eq!(bad.code, ExitCode::FAILURE);
    assert!(
        bad.text
            .ends_with("✗ route   nobody has it\nthe packet would not be delivered\n")
    );
    assert_eq!(json(&ill, "explain web x").await["arrives"], false);
}

#[tokio::test]
async fn errors_keep_the_agents_advice() {
    for (error, printed) in [
        (
            refusals::no_network("red"),
            "network red not found\n  → run `overlay network ls` to list networks",
        ),
        (
            refusals::not_attachable("tasks"),
            "Could not attach to network tasks: network tasks not manually attachable\n  → use `overlay network \
             create --attachable` to create a network for standalone containers",
        ),
        (
            refusals::already_in_swarm(),
            "This node is already part of a swarm\n  → run `overlay swarm leave` before creating or joining \
             another cluster",
        ),
        (
            refusals::not_on_network("web", "red"),
            "service web is not attached to network red\n  → omit --network to attach to all of the service's \
             networks, or run `overlay service update --network-add red web` first",
        ),
        (
            refusals::is_static(),
            "this node is in a static cluster: its networks and peers are defined in its configuration file\n  → \
             edit them in that file or, to use a swarm, remove its `cluster` section; then restart the agent",
        ),
        (
            ApiError::forbidden("invalid join token"),
            "invalid join token",
        ),
    ] {
        let reply = move |_: ListEndpoints| Err(error.clone());
        let agent = Replies::none().on(reply).start();
        assert_eq!(refused(&agent, "endpoint ls").await, printed);
    }
}
