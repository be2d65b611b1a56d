//! From an audit to rules.

use super::{
    BLUE, PUBLIC, Scene, address, eventually, expect,
    probe::{Outcome, Port},
};

#[test]
fn the_suggested_labels_allow_what_the_audit_has_seen_and_nothing_else() {
    let scene = Scene::new(&[]);
    let vip = scene.service("shop_db", &[])[0];
    scene.service("shop_api", &["--publish=8080:80"]);
    let db = scene.member(1, "db1", &["--service=shop_db"]);
    let api = scene.member(0, "api1", &["--service=shop_api"]);
    let backup = scene.member(1, "backup", &[]);
    let used = [
        (&api, vip, Port::Tcp(80)),
        (&api, address(PUBLIC), Port::Udp(80)),
        (&backup, db.v4(), Port::Icmp),
    ];
    // A published port needs no rule.
    let clients = [
        scene.outside(),
        scene.swarm[0].namespace(),
        scene.swarm[1].namespace(),
    ];
    let use_all = || {
        api.servers.clear();
        for client in clients {
            for to in [scene.node(0), scene.node(1)] {
                expect(client, to, Port::Tcp(8080), Outcome::Open);
            }
        }
        expect(
            clients[1],
            address("127.0.0.1"),
            Port::Tcp(8080),
            Outcome::Open,
        );
        for (from, to, port) in used {
            expect(from.namespace(), to, port, Outcome::Open);
        }
    };
    let suggestion = "backup:
  overlay.allow-from: \"none\"
  overlay.allow-to: \"shop_db:icmp\"
shop_api:
  overlay.allow-from: \"none\"
  overlay.allow-to: \"db:80 192.0.2.200:80/udp\"
shop_db:
  overlay.allow-from: \"api:80 backup:icmp\"
  overlay.allow-to: \"none\"
";

    scene.overlay(0, &["network", "update", "--opt=policy=audit", BLUE]);
    eventually("the labels", || {
        use_all();
        scene.overlay(1, &["flows", "--suggest"]) == suggestion
    });
    for party in scene.swarm[0]
        .overlay_json(&["flows", "--suggest"])
        .expect("JSON")
        .as_array()
        .expect("a list")
    {
        let flag = |key| {
            format!(
                "--{key}={}",
                party["labels"][format!("overlay.{key}")]
                    .as_str()
                    .expect("a list")
            )
        };
        let (place, kind) = if party["kind"] == "service" {
            (0, "service")
        } else {
            (1, "endpoint")
        };
        let name = party["name"].as_str().expect("a name");
        scene.overlay(
            place,
            &[kind, "update", &flag("allow-from"), &flag("allow-to"), name],
        );
    }
    let has_line = |words: &str| {
        let listed = scene.overlay(0, &["flows", "--network", BLUE]);
        listed
            .lines()
            .any(|line| line.split_whitespace().skip(1).take(4).eq(words.split(' ')))
    };
    expect(api.namespace(), db.v4(), Port::Tcp(81), Outcome::Open);
    assert!(has_line("shop_api shop_db 81 audited"));
    let lifted = "it enforces no network policy of service shop_api, service shop_db";
    for command in [
        &["network", "update", "--opt=policy=Audit", BLUE][..],
        &["doctor"],
    ] {
        let said = scene.said(0, command);
        assert!(said.contains(lifted), "{said}");
    }
    // The first node has neither end of this connection.
    let graph = scene.overlay(0, &["graph", BLUE, "--format=dot"]);
    assert!(graph.contains("color=black, label=\"icmp\""), "{graph}");
    scene.overlay(0, &["network", "update", "--opt-rm=policy", BLUE]);
    assert!(!scene.said(0, &["doctor"]).contains(lifted));

    expect(api.namespace(), db.v4(), Port::Tcp(81), Outcome::Refused);
    expect(db.namespace(), api.v4(), Port::Tcp(80), Outcome::Refused);
    use_all();
    assert!(has_line("shop_db shop_api 80 refused") && has_line("shop_api shop_db 80 allowed"));
    explain_names_the_rules(&scene);
}

fn explain_names_the_rules(scene: &Scene) {
    let elsewhere = scene.said(0, &["explain", "backup", "db1"]);
    let answer = format!("node {} has answered", scene.swarm[1].name());
    assert!(
        elsewhere.contains(&answer) && elsewhere.contains("allowed by `backup:icmp`"),
        "{elsewhere}"
    );
    for (place, sender) in [(0, "api1"), (0, "shop_api"), (1, "shop_api")] {
        let explained = [":80", ":81"]
            .map(|port| scene.said(place, &["explain", sender, &format!("shop_db{port}")]));
        assert!(
            explained[0].contains("allowed by `api:80` of service shop_db"),
            "{}",
            explained[0]
        );
        let advice = "add `db:81` to the label overlay.allow-to of service shop_api";
        assert!(explained[1].contains(advice), "{}", explained[1]);
    }
}
