use overlay_model::{ClusterService, TaskState};
use proptest::prelude::*;

use super::{
    super::testing::{
        BLUE, INGRESS, RED, VAULT, claim, ip, on, put, service, task, view, vni, zone,
    },
    *,
};

/// The result of a query from a client on these networks, in one line: addresses and names in the order of the
/// answer.
fn resolve(networks: &[u32], name: &str, kind: Kind) -> String {
    line(&lookup(&zone(), &on(networks), name, kind))
}

fn line(resolution: &Resolution) -> String {
    let answer = match resolution {
        Resolution::Local(answer) if !answer.exists => return "no such name".to_owned(),
        Resolution::Local(answer) => answer,
        Resolution::Domain => return "domain".to_owned(),
        Resolution::Forward => return "forward".to_owned(),
        Resolution::Refused => return "refused".to_owned(),
    };
    let records = answer.records.iter().map(|record| match record {
        Record::Address(address) => address.to_string(),
        Record::Pointer(name) => name.clone(),
        Record::Service { port, host } => format!("{host}:{port}"),
    });
    records.collect::<Vec<_>>().join(" ")
}

#[test]
fn every_kind_of_name_has_its_meaning() {
    for (networks, name, kind, expected) in [
        // Endpoints.
        (&[BLUE][..], "box", Kind::A, "10.1.0.2"),
        (&[BLUE], "box", Kind::Aaaa, "fd00:1::2"),
        (&[BLUE], "box", Kind::Any, "10.1.0.2 fd00:1::2"),
        (&[BLUE], "box", Kind::Other, ""),
        (&[BLUE], "box", Kind::Ptr, ""),
        (&[BLUE], "box", Kind::Srv, ""),
        (&[BLUE], "cache", Kind::A, "10.1.0.2"),
        (&[BLUE], "426f78000000", Kind::A, "10.1.0.2"),
        (&[BLUE], "twin", Kind::A, "10.1.0.3 10.1.0.4"),
        (&[BLUE], "twin", Kind::Aaaa, ""),
        (&[BLUE], "box.blue", Kind::A, "10.1.0.2"),
        (&[BLUE], "web.1", Kind::A, "10.1.0.11"),
        (&[BLUE], "web.1.blue", Kind::A, "10.1.0.11"),
        // Services.
        (&[BLUE], "web", Kind::A, "10.1.0.100"),
        (&[BLUE], "web", Kind::Aaaa, "fd00:1::100"),
        (&[BLUE], "web.blue", Kind::A, "10.1.0.100"),
        (&[RED], "web", Kind::A, "10.1.0.200"),
        (&[RED, BLUE], "web", Kind::A, "10.1.0.200"),
        (&[BLUE, RED], "web", Kind::A, "10.1.0.100"),
        (&[BLUE, RED], "web.red", Kind::A, "10.1.0.200"),
        (&[INGRESS, RED], "web", Kind::A, "10.1.0.200"),
        (&[INGRESS], "web", Kind::A, "10.0.0.100"),
        (&[BLUE], "tasks.web", Kind::A, "10.1.0.11 10.1.0.12"),
        (&[BLUE], "tasks.web.blue", Kind::Aaaa, "fd00:1::12"),
        (&[BLUE], "db", Kind::A, "10.1.0.21"),
        (&[BLUE], "tasks.db", Kind::A, "10.1.0.21"),
        (&[BLUE], "idle", Kind::A, ""),
        // Ports.
        (&[BLUE], "_80._tcp.web", Kind::Srv, "Web.blue:80"),
        (&[BLUE], "_80._tcp.web.blue", Kind::Srv, "Web.blue:80"),
        (
            &[BLUE],
            "_80._tcp.tasks.web",
            Kind::Srv,
            "web.1.blue:80 web.2.blue:80",
        ),
        (&[BLUE], "_80._tcp.db", Kind::Srv, "db.1.blue:80"),
        (&[BLUE], "web", Kind::Srv, "Web.blue:80"),
        (&[BLUE], "_80._udp.web", Kind::Srv, "no such name"),
        (&[BLUE], "_8080._tcp.web", Kind::Srv, "no such name"),
        (&[BLUE], "_80._tcp.nothing", Kind::Srv, "forward"),
        (&[BLUE], "_80._tcp.idle", Kind::Srv, ""),
        // Names on other networks.
        (&[RED], "box", Kind::A, "forward"),
        (&[RED], "box.blue", Kind::A, "forward"),
        (&[BLUE], "secret", Kind::A, "forward"),
        (&[BLUE], "secret.red", Kind::A, "forward"),
        (&[BLUE], "nothing.blue", Kind::A, "forward"),
        (&[BLUE], "example.com", Kind::A, "forward"),
        (&[BLUE], "", Kind::Other, "forward"),
        (&[VAULT], "safe", Kind::A, "10.3.0.2"),
        (&[VAULT], "example.com", Kind::A, "refused"),
        (&[VAULT, BLUE], "example.com", Kind::A, "forward"),
        (&[], "box", Kind::A, "refused"),
    ] {
        assert_eq!(
            resolve(networks, name, kind),
            expected,
            "{networks:?} {name} {kind:?}"
        );
    }
}

#[test]
fn addresses_have_names_on_the_networks_that_the_client_is_on() {
    for (networks, address, expected) in [
        (&[BLUE][..], "10.1.0.2", "Box.blue"),
        (&[RED], "10.1.0.2", "secret.red"),
        (&[RED, BLUE], "10.1.0.2", "secret.red Box.blue"),
        (&[BLUE], "fd00:1::2", "Box.blue"),
        (&[RED], "fd00:1::2", "forward"),
        (&[BLUE], "10.1.0.100", "no such name"),
        // Two endpoints are called twin, so each goes by its identifier.
        (&[BLUE], "10.1.0.3", "7477696e0000.blue"),
        (&[BLUE], "10.1.0.4", "eeeeeeeeeeee.blue"),
        // The gateway, and an address outside every network.
        (&[BLUE], "10.1.0.1", "no such name"),
        (&[BLUE], "192.0.2.1", "forward"),
        (&[VAULT], "192.0.2.1", "refused"),
    ] {
        let name = reverse::name(ip(address));
        assert_eq!(
            resolve(networks, &name, Kind::Ptr),
            expected,
            "{networks:?} {address}"
        );
    }
    let name = reverse::name(ip("10.1.0.2"));
    assert_eq!(resolve(&[BLUE], &name, Kind::A), "");
}

/// A service of Docker's on `blue`, with these aliases and further labels.
fn dockers(number: u8, vips: &[&str], aliases: &str, labels: &[(&str, &str)]) -> ClusterService {
    let mut service = service(number.into(), &format!("s{number}"), &[(BLUE, vips)]);
    let aliases = format!("{BLUE}={aliases}");
    let own = [
        (ClusterService::OF_DOCKER, "id"),
        (ClusterService::ALIASES, &aliases),
    ];
    let labels = own.iter().chain(labels);
    service.labels = labels
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    service
}

/// Each task is the number of its service, its identifier, the last byte of its address, and its state.
fn zone_of(services: Vec<ClusterService>, tasks: &[(u8, &str, u8, TaskState)]) -> Zone {
    let mut zone = Zone::default();
    zone.set_view(&view(services));
    for (service, id, host, state) in tasks {
        let own = claim(
            BLUE,
            &format!("s{service}.1.{id}"),
            &format!("10.1.0.{host}"),
        );
        put(&mut zone, &task(own, (*service).into(), *state));
    }
    zone
}

#[test]
fn an_alias_that_is_a_domain_keeps_its_other_records_and_no_internal_name_leaks() {
    let services = vec![dockers(1, &["10.1.0.100"], "example.com www", &[])];
    let mut zone = zone_of(services, &[(1, "a", 2, TaskState::Running)]);
    put(&mut zone, &claim(BLUE, "site.example", "10.1.0.3"));
    put(&mut zone, &claim(VAULT, "safe.example", "10.3.0.3"));

    for (network, name, kind, expected) in [
        (BLUE, "example.com", Kind::Other, "domain"),
        (BLUE, "site.example", Kind::Srv, "domain"),
        (BLUE, "example.com", Kind::A, "10.1.0.100"),
        (BLUE, "example.com", Kind::Aaaa, ""),
        (BLUE, "example.com", Kind::Mx, ""),
        (BLUE, "www", Kind::Other, ""),
        (BLUE, "www.blue", Kind::Other, ""),
        (BLUE, "example.com.blue", Kind::Other, ""),
        (BLUE, "tasks.example.com", Kind::Other, ""),
        (BLUE, "s1.1.a", Kind::Other, ""),
        (VAULT, "safe.example", Kind::Other, ""),
    ] {
        let found = line(&lookup(&zone, &on(&[network]), name, kind));
        assert_eq!(found, expected, "{name} {kind:?}");
    }
}

#[test]
fn a_shared_alias_only_leads_to_a_stopping_service_if_no_other_runs_that_the_client_may_reach() {
    let [stopping, running] = [TaskState::Draining, TaskState::Running];
    for (vips, own, other) in [
        (
            [&["10.1.0.100"][..], &["10.1.0.200"]],
            "10.1.0.100",
            "10.1.0.200",
        ),
        ([&[], &[]], "10.1.0.1", "10.1.0.2"),
    ] {
        let services = || {
            vec![
                dockers(1, vips[0], "api", &[]),
                dockers(2, vips[1], "api", &[]),
            ]
        };
        let zone = |state| zone_of(services(), &[(1, "a", 1, stopping), (2, "b", 2, state)]);
        let find = |state, name| line(&lookup(&zone(state), &on(&[BLUE]), name, Kind::A));

        assert_eq!(find(running, "api"), other);
        assert_eq!(find(running, "tasks.api"), "10.1.0.2");
        assert_eq!(find(running, "s1"), own);
        assert_eq!(find(stopping, "api"), format!("{own} {other}"));
        let only_own = |_, all: &mut Vec<IpAddr>| all.retain(|it| *it == ip(own));
        let found = super::lookup(&zone(running), &on(&[BLUE]), &only_own, "api", Kind::A);
        assert_eq!(line(&found), own);
    }
}

#[test]
fn an_alias_exists_where_a_live_task_has_it() {
    let former = [(vni(BLUE), vec!["old".to_owned(), "both".to_owned()])].into();
    let label = ClusterService::task_aliases_label([("a", former)].into_iter());
    let labels = [(ClusterService::TASK_ALIASES, label.as_str())];
    let find = |vips, state| {
        let tasks = [(1, "a", 1, TaskState::Running), (1, "b", 2, state)];
        let zone = zone_of(vec![dockers(1, vips, "new both", &labels)], &tasks);
        ["old", "new", "both", "tasks.old"]
            .map(|it| line(&lookup(&zone, &on(&[BLUE]), it, Kind::A)))
    };
    let (old, new, vip) = ("10.1.0.1", "10.1.0.2", "10.1.0.100");

    assert_eq!(find(&[], TaskState::Starting), [old, "forward", old, old]);
    assert_eq!(
        find(&[], TaskState::Running),
        [old, new, "10.1.0.1 10.1.0.2", old]
    );
    assert_eq!(
        find(&["10.1.0.100"], TaskState::Starting),
        [vip, "forward", vip, old]
    );
    assert_eq!(
        find(&["10.1.0.100"], TaskState::Running),
        [vip, vip, vip, old]
    );
}

#[test]
fn ports_come_with_the_addresses_of_their_hosts() {
    let Resolution::Local(answer) = lookup(&zone(), &on(&[BLUE]), "tasks.web", Kind::Srv) else {
        panic!("tasks.web is ours");
    };

    let additional: Vec<String> = answer
        .additional
        .iter()
        .map(|(host, address)| format!("{host} {address}"))
        .collect();
    assert_eq!(
        additional,
        [
            "web.1.blue 10.1.0.11",
            "web.2.blue 10.1.0.12",
            "web.2.blue fd00:1::12"
        ]
    );
}

#[test]
fn an_endpoint_whose_name_no_answer_can_hold_goes_by_its_identifier() {
    let mut zone = zone();
    let long = "x".repeat(64);
    put(&mut zone, &claim(BLUE, &long, "10.1.0.30"));

    let client = on(&[BLUE]);
    let resolution = lookup(&zone, &client, &reverse::name(ip("10.1.0.30")), Kind::Ptr);

    assert_eq!(line(&resolution), "787878787878.blue");
    assert_eq!(
        line(&lookup(&zone, &client, "787878787878", Kind::A)),
        "10.1.0.30"
    );
}

#[test]
fn services_whose_names_differ_in_case_answer_together() {
    let mut zone = zone();
    zone.set_view(&view(vec![
        service(1, "api", &[(BLUE, &["10.1.0.100"])]),
        service(2, "API", &[(BLUE, &["10.1.0.101"])]),
    ]));

    let resolution = lookup(&zone, &on(&[BLUE]), "api", Kind::A);

    assert_eq!(line(&resolution), "10.1.0.100 10.1.0.101");
}

fn some_name() -> impl Strategy<Value = String> {
    let label = prop::sample::select(vec![
        "box",
        "cache",
        "twin",
        "web",
        "db",
        "idle",
        "tasks",
        "secret",
        "safe",
        "blue",
        "red",
        "vault",
        "ingress",
        "1",
        "2",
        "_80",
        "_tcp",
        "426f78000000",
        "7365637265740",
        "com",
        "in-addr",
        "arpa",
    ]);
    let labels = prop::collection::vec(label, 0..6).prop_map(|labels| labels.join("."));
    let address =
        (0_u8..4, 0_u8..220).prop_map(|(net, last)| format!("{last}.0.{net}.10.in-addr.arpa"));
    prop_oneof![labels, address, "[ -~]{0,20}"]
}

fn some_kind() -> impl Strategy<Value = Kind> {
    prop::sample::select(vec![
        Kind::A,
        Kind::Aaaa,
        Kind::Any,
        Kind::Ptr,
        Kind::Srv,
        Kind::Other,
    ])
}

proptest! {
    /// Networks that the client is not attached to do not change its answers.
    #[test]
    fn a_client_learns_nothing_of_networks_that_it_is_not_on(
        name in some_name(),
        kind in some_kind(),
        attached in prop::collection::vec(prop::sample::select(vec![BLUE, RED, VAULT, INGRESS]), 0..4),
    ) {
        let client = on(&attached);
        let whole = zone();
        let mut part = whole.clone();
        let of_attached = |network: &&u32| attached.contains(network);
        let facts = [BLUE, RED, VAULT, INGRESS].iter().filter(of_attached).filter_map(|network| {
            let vni = super::super::testing::vni(*network);
            Some((vni, whole.names(vni)?.facts()?.clone()))
        });
        part.set_networks(&facts.collect());

        prop_assert_eq!(lookup(&whole, &client, &name, kind), lookup(&part, &client, &name, kind));
    }
}

#[test]
fn services_of_docker_have_their_aliases_in_each_network_unless_they_are_idle() {
    let labelled = |number, name, vips: [&str; 2], is_idle: bool| {
        let mut service = service(number, name, &[(BLUE, &vips[..1]), (RED, &vips[1..])]);
        let (aliases, idle) = (format!("{BLUE}=App shop;{RED}=back"), is_idle.to_string());
        service.labels = [
            (ClusterService::ALIASES.to_owned(), aliases),
            (ClusterService::IDLE.to_owned(), idle),
        ]
        .into();
        service
    };
    let mut zone = zone();
    zone.set_view(&view(vec![
        labelled(71, "stack_old", ["10.1.0.71", "10.2.0.71"], true),
        labelled(72, "stack_new", ["10.1.0.72", "10.2.0.72"], false),
    ]));
    let running =
        |name, address, service| task(claim(BLUE, name, address), service, TaskState::Running);
    put(&mut zone, &running("new.1", "10.1.0.82", 72));
    let ask = |zone: &Zone, network, name| line(&lookup(zone, &on(&[network]), name, Kind::A));

    assert_eq!(ask(&zone, BLUE, "app"), "10.1.0.72");
    assert_eq!(ask(&zone, BLUE, "tasks.shop"), "10.1.0.82");
    assert_eq!(ask(&zone, RED, "back"), "10.2.0.72");
    assert_eq!(ask(&zone, BLUE, "back"), "forward");
    assert_eq!(ask(&zone, BLUE, "stack_old"), "forward");

    put(&mut zone, &running("old.1", "10.1.0.81", 71));
    assert_eq!(ask(&zone, BLUE, "app"), "10.1.0.71 10.1.0.72");
}

/// Without rules.
fn lookup(zone: &Zone, client: &DnsClient, name: &str, kind: Kind) -> Resolution {
    super::lookup(zone, client, &|_, _| (), name, kind)
}

#[test]
fn only_tasks_of_the_same_service_find_starting_ones() {
    for (vips, by_name) in [
        (&["10.1.0.100"][..], "10.1.0.100"),
        (&[], "10.1.0.11 10.1.0.12"),
    ] {
        let mut db = service(1, "db", &[(BLUE, vips)]);
        db.labels
            .insert(ClusterService::OF_DOCKER.to_owned(), String::new());
        let mut zone = Zone::default();
        zone.set_view(&view(vec![db]));
        for (name, address, state) in [
            ("db-1", "10.1.0.11", TaskState::Running),
            ("db-2", "10.1.0.12", TaskState::Starting),
            ("db-3", "10.1.0.13", TaskState::Unhealthy),
        ] {
            put(&mut zone, &task(claim(BLUE, name, address), 1, state));
        }
        let resolve = |number, name| {
            let service = Some(ServiceId::from_random(number));
            let client = DnsClient {
                service,
                ..on(&[BLUE])
            };
            line(&lookup(&zone, &client, name, Kind::A))
        };

        assert_eq!(resolve(1, "tasks.db"), "10.1.0.11 10.1.0.12");
        assert_eq!(resolve(1, "db-2.blue"), "10.1.0.12");
        assert_eq!(resolve(1, "db"), by_name);
        assert_eq!(resolve(1, "db-3"), "forward");
        assert_eq!(resolve(2, "tasks.db"), "10.1.0.11");
        assert_eq!(resolve(2, "db-2"), "forward");
    }
}
