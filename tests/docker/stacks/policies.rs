//! Who may talk to whom in stacks.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::scene::{OUTSIDE_ADDRESS, Scene, eventually};

const EXAMPLE: &str = include_str!("../../../examples/policies.yaml");
const PROXY: &str = include_str!("../../../examples/proxy.yaml");

/// The mail server of the example.
const MAIL: &str = "192.0.2.25";

/// The targets that answer a task of a service.
fn reached(scene: &Scene, service: &str, targets: &[String]) -> Result<BTreeSet<String>> {
    let script = format!(
        "id=$(docker ps --quiet --latest --filter status=running --filter name=^{service}[.] | grep .)
        docker exec $id sh -c 'for to in {}; do (curl -s -m 4 -o /dev/null http://$to && echo $to) & done; wait'",
        targets.join(" ")
    );
    let printed = scene.hosts[0]
        .sh(&script)
        .or_else(|_elsewhere| scene.hosts[1].sh(&script))?;
    Ok(printed.lines().map(str::to_owned).collect())
}

/// Waits until each service reaches the given ones of `targets`, and no others.
fn await_reach(scene: &Scene, targets: &[String], expected: &[(&str, Vec<String>)]) -> Result<()> {
    eventually(|| {
        for (service, expected) in expected {
            let is_other = |target: &&String| !target.starts_with(&format!("{service}:"));
            let others: Vec<String> = targets.iter().filter(is_other).cloned().collect();
            let found = reached(scene, service, &others)?;
            ensure!(
                found == expected.iter().cloned().collect(),
                "{service} reaches {found:?}, not {expected:?}"
            );
        }
        Ok(())
    })
}

/// Each host with each port.
fn at(hosts: &[&str], ports: &[u16]) -> Vec<String> {
    let of_host = |host: &&str| {
        ports
            .iter()
            .map(|port| format!("{host}:{port}"))
            .collect::<Vec<_>>()
    };
    hosts.iter().flat_map(of_host).collect()
}

pub(crate) fn the_example_isolates(scene: &Scene) -> Result<()> {
    let neighbour = |service: &str, public: Value| {
        let services = json!({service: {"image": "box:1", "networks": ["public"]}});
        json!({"version": "3.8", "services": services, "networks": {"public": public}}).to_string()
    };
    let rule = "stack proxy_traefik";
    ensure!(
        PROXY.contains(&format!("allow-from: {rule}\n")),
        "the proxy's example has another rule"
    );
    let public = json!({"name": "public", "driver": "overlay-ebpf:latest", "driver_opts": {"allow-from": rule}});
    scene.outside(&format!("ip address replace {MAIL}/24 dev switch"))?;

    scene.deploy("proxy", &neighbour("traefik", public), "")?;
    scene.deploy(
        "store",
        EXAMPLE,
        "API_IMAGE=box:1 DB_IMAGE=box:1 BACKUP_IMAGE=box:1",
    )?;
    scene.deploy("blog", &neighbour("web", json!({"external": true})), "")?;

    let (inner, outer) = ([80, 5432], [443, 587]);
    let services = [
        "store_api",
        "store_db",
        "store_backup",
        "proxy_traefik",
        "blog_web",
    ];
    let outside = at(&[OUTSIDE_ADDRESS, MAIL], &outer);
    let of_api = [
        at(&["store_db"], &[5432]),
        at(&[OUTSIDE_ADDRESS], &[443]),
        at(&[MAIL], &outer),
    ];
    let expected = [
        ("store_api", of_api.concat()),
        ("store_db", Vec::new()),
        (
            "store_backup",
            [at(&["store_api", "store_db"], &inner), outside.clone()].concat(),
        ),
        (
            "proxy_traefik",
            [at(&["store_api", "blog_web"], &inner), outside.clone()].concat(),
        ),
        ("blog_web", outside.clone()),
    ];
    await_reach(scene, &[at(&services, &inner), outside].concat(), &expected)?;
    ["blog", "store", "proxy"]
        .iter()
        .try_for_each(|stack| scene.remove_stack(stack))
}

pub(crate) fn suggested_labels_leave_a_working_stack(scene: &Scene) -> Result<()> {
    let stack = |labels: &BTreeMap<String, Value>| {
        let service = |name: &str| {
            let labels = labels
                .get(&format!("app_{name}"))
                .cloned()
                .unwrap_or(json!({}));
            json!({"image": "box:1", "deploy": {"labels": labels}})
        };
        json!({
            "version": "3.8",
            "services": {"web": service("web"), "api": service("api"), "db": service("db")},
            "networks": {"default": {"driver": "overlay-ebpf:latest", "driver_opts": {"policy": "audit"}}},
        })
        .to_string()
    };
    let used = [
        ("app_web", at(&["app_api"], &[80])),
        (
            "app_api",
            [at(&["app_db"], &[5432]), at(&[OUTSIDE_ADDRESS], &[443])].concat(),
        ),
        ("app_db", Vec::new()),
    ];
    scene.deploy("app", &stack(&BTreeMap::new()), "")?;
    let labels = eventually(|| {
        for (service, targets) in &used {
            ensure!(
                reached(scene, service, targets)?.len() == targets.len(),
                "{service} is not ready"
            );
        }
        let suggested = scene.manage("overlay flows --suggest --format json")?;
        let parties: Vec<Value> = serde_json::from_str(&suggested)?;
        let named = |party: &Value| {
            Ok((
                party["name"].as_str().context("a name")?.to_owned(),
                party["labels"].clone(),
            ))
        };
        let mut labels = parties
            .iter()
            .map(named)
            .collect::<Result<BTreeMap<_, _>>>()?;
        labels.retain(|name, _| name.starts_with("app_"));
        ensure!(
            labels.keys().eq(["app_api", "app_db", "app_web"]),
            "{suggested}"
        );
        Ok(labels)
    })?;

    scene.deploy("app", &stack(&labels), "")?;
    scene.manage("overlay network update --opt policy=enforce app_default")?;

    let all = at(
        &["app_web", "app_api", "app_db", OUTSIDE_ADDRESS],
        &[80, 443, 5432],
    );
    await_reach(scene, &all, &used)?;
    scene.remove_stack("app")
}

pub(crate) fn a_published_port_opens_no_way_round_the_rules(scene: &Scene) -> Result<()> {
    let stack = |labels: Value| {
        let db = json!({
            "image": "box:1",
            "ports": ["5439:80"],
            "deploy": {"labels": labels, "placement": {"constraints": ["node.role==manager"]}},
        });
        let network = json!({"driver": "overlay-ebpf:latest", "internal": true});
        json!({"version": "3.8", "services": {"db": db}, "networks": {"default": network}})
            .to_string()
    };
    let outside = at(&[OUTSIDE_ADDRESS], &[443]);
    let request = format!(
        "curl --silent --fail --max-time 4 http://{}:5439",
        scene.hosts.address(1)
    );

    for (labels, reached) in [
        (json!({"overlay.allow-to": "none"}), Vec::new()),
        (json!({}), outside.clone()),
    ] {
        scene.deploy("vault", &stack(labels), "")?;
        eventually(|| scene.outside(&request))?;
        await_reach(scene, &outside, &[("vault_db", reached)])?;
    }
    scene.remove_stack("vault")
}
