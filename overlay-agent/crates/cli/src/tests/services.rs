//! Services.

use overlay_api::{
    fake::{FakeAgent, Replies, endpoint},
    refusals,
    types::{
        AttachRequest, EndpointInfo, GetService, ListServices, ListTasks, ServiceCreate,
        ServiceCreated, ServiceInfo, ServiceRemove, ServiceUpdate, TaskAttach,
    },
};
use overlay_model::{EndpointMode, HealthCheck, HealthProbe, PublishMode};
use serde_json::{Value, json};

use super::{ask, assert_printed, assert_wrong, json, replying, text, verb};
use crate::arguments::{Verb, service::ServiceCommand};

/// The service `web` as JSON.
fn web() -> Value {
    let port = |published: u16, target: u16, protocol: &str| {
        json!({
            "protocol": protocol, "target_port": target, "published_port": published,
            "publish_mode": "ingress",
        })
    };
    let ports = [port(8080, 80, "tcp"), port(5353, 53, "udp")];
    let endpoint_spec = json!({"mode": "vip", "ports": ports});
    let blue = "d05k8m2p9q1r4s6t7u0v2w4x6";
    json!({
        "id": "e05k8m2p9q1r4s6t7u0v2w4x6", "version": {"index": 1},
        "created_at": 1_763_823_600, "updated_at": 1_763_823_600,
        "spec": {
            "name": "web", "labels": {"tier": "front"}, "networks": [{"target": blue, "name": "blue"}],
            "endpoint_spec": endpoint_spec, "drain_s": 10, "health": null, "options": {},
        },
        "endpoint": {
            "spec": endpoint_spec, "ports": ports,
            "virtual_ips": [{"network_id": blue, "addr": "10.0.0.201/24"}],
        },
        "service_status": {"running_tasks": 1, "desired_tasks": 2},
    })
}

pub(crate) fn service() -> ServiceInfo {
    serde_json::from_value(web()).unwrap()
}

/// An agent that knows `web`, makes it, changes it and takes it away.
fn agent() -> FakeAgent {
    Replies::none()
        .on(|call: GetService| match call.name.as_str() {
            "web" => Ok(service()),
            name => Err(refusals::no_service(name)),
        })
        .on(|_: ServiceCreate| {
            Ok(ServiceCreated {
                id: service().id,
                warnings: vec!["this is odd".to_owned()],
            })
        })
        .on(|_: ServiceUpdate| Ok(service()))
        .on(|_: ServiceRemove| Ok(service()))
        .start()
}

#[tokio::test]
async fn service_ls_has_docker_s_columns_and_ours() {
    let mut db = service();
    db.id = "e15k8m2p9q1r4s6t7u0v2w4x6".parse().unwrap();
    db.spec.name = "db".to_owned();
    db.spec.labels.clear();
    db.spec.networks[0].name = "red".to_owned();
    db.endpoint.spec.mode = EndpointMode::Dnsrr;
    db.endpoint.ports.clear();
    let agent = replying::<ListServices>(json!([service(), db]));

    let table = "\
ID            NAME  MODE   TASKS  NETWORKS  PORTS
e05k8m2p9q1r  web   vip    1/2    blue      *:8080->80/tcp, *:5353->53/udp
e15k8m2p9q1r  db    dnsrr  1/2    red
";
    assert_printed(
        &agent,
        [
            ("service ls", table),
            ("service ls -q", "e05k8m2p9q1r\ne15k8m2p9q1r\n"),
            (
                "service ls -f name=web --format {{.ID}}~{{.Mode}}~{{.Tasks}}~{{.Replicas}}~{{.Ports}}",
                "e05k8m2p9q1r vip 1/2 1/2 *:8080->80/tcp, *:5353->53/udp\n",
            ),
        ],
    )
    .await;
    for (filter, names) in [
        ("name=we", "web\n"),
        ("id=e1", "db\n"),
        ("label=tier", "web\n"),
        ("label=tier=back", ""),
        ("mode=dnsrr", "db\n"),
    ] {
        let line = format!("service ls --filter {filter} --format {{{{.Name}}}}");
        assert_eq!(text(&agent, &line).await, names, "{filter}");
    }
}

#[tokio::test]
async fn service_inspect_is_nested_as_docker_s() {
    let agent = agent();

    let inspected = ask(&agent, "service inspect web cache").await.unwrap();

    let services: Value = serde_json::from_str(&inspected.text).unwrap();
    assert_eq!(services, json!([web()]));
    assert!(inspected.problems[0].starts_with("service cache not found\n"));
    let line = "service inspect web --format {{.Spec.Name}}:{{.Endpoint.Spec.Mode}}";
    assert_eq!(text(&agent, line).await, "web:vip\n");
    let line = "service inspect web -f {{range~.Endpoint.VirtualIPs}}{{.Addr}}{{end}}~\
                {{range~.Endpoint.Ports}}{{.Protocol}}:{{.PublishedPort}}:{{.TargetPort}}:{{.PublishMode}};{{end}}~\
                {{.Spec.EndpointSpec.Mode}}~{{len~.Spec.Labels}}";
    assert_eq!(
        text(&agent, line).await,
        "10.0.0.201/24 tcp:8080:80:ingress;udp:5353:53:ingress; vip 1\n"
    );
    let pretty = text(&agent, "service inspect --pretty web").await;
    assert!(
        pretty.contains("Network:        blue 10.0.0.201/24\n"),
        "{pretty}"
    );
    assert!(pretty.contains("*:8080->80/tcp (ingress)"), "{pretty}");
}

#[tokio::test]
async fn services_are_made_changed_and_removed() {
    let agent = agent();

    let made = ask(&agent, "service create --name web --network blue --label a").await;
    let made = made.unwrap();
    assert_eq!(made.text, "e05k8m2p9q1r4s6t7u0v2w4x6\n");
    assert_eq!(made.warnings, ["this is odd"]);
    assert_printed(
        &agent,
        [
            (
                "service update --network-add red --network-rm blue --label-rm a --drain 1m web",
                "web\n",
            ),
            ("service rm web", "web\n"),
        ],
    )
    .await;

    assert_eq!(
        agent.asked(),
        [
            "POST /services {drain_s:10,labels:{a:},mode:vip,name:web,networks:[blue]}",
            "POST /services/web {add_networks:[red],drain_s:60,remove_labels:[a],remove_networks:[blue]}",
            "DELETE /services/web",
        ]
    );
}

#[tokio::test]
async fn tasks_are_attached_to_all_networks_of_their_service_or_to_one() {
    let on = |network: &str| EndpointInfo {
        network: network.to_owned(),
        ..endpoint("web-1")
    };
    let agent = Replies::none()
        .on(move |_: TaskAttach| Ok(vec![on("blue"), on("red")]))
        .on(move |call: AttachRequest| Ok(on(&call.network)))
        .start();

    let all = json(
        &agent,
        "attach --netns /n/1 --service web --name web-1 --alias w",
    );
    let all = all.await;
    let one = text(
        &agent,
        "attach --netns /n/1 --service web --network red --name web-1 -q",
    );

    assert_eq!(one.await, "01".repeat(32) + "\n");
    assert_eq!(all[0]["network"], "blue");
    assert_eq!(all[1]["network"], "red");
    assert_eq!(
        agent.asked(),
        [
            "POST /services/web/tasks {aliases:[w],name:web-1,netns:/n/1}",
            "POST /endpoints {name:web-1,netns:/n/1,network:red,service:web}",
        ]
    );
}

#[tokio::test]
async fn service_ps_lists_tasks() {
    let agent = replying::<ListTasks>(json!([
        {
            "id": "01".repeat(32), "name": "web-1", "service": "web", "node": "a", "node_answers": true,
            "networks": ["blue", "red"], "addresses": ["10.1.0.2", "10.1.0.3"], "state": "running", "ports": [],
        },
        {
            "id": "02".repeat(32), "name": "web-2", "service": "web", "node": "b", "node_answers": true,
            "networks": ["blue"], "addresses": ["10.1.0.4"], "state": "starting", "ports": [],
            "error": "health check http 80/: status 400",
        },
    ]));

    let table = "\
ID            NAME   NODE  NETWORK   ADDRESS            CURRENT STATE  ERROR                              PORTS
010101010101  web-1  a     blue,red  10.1.0.2,10.1.0.3  Running
020202020202  web-2  b     blue      10.1.0.4           Starting       health check http 80/: status 400
";
    let lines = [
        ("service ps web", table),
        ("service ps -q web", "010101010101\n020202020202\n"),
        (
            "service ps web --format {{.Name}}~{{.Error}}",
            "web-1 \nweb-2 health check http 80/: status 400\n",
        ),
    ];
    assert_printed(&agent, lines).await;
}

#[tokio::test]
async fn service_ps_of_an_unknown_service_prints_no_table() {
    let reply = |call: ListTasks| Err(refusals::no_service(&call.name));
    let agent = Replies::none().on(reply).start();

    let answer = ask(&agent, "service ps nope").await.unwrap();

    assert_eq!(answer.text, "");
    assert!(answer.problems[0].starts_with("service nope not found"));
}

#[test]
fn options_become_a_request() {
    let line = "overlay service create --name web --network a --network b --endpoint-mode vip \
                --publish 8000-8001:80-81 --publish published=9000,target=90,mode=host --opt dsr \
                --drain 1m --health-http 8080/healthz --health-interval 500ms --health-retries 2";
    let Verb::Service(ServiceCommand::Create(typed)) = verb(line) else {
        panic!("not create: {line}");
    };
    let request = ServiceCreate::try_from(typed).unwrap();

    assert_eq!(request.networks, ["a", "b"]);
    assert_eq!(request.ports.len(), 3);
    assert_eq!(request.ports[0].mode, PublishMode::Ingress);
    assert_eq!(request.ports[2].mode, PublishMode::Host);
    assert_eq!(request.drain_s, 60);
    assert_eq!(request.options["dsr"], "");
    let probe = HealthProbe::Http {
        port: 8080,
        path: "/healthz".to_owned(),
    };
    assert_eq!(
        request.health,
        Some(HealthCheck {
            probe,
            interval_ms: 500,
            timeout_ms: 3000,
            retries: 2
        })
    );
}

#[test]
fn vip_and_balance_become_options() {
    let line = "overlay service create --name web --vip 10.0.0.9 --vip fd00::9 --balance client";
    let Verb::Service(ServiceCommand::Create(typed)) = verb(line) else {
        panic!("not create: {line}");
    };
    let created = ServiceCreate::try_from(typed).unwrap();
    let line = "overlay service update --vip auto --balance default web";
    let Verb::Service(ServiceCommand::Update(typed)) = verb(line) else {
        panic!("not update: {line}");
    };
    let updated = ServiceUpdate::try_from(typed).unwrap();

    assert_eq!(
        json!(created.options),
        json!({"vip": "10.0.0.9,fd00::9", "balance": "client"})
    );
    assert_eq!(json!(updated.options), json!({"vip": "", "balance": ""}));
}

#[test]
fn wrong_usage_is_explained() {
    for (line, part) in [
        (
            "overlay service update --vip 10.0.0.0/8 w",
            "expected an IP address or `auto`",
        ),
        (
            "overlay service update --vip auto --vip 10.0.0.9 w",
            "--vip auto cannot be combined with addresses",
        ),
        (
            "overlay service create --name w --balance local --opt balance=client",
            "--balance cannot be combined with --opt balance",
        ),
        ("overlay service create", "--name <NAME>"),
        (
            "overlay service create --name w --publish 65536:80",
            "--publish: `65536:80`: `65536` is not a valid port",
        ),
        (
            "overlay service create --name w --publish 80:0",
            "--publish: `80:0`: `0` is not a valid port",
        ),
        (
            "overlay service create --name w --publish 80:80 --publish 80:81",
            "port 80/tcp is published more than once",
        ),
        (
            "overlay service create --name w --health-interval 1s",
            "a health check requires --health-tcp or --health-http",
        ),
        (
            "overlay service create --name w --health-http x/",
            "invalid HTTP health check `x/`: expected PORT/PATH, such as 80/healthz",
        ),
        (
            "overlay service create --name w --health-tcp 0",
            "invalid value '0'",
        ),
        (
            "overlay service create --name w --drain 1500ms",
            "--drain must be a whole number of seconds",
        ),
        (
            "overlay service create --name w --endpoint-mode ring",
            "possible values: vip, dnsrr",
        ),
        ("overlay service update web", "nothing to update"),
        ("overlay service ps", "<SERVICE>..."),
        ("overlay service rm", "<SERVICE>..."),
        ("overlay service ls -f role=x", "unknown filter `role`"),
        (
            "overlay attach --netns x --service w --ip 10.0.0.1 --name c",
            "--ip and --mac require exactly one --network",
        ),
        (
            "overlay attach --netns x --service w --alias a~b --name c",
            "--alias: invalid name `a b`",
        ),
        ("overlay attach --netns x --name c", "--network <NETWORK>"),
    ] {
        assert_wrong(line, part);
    }
}
