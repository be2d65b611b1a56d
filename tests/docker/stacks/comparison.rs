//! Takes a story through its steps with Docker's driver and with ours side by side, and compares them after each.

use std::{
    collections::BTreeSet,
    fmt,
    fs::File,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::interrupt;
use parking_lot::Mutex;
use serde_json::json;

use crate::{
    deployed::Deployed,
    observation::{Difference, Observation, View},
    scene::{LIMIT, NODES, PAUSE, Scene, eventually},
    stack::{Driver, Stack, Story, Variant},
};

/// How long and how often the variants may differ after their tasks have settled: both drivers spread names by gossip.
const PATIENCE: Duration = Duration::from_secs(15);
const LOOKS: usize = 4;

/// How often a story is told again in which Docker's own variant has failed, so that there was nothing to compare with.
const REPETITIONS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Step {
    Deploy,
    Update,
    Scale,
    Rollback,
    Removal,
    SecondDeploy,
}

const STEPS: [Step; 6] = [
    Step::Deploy,
    Step::Update,
    Step::Scale,
    Step::Rollback,
    Step::Removal,
    Step::SecondDeploy,
];

struct Comparison<'c> {
    scene: &'c Scene,
    story: &'c Story,
    /// Docker's, and ours.
    variants: [Variant; 2],
    /// The short IDs of all containers that were seen, each with the driver of its variant.
    containers: Mutex<BTreeSet<(Driver, String)>>,
}

/// Marks an error as a failure of Docker's own variant.
#[derive(Debug)]
struct Spoilt;

impl fmt::Display for Spoilt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("with Docker's driver")
    }
}

/// What went wrong in one telling of a story.
#[derive(Default)]
struct Report {
    /// Differences, and errors of our variant. Each fails the test.
    faults: Vec<String>,
    /// Failures of Docker's own variant.
    of_docker: Vec<String>,
}

impl Report {
    fn add(&mut self, outcome: Result<()>) {
        match outcome {
            Ok(()) => {}
            Err(error) if error.is::<Spoilt>() => self.of_docker.push(format!("{error:#}")),
            Err(error) => self.faults.push(format!("{error:#}")),
        }
    }
}

/// `number` is unique, and `lane` among the tests that run at the same time.
pub(crate) fn run(scene: &Scene, story: &Story, number: usize, lane: u16) -> Result<()> {
    let variant = |driver, letter, slot| Variant {
        driver,
        name: format!("s{number}{letter}"),
        slot,
        kernel: scene.kernel,
    };
    let variants = [
        variant(Driver::Docker, 'd', 2 * lane),
        variant(Driver::Ours, 'e', 2 * lane + 1),
    ];
    let comparison = Comparison {
        scene,
        story,
        variants,
        containers: Mutex::default(),
    };
    let mut report = comparison.report();
    for _ in 0..REPETITIONS {
        if report.of_docker.is_empty() || !report.faults.is_empty() {
            break;
        }
        println!(
            "note: repeating story {number}, in which Docker's own variant has failed: {}",
            report.of_docker[0]
        );
        comparison.containers.lock().clear();
        report = comparison.report();
    }
    if report.faults.is_empty() && !report.of_docker.is_empty() {
        let story = story.describe(&comparison.variants[0]);
        overlay_tests::blame_docker(&format!("{}\n{story}", report.of_docker.join("\n")));
    }
    let lines = [report.faults, report.of_docker].concat();
    ensure!(
        lines.is_empty(),
        "{}\n{}",
        story.describe(&comparison.variants[1]),
        lines.join("\n")
    );
    Ok(())
}

impl Comparison<'_> {
    fn report(&self) -> Report {
        let mut report = Report::default();
        let told = self.tell(&mut report);
        report.add(told);
        // Also after a failure, for the sake of the next test.
        let cleared = self.both(|variant| self.clear(variant));
        report.add(cleared.map(drop).context("could not clear up"));
        report
    }

    /// Docker 28 starts a container again if a network was removed from its node just then. It may take the end of the
    /// first attempt for that of the second, and then leaves the container running without networks.
    fn check_containers(&self, variant: &Variant) -> Result<()> {
        let journal = "journalctl --unit=docker --unit=containerd --output=cat";
        let journals = (0..NODES.len()).map(|place| self.scene.hosts[place].sh(journal));
        let journals = journals.collect::<Result<String>>()?;
        for (driver, id) in &*self.containers.lock() {
            let lines: Vec<&str> = journals.lines().filter(|line| line.contains(id)).collect();
            let is_lost = lines
                .iter()
                .any(|line| line.contains("cannot delete running task"));
            ensure!(
                *driver != variant.driver || !is_lost,
                "Docker has lost track of the container {id}:\n{}",
                lines.join("\n")
            );
        }
        Ok(())
    }

    /// If both variants fail, the error is that of ours.
    fn both<T: Send>(&self, action: impl Fn(&Variant) -> Result<T> + Sync) -> Result<[T; 2]> {
        let [dockers, ours] = &self.variants;
        thread::scope(|scope| {
            let dockers = scope.spawn(|| action(dockers).context(Spoilt));
            let ours = action(ours).context("with our driver");
            let dockers = dockers.join().expect("no panic");
            let ours = ours?;
            Ok([dockers?, ours])
        })
    }

    /// Adds each difference to `report`, after the first step that shows it.
    fn tell(&self, report: &mut Report) -> Result<()> {
        let mut known = BTreeSet::new();
        for step in STEPS {
            self.both(|variant| self.take(step, variant))
                .with_context(|| format!("{step:?} has failed"))?;
            let after = || format!("after {step:?}");
            let differences = self.differences().with_context(after)?;
            if !differences.is_empty() {
                self.both(|variant| self.check_containers(variant))
                    .with_context(after)?;
            }
            for (difference, observers) in differences {
                let line = format!(
                    "{}, {}; seen by {}",
                    after(),
                    difference.text,
                    observers.join(", ")
                );
                if difference.is_dockers_failure {
                    report.of_docker.push(line);
                } else if known.insert(difference.text) {
                    report.faults.push(line);
                }
            }
        }
        Ok(())
    }

    fn take(&self, step: Step, variant: &Variant) -> Result<()> {
        let Self { scene, story, .. } = *self;
        let name = &variant.name;
        let deploy = |stack: &Stack| scene.deploy(name, &stack.yaml(variant), "");
        match step {
            Step::Deploy => {
                for network in story.external_networks() {
                    let _alone = scene.lock_subnets(File::lock)?;
                    scene.manage(&network.creation(variant))?;
                }
                if let Some(stack) = &story.neighbour {
                    scene.deploy(&variant.neighbour(), &stack.yaml(variant), "")?;
                }
                deploy(&story.first)?;
                self.start_container(variant)
            }
            Step::Update => deploy(&story.second),
            Step::Scale => {
                let (service, count) = story.scale;
                scene
                    .manage(&format!(
                        "docker service scale --detach {name}_{service}={count}"
                    ))
                    .map(drop)
            }
            // The service that was scaled returns to the second file, and all others to the first.
            Step::Rollback => {
                let is_old = |service| story.first.services.iter().any(|old| old.name == service);
                let mut services = story
                    .second
                    .services
                    .iter()
                    .filter(|service| is_old(service.name) && !service.is_job());
                services.try_for_each(|service| {
                    scene
                        .manage(&format!(
                            "docker service rollback --detach {name}_{}",
                            service.name
                        ))
                        .map(drop)
                })
            }
            Step::Removal => {
                self.remove_container(variant)?;
                scene.remove_stack(name)
            }
            Step::SecondDeploy => {
                deploy(&story.second)?;
                self.start_container(variant)
            }
        }
    }

    fn start_container(&self, variant: &Variant) -> Result<()> {
        if let Some((place, run)) = self.story.container_start(variant) {
            self.scene.hosts[place].sh(&run)?;
        }
        Ok(())
    }

    fn remove_container(&self, variant: &Variant) -> Result<()> {
        if let Some(container) = self.story.container {
            self.scene.hosts[container.place]
                .sh(&format!("docker rm --force {}-plain", variant.name))?;
        }
        Ok(())
    }

    /// Removes everything, and fails if Docker or the agents keep anything.
    fn clear(&self, variant: &Variant) -> Result<()> {
        self.remove_container(variant)?;
        self.scene.remove_stack(&variant.name)?;
        if self.story.neighbour.is_some() {
            self.scene.remove_stack(&variant.neighbour())?;
        }
        let shared = self.scene.lock_subnets(File::lock_shared)?;
        for network in self.story.external_networks() {
            let remove = format!("docker network rm {}", network.full_name(variant));
            eventually(|| self.scene.manage(&remove))?;
        }
        let name = &variant.name;
        let filter = json!({"name": [name]});
        self.scene
            .await_none(&format!("networks?filters={filter}"))?;
        drop(shared);
        let listed = format!(
            "{{ overlay network ls; overlay service ls; }} >/tmp/{name}; grep '{name}[-_]' /tmp/{name} || true"
        );
        eventually(|| {
            let left = self.scene.manage(&listed)?;
            ensure!(left.is_empty(), "the agents keep:\n{left}");
            Ok(())
        })
    }

    fn look(&self, variant: &Variant) -> Result<(Deployed, Observation)> {
        let Self { scene, story, .. } = *self;
        eventually(|| {
            let deployed = Deployed::read(scene, story, variant)?;
            let ids = deployed
                .members
                .iter()
                .map(|it| (variant.driver, it.short_id.clone()));
            self.containers.lock().extend(ids);
            let view = View {
                scene,
                story,
                variant,
                deployed: &deployed,
            };
            let observed = view.observe();
            // Waiting would not help.
            if observed.is_err()
                && let Err(lost) = self.check_containers(variant)
            {
                return Ok(Err(lost));
            }
            Ok(Ok((deployed, observed?)))
        })?
    }

    /// Looks until the variants agree twice in a row, or for too long. Returns the differences with their observers.
    fn differences(&self) -> Result<Vec<(Difference, Vec<String>)>> {
        let started = Instant::now();
        let mut last = self.both(|variant| self.look(variant))?;
        let (mut settled, mut looks) = (Instant::now(), 1);
        loop {
            interrupt::pause(PAUSE)?;
            let now = self.both(|variant| self.look(variant))?;
            let found = now[0].1.differences(&now[1].1, self.story);
            if now[0].0 != last[0].0 || now[1].0 != last[1].0 {
                (settled, looks) = (Instant::now(), 0);
            }
            looks += 1;
            let is_agreed = found.is_empty() && now == last;
            // If they agree for the first time at the last look, the next one decides.
            let is_late = looks >= LOOKS && settled.elapsed() > PATIENCE && !found.is_empty();
            if is_agreed || is_late {
                let mut differences: Vec<_> = found.into_iter().collect();
                differences.extend(self.failures(&now[0].0, &now[1].0));
                return Ok(differences);
            }
            let failed = &now[1].0.failures;
            ensure!(
                started.elapsed() < 2 * LIMIT,
                "the stacks keep changing; our failed tasks: {failed:?}"
            );
            last = now;
        }
    }

    /// A task that fails with our driver is a difference, unless one of the same service has failed with the same error
    /// in Docker's variant. Each of Docker's accounts for one of ours.
    fn failures(&self, dockers: &Deployed, ours: &Deployed) -> Vec<(Difference, Vec<String>)> {
        let [of_docker, of_ours] = self.variants.each_ref().map(|variant| &variant.name);
        let mut excuses: Vec<_> = dockers
            .failures
            .values()
            .map(|error| error.replace(of_docker, of_ours))
            .collect();
        let unexcused = ours.failures.values().filter(|error| {
            let same = excuses.iter().position(|excuse| excuse == *error);
            same.map(|position| excuses.swap_remove(position)).is_none()
        });
        let difference = |error| Difference {
            text: format!("a task has failed only with our driver: {error}"),
            is_dockers_failure: false,
        };
        unexcused
            .map(|error| (difference(error), vec!["Docker".to_owned()]))
            .collect()
    }
}
