//! Nodes of the cluster.

use overlay_api::{
    ApiError,
    fake::{Replies, three_nodes},
    types::{
        GetNode, ListNodeEndpoints, ListNodes, NodeEndpoint, NodeInfo, NodeRemove, NodeUpdate,
        NodeUpdated,
    },
};
use overlay_model::{MacAddress, Protocol, PublishMode, PublishedPort};
use serde_json::{Value, json};

use super::{ask, assert_printed, json, on_terminal, replying, text};

const MISSING: &str = "node nobody not found\n  → `overlay node ls` shows them";

fn find(name: &str) -> Result<NodeInfo, ApiError> {
    let mut nodes = three_nodes().into_iter();
    let found = nodes.find(|node| node.description.hostname == name);
    found.ok_or_else(|| {
        ApiError::not_found(format!("node {name} not found"))
            .with_help("`overlay node ls` shows them")
    })
}

#[tokio::test]
async fn node_ls_looks_like_docker_s() {
    let agent = Replies::none().on(|_: ListNodes| Ok(three_nodes())).start();

    let table = "\
ID                           HOSTNAME  STATUS  AVAILABILITY  MANAGER STATUS  ENGINE VERSION
a3d5k8m2p9q1r4s6t7u0v2w4x *  a         Ready   Active        Leader          0.1.0
b3d5k8m2p9q1r4s6t7u0v2w4x    b         Ready   Active        Reachable       0.1.0
c3d5k8m2p9q1r4s6t7u0v2w4x    c         Down    Active                        0.1.0
";
    assert_eq!(
        on_terminal(&agent, "node ls").await,
        table.replace("ENGINE ", "")
    );
    assert_printed(
        &agent,
        [
            ("node ls", table),
            (
                "node list -q --filter role=worker",
                "c3d5k8m2p9q1r4s6t7u0v2w4x\n",
            ),
            (
                r"node ls --format {{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.Self}}",
                "a\tReady\tActive\tLeader\ttrue\nb\tReady\tActive\tReachable\tfalse\nc\tDown\tActive\t\tfalse\n",
            ),
            (
                r"node ls --format table~{{.ID}}\t{{.EngineVersion}} -f name=b",
                "ID                         ENGINE VERSION\nb3d5k8m2p9q1r4s6t7u0v2w4x  0.1.0\n",
            ),
        ],
    )
    .await;
    let all = json(&agent, "node ls").await;
    assert_eq!(all[0]["manager_status"]["leader"], true);
    assert_eq!(all[2]["spec"]["labels"]["rack"], "7");
}

#[tokio::test]
async fn a_manager_that_does_not_answer_is_unreachable() {
    let mut nodes = json!(three_nodes());
    nodes[1]["manager_status"]["reachability"] = json!("unreachable");
    let agent = replying::<ListNodes>(nodes);

    let line = "node ls -f name=b --format {{.ManagerStatus}}";
    assert_printed(&agent, [(line, "Unreachable\n")]).await;
}

#[tokio::test]
async fn node_inspect_shows_all() {
    let agent = Replies::none().on(|call: GetNode| find(&call.name)).start();

    let output = ask(&agent, "node inspect a c nobody").await.unwrap();
    let nodes: Value = serde_json::from_str(&output.text).unwrap();

    assert_eq!(nodes[0]["self"], true);
    assert_eq!(nodes[1]["status"]["state"], "down");
    assert_eq!(nodes[1]["manager_status"], Value::Null);
    assert_eq!(output.problems, [MISSING]);
    let pretty = "\
ID:             b3d5k8m2p9q1r4s6t7u0v2w4x
Hostname:       b
Joined at:      2025-11-22T15:00:00Z
Role:           manager
State:          Ready
Availability:   Active
Address:        192.0.2.2
Data path:      192.0.2.2
Gossip:         192.0.2.2:7946
Manager status: Reachable (192.0.2.2:2377)
Engine version: 0.1.0

ID:             c3d5k8m2p9q1r4s6t7u0v2w4x
Hostname:       c
Joined at:      2025-11-22T15:00:00Z
Role:           worker
State:          Down
Availability:   Active
Address:        192.0.2.3
Data path:      192.0.2.3
Gossip:         192.0.2.3:7946
Engine version: 0.1.0
Label:          rack=7
";
    let line = "node inspect c --format {{.Spec.Role}}/{{.Status.State}}/{{.Description.Hostname}}";
    assert_printed(
        &agent,
        [
            (line, "worker/down/c\n"),
            (
                "node inspect b c -f {{.Status.Addr}}~{{with~.ManagerStatus}}{{.Leader}}~{{.Addr}}{{else}}-{{end}}",
                "192.0.2.2 false 192.0.2.2:2377\n192.0.2.3 -\n",
            ),
            ("node inspect --pretty b c", pretty),
        ],
    )
    .await;
}

#[tokio::test]
async fn node_ps_lists_endpoints() {
    let reply = |call: ListNodeEndpoints| match call.name.as_str() {
        "self" => Ok(vec![NodeEndpoint {
            ports: vec![PublishedPort {
                protocol: Protocol::Tcp,
                published: 8080,
                target: 80,
                mode: PublishMode::Host,
                address: None,
                following: 0,
                from: std::collections::BTreeSet::new(),
            }],
            id: "01".repeat(32),
            name: "web".to_owned(),
            network: "blue".to_owned(),
            addresses: vec![[10, 1, 0, 2].into()],
            mac: MacAddress([2, 0, 0, 0, 0, 7]),
            node: "a".to_owned(),
        }]),
        name => find(name).map(|_idle| Vec::new()),
    };
    let agent = Replies::none().on(reply).start();

    let table = "\
ENDPOINT ID   NAME  NETWORK  ADDRESSES  MAC ADDRESS        NODE  PORTS
010101010101  web   blue     10.1.0.2   02:00:00:00:00:07  a     *:8080->80/tcp
";
    assert_printed(
        &agent,
        [("node ps", table), ("node ps -q b self", "010101010101\n")],
    )
    .await;
    let endpoints = json(&agent, "node ps self").await;
    assert_eq!(endpoints[0]["addresses"][0], "10.1.0.2");
    let output = ask(&agent, "node ps nobody").await.unwrap();
    assert_eq!(output.problems, [MISSING]);
}

#[tokio::test]
async fn nodes_are_updated() {
    let reply = |call: NodeUpdate| {
        let node = find(&call.name)?;
        let changed = Some(node.spec.role) != call.role;
        Ok(NodeUpdated { node, changed })
    };
    let agent = Replies::none().on(reply).start();

    let line = "node update --availability drain --label-add row=2 --label-rm rack c";
    assert_eq!(text(&agent, line).await, "c\n");
    let request = "POST /nodes/c {add_labels:{row:2},availability:drain,remove_labels:[rack]}";
    assert_eq!(agent.asked(), [request]);

    let promoted = ask(&agent, "node promote c nobody b").await.unwrap();
    let demoted = text(&agent, "node demote b c").await;
    assert_eq!(
        promoted.text,
        "Node c promoted to a manager in the swarm.\nNode b is already a manager.\n"
    );
    assert_eq!(promoted.problems, [MISSING]);
    assert_eq!(
        demoted,
        "Manager b demoted in the swarm.\nNode c is already a worker.\n"
    );
    assert_eq!(
        agent.asked(),
        [
            "POST /nodes/c {role:manager}",
            "POST /nodes/nobody {role:manager}",
            "POST /nodes/b {role:manager}",
            "POST /nodes/b {role:worker}",
            "POST /nodes/c {role:worker}",
        ]
    );
    let promoted = json(&agent, "node promote b").await;
    assert_eq!(promoted[0]["changed"], false);
    assert_eq!(promoted[0]["node"]["spec"]["role"], "manager");
    let updated = json(&agent, "node update --role worker b").await;
    assert_eq!(updated["changed"], true);
}

#[tokio::test]
async fn nodes_are_forgotten() {
    let reply = |call: NodeRemove| match call.name.as_str() {
        "b" if !call.force => Err(ApiError::conflict(
            "node b is not down and can't be removed",
        )),
        name => find(name),
    };
    let agent = Replies::none().on(reply).start();

    let removed = ask(&agent, "node rm b c nobody").await.unwrap();
    let forced = json(&agent, "node rm --force b").await;

    assert_eq!(removed.text, "c\n");
    let refused = "node b is not down and can't be removed";
    assert_eq!(removed.problems, [refused, MISSING]);
    assert_eq!(forced[0]["description"]["hostname"], "b");
}
