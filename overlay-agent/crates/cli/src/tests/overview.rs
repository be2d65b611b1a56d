//! The agent and its counters.

use overlay_api::types::{Audit, GetStats, GetStatus};
use serde_json::{Value, json};

use super::{assert_printed, json, on_terminal, replying, text};

pub(crate) fn status() -> Value {
    json!({
        "node": "a", "mode": "static", "version": "0.1.0", "pid": 4711, "uptime_s": 3725, "abi": 1,
        "kernel": "6.18.44", "attach": "tcx", "resuming": false, "flow_owners": [],
        "balancing": {"sockets": true, "sockets_for_ports_only": false, "packets": true, "driver": false},
        "encap": "native", "port": 4789, "address": "192.0.2.1", "endpoints": 1, "networks": 1, "peers": 2,
        "routes": 1, "blocks": 3, "programmed_ms": 4,
        "maps": [{"name": "ROUTE", "entries": 1, "max_entries": 65536, "bytes": 7_340_032}],
        "audit": {
            "runs": 12, "last_unix_s": 1_763_823_600, "repaired_total": 3, "last_repaired": 0,
        },
        "missing_features": [
            {"feature": "netkit (Linux 6.7)", "costs": "round trips are a quarter longer"},
        ],
    })
}

pub(crate) fn cluster() -> Value {
    json!({
        "node_id": "a3d5k8m2p9q1r4s6t7u0v2w4x", "role": "manager", "availability": "active", "state": "ready",
        "managers": [{
            "node_id": "a3d5k8m2p9q1r4s6t7u0v2w4x", "hostname": "a", "addr": "192.0.2.1:2377",
            "leader": true, "reachability": "reachable",
        }],
        "index": 42, "heard_unix_s": 1_763_823_600,
        "gossip": {
            "alive": 1, "failed": 1, "claims": 7, "queued": 0, "received": 0, "exchanges": 3, "repaired": 0,
            "refused": 0, "suspect": 0, "withdrawn": 0,
        },
        "summary": {
            "nodes": 3, "down": 1, "unknown": 0, "networks": 7, "services": 4, "short_services": 1,
            "silence_s": 2,
        },
    })
}

#[tokio::test]
async fn status_tells_everything() {
    let agent = replying::<GetStatus>(status());

    let printed = "\
3 nodes · 1 network · 1 local endpoint

Node:           a (192.0.2.1)
Mode:           static
Version:        0.1.0 (map layout 1)
Process:        4711, up 1h 2m 5s
Kernel:         6.18.44, programs attached with tcx
Encapsulation:  native, UDP port 4789
Services:       socket load balancing with per-packet fallback
Endpoints:      1
Networks:       1
Peers:          2
Routes:         1 exact, 3 blocks
Programmed in:  4 ms
Audits:         12, last at 2025-11-22T15:00:00Z; 3 repairs, 0 in the last audit
Missing:        netkit (Linux 6.7): round trips are a quarter longer

MAP    ENTRIES  CAPACITY  MEMORY
ROUTE  1        65536     7.0 MiB
";
    let line = "status --format {{.Encap}}/{{.Audit.Runs}}";
    assert_printed(&agent, [("status --all", printed), (line, "native/12\n")]).await;
    assert_eq!(json(&agent, "status").await["attach"], "tcx");
    assert_eq!(agent.asked(), ["GET /status?verbose=true"; 3]);
}

#[tokio::test]
async fn status_fits_a_terminal() {
    let mut status = status();
    status["mode"] = json!("swarm");
    status["cluster"] = cluster();
    let agent = replying::<GetStatus>(status);

    assert_eq!(
        on_terminal(&agent, "status").await,
        "\
3 nodes, 1 down · 1 manager, leader a · 7 networks · 4 services, 1 degraded

Node:           a (192.0.2.1)
Mode:           swarm
Version:        0.1.0 (map layout 1)
Process:        4711, up 1h 2m 5s
Kernel:         6.18.44, programs attached with tcx
On this node:   1 endpoint in 1 network
Missing:        netkit (Linux 6.7): round trips are a quarter longer
Role:           manager, active, ready
Manager:        a (192.0.2.1:2377), leader

Run `overlay status --all` for counters and eBPF maps.
"
    );
    assert_eq!(
        on_terminal(&agent, "status").await,
        text(&agent, "status").await
    );
}

#[tokio::test]
async fn status_tells_of_the_cluster() {
    let mut status = status();
    status["mode"] = json!("swarm");
    status["cluster"] = cluster();
    let agent = replying::<GetStatus>(status.clone());

    let output = text(&agent, "status --all").await;

    let first = "3 nodes, 1 down · 1 manager, leader a · 7 networks · 4 services, 1 degraded\n\n";
    assert!(output.starts_with(first), "{output}");
    assert!(output.contains("\nMode:           swarm\n"), "{output}");
    assert!(
        output.contains(
            "
Swarm node:     a3d5k8m2p9q1r4s6t7u0v2w4x
Role:           manager, active, ready
Manager:        a (192.0.2.1:2377), leader
Raft log:       index 42; last manager contact 2025-11-22T15:00:00Z
Gossip:         1 other node alive, 1 failed; 7 addresses known
Convergence:    0 updates received, 0 queued; 0 recovered in 3 state exchanges
Dropped:        0 messages rejected, 0 local addresses withdrawn

MAP "
        ),
        "{output}"
    );
    let line = "status --format {{.Mode}}/{{.Cluster.Role}}/{{.Cluster.Gossip.Failed}}";
    assert_printed(&agent, [(line, "swarm/manager/1\n")]).await;
    assert_eq!(json(&agent, "status").await["cluster"], cluster());

    status["mode"] = json!("none");
    status["cluster"] = Value::Null;
    status["address"] = json!("0.0.0.0");
    status["maps"] = json!([]);
    status["how_to_join"] = json!("create a network");
    let alone = replying::<GetStatus>(status);
    let output = text(&alone, "status --all").await;
    let first = "not part of a cluster: create a network\n\n";
    assert!(output.starts_with(first), "{output}");
    assert!(output.contains("\nNode:           a\n"), "{output}");
    for absent in ["Endpoints:", "MAP"] {
        assert!(!output.contains(absent), "{output}");
    }
    let alone = json(&alone, "status").await;
    assert_eq!(alone["mode"], "none");
    assert_eq!(alone["cluster"], Value::Null);
}

#[tokio::test]
async fn stats_leave_out_what_never_struck() {
    let drop = |reason, number, packets| {
        json!({
            "reason": reason, "number": number, "packets": packets, "bytes": packets * 98,
            "hint": format!("about {reason}"),
        })
    };
    let mut stats = json!({
        "walks": [{"walk": "local", "packets": 1000, "bytes": 98000}],
        "drops": [drop("malformed", 1, 0), drop("no-route", 5, 7)],
        "events_lost": 2, "control": [], "flows_evicted": 0, "conntrack_drops": 0,
    });
    let agent = replying::<GetStats>(stats.clone());

    let head = "PATH   PACKETS  BYTES\nlocal  1000     98000\n\n";
    let lost = "\n2 events lost: not read in time\n";
    let drops = "\
DROP REASON  PACKETS  BYTES  HINT
no-route     7        686    about no-route
";
    let all = "\
DROP REASON  PACKETS  BYTES  HINT
malformed    0        0      about malformed
no-route     7        686    about no-route
";
    assert_printed(
        &agent,
        [
            ("stats", &format!("{head}{drops}{lost}")),
            ("stats --all", &format!("{head}{all}{lost}")),
            ("stats --format {{.EventsLost}}", "2\n"),
        ],
    )
    .await;
    assert_eq!(json(&agent, "stats").await["drops"][1]["number"], 5);

    stats["control"] = json!([
        {"port": "gossip/udp", "event": "garbage", "count": 3},
        {"port": "gossip/udp", "event": "replay", "count": 0},
    ]);
    let agent = replying::<GetStats>(stats);
    let refused = "\nPORT        EVENT    COUNT\ngossip/udp  garbage  3\n";
    let never = "gossip/udp  replay   0\n";
    assert_printed(
        &agent,
        [
            ("stats", &format!("{head}{drops}{refused}{lost}")),
            ("stats --all", &format!("{head}{all}{refused}{never}{lost}")),
        ],
    )
    .await;
    assert_eq!(json(&agent, "stats").await["control"][0]["count"], 3);
}

#[tokio::test]
async fn audit_lists_repairs() {
    let agent = replying::<Audit>(json!({
        "checked": 42, "duration_ms": 3,
        "repaired": [{"kind": "ROUTE", "object": "10.1.0.200 of blue", "action": "added"}],
    }));

    let printed = "\
KIND   OBJECT              ACTION
ROUTE  10.1.0.200 of blue  added

42 checked, 1 repaired in 3 ms
";
    assert_printed(&agent, [("audit", printed)]).await;
    let repaired = json(&agent, "audit").await["repaired"].clone();
    assert_eq!(repaired[0]["action"], "added");
}
