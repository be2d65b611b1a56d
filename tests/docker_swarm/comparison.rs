//! Takes a story through its steps with Docker's driver and with ours side by side, and compares them after each.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::interrupt;
use parking_lot::Mutex;
use serde_json::json;

use crate::{
    deployed::Deployed,
    observation::{Observation, View},
    scene::{LIMIT, NODES, PAUSE, Scene, eventually},
    stack::{Driver, Stack, Story, Variant},
};

/// How long and how often the variants may differ after their tasks have settled: both drivers spread names by gossip.
const PATIENCE: Duration = Duration::from_secs(15);
const LOOKS: usize = 4;

/// How often a story is told again that Docker itself has spoilt.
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
    /// The short IDs of all containers that were seen.
    containers: Mutex<BTreeSet<String>>,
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
        if report.is_empty()
            || !(report.iter().all(|line| may_be_dockers_race(line))
                || comparison.has_lost_container()?)
        {
            break;
        }
        println!(
            "note: repeating story {number}, which a race in Docker may have spoilt:\n{}",
            report.join("\n")
        );
        comparison.containers.lock().clear();
        report = comparison.report();
    }
    ensure!(
        report.is_empty(),
        "{}\n{}",
        story.describe(&comparison.variants[1]),
        report.join("\n")
    );
    Ok(())
}

/// Docker's resolver may lose a name when a service changes, and Docker's managers may give an address away that a
/// node still holds, or miss an attachment to their own driver. Errors of our driver begin with `remote:`. A fault of ours would show in each repetition.
fn may_be_dockers_race(difference: &str) -> bool {
    difference.contains(", name ") && difference.contains("with Docker's driver [nothing]")
        || difference.contains("container networking: Address already in use")
        || difference.contains("with overlay: ")
            && difference.contains("attaching to network failed")
}

impl Comparison<'_> {
    /// All differences and errors.
    fn report(&self) -> Vec<String> {
        let mut report = Vec::new();
        let told = self.tell(&mut report);
        // Also after a failure, for the sake of the next test.
        let cleared = self.both(|variant| self.clear(variant));
        let errors = [told.err(), cleared.context("could not clear up").err()];
        report.extend(errors.iter().flatten().map(|error| format!("{error:#}")));
        report
    }

    /// Docker 28 starts a container again if a network was removed from its node just then. It may take the end of the
    /// first attempt for that of the second, and then leaves the container running without networks.
    fn has_lost_container(&self) -> Result<bool> {
        let search =
            "journalctl --unit=docker | grep -o 'cannot delete running task [0-9a-f]*' || true";
        let lost = (0..NODES.len()).map(|place| self.scene.hosts[place].sh(search));
        let lost = lost.collect::<Result<String>>()?;
        Ok(self.containers.lock().iter().any(|id| lost.contains(id)))
    }

    fn both<T: Send>(&self, action: impl Fn(&Variant) -> Result<T> + Sync) -> Result<[T; 2]> {
        let action = |variant: &Variant| {
            action(variant).with_context(|| format!("with {}", variant.driver.name()))
        };
        let [dockers, ours] = &self.variants;
        thread::scope(|scope| {
            let dockers = scope.spawn(|| action(dockers));
            let ours = action(ours);
            Ok([dockers.join().expect("no panic")?, ours?])
        })
    }

    /// Adds each difference to `report`, after the first step that shows it.
    fn tell(&self, report: &mut Vec<String>) -> Result<()> {
        let mut known = BTreeSet::new();
        for step in STEPS {
            self.both(|variant| self.take(step, variant))
                .with_context(|| format!("{step:?} has failed"))?;
            let differences = self
                .differences()
                .with_context(|| format!("after {step:?}"))?;
            ensure!(
                differences.is_empty() || !self.has_lost_container()?,
                "after {step:?}, Docker has lost track of a container"
            );
            let new = differences
                .into_iter()
                .filter(|(difference, _)| known.insert(difference.clone()));
            report.extend(new.map(|(difference, observers)| {
                format!(
                    "after {step:?}, {difference}; seen by {}",
                    observers.join(", ")
                )
            }));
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
                    let _alone = scene.subnets.write();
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
        let shared = self.scene.subnets.read();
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
            let ids = deployed.members.iter().map(|it| it.short_id.clone());
            self.containers.lock().extend(ids);
            let view = View {
                scene,
                story,
                variant,
                deployed: &deployed,
            };
            match view.observe() {
                // Waiting would not help.
                Err(error) if self.has_lost_container()? => Ok(Err(error)),
                observed => Ok(Ok((deployed, observed?))),
            }
        })?
    }

    /// Looks until the variants agree twice in a row, or for too long. Returns the differences with their observers.
    fn differences(&self) -> Result<Vec<(String, Vec<String>)>> {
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
                differences.extend(failures(&now[0].0, &now[1].0));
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
}

/// Tasks that fail with our driver are a difference, unless Docker's fail, too.
fn failures(dockers: &Deployed, ours: &Deployed) -> Vec<(String, Vec<String>)> {
    let errors = ours
        .failures
        .values()
        .filter(|_| dockers.failures.is_empty());
    errors
        .map(|error| {
            (
                format!("a task has failed only with our driver: {error}"),
                vec!["Docker".to_owned()],
            )
        })
        .collect()
}
