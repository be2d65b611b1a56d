//! `overlay migrate`. Docker's driver has no virtual IPs without IPVS, so clients ask for tasks.

use std::time::Duration;

use overlay_tests::{process, traffic::Target};
use serde_json::Value;

use crate::{
    A, AGREED, B, SERVICE, Scene,
    documents::{Document, swarm_with_traefik},
    manual::swarm_with_the_plugin,
};

const OURS: &str = "overlay-ebpf:latest";

/// Traefik must choose among the two networks of `web`.
const STACK: &str = "docker stack deploy --detach --resolve-image never --compose-file - shop <<'END'
services:
  web:
    image: box:1
    networks: [default, public]
    healthcheck: {test: 'curl -sf localhost', interval: 1h, start_period: 10m, start_interval: 500ms}
    deploy:
      replicas: 2
      update_config: {monitor: 1ms}
      labels:
        traefik.http.routers.app.rule: PathPrefix(`/`)
        traefik.http.routers.app.middlewares: again
        traefik.http.middlewares.again.retry.attempts: 10
        traefik.http.services.app.loadbalancer.server.port: 80
  db:
    image: box:1
    networks: {public: {aliases: [store]}}
    deploy: {endpoint_mode: dnsrr, update_config: {monitor: 1ms}}
networks:
  public: {external: true}
END";

/// It hears of a task's end in time, so that a rolling update on Docker's driver loses nothing either.
const TRAEFIK: &str = "docker run --detach --name proxy --network public --publish 8080:80 \
    --volume /var/run/docker.sock:/var/run/docker.sock traefik:v3.7 --entrypoints.web.address=:80 --providers.swarm.network=public \
    --providers.swarm.refreshseconds=500ms --providers.providersthrottleduration=100ms";

/// Prints the step after which it has killed the command, or that the command has finished.
const ONE_STEP: &str = "overlay migrate --yes public >/root/said 2>&1 & run=$!
    until ! kill -0 $run 2>/dev/null || grep -qs ' s  [^WT]' /root/said; do sleep 0.05; done
    kill -KILL $run 2>/dev/null || true; status=0; wait $run || status=$?
    cat /root/said >&2; grep ' s  [^WT]' /root/said || { test $status = 0; echo finished; }; rm /root/said";

impl Scene {
    /// Waits until all nodes have joined.
    pub(super) fn set_up(self) -> Self {
        self.sh(A, "overlay setup");
        self
    }

    fn network_says(&self, network: &str, template: &str) -> String {
        self.sh(
            A,
            &format!("docker network inspect --format '{template}' {network}"),
        )
    }

    /// The specifications of all services, with the names of their networks in place of the identifiers.
    fn specifications(&self) -> String {
        self.sh(
            A,
            "docker service inspect --format '{{json .Spec}}' $(docker service ls --quiet) | sort |
                sed \"$(docker network ls --no-trunc --format 's/{{.ID}}/{{.Name}}/g')\"",
        )
    }

    /// What a failing `overlay migrate` prints.
    fn refusal(&self, place: usize, arguments: &str) -> String {
        let script = format!("overlay migrate {arguments} 2>&1 </dev/null");
        let finished = process::capture(&mut self.0[place].command(&["bash", "-c", &script]));
        let finished = finished.expect("a shell");
        assert_eq!(finished.status.code(), Some(1), "{}", finished.stdout);
        finished.stdout
    }

    #[track_caller]
    fn assert_refused(&self, place: usize, arguments: &str, reason: &str) {
        let said = self.refusal(place, arguments);
        assert!(said.contains(reason), "{said}");
    }

    fn await_name(&self, place: usize, container: &str, name: &str) {
        self.await_success(
            place,
            &format!("docker exec {container} curl --silent --fail --max-time 2 {name}"),
        );
    }
}

#[test]
#[ignore = "`cargo xtask test package` gets Traefik"]
fn a_network_behind_traefik_loses_no_request_although_each_step_is_killed() {
    let scene = swarm_with_traefik().set_up();
    let settings = "{{.Labels}} {{.Attachable}} {{.IPAM.Config}}";
    scene.sh(A, &format!(
        "docker network create --driver overlay --attachable --label owner=ops --subnet 10.7.0.0/24 public; {TRAEFIK}; {STACK}"
    ));
    scene.sh(
        B,
        "docker run --detach --name plain --network public --network-alias cache box:1
        docker run --detach --name stopped --network public box:1; docker stop stopped",
    );
    scene.await_success(A, "test $(curl --silent '127.0.0.1:8080/[1-6]' | cut -d' ' -f1 | sort -u | grep -c '^[0-9a-f]\\{12\\}$') = 2");
    let before = (
        scene.specifications(),
        scene.network_says("public", settings),
    );
    let port = Target {
        timeout: Duration::from_secs(15),
        ..scene.port(A, 8080)
    };
    port.await_answer(AGREED).expect("an answer");
    let load = port.load(2, Duration::from_millis(50));

    let mut steps = Vec::new();
    while steps.last().is_none_or(|it| it != "finished") {
        steps.push(scene.sh(A, ONE_STEP));
        assert!(steps.len() < 30, "{steps:#?}");
        if steps
            .last()
            .is_some_and(|it| it.ends_with("Removed public"))
        {
            scene.await_name(B, "plain", "store.public");
            scene.sh(
                A,
                "overlay doctor | grep 'migration of network public has not finished'",
            );
        }
    }

    let record = load.stop().expect("requests");
    record.assert_answered();
    assert!(
        steps.len() > 12 && record.answers().len() >= 10,
        "{steps:#?} {:?}",
        record.answers()
    );
    assert_eq!(scene.network_says("public", "{{.Driver}}"), OURS);
    assert_eq!(
        (
            scene.specifications(),
            scene.network_says("public", settings)
        ),
        before
    );
    scene.await_absence(
        A,
        "docker network ls; overlay network ls; overlay doctor",
        "migrat",
    );
    scene.sh(B, "docker restart plain; docker start stopped");
    for (container, name) in [
        ("plain", "store"),
        ("stopped", "cache"),
        ("plain", "shop_web"),
    ] {
        scene.await_name(B, container, name);
    }
    let aliases = "docker inspect --format '{{range $name, $it := .NetworkSettings.Networks}}{{$name}} {{$it.Aliases}}{{end}}'";
    assert_eq!(scene.sh(B, &format!("{aliases} plain")), "public [cache]");
    scene.sh(A, "timeout 60 docker service rollback --quiet shop_db");
    assert_eq!(scene.specifications(), before.0);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_migration_is_refused_in_time_and_outlasts_failures() {
    let scene = swarm_with_the_plugin().set_up();
    let check = "--health-cmd 'test ! -e /host/broken' --health-interval 500ms --health-retries 1 --mount type=bind,src=/root,dst=/host";
    scene.sh(A, &format!(
        "docker network create --driver overlay --attachable --opt allow-from=any one; docker network create --driver overlay --attachable two
        {SERVICE} --name app --network one --network two --update-monitor 1ms --constraint node.hostname==b {check} \
            --label overlay.allow-to=none --label overlay.network.one.allow-to=any box:1"
    ));
    scene.await_success(A, "docker service ls | grep 1/1");
    let before = (scene.specifications(), scene.network_says("one", "{{.Id}}"));
    obstacles_are_named(&scene);
    scene.sh(
        B,
        "docker run --detach --name both --network two box:1; docker network connect one both",
    );

    scene.sh(B, "touch /root/broken");
    scene.assert_refused(A, "--yes one two", "the update of service app has failed");
    scene.sh(B, "rm /root/broken");
    scene.sh(A, "overlay migrate --yes --back one two");
    assert_eq!(
        (scene.specifications(), scene.network_says("one", "{{.Id}}")),
        before
    );

    scene.sh(
        A,
        "overlay migrate --yes --fast one two >/root/said 2>&1 & run=$!
        until grep -qs Moving /root/said; do sleep 0.1; done
        kill -HUP $run; systemctl restart docker overlay-agent; wait $run || { cat /root/said >&2; exit 1; }",
    );
    a_policy_changes_during_a_migration(&scene);
    let report = scene.sh(
        A,
        "overlay migrate --yes --fast --subnet 10.64.0.0/16 --opt multicast --format json one",
    );
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert_eq!(
        (&report["changed"], &report["services"][0]["restarts"]),
        (&true.into(), &2.into())
    );
    let settings = scene.network_says(
        "one",
        "{{.Driver}} {{(index .IPAM.Config 0).Subnet}} {{.Options}}",
    );
    assert_eq!(
        settings,
        format!("{OURS} 10.64.0.0/16 map[allow-from:stack allow-to:any multicast:]")
    );
    assert_eq!(scene.specifications(), before.0);
    scene.await_success(B, "overlay endpoint ls | grep 'app.*10.64.0'");

    let plan = scene.sh(A, "overlay migrate --back --dry-run one");
    for policy in [
        "`allow-from: stack` of network one lapses",
        "`overlay.allow-to: none` of service app lapses",
        "`overlay.network.one.allow-to: any` of service app lapses",
    ] {
        assert!(plan.contains(policy), "{plan}");
    }
    // The list is still the label's, which may therefore widen it.
    for list in ["none", "stack"] {
        scene.sh(A, &format!("docker service update --detach --no-resolve-image --label-add overlay.network.one.allow-to={list} app"));
        scene.await_success(
            A,
            &format!("overlay network inspect one | grep '\"allow-to\": \"{list}\"'"),
        );
    }
    scene.sh(B, "docker restart both; test $(overlay endpoint ls | grep -c both) = 2; docker rm --force both");
    scene.sh(A, "docker service rm app");
    scene.await_success(A, "docker network rm two");
    scene.await_success(A, "docker network create --driver overlay two");
    scene.await_success(A, "overlay doctor | grep 'network two was migrated, but'");
    scene.sh(A, "overlay migrate --back two; overlay migrate --back --yes one; ! docker config inspect overlay-ebpf-migrated");
}

/// It ends with `allow-from: stack`, and leaves the rest of the migration to the next run.
fn a_policy_changes_during_a_migration(scene: &Scene) {
    scene.assert_refused(
        A,
        "--yes --opt allow-from=none one",
        "overlay network update",
    );
    scene.sh(
        A,
        "overlay migrate --yes --fast --subnet 10.64.0.0/16 --opt multicast one >/root/said 2>&1 & run=$!
        until grep -qs Moving /root/said; do sleep 0.1; done; kill -KILL $run",
    );
    let update = "overlay network update --opt allow-from=stack";
    scene.await_success(
        A,
        &format!("{update} one--migrating 2>&1 | grep 'update one instead'"),
    );
    scene.sh(A, &format!("{update} one"));
    scene.await_success(
        A,
        "overlay network inspect one--migrating | grep '\"allow-from\": \"stack\"'",
    );
}

fn obstacles_are_named(scene: &Scene) {
    scene.assert_refused(A, "one", "use --yes");
    scene.assert_refused(B, "--yes one", "on a manager");
    scene.assert_refused(A, "--yes ingress", "ingress network");
    scene.assert_refused(A, "--yes --subnet 10.0.0.0/16 one", "would overlap");

    let address = scene
        .network_says("one", "{{(index .IPAM.Config 0).Subnet}}")
        .replace("0/24", "200");
    scene.sh(
        B,
        &format!("docker run --detach --name fixed --network one --ip {address} box:1"),
    );
    scene.sh(
        A,
        &format!("{SERVICE} --name once --network one --mode replicated-job box:1 true"),
    );
    let id = scene.network_says("one", "{{.Id}}");
    scene.sh(
        B,
        &format!("docker run --detach --name by-id --network {id} box:1"),
    );
    let said = scene.refusal(A, "--yes one");
    assert!(said.contains("by-id names network one by its ID"), "{said}");
    assert!(
        said.contains(&format!("fixed address {address}")) && said.contains("job once"),
        "{said}"
    );
    scene.sh(A, "docker service rm once");
    scene.sh(
        B,
        "docker rm --force fixed by-id; systemctl stop overlay-docker.socket overlay-agent",
    );
    scene.assert_refused(A, "--yes one", "node b does not answer");
    scene.sh(B, "systemctl start overlay-docker.socket overlay-agent");
    scene.await_success(A, "overlay migrate --dry-run one");
    assert!(!scene.sh(A, "docker network ls").contains("migrating"));
}

/// The platforms are not run. Their networks get the recipes of the manual, and then the calls that their source makes.
#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_calls_of_control_panels_work_on_migrated_networks() {
    const API: &str = "curl --silent --show-error --fail-with-body --unix-socket /var/run/docker.sock --header 'Content-Type: application/json'";
    let (scene, page) = (
        swarm_with_the_plugin().set_up(),
        Document::read("docs/migration.md"),
    );
    let create = |name: &str, network: &str| {
        let spec = serde_json::json!({
            "Name": name,
            "TaskTemplate": {"ContainerSpec": {"Image": "box:1"}, "Networks": [{"Target": network}]},
            "UpdateConfig": {"Parallelism": 1, "Monitor": 1_000_000},
        });
        scene.sh(A, &format!("{API} --data '{spec}' docker/services/create"));
    };
    for (network, panel) in [
        ("captain-overlay-network", "captain-captain"),
        ("dokploy-network", "dokploy"),
    ] {
        scene.sh(
            A,
            &format!("docker network create --driver overlay --attachable {network}"),
        );
        create(panel, network);
    }
    scene.sh(A, "docker run --detach --name dokploy-traefik --restart always --network dokploy-network --publish 8080:80 box:1");

    for network in ["captain-overlay-network", "dokploy-network"] {
        scene.sh(
            A,
            &format!("{} --yes", page.says(&format!("overlay migrate {network}"))),
        );
        let found: Value =
            serde_json::from_str(&scene.sh(A, &format!("{API} docker/networks/{network}")))
                .expect("JSON");
        assert_eq!(
            (found["Driver"].as_str(), found["Scope"].as_str()),
            (Some(OURS), Some("swarm"))
        );
    }

    create("srv-captain--app", "captain-overlay-network");
    let client =
        "docker run --rm --network captain-overlay-network box:1 curl --silent --fail --max-time 2";
    scene.await_success(
        B,
        &format!("{client} srv-captain--app && {client} tasks.captain-captain"),
    );
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
    scene.sh(A, "docker restart dokploy-traefik");
    scene.await_name(A, "dokploy-traefik", "dokploy");
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");

    a_group_joins_apps_and_a_refusal_shows(&scene);
}

fn a_group_joins_apps_and_a_refusal_shows(scene: &Scene) {
    let update = "docker service update --detach --no-resolve-image";
    let on_a = format!(
        "{SERVICE} --network captain-overlay-network --constraint node.hostname==a --label overlay.group=shop"
    );
    scene.sh(A, &format!(
        "echo 'metrics: {{listen: 127.0.0.1:9469}}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent
        {on_a} --name shop box:1; {on_a} --name shop-db box:1"
    ));
    scene.await_success(
        A,
        &format!("{update} --label-add overlay.network.captain-overlay-network.allow-from=stack captain-captain"),
    );
    let request =
        "docker exec $(docker ps --quiet --filter 'name=shop[.]') curl --silent --max-time 2";
    scene.await_success(
        A,
        &format!("{request} shop-db && ! {request} captain-captain"),
    );

    scene.sh(A, &format!("{update} --label-rm overlay.group shop-db"));

    let metric = r#"overlay_policy_refusals_total{source="shop",destination="shop-db",port="80"}"#;
    scene.await_success(A, &format!(
        "! {request} shop-db && overlay doctor | grep 'shop to shop-db at 80' && curl --silent 127.0.0.1:9469/metrics | grep -F '{metric}' &&
            test $(journalctl --unit overlay-agent | grep refused | grep -c shop-db) = 1"
    ));
}
