//! Two stacks behind a proxy move to networks with other names by two deployments, there and back, under traffic. The control takes the same steps
//! between two networks of Docker's driver.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write as _,
};

use anyhow::{Result, ensure};
use overlay_tests::{interrupt, process::Daemon};
use serde_json::{Value, json};

use crate::scene::{MANAGER, PAUSE, PROGRAM, Scene, eventually};

const STACKS: [&str; 2] = ["blog", "shop"];

/// The networks that the proxy and each stack have after each step. `new` is searched before `old`, and `two` after it.
const STEPS: [[&[&str]; 3]; 6] = [
    [&["old"], &["old"], &["old"]],
    [&["old", "new"], &["old"], &["old", "two"]],
    [&["new"], &["old", "new"], &["two"]],
    [&["old", "new"], &["new"], &["old", "two"]],
    [&["old"], &["old", "new"], &["old"]],
    [&["old"], &["old"], &["old"]],
];

/// The steps before which an update fails, and its networks. It brings the first network of the new driver, or takes the last.
const FAILING: [(usize, [&[&str]; 3]); 2] = [(1, [&["old", "new"], &[], &["old"]]), (4, STEPS[5])];

struct Move<'a> {
    scene: &'a Scene,
    /// The start of all names.
    name: &'static str,
    driver: &'static str,
    /// That of the first stack.
    port: usize,
}

/// What became of the requests.
#[derive(Debug, Default)]
struct Calls {
    answered: usize,
    /// By the step, the caller, its target and the error.
    failed: BTreeMap<String, usize>,
    astray: Vec<String>,
}

impl Move<'_> {
    /// Its name comes after those of the stacks' own networks.
    fn shared(&self, network: &str) -> String {
        format!("{}web-{network}", self.name)
    }

    fn driver_of(&self, network: &str) -> &str {
        if network == "old" {
            "overlay"
        } else {
            self.driver
        }
    }

    /// A service that calls each target, given with the service that should answer.
    fn service(&self, networks: &[String], calls: &[(String, String)]) -> Value {
        let mode = if self.scene.kernel.has_ipvs {
            "vip"
        } else {
            "dnsrr"
        };
        json!({
            "image": "box:1",
            "networks": networks,
            "environment": {"TASK": "{{.Service.Name}}", "CALL": call(calls), "CALLS": format!("/share/{}", self.name)},
            "volumes": ["/share:/share"],
            "healthcheck": {"test": ["CMD", "grep", "-q", ":0050 ", "/proc/net/tcp"], "interval": "1h", "start_period": "10m", "start_interval": "2s"},
            "deploy": {"endpoint_mode": mode, "update_config": {"order": "start-first", "monitor": "1ms"}},
        })
    }

    fn deploy(&self, [shared, own @ ..]: [&[&str]; 3]) -> Result<()> {
        let shared: Vec<String> = shared.iter().map(|it| self.shared(it)).collect();
        let external = shared
            .iter()
            .map(|it| (it.clone(), json!({"external": true})));
        let external: BTreeMap<String, Value> = external.collect();
        let mut apps = Vec::new();
        for (place, (stack, own)) in STACKS.into_iter().zip(own).enumerate() {
            let stack = format!("{}{stack}", self.name);
            let mut networks = external.clone();
            networks.extend(
                own.iter()
                    .map(|it| ((*it).to_owned(), json!({"driver": self.driver_of(it)}))),
            );
            let all: Vec<String> = networks.keys().cloned().collect();
            let own: Vec<String> = own.iter().map(ToString::to_string).collect();
            let mut app = self.service(&all, &[("db:80".to_owned(), format!("{stack}_db"))]);
            if self.scene.kernel.has_ipvs {
                app["ports"] = json!([format!("{}:80", self.port + place)]);
            }
            // The second stack's database is on the proxy's network, too.
            let db = self.service(if place == 0 { &own } else { &all }, &[]);
            let file = json!({"services": {"app": app, "db": db}, "networks": networks});
            self.scene.deploy(&stack, &file.to_string(), "")?;
            eventually(|| self.expect_settled())?;
            apps.push((format!("{stack}_app:80"), format!("{stack}_app")));
        }
        let file =
            json!({"services": {"proxy": self.service(&shared, &apps)}, "networks": external});
        self.scene
            .deploy(&format!("{}front", self.name), &file.to_string(), "")?;
        eventually(|| self.expect_settled())
    }

    /// Begins to move the second stack's application to the networks of another step, with a task that fails. Docker pauses
    /// that update, and is then told to roll it back.
    fn fail_and_roll_back(&self, from: [&[&str]; 3], to: [&[&str]; 3]) -> Result<()> {
        let networks = |[shared, _, own]: [&[&str]; 3]| {
            let own = own.iter().map(|it| format!("{}shop_{it}", self.name));
            let all = shared.iter().map(|it| self.shared(it)).chain(own);
            all.collect::<BTreeSet<String>>()
        };
        let (from, to, app) = (
            networks(from),
            networks(to),
            format!("{}shop_app", self.name),
        );
        let added = to
            .difference(&from)
            .map(|it| format!(" --network-add {it}"));
        let removed = from.difference(&to).map(|it| format!(" --network-rm {it}"));
        let changes: String = added.chain(removed).collect();
        self.scene.manage(&format!(
            "docker service update --detach --no-resolve-image --entrypoint false --restart-condition none \
             --update-monitor 1m{changes} {app}"
        ))?;
        eventually(|| {
            let status = &self.scene.get(MANAGER, &format!("services/{app}"))?["UpdateStatus"];
            ensure!(status["State"] == "paused", "{app} is not paused: {status}");
            Ok(())
        })?;
        interrupt::pause(3 * PAUSE)?;
        self.scene
            .manage(&format!("docker service rollback --detach {app}"))?;
        eventually(|| self.expect_settled())
    }

    /// Each service has one task, which has its present networks.
    fn expect_settled(&self) -> Result<()> {
        let filter = json!({"name": [self.name]});
        let list = |kind| self.scene.get(MANAGER, &format!("{kind}?filters={filter}"));
        let (services, tasks) = (list("services")?, list("tasks")?);
        for service in services.as_array().into_iter().flatten() {
            let name = &service["Spec"]["Name"];
            let tasks = tasks.as_array().into_iter().flatten();
            let mut tasks = tasks.filter(|it| {
                let state = &it["Status"]["State"];
                let is_meant_to_fail = it["Spec"]["ContainerSpec"]["Command"] == json!(["false"]);
                let has_ended = state == "shutdown" || state == "failed" && is_meant_to_fail;
                it["ServiceID"] == service["ID"] && !has_ended
            });
            let states: Vec<_> = tasks.clone().map(|it| it["Status"].to_string()).collect();
            let is_current = |task: &Value| {
                task["Status"]["State"] == "running"
                    && task["Spec"]["Networks"] == service["Spec"]["TaskTemplate"]["Networks"]
            };
            ensure!(
                tasks.next().is_some_and(is_current) && tasks.next().is_none(),
                "{name} does not settle: {states:?}"
            );
        }
        Ok(())
    }

    fn run(&self) -> Result<Calls> {
        let (hosts, log) = (&self.scene.hosts, self.scene.hosts.shared(self.name));
        for network in ["old", "new"] {
            let (driver, name) = (self.driver_of(network), self.shared(network));
            self.scene
                .create_network(&format!("--driver {driver} {name}"))?;
        }
        self.deploy(STEPS[0])?;
        let ports = STACKS.iter().enumerate().map(|(place, stack)| {
            let target = format!("{}:{}", hosts.address(place), self.port + place);
            (target, format!("{}{stack}_app", self.name))
        });
        let ports: Vec<_> = ports.filter(|_| self.scene.kernel.has_ipvs).collect();
        let mut client = self.scene.hosts.switch()?.command(PROGRAM[0]);
        client
            .args(&PROGRAM[1..])
            .env("TASK", "outside")
            .env("ONLY_CALL", "");
        client.env("CALL", call(&ports)).env("CALLS", &log);
        let client = Daemon::start("a client", &mut client, &log.with_extension("log"))?;
        // The first deployment has its own failures: `db` may lead anywhere until it runs.
        eventually(|| {
            fs::write(&log, "")?;
            interrupt::pause(3 * PAUSE)?;
            let calls = Calls::read(&fs::read_to_string(&log)?);
            ensure!(
                calls.answered > 0 && calls.failed.is_empty() && calls.astray.is_empty(),
                "{calls:?}"
            );
            Ok(())
        })?;

        for (number, step) in STEPS.into_iter().enumerate().skip(1) {
            let mut file = File::options().append(true).open(&log)?;
            file.write_all(format!("step {number}\n").as_bytes())?;
            if let Some((_, to)) = FAILING.into_iter().find(|(before, _)| *before == number) {
                self.fail_and_roll_back(STEPS[number - 1], to)?;
            }
            self.deploy(step)?;
        }

        let calls = Calls::read(&fs::read_to_string(&log)?);
        drop(client);
        for stack in STACKS.into_iter().chain(["front"]) {
            self.scene.remove_stack(&format!("{}{stack}", self.name))?;
        }
        Ok(calls)
    }
}

fn call(calls: &[(String, String)]) -> String {
    let calls = calls
        .iter()
        .map(|(target, service)| format!("{target}={service}"));
    calls.collect::<Vec<_>>().join(" ")
}

impl Calls {
    fn read(log: &str) -> Self {
        let (mut calls, mut step) = (Self::default(), "0");
        for line in log.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["step", number] => step = number,
                [_, _, _, expected, answer, _port] if expected == answer => calls.answered += 1,
                [_, _, _, _, _, _port] => calls.astray.push(format!("step {step}: {line}")),
                ref words => {
                    let what = format!(
                        "step {step}: {}",
                        words.get(1..).unwrap_or_default().join(" ")
                    );
                    *calls.failed.entry(what).or_default() += 1;
                }
            }
        }
        calls
    }
}

pub(crate) fn two_stacks_move_there_and_back(scene: &Scene) -> Result<()> {
    let moves = [
        ("mvd", "overlay", 8300),
        ("mvo", "overlay-ebpf:latest", 8310),
    ];

    // One after the other: together they overload an emulated machine until Docker takes a node for down.
    let [dockers, ours] = moves.map(|(name, driver, port)| {
        Move {
            scene,
            name,
            driver,
            port,
        }
        .run()
    });

    let (dockers, ours) = (dockers?, ours?);
    println!(
        "note: between networks of Docker's driver: {dockers:?}\nnote: to ours and back: {ours:?}"
    );
    let [allowed, failed] = [&dockers, &ours].map(|it| it.failed.values().sum::<usize>());
    ensure!(
        ours.astray.is_empty() && failed <= allowed,
        "with Docker's driver {dockers:?}, with ours {ours:?}"
    );
    Ok(())
}
