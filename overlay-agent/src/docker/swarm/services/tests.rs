//! Plans for Docker's services, applied to the managers' view.

use std::collections::{BTreeMap, BTreeSet};

use overlay_datapath::control::planner::testing::network;
use overlay_docker::engine::{EngineNetwork, EngineService, EngineTask, Listing, Unreadable};
use overlay_model::{ClusterService, FoundBy, PublishMode, TaskState, Vni, policy::STACK, publish};

use super::*;
use crate::docker::swarm::{ingress::Ingress, networks::Counterpart};

fn vni(number: u8) -> Vni {
    Vni::try_from(4096 + u32::from(number)).unwrap()
}

/// The networks `net1` and `net2`, which Docker calls `n1` and `n2`.
fn empty() -> ClusterView {
    let network = |number: u8| {
        let subnet = format!("10.0.{number}.0/24");
        (
            vni(number),
            network(&format!("net{number}"), vni(number), &subnet),
        )
    };
    ClusterView {
        networks: [1, 2].map(network).into(),
        ..ClusterView::default()
    }
}

fn web(network: u8, ports: &str, labels: &[(&str, &str)]) -> EngineService {
    let ports: Vec<String> = ports.split_whitespace().map(str::to_owned).collect();
    let labels = labels.iter();
    let labels = labels.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    EngineService {
        id: "jazkdyiuet39ewzas9k94au7c".to_owned(),
        name: "stack_web".to_owned(),
        labels: labels.collect(),
        networks: [(format!("n{network}"), vec!["web".to_owned()])].into(),
        addresses: [(format!("n{network}"), [10, 0, network, 2].into())].into(),
        is_virtual: true,
        was_updated: true,
        ports: publish::several(&ports, PublishMode::Ingress).unwrap(),
        ..EngineService::default()
    }
}

fn survey(services: &[EngineService]) -> Survey {
    let named = |number| {
        (
            format!("n{number}"),
            Counterpart::Named(format!("net{number}")),
        )
    };
    Survey {
        services: Listing {
            objects: services.to_vec(),
            unreadable: Vec::new(),
        },
        networks: [named(1), named(2), ("n3".to_owned(), Counterpart::Foreign)].into(),
        listed: Arc::default(),
        ingress: Ingress::Absent,
        active: BTreeSet::new(),
        ending: Vec::new(),
        running: BTreeMap::new(),
        aliased: BTreeMap::new(),
        task_addresses: BTreeSet::new(),
        down: BTreeSet::new(),
        unannounced: BTreeSet::new(),
    }
}

/// Does what the managers would, until nothing is left to do. Returns the service, if there is one.
fn settle(survey: &Survey, view: &mut ClusterView) -> Option<ClusterService> {
    for _ in 0..2 {
        for step in survey.plan(view).steps {
            apply(step.change, view);
        }
    }
    assert_eq!(survey.plan(view).steps, []);
    view.services.values().next().map(|it| (**it).clone())
}

fn apply(change: Change, view: &mut ClusterView) {
    let vnis: BTreeMap<_, _> = view
        .networks
        .iter()
        .map(|(vni, it)| (it.id, *vni))
        .collect();
    if let Change::CreateService(spec) = change {
        let service = ClusterService {
            id: spec.id,
            name: spec.name,
            networks: spec
                .networks
                .iter()
                .map(|id| (vnis[id], Vec::new()))
                .collect(),
            mode: spec.mode,
            ports: [].into(),
            direct_return: false,
            drain_s: spec.drain_s,
            health: None,
            labels: spec.labels,
            options: spec.options,
            created: 0,
            updated: 0,
            version: 1,
        };
        view.services.insert(spec.id, service.into());
    } else if let Change::UpdateService { service, edit } = change {
        let known = Arc::make_mut(view.services.get_mut(&service).unwrap());
        known
            .networks
            .extend(edit.add_networks.iter().map(|id| (vnis[id], Vec::new())));
        known
            .networks
            .retain(|vni, _| !edit.remove_networks.iter().any(|id| vnis[id] == *vni));
        for pattern in &edit.remove_ports {
            known
                .ports
                .retain(|port| Some(port.published) != pattern.published);
        }
        for port in edit.add_ports.iter().map(|port| port.at(0)) {
            known.ports.retain(|other| !other.is_alike(&port));
            known.ports.insert(port);
        }
        known.labels.extend(edit.add_labels);
        known
            .labels
            .retain(|name, _| !edit.remove_labels.contains(name));
        known.options.extend(edit.options);
        known.direct_return = known.options.get("dsr").is_some_and(|it| it == "true");
        known.drain_s = edit.drain_s.unwrap_or(known.drain_s);
    } else if let Change::RemoveService { service } = change {
        view.services.remove(&service);
    }
}

fn task(id: &str, networks: &[&str]) -> EngineTask {
    EngineTask {
        id: id.to_owned(),
        service: web(1, "", &[]).id,
        networks: networks.iter().map(ToString::to_string).collect(),
        ..EngineTask::default()
    }
}

fn published(service: &ClusterService) -> Vec<u16> {
    service.ports.iter().map(|port| port.published).collect()
}

#[test]
fn a_service_comes_changes_and_goes_with_dockers() {
    let mut view = empty();

    let known = settle(&survey(&[web(1, "8080:80", &[])]), &mut view).unwrap();
    assert_eq!(known.labels[ClusterService::ADDRESSES], "10.0.1.2");
    assert_eq!(known.docker().aliases(vni(1)).collect::<Vec<_>>(), ["web"]);
    assert_eq!(published(&known), [8080]);

    let known = settle(&survey(&[web(1, "8081:80", &[])]), &mut view).unwrap();
    assert_eq!(published(&known), [8081]);

    assert_eq!(settle(&survey(&[web(3, "", &[])]), &mut view), None);
}

/// The same where Docker assigns the addresses of `n1` from this range, or from the whole subnet.
fn survey_with_range(services: &[EngineService], range: Option<&str>) -> Survey {
    let network = EngineNetwork {
        id: "n1".to_owned(),
        name: "net1".to_owned(),
        subnets: vec![("10.0.1.0/24".parse().unwrap(), None)],
        ranges: range.iter().map(|it| it.parse().unwrap()).collect(),
        ..EngineNetwork::default()
    };
    Survey {
        listed: Arc::new([(network.id.clone(), network)].into()),
        ..survey(services)
    }
}

#[test]
fn a_fixed_virtual_ip_must_be_outside_dockers_range() {
    let mut view = empty();
    for (address, range, fixed, help) in [
        ("10.0.1.9", None, "", "create net1 with --ip-range"),
        ("10.0.1.200", Some("10.0.1.0/25"), "10.0.1.200", ""),
        (
            "10.0.1.9",
            Some("10.0.1.0/25"),
            "10.0.1.200",
            "outside 10.0.1.0/25",
        ),
    ] {
        let survey = survey_with_range(&[web(1, "", &[("overlay.vip", address)])], range);

        let known = settle(&survey, &mut view).unwrap();

        assert_eq!(known.options.get("vip").map_or("", String::as_str), fixed);
        let problems = survey.plan(&view).problems;
        assert_eq!(problems.len(), usize::from(!help.is_empty()));
        assert!(
            problems.iter().all(|it| it.remedy.contains(help)),
            "{problems:?}"
        );
    }
}

#[test]
fn an_earlier_fixed_virtual_ip_stays_until_docker_gives_it_to_a_service_or_a_task() {
    let (fixed, address) = (
        web(1, "", &[("overlay.vip", "10.0.1.9")]),
        [10, 0, 1, 9].into(),
    );
    let later = EngineService {
        id: "kazkdyiuet39ewzas9k94au7c".to_owned(),
        name: "stack_db".to_owned(),
        addresses: [("n1".to_owned(), address)].into(),
        ..web(1, "", &[])
    };
    let mut before = empty();
    let alone = std::slice::from_ref(&fixed);
    settle(&survey(alone), &mut before);
    let mut with_task = survey_with_range(alone, None);
    assert_eq!(
        settle(&with_task, &mut before).unwrap().fixed_vips(),
        [address]
    );
    assert!(with_task.has_endangered_vips(&before));
    assert!(
        with_task.plan(&before).problems[0]
            .detail
            .contains("will lose")
    );
    with_task.task_addresses.insert(address);

    for survey in [with_task, survey_with_range(&[fixed.clone(), later], None)] {
        let mut view = before.clone();

        settle(&survey, &mut view);

        assert!(view.service("stack_web").unwrap().fixed_vips().is_empty());
        let later = view.service("stack_db");
        assert!(later.is_none_or(|it| it.labels[ClusterService::ADDRESSES] == "10.0.1.9"));
        assert!(survey.plan(&view).problems[0].is_outage);
    }
}

#[test]
fn running_tasks_keep_their_aliases_through_an_update() {
    let (mut view, mut renamed) = (empty(), web(1, "", &[]));
    let before = survey(std::slice::from_ref(&renamed));
    settle(&before, &mut view);
    assert!(before.renamed(&view).is_empty());
    let with_alias = |id, alias: &str| EngineTask {
        aliases: [("n1".to_owned(), vec![alias.to_owned()])].into(),
        ..task(id, &["n1"])
    };
    renamed.networks = with_alias("", "www").aliases;
    let (id, mut survey) = (renamed.id.clone(), survey(&[renamed]));

    for (tasks, label) in [
        (
            vec![with_alias("old", "web"), with_alias("new", "www")],
            Some("old:4097=web"),
        ),
        (vec![with_alias("new", "www")], None),
    ] {
        assert_eq!(survey.renamed(&view), std::slice::from_ref(&id));
        survey.aliased.insert(id.clone(), tasks);

        let known = settle(&survey, &mut view).unwrap();

        let found = known.labels.get(ClusterService::TASK_ALIASES);
        assert_eq!(found.map(String::as_str), label);
    }
    assert!(survey.renamed(&view).is_empty());
}

#[test]
fn each_port_and_option_is_a_change_of_its_own() {
    let mut view = empty();
    settle(&survey(&[web(1, "", &[])]), &mut view);

    let wanted = web(1, "8080:80 61616:61616", &[("overlay.dsr", "true")]);
    let steps = survey(&[wanted]).plan(&view).steps.into_iter();

    assert_eq!(
        steps.map(|step| step.action).collect::<Vec<_>>(),
        [
            "update it",
            "apply the label overlay.dsr",
            "publish *:8080->80/tcp",
            "publish *:61616->61616/tcp"
        ]
    );
}

#[test]
fn nothing_is_removed_or_changed_on_partial_knowledge() {
    let mut view = empty();
    settle(&survey(&[web(1, "8080:80", &[])]), &mut view);
    let mut no_networks = survey(&[web(1, "", &[])]);
    no_networks.networks.clear();
    let unallocated = survey(&[EngineService {
        addresses: BTreeMap::new(),
        ..web(2, "", &[])
    }]);
    let unreadable = |id| {
        let mut survey = survey(&[]);
        let reason = String::new();
        survey.services.unreadable.push(Unreadable { id, reason });
        survey
    };

    assert!(!no_networks.unknown_networks().is_empty());
    let id = web(1, "", &[]).id;
    for survey in [
        no_networks,
        unallocated,
        unreadable(None),
        unreadable(Some(id)),
    ] {
        assert_eq!(survey.plan(&view).steps, []);
    }
    assert_eq!(
        settle(&unreadable(Some("other".to_owned())), &mut view),
        None
    );
}

#[test]
fn a_service_keeps_a_network_with_its_names_until_its_last_task_there_has_ended() {
    let mut view = empty();
    settle(&survey(&[web(1, "", &[])]), &mut view);
    let mut moved = survey(&[web(2, "", &[])]);
    let id = moved.services.objects[0].id.clone();
    assert_eq!(moved.moving(&view), std::slice::from_ref(&id));
    moved.ending = vec![task("t1", &["n1"])];
    moved.running.insert(id, moved.ending.clone());

    let known = settle(&moved, &mut view).unwrap();
    assert_eq!(known.labels[ClusterService::ADDRESSES], "10.0.1.2,10.0.2.2");
    assert_eq!(known.labels[ClusterService::ALIASES], "4097=web;4098=web");
    assert!(known.is_ending("web.1.t1") && !known.is_ending("web.1.t2"));

    moved.running.clear();
    let known = settle(&moved, &mut view).unwrap();
    assert_eq!(known.networks.into_keys().collect::<Vec<_>>(), [vni(2)]);

    // Docker's backup has taken the decision back.
    moved.ending.push(task("t2", &["n2"]));
    settle(&moved, &mut view);
    moved.ending.remove(0);
    let known = settle(&moved, &mut view).unwrap();
    assert!(known.ending_tasks().eq(["t2"]));
}

#[test]
fn the_only_task_keeps_its_network_and_its_names_while_its_node_is_down_in_a_move() {
    let mut view = empty();
    settle(&survey(&[web(1, "", &[])]), &mut view);
    let mut moved = survey(&[web(2, "", &[])]);
    moved.services.objects[0].is_updating = true;
    moved.down.insert("silent".to_owned());
    let mut old = task("old", &["n1"]);
    old.node = "silent".to_owned();
    let mut with = |tasks| {
        moved.running = [(moved.services.objects[0].id.clone(), tasks)].into();
        moved.forget_lost_tasks();
        let service = settle(&moved, &mut view).unwrap();
        let has_names = (service.docker()).gets_traffic(TaskState::Draining, false, FoundBy::Name);
        (service.networks.contains_key(&vni(1)), has_names)
    };

    assert_eq!(with(vec![old.clone()]), (true, true));
    assert_eq!(with(vec![old, task("new", &["n2"])]), (false, false));
}

#[test]
fn options_return_to_their_defaults_when_their_labels_go() {
    let mut view = empty();
    let labels = [
        ("overlay.dsr", "true"),
        ("overlay.drain", "1m"),
        ("overlay.balance", "local"),
    ];
    let state = |known: ClusterService| {
        (
            known.direct_return,
            known.drain_s,
            known.options["balance"].clone(),
        )
    };

    let known = settle(&survey(&[web(1, "", &labels)]), &mut view).unwrap();
    assert_eq!(state(known), (true, 60, "local".to_owned()));

    let known = settle(&survey(&[web(1, "", &[])]), &mut view).unwrap();
    assert_eq!(state(known), (false, 10, String::new()));
}

#[test]
fn a_label_never_leaves_a_port_more_open_than_it_asks() {
    let mut view = empty();
    let mut after = |label| {
        let survey = survey(&[web(1, "8080:80 9090:90", &[("overlay.publish", label)])]);
        let known = settle(&survey, &mut view).unwrap();
        let open = known.ports.iter().filter(|port| port.from.is_empty());
        let open: Vec<u16> = open.map(|port| port.published).collect();
        (published(&known), open, survey.plan(&view).problems.len())
    };

    assert_eq!(
        after("7070:70,from=10.0.0.0/8"),
        (vec![7070, 8080, 9090], vec![8080, 9090], 0)
    );
    assert_eq!(
        after("8080:80,from=10.0.0.0/8"),
        (vec![8080, 9090], vec![9090], 1)
    );
    assert_eq!(after("8080:80,from=10.0.0/8"), (vec![9090], vec![9090], 2));
}

#[test]
fn dockers_routing_mesh_keeps_its_ports_while_a_task_is_on_none_of_our_networks() {
    let publish = ("overlay.publish", "7070:70");
    let after = |labels: &[(&str, &str)], steps: &[&[EngineTask]]| {
        let (mut view, mut survey) = (empty(), survey(&[web(1, "8080:80", labels)]));
        let step = |tasks: &&[EngineTask]| {
            let listed = survey.moving(&view).into_iter();
            survey.running = listed.map(|id| (id, tasks.to_vec())).collect();
            let known = settle(&survey, &mut view).unwrap();
            let yielded = known
                .ports
                .iter()
                .filter(|port| known.docker().yields(port, true));
            let yielded: Vec<u16> = yielded.map(|port| port.published).collect();
            (known.docker().is_moving(), yielded)
        };
        steps.iter().map(step).collect::<Vec<_>>()
    };
    let tasks = [task("old", &["n3"]), task("new", &["n1", "n3"])];
    let steps = [&tasks[..1], &tasks[..], &tasks[1..]];

    assert_eq!(
        after(&[publish], &steps),
        [(true, vec![8080]), (true, vec![8080]), (false, vec![])]
    );
    assert_eq!(
        after(&[publish, ("overlay.allow-from", "stack")], &steps),
        [(true, vec![8080]), (true, vec![]), (false, vec![])]
    );
}

#[test]
fn dockers_routing_mesh_gets_the_ports_before_the_last_task_leaves_our_networks() {
    let mut view = empty();
    settle(&survey(&[web(1, "8080:80", &[])]), &mut view);
    let mut survey = survey(&[web(3, "8080:80", &[])]);
    let id = survey.services.objects[0].id.clone();
    survey.running.insert(id, vec![task("old", &["n1"])]);

    let known = settle(&survey, &mut view).unwrap();

    assert!(known.docker().yields(known.ports.first().unwrap(), true));
}

#[test]
fn nodes_that_know_no_running_task_yield_until_the_service_is_at_rest() {
    let yields = |labels: &[(&str, &str)]| {
        let (mut view, mut survey) = (empty(), survey(&[web(1, "8080:80", labels)]));
        let id = survey.services.objects[0].id.clone();
        [("n3", true), ("n1", true), ("n1", false)].map(|(network, is_active)| {
            survey
                .running
                .insert(id.clone(), vec![task("t", &[network])]);
            survey.active = is_active.then(|| id.clone()).into_iter().collect();
            let known = settle(&survey, &mut view).unwrap();
            known.docker().yields(known.ports.first().unwrap(), false)
        })
    };

    assert_eq!(yields(&[]), [true, true, false]);
    assert_eq!(
        yields(&[("overlay.allow-from", "stack")]),
        [true, false, false]
    );
}

#[test]
fn a_move_ends_when_a_node_has_announced_a_running_task() {
    let (mut view, mut survey) = (empty(), survey(&[web(1, "8080:80", &[])]));
    let id = survey.services.objects[0].id.clone();
    survey
        .running
        .insert(id.clone(), vec![task("old", &["n3"])]);
    settle(&survey, &mut view);
    survey.running.insert(id, vec![task("new", &["n1"])]);

    survey.unannounced = survey.moved(&view).iter().map(|it| it.id).collect();
    let known = settle(&survey, &mut view).unwrap();
    assert!(known.docker().yields(known.ports.first().unwrap(), false));

    survey.unannounced.clear();
    assert!(!settle(&survey, &mut view).unwrap().docker().is_moving());
    assert!(survey.moved(&view).is_empty());
}

#[test]
fn a_half_moved_service_is_named_with_what_goes_astray() {
    let of_stack = |stack: &str, name: &str, networks: &[&str]| EngineService {
        id: format!("{stack}{name}"),
        name: format!("{stack}_{name}"),
        labels: [(STACK.to_owned(), stack.to_owned())].into(),
        networks: (networks.iter())
            .map(|id| ((*id).to_owned(), vec![name.to_owned()]))
            .collect(),
        ..EngineService::default()
    };
    let mut survey = survey(&[
        of_stack("blog", "web", &["n1", "n2", "n3"]),
        of_stack("blog", "db", &["n3"]),
        of_stack("shop", "db", &["n1"]),
    ]);
    let mut found = |old: &str, option: &str| -> Vec<String> {
        let network = |name: &str, driver: &str| EngineNetwork {
            name: name.to_owned(),
            driver: driver.to_owned(),
            options: [(option.to_owned(), String::new())].into(),
            ..EngineNetwork::default()
        };
        let listed = [
            ("n1", network("net1", "overlay-ebpf:latest")),
            ("n2", network("net2", "overlay-ebpf:latest")),
            ("n3", network(old, "overlay")),
        ];
        survey.listed = Arc::new(listed.map(|(id, it)| (id.to_owned(), it)).into());
        assert_eq!(moves::half_moved(&survey), ["blog_web"]);
        let problems = moves::problems(&survey, &empty()).into_iter();
        problems.map(|problem| problem.detail).collect()
    };

    assert_eq!(found("blog", "plain"), [""; 0]);
    assert_eq!(
        found("old", "encrypted"),
        [
            "service blog_web: the name db leads to service shop_db of another stack, on network net1",
            "service blog_web: its network old is encrypted, but net2 is not",
        ]
    );
}

#[test]
fn an_unencrypted_network_that_hides_an_encrypted_one_is_named() {
    let on = |networks: &[&str]| EngineService {
        networks: (networks.iter())
            .map(|id| ((*id).to_owned(), Vec::new()))
            .collect(),
        ..web(1, "", &[])
    };
    let found = |encrypted: u8, services: &[EngineService]| -> Vec<String> {
        let (mut survey, mut view) = (survey(services), empty());
        view.networks.get_mut(&vni(encrypted)).unwrap().encrypted = true;
        let listed = [1, 2].map(|number| {
            let network = EngineNetwork {
                name: format!("net{number}"),
                ..EngineNetwork::default()
            };
            (format!("n{number}"), network)
        });
        survey.listed = Arc::new(listed.into());
        let problems = moves::problems(&survey, &view).into_iter();
        problems.map(|problem| problem.detail).collect()
    };
    let both = [on(&["n1", "n2"])];

    assert_eq!(
        found(2, &both),
        [
            "service stack_web: its names lead to the unencrypted network net1, although net2 is encrypted and has the same services"
        ]
    );
    assert_eq!(found(1, &both), [""; 0]);
    assert_eq!(found(2, &[on(&["n1", "n2"]), on(&["n1"])]), [""; 0]);
}

#[test]
fn nodes_may_only_reserve_ports_that_no_service_has_in_dockers_mesh() {
    let ours = web(
        1,
        "8080:80 8081:80",
        &[("overlay.publish", "8081:80 9000-9099:100-199 9190:80")],
    );
    let foreign = EngineService {
        id: "other".to_owned(),
        ..web(3, "9005:80 9190:80/udp", &[])
    };
    let mut view = empty();
    let mut reserved = |services: &[EngineService]| -> Vec<u16> {
        let known = settle(&survey(services), &mut view).unwrap();
        let own = known
            .ports
            .iter()
            .filter(|it| !known.docker().publishes(it));
        own.map(|it| it.published).collect()
    };

    assert_eq!(reserved(&[ours.clone(), foreign]), [9190]);
    assert_eq!(reserved(&[ours]), [9000, 9190]);
    assert_eq!(reserved(&[web(1, "9190:80", &[])]), [0; 0]);
}

#[test]
fn only_what_docker_cannot_tell_again_keeps_a_service_in_the_copy() {
    fn pair(name: &str) -> (String, String) {
        (name.to_owned(), "client".to_owned())
    }
    let labels = [
        ("overlay.drain", "30s"),
        ("overlay.balance", "client"),
        ("overlay.allow-from", "proxy:80"),
        ("overlay.publish", "8081:80"),
        (STACK, "stack"),
    ];
    let copied = |labels| settle(&survey(&[web(1, "8080:80", labels)]), &mut empty()).unwrap();
    assert!(is_all_dockers(&copied(&labels)));
    assert!(is_all_dockers(&copied(&[])));

    let by_hand: [fn(&mut ClusterService); 6] = [
        |it| it.drain_s = 30,
        |it| it.direct_return = true,
        |it| it.options.extend([pair("balance")]),
        |it| it.labels.extend([pair("overlay.allow-from")]),
        |it| it.labels.extend([pair(ClusterService::MOVING)]),
        |it| drop(it.labels.remove(ClusterService::OF_DOCKER)),
    ];
    for change in by_hand {
        let mut service = copied(&[]);
        change(&mut service);
        assert!(!is_all_dockers(&service), "{service:?}");
    }
}

#[test]
fn no_port_is_in_a_mesh_that_may_be_less_protected_than_dockers() {
    let mut view = empty();
    let mut ports = |ports: &str, ingress, is_encrypted| {
        for network in view.networks.values_mut().skip(1) {
            (network.ingress, network.encrypted) = (true, is_encrypted);
        }
        let survey = Survey {
            ingress,
            ..survey(&[web(1, ports, &[])])
        };
        let ports = settle(&survey, &mut view).unwrap().ports;
        ports.iter().map(|it| it.published).collect::<Vec<_>>()
    };
    let encrypted = || Ingress::Encrypted { id: "i".to_owned() };

    assert_eq!(ports("8080:80", Ingress::Absent, false), [8080]);
    assert_eq!(ports("8080:80 8081:81", Ingress::Unknown, false), [8080]);
    assert_eq!(ports("8080:80 8081:81", encrypted(), false), [0; 0]);
    assert_eq!(ports("8080:80 8081:81", encrypted(), true), [8080, 8081]);
}

#[test]
fn new_rules_apply_although_the_rest_of_an_update_cannot() {
    const LABEL: &str = "overlay.allow-from";
    let (mut view, open) = (empty(), web(1, "", &[]));
    settle(&survey(std::slice::from_ref(&open)), &mut view);
    let mut guarded = web(1, "", &[(LABEL, "api")]);
    // Docker has no virtual IP left there.
    guarded.networks.insert("n2".to_owned(), Vec::new());

    let known = settle(&survey(&[guarded]), &mut view).unwrap();
    assert_eq!(known.labels.get(LABEL).map(String::as_str), Some("api"));

    let known = settle(&survey(&[open]), &mut view).unwrap();
    assert_eq!(known.labels.get(LABEL), None);
}

#[test]
fn a_label_sets_a_networks_list_but_only_narrows_one_that_others_have_set() {
    const LABEL: &str = "overlay.network.net1.allow-from";
    // Returns the network's list, and the problems.
    let deploy_on = |network, view: &mut ClusterView, labels: &[(&str, &str)]| {
        let survey = survey(&[web(network, "", labels)]);
        settle(&survey, view);
        let mut plan = survey.plan(view);
        network_rules::extend(&mut plan, &survey, view);
        for step in plan.steps {
            if let Change::UpdateNetwork { options, .. } = step.change {
                let set = options.into_iter().map(|(key, it)| (key, it.unwrap()));
                view.networks.get_mut(&vni(1)).unwrap().options.extend(set);
            } else {
                apply(step.change, view);
            }
        }
        (
            view.networks[&vni(1)].options["allow-from"].clone(),
            plan.problems.len(),
        )
    };
    let deploy = |view: &mut ClusterView, labels: &[(&str, &str)]| deploy_on(1, view, labels);
    let mut view = empty();
    for (labels, list, problems) in [
        (&[(LABEL, "stack")][..], "stack", 0),
        (&[(LABEL, "stack proxy")], "stack proxy", 0),
        (&[(LABEL, "proxy:http")], "stack proxy", 1),
        (
            &[("overlay.network.net2.allow-from", "any")],
            "stack proxy",
            1,
        ),
        (&[], "stack proxy", 0),
    ] {
        assert_eq!(
            deploy(&mut view, labels),
            (list.to_owned(), problems),
            "{labels:?}"
        );
    }

    // While the service is elsewhere, the network may be created again with the same list as its own.
    let mut later = view.clone();
    deploy_on(2, &mut later, &[]);
    assert_eq!(
        deploy(&mut later, &[(LABEL, "any")]),
        ("stack proxy".to_owned(), 1)
    );

    let options = &mut view.networks.get_mut(&vni(1)).unwrap().options;
    options.insert("allow-from".to_owned(), "stack backup".to_owned());

    for (wanted, list, problems) in [
        ("any", "stack backup", 1),
        ("stack backup", "stack backup", 0),
        ("stack proxy", "stack backup", 1),
        ("stack", "stack", 0),
        ("any", "stack", 1),
        ("none", "none", 0),
    ] {
        assert_eq!(
            deploy(&mut view, &[(LABEL, wanted)]),
            (list.to_owned(), problems),
            "{wanted}"
        );
    }
}

#[test]
fn a_group_ends_with_its_label_and_a_stack_that_a_command_has_named_stays() {
    let stack = |view: &mut ClusterView, labels: &[(&str, &str)]| {
        let service = settle(&survey(&[web(1, "", labels)]), view).unwrap();
        service.labels.get(STACK).cloned()
    };
    let mut view = empty();
    assert_eq!(
        stack(&mut view, &[("overlay.group", "shop")]).as_deref(),
        Some("shop")
    );
    assert_eq!(stack(&mut view, &[]), None);

    let edit = overlay_cluster::state::ServiceEdit {
        add_labels: [(STACK.to_owned(), "own".to_owned())].into(),
        ..Default::default()
    };
    let (service, edit) = (*view.services.keys().next().unwrap(), Box::new(edit));
    apply(Change::UpdateService { service, edit }, &mut view);

    assert_eq!(stack(&mut view, &[]).as_deref(), Some("own"));
}
