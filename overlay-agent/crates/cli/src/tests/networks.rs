//! Networks, of a configuration file and of the cluster.

use std::collections::BTreeMap;

use overlay_api::{
    ApiError,
    fake::{FakeAgent, Replies, endpoint, network},
    refusals,
    types::{
        Detach, Drain, EndpointInfo, GetNetwork, ListNetworks, NetworkConnect, NetworkContainer,
        NetworkCreate, NetworkCreated, NetworkInfo, NetworkPeer, NetworkPrune, NetworkRemove,
        NetworkScope,
    },
};
use serde_json::{Value, json};

use super::{ask, assert_printed, json, on_terminal, refused, text};

fn knowing(networks: Vec<NetworkInfo>) -> FakeAgent {
    let reply = move |_: ListNetworks| Ok(networks.clone());
    Replies::none().on(reply).start()
}

/// An agent that knows `blue` and `tasks`.
fn two_networks() -> FakeAgent {
    let tasks = NetworkInfo {
        id: "d15k8m2p9q1r4s6t7u0v2w4x6".parse().ok(),
        labels: BTreeMap::new(),
        ..network("tasks")
    };
    knowing(vec![network("blue"), tasks])
}

#[tokio::test]
async fn networks_of_a_file_have_no_identifier() {
    let agent = knowing(vec![NetworkInfo {
        id: None,
        created: None,
        scope: NetworkScope::Local,
        ..network("blue")
    }]);

    let table = "\
NETWORK ID  NAME  DRIVER   SCOPE  VNI   SUBNETS      MTU
-           blue  overlay  local  4096  10.1.0.0/24  1450
";
    assert_printed(&agent, [("network ls", table), ("network ls -q", "blue\n")]).await;
    assert_eq!(json(&agent, "network ls").await[0]["id"], Value::Null);
    let table = "\
NETWORK ID  NAME  SCOPE  VNI   SUBNETS      MTU
-           blue  local  4096  10.1.0.0/24  1450
";
    assert_eq!(on_terminal(&agent, "network ls").await, table);
}

#[tokio::test]
async fn network_ls_looks_like_docker_s() {
    let agent = two_networks();

    let table = "\
NETWORK ID    NAME   DRIVER   SCOPE  VNI   SUBNETS      MTU
d05k8m2p9q1r  blue   overlay  swarm  4096  10.1.0.0/24  1450
d15k8m2p9q1r  tasks  overlay  swarm  4096  10.1.0.0/24  1450
";
    assert_printed(
        &agent,
        [
            ("network ls", table),
            ("network ls -q", "d05k8m2p9q1r\nd15k8m2p9q1r\n"),
            (
                "network ls -q --no-trunc -f name=blue",
                "d05k8m2p9q1r4s6t7u0v2w4x6\n",
            ),
            (
                "network ls -f name=blue --format \
                 {{.ID}}~{{.Driver}}~{{.Scope}}~{{.IPv6}}~{{.Labels}}~{{.CreatedAt}}",
                "d05k8m2p9q1r overlay swarm false tier=web 2025-11-22T15:00:00Z\n",
            ),
            (
                "network ls --format {{.Name}}:{{.Label~\"tier\"}}",
                "blue:web\ntasks:\n",
            ),
        ],
    )
    .await;
    let all = json(&agent, "network ls").await;
    assert_eq!(all[0]["id"], "d05k8m2p9q1r4s6t7u0v2w4x6");
    assert_eq!(all[0]["labels"]["tier"], "web");
}

#[tokio::test]
async fn filters_combine() {
    let agent = two_networks();
    for (filters, names) in [
        ("--filter name=lu", "blue\n"),
        ("--filter id=15k8", "tasks\n"),
        ("--filter label=tier", "blue\n"),
        ("--filter label=tier=db", ""),
        (
            "--filter driver=overlay --filter scope=swarm",
            "blue\ntasks\n",
        ),
        ("--filter driver=bridge", ""),
        ("--filter scope=local", ""),
    ] {
        let line = format!("network ls --format {{{{.Name}}}} {filters}");
        assert_eq!(text(&agent, &line).await, names, "{filters}");
    }
}

#[tokio::test]
async fn network_create_passes_everything_on() {
    let agent = Replies::none()
        .on(|call: NetworkCreate| {
            Ok(NetworkCreated {
                id: network(&call.name).id.unwrap(),
                warnings: vec!["this is odd".to_owned()],
            })
        })
        .start();

    let created = ask(
        &agent,
        "network create --driver overlay --subnet 10.7.0.0/16 --ip-range 10.7.8.0/24 --gateway \
         10.7.0.254 --subnet fd07::/64 --ipv6 --internal --attachable --label a=1 --label b -o \
         encrypted --opt com.docker.network.driver.mtu=1400 --aux-address router=10.7.0.9 red",
    );
    let created = created.await.unwrap();

    assert_eq!(created.text, "d05k8m2p9q1r4s6t7u0v2w4x6\n");
    assert_eq!(created.warnings, ["this is odd"]);
    let request = "POST /networks {attachable:true,gateways:[10.7.0.254],internal:true,ipv4:true,\
                   ipv6:true,labels:{a:1,b:},name:red,options:{com.docker.network.driver.mtu:1400,\
                   encrypted:},ranges:[10.7.8.0/24],reserved:{router:10.7.0.9},\
                   subnets:[10.7.0.0/16,fd07::/64]}";
    assert_eq!(agent.asked(), [request]);
    let created = json(&agent, "network create green").await;
    assert_eq!(created["id"], "d05k8m2p9q1r4s6t7u0v2w4x6");
    assert_eq!(agent.asked(), ["POST /networks {ipv4:true,name:green}"]);
}

#[tokio::test]
async fn inspect_tells_of_one_node_or_all() {
    let reply = |call: GetNetwork| {
        if call.name == "red" {
            return Err(refusals::no_network("red"));
        }
        let mut web = NetworkContainer::from(&endpoint("web"));
        web.node = call.verbose.then(|| "a".to_owned());
        let b = NetworkPeer {
            name: "b".to_owned(),
            address: [192, 0, 2, 2].into(),
            blocks: vec!["10.1.0.64/26".parse().unwrap()],
            endpoints: 1,
        };
        Ok(NetworkInfo {
            containers: vec![web],
            peers: vec![b],
            ..network("blue")
        })
    };
    let agent = Replies::none().on(reply).start();

    let here = text(&agent, "network inspect blue").await;
    let everywhere = json(&agent, "network inspect -v d05k").await;

    let expected = json!([{
        "id": "d05k8m2p9q1r4s6t7u0v2w4x6", "name": "blue", "created": 1_763_823_600, "scope": "swarm",
        "driver": "overlay", "vni": 4096, "subnets": ["10.1.0.0/24"], "gateways": ["10.1.0.1"],
        "ranges": [], "mtu": 1450, "enable_ipv4": true, "enable_ipv6": false, "internal": false,
        "attachable": true, "ingress": false, "encrypted": false, "options": {}, "labels": {"tier": "web"},
        "containers": [{
            "id": "01".repeat(32), "name": "web", "ipv4": "10.1.0.2/24", "ipv6": null,
            "mac": "02:42:0a:01:00:02",
        }],
        "peers": [{"name": "b", "address": "192.0.2.2", "blocks": ["10.1.0.64/26"], "endpoints": 1}],
    }]);
    assert_eq!(serde_json::from_str::<Value>(&here).unwrap(), expected);
    assert_eq!(everywhere[0]["containers"][0]["node"], "a");
    assert_eq!(
        agent.asked(),
        ["GET /networks/blue", "GET /networks/d05k?verbose=true"]
    );
    let line = "network inspect red blue --format {{.Id}}~{{.Created}}~{{.VNI}}~{{.Subnets}}";
    let found = ask(&agent, line).await.unwrap();
    assert_eq!(
        found.text,
        "d05k8m2p9q1r4s6t7u0v2w4x6 1763823600 4096 [10.1.0.0/24]\n"
    );
    assert_eq!(
        found.problems,
        ["network red not found\n  → run `overlay network ls` to list networks"]
    );
}

#[tokio::test]
async fn templates_for_dockers_networks_fit() {
    let agent = Replies::none()
        .on(|_: GetNetwork| {
            Ok(NetworkInfo {
                ranges: vec!["10.1.0.128/25".parse().unwrap()],
                containers: vec![NetworkContainer::from(&endpoint("web"))],
                peers: vec![NetworkPeer {
                    name: "b".to_owned(),
                    address: [192, 0, 2, 2].into(),
                    blocks: Vec::new(),
                    endpoints: 1,
                }],
                ..network("blue")
            })
        })
        .start();
    let id = "01".repeat(32);

    for (template, printed) in [
        (
            "{{.Id}}~{{.ID}}",
            "d05k8m2p9q1r4s6t7u0v2w4x6 d05k8m2p9q1r4s6t7u0v2w4x6",
        ),
        (
            "{{.Driver}}~{{.Scope}}~{{.EnableIPv6}}~{{.Internal}}~{{.Attachable}}~{{.Ingress}}",
            "overlay swarm false false true false",
        ),
        (
            "{{range~.IPAM.Config}}{{.Subnet}}~{{.Gateway}}~{{.IPRange}}{{end}}",
            "10.1.0.0/24 10.1.0.1 10.1.0.128/25",
        ),
        ("{{(index~.IPAM.Config~0).Gateway}}", "10.1.0.1"),
        (
            "{{range~$id,~$c~:=~.Containers}}{{eq~$id~$c.EndpointID}}~{{.Name}}~{{.MacAddress}}{{end}}",
            "true web 02:42:0a:01:00:02",
        ),
        (
            "{{range~.Containers}}{{.IPv4Address}}<{{.IPv6Address}}>{{end}}",
            "10.1.0.2/24<>",
        ),
        ("{{range~.Peers}}{{.Name}}={{.IP}}{{end}}", "b=192.0.2.2"),
        (
            "{{.Options}}~{{.Labels.tier}}~{{len~.Containers}}",
            "{} web 1",
        ),
        ("{{(index~.containers~0).ID}}", id.as_str()),
    ] {
        let line = format!("network inspect blue -f {template}");
        assert_eq!(
            text(&agent, &line).await,
            format!("{printed}\n"),
            "{template}"
        );
    }
    let all = text(&agent, "network inspect blue -f {{json~.}}").await;
    let plain = json(&agent, "network inspect blue").await;
    assert_eq!(serde_json::from_str::<Value>(&all).unwrap(), plain[0]);
    let unknown = refused(&agent, "network inspect blue -f {{.Colour}}").await;
    assert!(
        unknown.contains(" .Containers .Created .Driver "),
        "{unknown}"
    );
    assert!(unknown.contains(" .IPAM "), "{unknown}");
}

#[tokio::test]
async fn network_rm_reports_each() {
    let reply = |call: NetworkRemove| match call.name.as_str() {
        "blue" => Err(ApiError::conflict("network blue is in use").with_help("detach web first")),
        "tasks" => Ok(network("tasks")),
        name => Err(refusals::no_network(name)),
    };
    let agent = Replies::none().on(reply).start();

    let removed = ask(&agent, "network rm blue tasks nothing").await.unwrap();
    let forced = ask(&agent, "network rm --force nothing blue")
        .await
        .unwrap();

    assert_eq!(removed.text, "tasks\n");
    let in_use = "network blue is in use\n  → detach web first";
    let missing = "network nothing not found\n  → run `overlay network ls` to list networks";
    assert_eq!(removed.problems, [in_use, missing]);
    assert_eq!(forced.text, "");
    assert_eq!(forced.problems, [in_use]);
    let asked = ["blue", "tasks", "nothing", "nothing", "blue"];
    assert_eq!(
        agent.asked(),
        asked.map(|name| format!("DELETE /networks/{name}"))
    );
    assert_eq!(json(&agent, "network rm tasks").await[0]["name"], "tasks");
}

#[tokio::test]
async fn prune_takes_what_nobody_uses() {
    for (gone, printed) in [
        (vec![network("tasks")], "Deleted Networks:\ntasks\n"),
        (Vec::new(), ""),
    ] {
        let expected = json!(gone);
        let reply = move |_: NetworkPrune| Ok(gone.clone());
        let agent = Replies::none().on(reply).start();

        assert_eq!(text(&agent, "network prune --force").await, printed);
        assert_eq!(json(&agent, "network prune -f").await, expected);
    }
}

#[tokio::test]
async fn endpoints_are_connected_and_disconnected() {
    let agent = Replies::none()
        .on(|call: NetworkConnect| {
            Ok(EndpointInfo {
                network: call.network,
                ..endpoint("web")
            })
        })
        .on(|_: Drain| Ok(vec![endpoint("web")]))
        .on(|_: Detach| Ok(vec![endpoint("web")]))
        .start();

    assert_printed(
        &agent,
        [
            ("network connect --ip 10.1.0.77 red web", ""),
            ("network disconnect blue web", ""),
            ("network disconnect --force blue web", ""),
        ],
    )
    .await;

    assert_eq!(
        agent.asked(),
        [
            "POST /networks/red/endpoints {addresses:[10.1.0.77],endpoint:web}",
            "POST /endpoints/web/drain?network=blue",
            "DELETE /endpoints/web?network=blue",
            "DELETE /endpoints/web?network=blue",
        ]
    );
    let made = json(&agent, "network connect red web").await;
    assert_eq!(made["network"], "red");
}
