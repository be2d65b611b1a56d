//! The commands of the README and of `examples/`, as they are written, on fresh hosts with the package.

use std::{fs, path::Path};

use overlay_tests::{debian::join_command, interrupt, process};

use super::{A, AGREED, B, CLIENT, Scene, manual::swarm_with_the_plugin, named};

/// The images that the examples name. All stand for the image of the tests.
const IMAGES: &str = "for image in nginx redis postgres; do docker tag box:1 $image:alpine; done";

/// Makes an image of the real Traefik.
const TRAEFIK: &str = "id=$(docker create box:1); docker cp /share/traefik $id:/traefik
    docker commit --change 'ENTRYPOINT [\"/traefik\"]' --change 'CMD [\"version\"]' $id traefik:v3.7; docker rm $id";

/// A file of the repository.
pub(super) struct Document(pub(super) String);

impl Document {
    pub(super) fn read(path: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
        Self(fs::read_to_string(path).expect("a document"))
    }

    /// Copies an example to `/root` of both hosts.
    fn example(scene: &Scene, name: &str) -> Self {
        let example = Self::read(&format!("examples/{name}"));
        for place in [A, B] {
            scene.sh(
                place,
                &format!("cat >/root/{name} <<'END'\n{}END", example.0),
            );
        }
        example
    }

    /// Its first block of YAML that has services.
    fn yaml(&self) -> &str {
        let mut rests = self.0.split("```yaml\n").skip(1);
        let has_services = |rest: &&str| rest.lines().take(2).any(|it| it == "services:");
        let rest = rests.find(has_services).expect("a block");
        rest.split_once("```").expect("its end").0
    }

    /// A script for a command that stands in the document.
    pub(super) fn says(&self, command: &str) -> String {
        assert!(self.0.contains(command), "not documented: {command}");
        format!("cd /root; {command}")
    }
}

pub(super) fn package() -> String {
    format!("overlay_{}_amd64.deb", env!("CARGO_PKG_VERSION"))
}

/// Two hosts with Docker, the images, and the package in `/root`.
pub(super) fn downloaded() -> Scene {
    let scene = Scene::boot(&["a", "b"]);
    let script = format!("cp /share/overlay.deb /root/{}; {IMAGES}", package());
    for place in [A, B] {
        scene.sh(place, &script);
    }
    scene
}

fn installed() -> (Scene, Document) {
    let (scene, readme) = (downloaded(), Document::read("README.md"));
    for place in [A, B] {
        scene.sh(place, &readme.says(&format!("apt install ./{}", package())));
    }
    (scene, readme)
}

/// Starts a command that does not end.
fn start(scene: &Scene, place: usize, script: &str) {
    scene.sh(place, &format!("systemd-run --quiet sh -c '{script}'"));
}

fn await_port(scene: &Scene, place: usize) {
    let answer = scene.port(place, 8080).await_answer(AGREED);
    answer.expect("an answer");
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn the_stacks_run_in_dockers_swarm() {
    let (scene, readme) = installed();
    scene.0.form_docker_swarm().expect("a swarm");
    for place in [B, A] {
        scene.sh(place, &readme.says("overlay setup"));
    }

    Document::example(&scene, "stack.yaml");
    scene.sh(
        A,
        &readme.says("docker stack deploy --compose-file stack.yaml shop"),
    );
    await_port(&scene, A);
    await_port(&scene, B);

    scene.sh(A, "docker stack rm shop");
    scene.await_absence(A, "docker network ls", "shop_");

    let project = Document::read("docs/networks.md");
    let up = "docker compose --file - --project-name demo up --detach";
    scene.sh(A, &format!("{up} <<'END'\n{}END", project.yaml()));
    await_port(&scene, A);
    scene.sh(A, "overlay endpoint ls | grep demo_default");
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn the_members_of_etcd_become_healthy_by_finding_each_other() {
    const IMAGE: &str = "quay.io/coreos/etcd:v3.4.16";
    let has_etcd = std::env::var_os("OVERLAY_ETCD").is_some();
    overlay_tests::require(has_etcd, "etcd in OVERLAY_ETCD, or micromamba");
    let scene = swarm_with_the_plugin();
    for name in ["etcd", "etcdctl"] {
        let program = named("OVERLAY_ETCD").with_file_name(name);
        scene.0.share(&program, name).expect("a copy");
    }
    for place in [A, B] {
        scene.sh(place, &format!(
            "id=$(docker create box:1); for name in etcd etcdctl; do docker cp /share/$name $id:/usr/bin; done
            docker commit --change 'CMD [\"etcd\"]' $id {IMAGE}; docker rm $id"
        ));
    }
    let example = Document::example(&scene, "etcd.yaml");

    scene.sh(
        A,
        &example.says("docker stack deploy --compose-file etcd.yaml store"),
    );

    scene.await_success(A, "overlay service ls | grep 'store_etcd.*3/3'");
    let client = format!("docker run --rm --network store_default {IMAGE} etcdctl --endpoints");
    scene.sh(A, &format!("{client} etcd:2379 put colour blue"));
    for member in 1..=3 {
        let get = format!("{client} etcd-{member}:2379 get --print-value-only colour");
        assert_eq!(scene.sh(B, &get), "blue");
    }
}

/// Two hosts. The first has Traefik's image.
pub(super) fn swarm_with_traefik() -> Scene {
    let has_traefik = std::env::var_os("OVERLAY_TRAEFIK").is_some();
    overlay_tests::require(has_traefik, "Traefik in OVERLAY_TRAEFIK, or micromamba");
    let scene = swarm_with_the_plugin();
    scene
        .0
        .share(&named("OVERLAY_TRAEFIK"), "traefik")
        .expect("a copy");
    println!(
        "note: {}",
        scene.sh(
            A,
            "echo Traefik $(/share/traefik version | grep -o '[0-9][0-9.]*' | head -1)"
        )
    );
    scene.sh(A, TRAEFIK);
    scene
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn traefik_serves_a_stack_and_sees_its_clients() {
    let scene = swarm_with_traefik();
    let guide = Document::read("docs/proxy.md");
    let await_status = |place: usize, host: &str, status: &str| {
        let mut curl = scene.client().command("curl");
        curl.args(["--silent", "--max-time", "3"])
            .args(["--output", "/dev/null", "--write-out", "%{http_code}"])
            .args(["--header", &format!("Host: {host}")])
            .arg(format!("http://{}", scene.0.address(place)));
        interrupt::eventually(AGREED, format!("{status} for {host}"), || {
            process::capture(&mut curl).is_ok_and(|it| it.stdout == status)
        });
    };

    Document::example(&scene, "proxy.yaml");
    scene.sh(
        A,
        &guide.says("docker stack deploy --compose-file proxy.yaml proxy"),
    );
    scene.sh(
        A,
        &format!(
            "docker stack deploy --compose-file - app <<'END'\n{}END",
            guide.yaml()
        ),
    );
    for place in [A, B] {
        await_status(place, "app.example.com", "200");
    }

    let update = "docker service update --quiet --no-resolve-image --update-monitor 1ms app_web";
    let label = "traefik.swarm.lbswarm=true";
    assert!(guide.0.contains(label));
    let check = "--health-cmd 'curl -sf localhost' --health-interval 1s";
    scene.sh(
        A,
        &format!("{update} --label-add {label} --update-order start-first {check}"),
    );
    // Until the old task has ended, Traefik may still reach it by its address.
    let running = "docker service ps app_web --format {{.CurrentState}} | grep -c Running";
    scene.await_success(A, &format!("test $({running}) = 1"));
    await_status(B, "app.example.com", "200");
    let request = format!(
        "curl --silent --show-error --fail --max-time 5 --header 'Host: app.example.com' {}",
        scene.0.address(B)
    );
    scene.sh(
        A,
        &format!("{update} --force & while kill -0 $!; do {request}; done; wait $!; {request}"),
    );

    // The other guide's example runs beside it.
    let policies = Document::example(&scene, "policies.yaml");
    scene.sh(
        A,
        &policies.says("docker stack deploy --compose-file policies.yaml shop"),
    );
    scene.await_success(A, "test $(docker stack services shop | grep -c 1/1) = 3");
    scene.await_success(A, "overlay doctor >&2");

    // Traefik now logs its clients, and serves containers, too.
    scene.sh(A, "cd /root; sed -i 's/.*swarm.network=public/&\\n      - --accesslog\\n      - --providers.docker.exposedbydefault=false/' proxy.yaml
        docker stack deploy --compose-file proxy.yaml proxy");
    let run = |name: &str, options: &str| {
        scene.sh(A, &format!(
            "docker run --detach --name {name} --network public --expose 80 --label traefik.enable=true \
            --label 'traefik.http.routers.{name}.rule=Host(`{name}`)' {options} box:1"
        ));
    };
    // Docker lists the exposed ports of a container on its own gateway, and none on the agent's.
    run("listed", "");
    await_status(B, "listed", "200");
    scene.sh(A, "echo 'outside: {gateway: overlay}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent");
    run("bare", "");
    run(
        "told",
        "--label traefik.http.services.told.loadbalancer.server.port=80",
    );
    await_status(B, "told", "200");
    await_status(B, "bare", "404");
    let log = "docker logs $(docker ps --quiet --latest --filter name=proxy_traefik) 2>&1";
    scene.await_success(A, &format!("{log} | grep '^{CLIENT} '"));
    scene.await_success(A, &format!("{log} | grep bare | grep 'port is missing'"));
    let warnings = "overlay doctor | grep 'port is missing'";
    scene.await_success(A, &format!("{warnings} | grep bare"));
    let warned = scene.sh(A, warnings);
    assert!(
        !warned.contains("told") && !warned.contains("listed"),
        "{warned}"
    );
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn containers_and_a_compose_project_run_without_dockers_swarm() {
    let (scene, _) = installed();
    let guide = Document::read("docs/without-swarm.md");

    let printed = scene.sh(
        A,
        &guide.says("overlay swarm init --advertise-addr 192.0.2.1"),
    );
    scene.sh(B, join_command(&printed).expect("a command"));
    scene.sh(A, &guide.says("overlay network create --attachable blue"));
    start(
        &scene,
        A,
        &guide.says("overlay run --network blue --name web -- sleep 600"),
    );
    scene.await_success(
        B,
        &guide.says("overlay run --network blue -- ping -c 1 web"),
    );

    let project = Document::example(&scene, "compose.yaml");
    scene.sh(A, &project.says("docker compose up --detach cache"));
    scene.await_success(B, "docker network inspect shop");
    scene.sh(B, &project.says("docker compose up --detach web"));
    await_port(&scene, B);
    scene.await_success(B, "cd /root; docker compose exec -T web curl -sf cache");
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn the_static_cluster_runs() {
    let (scene, _) = installed();
    let cluster = Document::example(&scene, "static-cluster.yaml");
    for place in [A, B] {
        scene.sh(
            place,
            "cp /root/static-cluster.yaml /etc/overlay/agent.yaml; systemctl restart overlay-agent",
        );
    }

    start(
        &scene,
        A,
        &cluster.says("overlay run --network blue --ip 10.1.0.10 -- sleep 600"),
    );
    scene.await_success(
        B,
        &cluster.says("overlay run --network blue -- ping -c 1 10.1.0.10"),
    );
}
