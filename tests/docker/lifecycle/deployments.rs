//! Problems of Docker Swarm's deployments that this driver solves: tasks that start, end or are removed.

use std::fs;

use overlay_tests::{
    eventually,
    process::Daemon,
    traffic::{RequestKind, Target},
};

use crate::{A, AGREED, B, NAMES, SERVICE, Scene};

const ECHO: &str = "python3 -S /share/echo.py";
const SHARE: &str = "--mount type=bind,src=/share,dst=/share";

/// Runs a command in the latest task of a service.
fn inside(service: &str) -> String {
    format!("docker exec $(docker ps --latest --quiet --filter name={service})")
}

impl Scene {
    fn with_network(options: &str) -> Self {
        let scene = Self::installed(&NAMES[..=B]);
        scene.0.form_docker_swarm().expect("Docker Swarm");
        fs::write(scene.0.shared("echo.py"), include_str!("echo.py")).expect("a script");
        scene.sh(
            A,
            &format!(
                "docker network create --attachable --driver overlay-ebpf:latest {options} ours"
            ),
        );
        scene
    }

    /// Opens a connection from a task on host a. `name` is that of its file.
    fn connect_from(&self, service: &str, to: &str, name: &str) {
        let exec = inside(service).replace("exec", "exec --detach");
        self.sh(A, &format!("{exec} {ECHO} {to} 80 /share/{name}"));
    }

    fn connect_from_outside(&self, place: usize, name: &str) -> Daemon {
        let mut python = self.client().command("python3");
        python.arg(self.0.shared("echo.py"));
        python.args([self.0.address(place), "8080"]);
        python.arg(self.0.shared(name));
        Daemon::start(name, &mut python, &self.0.shared("clients.log")).expect("a client")
    }

    /// `None` if the connection is lost.
    fn answers_on(&self, name: &str) -> Option<u32> {
        let text = fs::read_to_string(self.0.shared(name));
        text.map_or(Some(0), |text| text.parse().ok())
    }

    /// Waits for two more seconds of answers on each connection.
    #[track_caller]
    fn assert_served(&self, names: &[&str], when: &str) {
        let count = |name: &str| {
            let count = self.answers_on(name);
            count.unwrap_or_else(|| panic!("connection {name} is lost {when}"))
        };
        let before: Vec<u32> = names.iter().map(|name| count(name)).collect();
        for (name, before) in names.iter().zip(before) {
            let stalled = format!("connection {name} stalls {when}");
            eventually(AGREED, stalled, || count(name) >= before + 10);
        }
    }

    fn await_loss(&self, names: &[&str]) {
        for name in names {
            let hanging = format!("connection {name} hangs");
            eventually(AGREED, hanging, || self.answers_on(name).is_none());
        }
    }
}

/// The stack `app`. The rules of each server only admit its client.
fn deploy_stack(scene: &Scene) {
    let service = |name: &str, node: &str, client: &str, ports: &str| {
        format!(
            "  {name}: {{image: 'box:1', command: {ECHO}, volumes: ['/share:/share'], stop_grace_period: 20m, hostname: old, \
            ports: [{ports}], deploy: {{placement: {{constraints: [node.hostname=={node}]}}, labels: {{overlay.allow-from: {client}}}}}}}"
        )
    };
    let services = [
        service("client", "a", "none", ""),
        service("web", "b", "app_client", "'8080:80'"),
        service("db", "a", "app_web", ""),
    ];
    scene.sh(
        A,
        &format!(
            "docker stack deploy --detach --resolve-image never --compose-file - app <<'END'
networks: {{default: {{driver: 'overlay-ebpf:latest'}}}}
services:
{}
END",
            services.join("\n")
        ),
    );
    scene.await_success(A, "test $(overlay service ls | grep --count 1/1) = 3");
}

/// A script that prints the host name of the task that answers a new connection.
fn ask(host: &str, port: u16) -> String {
    format!("timeout 3 bash -c 'exec 3<>/dev/tcp/{host}/{port} && echo >&3 && head -1 <&3'")
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_tasks_of_a_removed_service_keep_their_connections_and_rights_until_they_end() {
    const OPEN: [&str; 3] = ["by-vip", "by-a", "by-b"];
    let scene = Scene::with_network("");
    deploy_stack(&scene);
    let [to_web, to_db] = [("client", "app_web"), ("web", "app_db")]
        .map(|(from, to)| format!("{} {}", inside(from), ask(to, 80)));
    scene.await_success(A, &to_web);
    scene.await_success(B, &to_db);
    let to_port = |place| ask(scene.0.address(place), 8080);
    for place in [A, B] {
        scene.await_success(place, &to_port(place));
    }
    scene.connect_from("client", "app_web", OPEN[0]);
    let _clients = [A, B].map(|place| scene.connect_from_outside(place, OPEN[1 + place]));
    scene.assert_served(&OPEN, "at the start");

    scene.sh(A, "docker service rm app_web");
    scene.await_absence(A, "overlay service ls", "app_web");
    scene.await_success(A, &format!("! {to_web} && ! {}", to_port(A)));
    scene.assert_served(&OPEN, "after `service rm`");
    scene.sh(B, &to_db);

    scene.sh(A, &format!(
        "{SERVICE} --name app_web --label com.docker.stack.namespace=app --network app_default --hostname new \
            --constraint node.hostname==a --publish 8080:80 {SHARE} box:1 {ECHO}"
    ));
    for (place, script) in [(A, to_web), (A, to_port(A)), (B, to_port(B))] {
        scene.await_success(place, &format!("{script} | grep new"));
    }
    scene.assert_served(&OPEN, "beside the next service");

    let exec = inside("web").replace("exec", "exec --detach");
    scene.sh(B, &format!("{exec} {ECHO} app_db 80 /share/to-db"));
    scene.assert_served(&["to-db"], "at the start");
    scene.sh(A, "docker stack rm app");
    scene.await_absence(A, "overlay service ls", "app_");
    for _ in 0..4 {
        scene.assert_served(&[&OPEN[..], &["to-db"]].concat(), "after `stack rm`");
    }

    scene.sh(B, "docker kill $(docker ps --quiet)");
    scene.await_loss(&OPEN);
    scene.sh(A, "docker kill $(docker ps --quiet)");
    scene.await_absence(A, "overlay network ls", "app_default");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_address_of_an_ended_task_refuses_until_the_next_task_has_it() {
    // Five addresses are for tasks, so the next ones get the same.
    let scene = Scene::with_network("--subnet 10.9.9.0/29");
    let create = format!("{SERVICE} --network ours --endpoint-mode dnsrr {SHARE}");
    let web = format!("{create} --name web --replicas 4 --replicas-max-per-node 2 box:1 {ECHO}");
    scene.sh(
        A,
        &format!("{create} --name proxy --constraint node.hostname==a box:1; {web}"),
    );
    let proxy = inside("proxy");
    let look_up = format!("{proxy} dig +short web | sort");
    scene.await_success(A, &format!("test $({look_up} | wc -l) = 4"));
    let found = scene.sh(A, &look_up);
    let addresses: Vec<&str> = found.lines().collect();
    for address in &addresses {
        scene.connect_from("proxy", address, address);
    }
    scene.assert_served(&addresses, "at the start");

    // The clients must not hear their servers' last packets.
    let firewall = "nsenter --net --target $(docker inspect --format {{.State.Pid}} $(docker ps --quiet --filter name=proxy)) nft";
    scene.sh(A, &format!(
        "touch /share/pause; sleep 1; {firewall} 'table ip deaf {{ chain in {{ type filter hook input priority 0; tcp sport 80 drop; }}; }}'
        docker service scale --detach web=0"
    ));
    for place in [A, B] {
        scene.await_success(
            place,
            "test -z \"$(docker ps --all --quiet --filter name=web)\"",
        );
    }
    scene.sh(
        A,
        &format!("{firewall} delete table ip deaf; rm /share/pause"),
    );

    scene.await_loss(&addresses);
    for address in &addresses {
        let curl = format!("{proxy} curl --silent --max-time 2 {address} || echo $?");
        assert_eq!(scene.sh(A, &curl), "7", "{address}");
    }
    let name = "$(docker ps --format {{.Names}} --filter name=proxy)";
    let explain = format!("overlay explain {name} {}", addresses[0]);
    scene.sh(A, &format!("{explain} 2>&1 | grep 'has ended'"));

    scene.sh(A, "docker service scale --detach web=4");
    scene.await_success(A, &format!("test $({look_up} | wc -l) = 4"));
    assert_eq!(scene.sh(A, &look_up), found);
    for address in &addresses {
        scene.await_success(A, &format!("{proxy} {}", ask(address, 80)));
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn starting_tasks_find_themselves_and_each_other_and_nobody_else_does() {
    let scene = Scene::with_network("");
    scene.sh(A, &format!(
        "{SERVICE} --name member --network ours --replicas 3 --hostname 'member-{{{{.Task.Slot}}}}' {SHARE} \
            --health-cmd 'test -e /share/ready' --health-interval 1s --health-start-period 20m --health-start-interval 1s \
            box:1 sh -c 'dig +short +tries=1 tasks.member | grep -cFx $(hostname -I | cut -d\" \" -f1) >>/share/first; sleep infinity'
        docker run --detach --name other --network ours box:1"
    ));
    let names = "tasks.member member-1 member-2 member-3";

    scene.await_success(A, "test $(wc -l </share/first) = 3");
    assert_eq!(scene.sh(A, "xargs </share/first"), "1 1 1");
    for place in [A, B] {
        let found = format!("{} dig +short {names}", inside("member"));
        scene.await_success(place, &format!("test $({found} | wc -l) = 6"));
    }
    let by_other = format!("docker exec other dig +short {names}");
    assert_eq!(scene.sh(A, &by_other), "");

    scene.sh(A, "touch /share/ready");
    scene.await_success(A, &format!("test $({by_other} | wc -l) = 6"));
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn dockers_ingress_subnet_does_not_hide_the_lan() {
    const SERVER: &str = "10.0.0.200";
    let scene = Scene::with_network("");
    let lan = scene.client();
    lan.ip(&[format!("address add {SERVER}/24 dev switch")])
        .expect("an address");
    let mut python = lan.command("python3");
    python.args(crate::PROGRAM[1..].iter());
    let _server =
        Daemon::start("server", &mut python, &scene.0.shared("server.log")).expect("a server");
    let device = "$(ip -o route get 192.0.2.200 | cut -d' ' -f3)";
    scene.sh(A, &format!("ip address add 10.0.0.101/24 dev {device}"));
    let ports = |port| format!("--publish {port}:80 --publish {port}:80/udp");
    let create = format!("{SERVICE} --network ours --constraint node.hostname==a");
    let reach = format!("curl --silent --max-time 5 --output /dev/null {SERVER}");
    scene.sh(A, &format!(
        "{create} --name first --publish 8079:80 --restart-condition none {SHARE} box:1 sh -c '{reach}; echo $? >/share/first'"
    ));
    scene.await_success(A, "test -s /share/first");
    assert_eq!(scene.sh(A, "cat /share/first"), "0");

    for (gateway, port) in [("docker", 8080), ("overlay", 8081)] {
        scene.sh(A, &format!(
            "echo 'outside: {{gateway: {gateway}}}' >/etc/overlay/agent.yaml; systemctl restart overlay-agent
            {create} --name by-{gateway} {} box:1", ports(port)
        ));
        for kind in [RequestKind::Http, RequestKind::Udp] {
            let target = Target::http(&lan, ([10, 0, 0, 101], port).into());
            let answered = Target { kind, ..target }.await_answer(AGREED);
            answered.expect("an answer for a client of the LAN");
        }
        let reach = format!("{} {reach}", inside(&format!("by-{gateway}")));
        scene.sh(
            A,
            &format!("{reach}; systemctl stop overlay-agent; {reach}"),
        );
    }

    // Replies to Docker's routing mesh still leave through the interface.
    let task = inside("by-docker");
    scene.sh(
        A,
        &format!(
            "set -- $({task} ip -o address show to 10.0.0.0/24)
        {task} ip route get 10.0.0.2 from ${{4%/*}} | grep \"dev $2 \"
        {task} ip route get 10.0.0.2 ipproto 17 sport 80 | grep \"dev $2 \""
        ),
    );
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_label_publishes_the_ports_of_a_service_with_dnsrr() {
    let scene = Scene::with_network("");
    scene.sh(A, &format!(
        "{SERVICE} --name web --network ours --endpoint-mode dnsrr --constraint node.hostname==b \
            --label overlay.publish=8080:80,8080:80/udp box:1"
    ));

    scene.answering_by_both_protocols(8080);

    let task = inside("web");
    scene.sh(
        B,
        &format!("{task} hostname -I | grep --word-regexp $({task} dig +short web)"),
    );
    scene.await_success(A, "overlay doctor");
}
