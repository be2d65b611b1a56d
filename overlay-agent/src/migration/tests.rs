//! Routes, and the order of updates in a simulated swarm.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::{ApiError, types::Migration};
use overlay_docker::engine::{EngineTask, ServiceSpec, WholeNetwork, WholeService};
use overlay_model::ClusterView;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

use super::{
    route::{Context, Route},
    services::{Next, Services},
};
use crate::member::migration::{End, Leg};

const OURS: &str = "overlay-ebpf:latest";

fn network(id: &str, driver: &str, options: &Value) -> WholeNetwork {
    let ipam =
        json!({"Driver": "default", "Config": [{"Subnet": "10.0.0.0/20", "Gateway": "10.0.0.9"}]});
    let network = json!({"Id": id, "Name": "public", "Scope": "swarm", "Driver": driver, "IPAM": ipam, "Options": options});
    serde_json::from_value(network).unwrap()
}

fn route(call: &Migration, networks: &[WholeNetwork]) -> Result<Route, ApiError> {
    let context = Context {
        view: &ClusterView::default(),
        encrypts_by_default: false,
    };
    Route::of("public", call, networks, context)
}

fn back() -> Migration {
    Migration {
        back: true,
        ..Migration::default()
    }
}

fn with_option(name: &str, value: &str) -> Migration {
    Migration {
        options: [(name.to_owned(), value.to_owned())].into(),
        ..Migration::default()
    }
}

fn temporary(route: &Route) -> WholeNetwork {
    let taken: Vec<_> = route.wanted.subnets().collect();
    WholeNetwork {
        id: "via".to_owned(),
        spec: route
            .temporary_spec(&["10.0.0.0/8".parse().unwrap()], &taken)
            .unwrap(),
        ..WholeNetwork::default()
    }
}

#[test]
fn a_network_keeps_its_settings_and_its_encryption_in_both_directions() {
    let vni = "com.docker.network.driver.overlay.vxlanid_list";
    let dockers = network(
        "old",
        "overlay",
        &json!({"encrypted": "false", vni: "4097", "a": "b"}),
    );
    let ours = network("old", OURS, &json!({"encrypted": "false"}));

    let there = route(&Migration::default(), std::slice::from_ref(&dockers)).unwrap();
    let home = route(&back(), &[ours]).unwrap();

    assert_eq!(
        json!(there.wanted.options),
        json!({"encrypted": "true", "a": "b"})
    );
    assert_eq!(
        (&there.wanted.ipam, &*there.wanted.driver),
        (&dockers.spec.ipam, OURS)
    );
    assert!(home.wanted.options.is_empty());
    let via = temporary(&there).spec;
    assert_eq!(
        (&*via.name, &via.options),
        ("public--migrating", &there.wanted.options)
    );
    assert_eq!(via.ipam.config[0].subnet, "10.0.16.0/20");
}

#[test]
fn a_later_run_goes_on_or_turns_back_from_every_point() {
    let old = network("old", "overlay", &json!({}));
    let first = route(&with_option("encrypted", ""), std::slice::from_ref(&old)).unwrap();
    let (via, new) = (
        temporary(&first),
        network("new", OURS, &json!({"encrypted": "true"})),
    );

    for (named, is_there, is_back) in [
        (Some(&old), false, true),
        (None, false, false),
        (Some(&new), true, false),
    ] {
        let networks: Vec<_> = named.into_iter().chain([&via]).cloned().collect();
        let on = route(&Migration::default(), &networks).unwrap();
        let home = route(&back(), &networks).unwrap();

        assert_eq!(
            (&on.wanted, on.has_final_network()),
            (&first.wanted, is_there)
        );
        assert_eq!(
            (&home.wanted, home.has_final_network()),
            (&old.spec, is_back)
        );
        assert_eq!(route(&with_option("encrypted", "yes"), &networks), Ok(on));
        let other = route(&with_option("encrypted", "false"), &networks).unwrap_err();
        assert!(other.error.contains("other settings"), "{other}");
    }
    assert!(
        route(&with_option("encrypted", ""), &[new])
            .unwrap()
            .is_finished()
    );
}

#[test]
fn what_cannot_be_migrated_is_refused_with_the_reason() {
    let usual = network("old", "overlay", &json!({}));
    let ingress = WholeNetwork {
        ingress: true,
        ..usual.clone()
    };
    for (call, networks, reason) in [
        (Migration::default(), vec![], "no network named public"),
        (Migration::default(), vec![ingress], "ingress network"),
        (
            Migration::default(),
            vec![network("old", "macvlan", &json!({}))],
            "`macvlan`",
        ),
        (
            with_option("allow-from", "db:port"),
            vec![usual.clone()],
            "allow-from",
        ),
        (with_option("multicast", "perhaps"), vec![usual], "perhaps"),
    ] {
        let error = route(&call, &networks).unwrap_err().error;
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn containers_only_move_between_a_network_and_its_temporary_one() {
    let old = network("old", "overlay", &json!({}));
    let mut leg = route(&Migration::default(), &[old]).unwrap().leg();
    assert!(leg.is_genuine());
    std::mem::swap(&mut leg.source, &mut leg.destination);
    assert!(leg.is_genuine());

    "private".clone_into(&mut leg.destination.name);

    assert!(!leg.is_genuine());
}

/// Replaces one task at a time.
struct Swarm {
    services: Vec<WholeService>,
    tasks: BTreeMap<String, Vec<EngineTask>>,
}

fn targets(spec: &ServiceSpec) -> Vec<String> {
    let networks = spec.task_template.networks.iter();
    networks.map(|it| it.target.clone()).collect()
}

fn leg(source: &str, destination: &str) -> Leg {
    let end = |id: &str| End {
        id: id.to_owned(),
        name: if id == "via" { "via" } else { "public" }.to_owned(),
    };
    Leg {
        source: end(source),
        destination: end(destination),
        is_first: destination == "via",
        has_traefik: true,
    }
}

impl Swarm {
    fn on(network: &str) -> Self {
        let labels = [
            json!({}),
            json!({"traefik.enable": "true"}),
            json!({"traefik.swarm.lbswarm": "true"}),
            json!({"traefik.docker.network": "public"}),
        ];
        let service = |(number, labels): (usize, Value)| {
            let attachment = json!({"Target": network, "Aliases": ["db", "db.public"], "DriverOpts": {"a": "b"}});
            let ports = if number == 0 { json!([{}]) } else { json!([]) };
            let spec = json!({
                "Name": number.to_string(),
                "Labels": labels,
                "EndpointSpec": {"Ports": ports},
                "TaskTemplate": {"Networks": [attachment, {"Target": "other"}]},
            });
            serde_json::from_value::<WholeService>(json!({"ID": number.to_string(), "Spec": spec}))
                .unwrap()
        };
        let services: Vec<_> = labels.into_iter().enumerate().map(service).collect();
        let task = EngineTask {
            networks: vec![network.to_owned(), "other".to_owned()],
            ..EngineTask::default()
        };
        let tasks = services
            .iter()
            .map(|it| (it.id.clone(), vec![task.clone(); 2]));
        Self {
            tasks: tasks.collect(),
            services,
        }
    }

    fn view(&self) -> Services<'_> {
        Services {
            all: &self.services,
            tasks: &self.tasks,
        }
    }

    fn apply(&mut self, updates: Vec<(String, ServiceSpec)>) {
        for (id, spec) in updates {
            let service = self.services.iter_mut().find(|it| it.id == id).unwrap();
            service.previous_spec = std::mem::replace(&mut service.spec, spec);
            service.update_status.state.clear();
        }
    }

    /// Docker takes a step with one service. One in ten fails.
    fn work(&mut self, random: &mut StdRng) {
        let service = &mut self.services[random.random_range(0..4)];
        let (wanted, state) = (targets(&service.spec), &mut service.update_status.state);
        let tasks = self.tasks.get_mut(&service.id).unwrap();
        let Some(task) = tasks.iter_mut().find(|it| it.networks != wanted) else {
            *state = state
                .replace("updating", "completed")
                .replace("started", "completed");
            return;
        };
        match (state.as_str(), random.random_range(0..20)) {
            ("paused", _) => {}
            ("rollback_started", _) => task.networks = wanted,
            (_, 0) => "paused".clone_into(state),
            (_, 1) => {
                "rollback_started".clone_into(state);
                std::mem::swap(&mut service.spec, &mut service.previous_spec);
            }
            _ => (task.networks, *state) = (wanted, "updating".to_owned()),
        }
    }

    /// Whether the leg is done. A failure begins a new run.
    fn step(&mut self, leg: &Leg, is_fast: bool, tried: &mut BTreeSet<String>) -> bool {
        let legs = std::slice::from_ref(leg);
        let (updates, is_done) = match self.view().next(legs, is_fast, tried) {
            Ok(Next::Update(_, updates)) => (updates, false),
            Ok(Next::Done) if !leg.is_first => {
                let updates = self.view().tidied(legs);
                let is_done = updates.is_empty();
                (updates, is_done)
            }
            Ok(next) => return next == Next::Done,
            Err(_) => {
                tried.clear();
                return false;
            }
        };
        let updates = updates.into_iter().map(|(it, spec)| (it.id.clone(), spec));
        self.apply(updates.collect());
        is_done
    }

    fn assert_connected(&self, leg: &Leg) {
        let tasks = self.tasks.values().flatten();
        let has_all = |end: &End| tasks.clone().all(|it| it.networks.contains(&end.id));
        assert!(
            has_all(&leg.source) || has_all(&leg.destination),
            "{:?}",
            self.tasks
        );
        for service in &self.services {
            let mut labels = service.spec.labels.iter();
            if let Some((_, name)) = labels.find(|(it, _)| it.ends_with(".network")) {
                let is_source = *name == leg.source.name;
                assert!(
                    has_all(if is_source {
                        &leg.source
                    } else {
                        &leg.destination
                    }),
                    "{service:?}"
                );
            }
        }
    }
}

#[test]
fn tasks_stay_connected_and_services_end_as_they_began_whatever_interrupts_a_migration() {
    for seed in 0..300 {
        let (mut random, is_fast) = (StdRng::seed_from_u64(seed), seed % 5 == 0);
        let (mut swarm, mut present, mut tried) =
            (Swarm::on("old"), leg("old", "via"), BTreeSet::new());
        let mut turns = seed % 3;
        let has_finished = (0..5000).any(|_| {
            if random.random() {
                swarm.work(&mut random);
            } else if turns > 0 && random.random_ratio(1, 30) {
                (present, turns) = (leg(&present.destination.id, &present.source.id), turns - 1);
                tried.clear();
            } else if swarm.step(&present, is_fast, &mut tried) {
                if !present.is_first {
                    return true;
                }
                present = leg("via", &format!("{}+", present.source.id));
            }
            assert!(
                swarm
                    .tasks
                    .values()
                    .flatten()
                    .all(|it| it.networks.len() > 1)
            );
            if !is_fast {
                swarm.assert_connected(&present);
            }
            false
        });

        assert!(has_finished, "seed {seed}: {:?}", swarm.services);
        let expected = Swarm::on(&present.destination.id);
        assert_eq!(swarm.tasks, expected.tasks, "seed {seed}");
        for (service, expected) in swarm.services.iter().zip(&expected.services) {
            assert_eq!(service.spec, expected.spec, "seed {seed}");
            assert!(!targets(&service.previous_spec).contains(&"via".to_owned()));
        }
    }
}

#[test]
fn a_failed_update_ends_a_run_and_holds_up_neither_the_next_nor_the_way_back() {
    let (mut swarm, mut tried) = (Swarm::on("old"), BTreeSet::new());
    let [there, home] = [leg("old", "via"), leg("via", "old")].map(|it| [it]);
    swarm.step(&there[0], false, &mut tried);
    swarm.services[1].update_status.state = "paused".to_owned();

    let error = swarm.view().next(&there, false, &mut tried).unwrap_err();
    let again = swarm
        .view()
        .next(&there, false, &mut BTreeSet::new())
        .unwrap();
    let returning = swarm
        .view()
        .next(&home, false, &mut BTreeSet::from(["old".to_owned()]))
        .unwrap();

    assert!(error.error.contains("service 1 has failed"), "{error}");
    assert!(matches!(again, Next::Update(_, updates) if updates.len() == 1));
    assert!(matches!(returning, Next::Update(doing, _) if doing.starts_with("Moving")));
}
