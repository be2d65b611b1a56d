//! The cluster as a whole.

use overlay_api::{
    fake::{Replies, three_nodes},
    types::{
        GetGossipKeys, GetJoinToken, GetRootCa, GossipKeys, JoinInfo, JoinToken, RootCa,
        RotateGossipKeys, RotateJoinToken, RotateRootCa, SwarmInit, SwarmJoin, SwarmJoined,
        SwarmLeave, SwarmRelocate, SwarmUpdate, parse_role,
    },
};
use serde_json::{Value, json};

use super::{ask, assert_printed, json, replying, text};

#[tokio::test]
async fn init_says_how_others_join() {
    let made = json!({
        "node_id": "a3d5k8m2p9q1r4s6t7u0v2w4x", "worker_token": "SWMTKN-1-w", "address": "192.0.2.1:2377",
        "gossip_port": 7946,
    });
    let agent = replying::<SwarmInit>(made.clone());

    let printed = "\
Swarm initialized: current node (a3d5k8m2p9q1r4s6t7u0v2w4x) is now a manager.

To add a worker to this swarm, run the following command:

    overlay swarm join --token SWMTKN-1-w 192.0.2.1:2377

To add a manager to this swarm, run 'overlay swarm join-token manager' and follow the instructions.
";
    assert_printed(
        &agent,
        [
            ("swarm init --advertise-addr 192.0.2.1", printed),
            ("swarm init --force-new-cluster", printed),
            (
                "swarm init --format {{.NodeID}}",
                "a3d5k8m2p9q1r4s6t7u0v2w4x\n",
            ),
        ],
    )
    .await;
    assert_eq!(
        agent.asked(),
        [
            "POST /swarm/init {addresses:{advertise:192.0.2.1},availability:active}",
            "POST /swarm/init {availability:active,force_new_cluster:true}",
            "POST /swarm/init {availability:active}",
        ]
    );
    assert_eq!(json(&agent, "swarm init").await, made);

    let mut beside_docker = made;
    beside_docker["address"] = json!("192.0.2.1:2378");
    beside_docker["gossip_port"] = json!(7947);
    let agent = replying::<SwarmInit>(beside_docker);
    let command = "    overlay swarm join --gossip-port 7947 --token SWMTKN-1-w 192.0.2.1:2378\n";
    assert!(text(&agent, "swarm init").await.contains(command));
}

#[tokio::test]
async fn nodes_join_move_and_leave() {
    let reply = |call: SwarmJoin| {
        let role = parse_role(call.token.reveal())?;
        let node_id = three_nodes()[1].id;
        Ok(SwarmJoined {
            node_id,
            role,
            warnings: Vec::new(),
        })
    };
    let agent = Replies::none()
        .on(reply)
        .on(|_: SwarmLeave| Ok(None))
        .start();

    assert_printed(
        &agent,
        [
            (
                "swarm join --token worker 192.0.2.1",
                "This node joined a swarm as a worker.\n",
            ),
            (
                "swarm join --token manager 192.0.2.1:2377",
                "This node joined a swarm as a manager.\n",
            ),
            ("swarm leave -f", "Node left the swarm.\n"),
        ],
    )
    .await;
    assert_eq!(
        agent.asked(),
        [
            "POST /swarm/join {availability:active,remote:192.0.2.1:2377,token:worker}",
            "POST /swarm/join {availability:active,remote:192.0.2.1:2377,token:manager}",
            "POST /swarm/leave?force=true",
        ]
    );
    let joined = json(&agent, "swarm join --token worker a").await;
    assert_eq!(joined["role"], "worker");
    assert_eq!(json(&agent, "swarm leave").await, Value::Null);
}

#[tokio::test]
async fn relocate_says_where_a_node_is_found() {
    for (data_path, printed) in [
        ("192.0.2.7", "This node now advertises 192.0.2.7:2377.\n"),
        (
            "192.0.2.8",
            "This node now advertises 192.0.2.7:2377 and uses 192.0.2.8 for data path traffic.\n",
        ),
    ] {
        let agent =
            replying::<SwarmRelocate>(json!({"address": "192.0.2.7:2377", "data_path": data_path}));
        let line = "swarm relocate --advertise-addr 192.0.2.7 --manager a";
        assert_eq!(text(&agent, line).await, printed);
        let request = "POST /swarm/relocate {addresses:{advertise:192.0.2.7},managers:[a:2377]}";
        assert_eq!(agent.asked(), [request]);
    }
}

#[tokio::test]
async fn join_tokens_are_shown_and_rotated() {
    let info = |role: &str, token: &str| {
        Ok(JoinInfo {
            role: parse_role(role)?,
            token: JoinToken::new(token.to_owned()),
            address: ([192, 0, 2, 1], 2377).into(),
            gossip_port: 7946,
        })
    };
    let agent = Replies::none()
        .on(move |call: GetJoinToken| info(&call.role, "SWMTKN-1-old"))
        .on(move |call: RotateJoinToken| info(&call.role, "SWMTKN-1-new"))
        .start();

    let worker = "\
To add a worker to this swarm, run the following command:

    overlay swarm join --token SWMTKN-1-old 192.0.2.1:2377
";
    let manager = "\
Successfully rotated manager join token.

To add a manager to this swarm, run the following command:

    overlay swarm join --token SWMTKN-1-new 192.0.2.1:2377
";
    assert_printed(
        &agent,
        [
            ("swarm join-token worker", worker),
            ("swarm join-token manager --rotate", manager),
            ("swarm join-token -q manager", "SWMTKN-1-old\n"),
        ],
    )
    .await;
    let shown = json(&agent, "swarm join-token worker").await;
    assert_eq!(shown["token"], "SWMTKN-1-old");
}

#[tokio::test]
async fn the_root_certificate_is_printed_alone() {
    let root = |outdated_nodes, absent| RootCa {
        pem: format!("root of {outdated_nodes}\n"),
        expires: 0,
        outdated_nodes,
        absent,
    };
    let agent = Replies::none()
        .on(move |_: GetRootCa| Ok(root(0, Vec::new())))
        .on(move |_: RotateRootCa| Ok(root(2, vec!["c".to_owned()])))
        .start();

    let before = ask(&agent, "swarm ca").await.unwrap();
    let after = ask(&agent, "swarm ca --rotate").await.unwrap();

    assert_eq!(before.text, "root of 0\n");
    assert!(before.warnings.is_empty());
    assert_eq!(after.text, "root of 2\n");
    assert_eq!(
        after.warnings,
        [
            "root CA rotation is in progress; nodes still waiting for a new certificate: 2",
            "node c is unreachable and blocks the rotation until it returns; if it is permanently lost, run \
             `overlay node rm c`"
        ]
    );
    let root = json(&agent, "swarm ca --rotate").await;
    assert_eq!(root["outdated_nodes"], 2);
}

#[tokio::test]
async fn keys_show_generations_alone() {
    let keys = |primary| {
        Ok(GossipKeys {
            primary,
            accepted: vec![1, 2],
            rotated: 1_763_823_600,
            period_s: 5400,
        })
    };
    let agent = Replies::none()
        .on(move |_: GetGossipKeys| keys(2))
        .on(move |_: RotateGossipKeys| keys(1))
        .on(|_: SwarmUpdate| Ok(()))
        .start();

    let table = "\
GENERATION  USE
1           receive only
2           send and receive

last rotated 2025-11-22T15:00:00Z, rotation interval 1h 30m
";
    assert_printed(
        &agent,
        [
            ("swarm keys", table),
            ("swarm keys --format {{.Accepted}}", "[1 2]\n"),
            ("swarm keys --rotate --format {{.Primary}}", "1\n"),
        ],
    )
    .await;
    assert_eq!(json(&agent, "swarm keys").await["primary"], 2);
    agent.asked();
    let line = "swarm update --key-rotation 90m --cert-expiry 2160h";
    assert_eq!(text(&agent, line).await, "Swarm updated.\n");
    let request = "POST /swarm/update {cert_expiry_s:7776000,key_rotation_s:5400}";
    assert_eq!(agent.asked(), [request]);
}
