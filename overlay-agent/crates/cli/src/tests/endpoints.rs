//! Endpoints.

use overlay_api::{
    ApiError,
    fake::{Replies, endpoint},
    types::{AttachRequest, Detach, DockerAttach, Drain, EndpointInfo, ListEndpoints},
};
use serde_json::{Value, json};

use super::{ask, assert_printed, assert_wrong, json, refused, replying, text};

const ROW: &str = "\
ENDPOINT ID   NAME  NETWORK  IPV4         IPV6  MAC ADDRESS        INTERFACE  STATE
010101010101  web   blue     10.1.0.2/24  -     02:42:0a:01:00:02  eth0       up
";

#[tokio::test]
async fn attach_prints_the_endpoint() {
    let reply = |call: AttachRequest| {
        Ok(EndpointInfo {
            warnings: vec!["node b has a `web`, too".to_owned()],
            ..endpoint(&call.name)
        })
    };
    let agent = Replies::none().on(reply).start();

    let attach = "attach --netns /run/netns/web --network blue --name web";
    let made = ask(&agent, attach).await.unwrap();
    let chosen = "attach --netns x --network blue --name db --ip 10.1.0.9 --mac 02:00:00:00:00:09";
    let db = json(&agent, chosen).await;
    let id = text(&agent, &format!("{attach} -q")).await;

    assert_eq!(made.text, ROW);
    assert_eq!(made.warnings, ["node b has a `web`, too"]);
    assert!(made.problems.is_empty());
    assert_eq!(db["name"], "db");
    assert_eq!(db["ipv4"], "10.1.0.2/24");
    assert_eq!(id, "01".repeat(32) + "\n");
    let request = "POST /endpoints {name:web,netns:/run/netns/web,network:blue}";
    let netns = std::path::absolute("x").unwrap();
    let netns = netns.display();
    let chosen = format!(
        "POST /endpoints {{addresses:[10.1.0.9],mac:02:00:00:00:00:09,name:db,netns:{netns},network:blue}}"
    );
    assert_eq!(agent.asked(), [request, &chosen, request]);
}

#[tokio::test]
async fn endpoint_ls_lists() {
    let agent = replying::<ListEndpoints>(json!([endpoint("web")]));
    let id = "01".repeat(32);

    assert_printed(
        &agent,
        [
            ("endpoint ls", ROW),
            ("endpoint list -q", "010101010101\n"),
            ("endpoint ls -q --no-trunc", &format!("{id}\n")),
            (
                r"endpoint ls --format {{.Name}}\t{{.IPv4}}\t{{.Namespace.Inode}}",
                "web\t10.1.0.2/24\t4026532001\n",
            ),
            (
                r"--format table~{{.Name}}\t{{.HostInterface}} endpoint ls",
                "NAME  HOST INTERFACE\nweb   ov01\n",
            ),
        ],
    )
    .await;
    assert!(text(&agent, "endpoint ls --no-trunc").await.contains(&id));
    let json = json(&agent, "endpoint ls").await;
    assert_eq!(json[0]["id"], id.as_str());
    assert_eq!(json[0]["state"], "up");
    let template = refused(&agent, "endpoint ls --format {{.Colour}}").await;
    assert!(template.starts_with("unknown field `.Colour`; available fields: .Aliases .Conflict"));
}

#[tokio::test]
async fn a_container_of_docker_is_attached_by_its_name() {
    let reply = |call: DockerAttach| Ok(endpoint(&call.container));
    let agent = Replies::none().on(reply).start();

    let line = "attach --docker web --network blue --ip 10.1.0.9 --alias w --publish 8080:80";
    assert_eq!(text(&agent, line).await, ROW);
    let request = "POST /docker/containers {addresses:[10.1.0.9],aliases:[w],container:web,network:blue,\
        ports:[{address:null,mode:host,protocol:tcp,published:8080,target:80}]}";
    assert_eq!(agent.asked(), [request]);

    for (line, message) in [
        (
            "overlay attach --docker web --netns x --network blue",
            "cannot be used with",
        ),
        (
            "overlay attach --docker web --service w",
            "--docker requires --network",
        ),
        ("overlay attach --network blue", "--netns <PATH>"),
    ] {
        assert_wrong(line, message);
    }
}

#[tokio::test]
async fn endpoint_inspect_finds_by_name_and_identifier() {
    // A name wins over the beginning of an identifier.
    let mut other = endpoint("01");
    other.id = "02".repeat(32);
    let agent = replying::<ListEndpoints>(json!([endpoint("web"), other]));

    for (names, found) in [
        ("01", "01\n"),
        ("web 01 0101", "web\n01\n"),
        ("0101", "web\n"),
        (&"01".repeat(32), "web\n"),
    ] {
        let line = format!("endpoint inspect {names} --format {{{{.Name}}}}");
        assert_eq!(text(&agent, &line).await, found, "{names}");
    }
    let found = ask(&agent, "endpoint inspect web nobody").await.unwrap();
    let endpoints: Value = serde_json::from_str(&found.text).unwrap();
    assert_eq!(
        endpoints,
        json!([{
            "id": "01".repeat(32), "name": "web", "network": "blue", "vni": 4096, "ipv4": "10.1.0.2/24",
            "ipv6": null, "mac": "02:42:0a:01:00:02", "mtu": 1450, "netns": "/run/netns/web",
            "namespace": {"device": 4, "inode": 4_026_532_001_u64}, "host_interface": "ov01",
            "host_ifindex": 1, "interface": "eth0", "created": 1_763_823_600, "state": "up",
            "conflict": null, "aliases": [], "service": null, "ports": [], "transit": [],
        }])
    );
    assert_eq!(
        found.problems,
        ["endpoint nobody not found on this node\n  → run `overlay endpoint ls` to list endpoints"]
    );
}

#[tokio::test]
async fn detach_prints_names_of_what_is_gone() {
    let find = |name: &str| match name {
        "web" => Ok(vec![endpoint("web")]),
        _ => Err(ApiError::not_found("there is no such endpoint").with_help("look for it")),
    };
    let agent = Replies::none()
        .on(move |call: Drain| find(&call.name))
        .on(move |call: Detach| find(&call.name))
        .start();

    let gone = ask(&agent, "detach web nobody --network blue");
    let gone = gone.await.unwrap();

    assert_eq!(gone.text, "web\n");
    let problem = "there is no such endpoint\n  → look for it";
    assert_eq!(gone.problems, [problem]);
    let mut asked = agent.asked();
    // They are drained at once.
    asked[..2].sort();
    assert_eq!(
        asked,
        [
            "POST /endpoints/nobody/drain?network=blue",
            "POST /endpoints/web/drain?network=blue",
            "DELETE /endpoints/web?network=blue",
            "DELETE /endpoints/nobody?network=blue",
        ]
    );
    assert_eq!(text(&agent, "detach --force web").await, "web\n");
    assert_eq!(agent.asked(), ["DELETE /endpoints/web"]);
}
