//! Real programs between a host and its tasks, with the same files on both drivers. Tasks run the host's own programs.

use overlay_tests::debian::docker;

use crate::{A, B, DRIVERS, NAMES, SERVICE, Scene};

/// A program's name and arguments follow.
const PROGRAMS: &str = include_str!("apps.sh");

const PSQL: &str = "env PGCONNECT_TIMEOUT=10 /usr/lib/postgresql/17/bin/psql -XAtU app -d postgres -c 'select inet_client_addr()' -h";

/// The last digits of the published ports, and the tasks' ports.
const PORTS: [(&str, &str); 5] = [
    ("080", "80"),
    ("432", "5432"),
    ("500", "5000"),
    ("514", "514"),
    ("514", "514,protocol=udp"),
];

/// A service that has all the programs.
struct Apps<'s> {
    scene: &'s Scene,
    name: &'s str,
    /// The first digit of its ports.
    digit: u16,
    /// The host of its task. Clients are on the first one.
    place: usize,
}

impl Apps<'_> {
    /// The task's database admits `trusted`, and its nginx believes proxies there.
    fn start(&self, network: &str, mode: &str, trusted: &str) {
        let Self {
            scene,
            name,
            digit,
            place,
        } = self;
        let ports = PORTS
            .map(|(last, target)| {
                format!("--publish mode={mode},published={digit}{last},target={target}")
            })
            .join(" ");
        let mounts = ["/usr", "/share"]
            .map(|it| format!("--mount type=bind,src={it},dst={it}"))
            .join(" ");
        let node = NAMES[*place];
        scene.sh(A, &format!(
            "{SERVICE} --name {name} --network {network} --constraint node.hostname=={node} {ports} {mounts} box:1 sh /share/apps.sh task {trusted} {name}
            systemd-run sh /share/apps.sh proxy {digit}"
        ));
        self.await_task();
    }

    fn await_task(&self) {
        let digit = self.digit;
        self.scene.await_success(A, &format!("curl -m 2 127.0.0.1:{digit}500/v2/; curl -fm 2 127.0.0.1:{digit}000; {PSQL} 127.0.0.1 -p {digit}432"));
    }

    fn reaches_the_hosts_database(&self) {
        let inside = format!(
            "docker exec $(docker ps --quiet --filter name={})",
            self.name
        );
        let gateway = format!("$({inside} ip route | awk '/default/ {{ print $3 }}')");
        for host in [&gateway, "172.17.0.1", "172.18.0.1"] {
            let seen = self
                .scene
                .sh(self.place, &format!("{inside} {PSQL} {host}"));
            assert!(seen.starts_with("172.18."), "{seen}");
        }
    }

    fn believes_the_hosts_proxy(&self) {
        let Self { scene, digit, .. } = self;
        let visitor = scene.sh(B, &format!("curl -fm 10 {}:{digit}000", scene.0.address(A)));
        assert_eq!(visitor, scene.0.address(B));
    }

    fn keeps_images(&self) {
        let image = format!("127.0.0.1:{}500/small", self.digit);
        self.scene.sh(A, &format!(
            "tar -c /usr/bin/bash | docker import - {image}; timeout 60 docker push {image}; docker rmi {image}; timeout 60 docker pull {image}"
        ));
    }

    fn collects_logs(&self) {
        let Self {
            scene, name, digit, ..
        } = self;
        let log = |driver: &str, protocol: &str| {
            let plain = if (driver, protocol) == ("gelf", "udp") {
                "--log-opt gelf-compression-type=none"
            } else {
                ""
            };
            format!(
                "docker run --network none --log-driver {driver} --log-opt {driver}-address={protocol}://127.0.0.1:{digit}514 {plain}"
            )
        };
        let await_line =
            |line: &str| scene.await_success(A, &format!("grep -a {line} /share/{name}.log"));
        for driver in ["gelf", "syslog"] {
            for protocol in ["tcp", "udp"] {
                // The line is longer than a packet.
                scene.sh(
                    A,
                    &format!(
                        "{} box:1 echo $(seq 900) {driver}-{protocol}",
                        log(driver, protocol)
                    ),
                );
                await_line(&format!("{driver}-{protocol}"));
            }
        }

        scene.sh(A, &format!("docker service scale --detach {name}=0"));
        scene.await_absence(self.place, "docker ps", &format!("{name}.1"));
        scene.sh(A, &format!(
            "{} --detach box:1 sh -c 'while sleep 0.2; do echo steady; done'; docker service scale --detach {name}=1",
            log("gelf", "udp")
        ));
        await_line("steady");
    }

    fn work(&self) {
        println!("{}", self.name);
        self.reaches_the_hosts_database();
        self.believes_the_hosts_proxy();
        self.keeps_images();
        self.collects_logs();
    }
}

#[test]
#[ignore = "`cargo xtask test apps` makes the hosts"]
fn files_for_dockers_driver_work_unchanged() {
    let scene = Scene::boot_from("OVERLAY_APPS_TREE", &NAMES[..=B]);
    std::fs::write(scene.0.shared("apps.sh"), PROGRAMS).expect("the script");
    for place in [A, B] {
        scene.sh(place, docker::INSTALL_PACKAGE);
        scene.sh(
            place,
            "systemd-run sh /share/apps.sh database 172.16.0.0/12",
        );
    }
    scene.0.form_docker_swarm().expect("Docker's swarm");
    // The ports are meant for 127.0.0.1 alone.
    for place in [A, B] {
        scene.sh(
            place,
            "iptables -I DOCKER-USER -i eth0 -m conntrack --ctstate NEW -j DROP",
        );
        scene.await_success(place, "ss -ltn | grep :5432");
    }

    for (name, driver, digit) in DRIVERS {
        scene.sh(
            A,
            &format!("docker network create --driver {driver} {name}"),
        );
        let apps = Apps {
            scene: &scene,
            name,
            digit,
            place: A,
        };
        apps.start(name, "host", "172.18.0.1/32");
        apps.work();
    }
    // Docker's routing mesh needs IPVS, so this has no control. Its tasks see clients in 10.0.0.0/8.
    let apps = Apps {
        scene: &scene,
        name: "mesh",
        digit: 7,
        place: B,
    };
    apps.start("ours", "ingress", "10.0.0.0/8");
    apps.work();
}
