//! A snapshot with everything in it, and its page.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use overlay_api::types::{
    AttachKind, AuditSummary, Balancing, CheckVerdict, ClusterStatus, ClusterSummary, ControlCount,
    DropCount, EncryptionStatus, EndpointTraffic, FlowOwner, GossipStatus, MapUse, Mode,
    NamesStatus, NetworkTraffic, NodeState, ServiceTraffic, Stats, Status, TaskTraffic, Traffic,
    Volume, WalkCount,
};
use overlay_model::{Availability, DnsCounts, Encap, NodeId, Role, ServiceId, TaskState, Vni};

use super::{families, page, traffic::LIMIT};
use crate::{
    Certificates, Consensus, Limit, LimitKind, Plane, Process, ServiceTotals, Snapshot,
    family::Family,
};

const ALERTS: &str = include_str!("../../../../../docs/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../../docs/dashboard.json");

fn status() -> Status {
    Status {
        node: "a".to_owned(),
        mode: Mode::Swarm,
        version: "0.1.0".to_owned(),
        pid: 7,
        uptime_s: 60,
        abi: 1,
        kernel: "6.12".to_owned(),
        attach: AttachKind::Tcx,
        balancing: Balancing::default(),
        encap: Encap::Native,
        port: 4789,
        address: Ipv4Addr::LOCALHOST.into(),
        endpoints: 1,
        networks: 1,
        peers: 2,
        routes: 0,
        blocks: 0,
        programmed_ms: 1,
        direct_routing: Vec::new(),
        lanes: Vec::new(),
        flow_owners: vec![FlowOwner {
            name: "web in blue".to_owned(),
            entries: 2,
        }],
        maps: vec![MapUse {
            name: "ENDPOINT".to_owned(),
            entries: 3,
            max_entries: 16_384,
            bytes: 4096,
        }],
        audit: AuditSummary {
            last_unix_s: Some(1_763_823_600),
            ..AuditSummary::default()
        },
        missing_features: Vec::new(),
        names: Some(NamesStatus::default()),
        encryption: Some(EncryptionStatus {
            generation: Some(2),
            ..EncryptionStatus::default()
        }),
        resuming: false,
        how_to_join: None,
        locked: false,
        disk_fault: None,
        problems: Vec::new(),
        cluster: Some(ClusterStatus {
            follows_docker: false,
            node_id: NodeId::from_random(1),
            role: Role::Manager,
            availability: Availability::Active,
            state: NodeState::Ready,
            managers: Vec::new(),
            index: 12,
            heard_unix_s: Some(1_763_823_600),
            gossip: GossipStatus {
                alive: 5,
                suspect: 2,
                failed: 1,
                ..GossipStatus::default()
            },
            summary: ClusterSummary::default(),
        }),
    }
}

fn stats() -> Stats {
    let walk = |walk: &str, packets| WalkCount {
        walk: walk.to_owned(),
        packets,
        bytes: 100 * packets,
    };
    let event = |port: &str, event: &str, count| ControlCount {
        port: port.to_owned(),
        event: event.to_owned(),
        count,
    };
    Stats {
        walks: vec![walk("local", 4), walk("socket-connected", 9)],
        drops: vec![DropCount {
            reason: "no-route".to_owned(),
            number: 1,
            packets: 2,
            bytes: 84,
            hint: String::new(),
        }],
        events_lost: 0,
        names: Some(DnsCounts::default()),
        control: vec![
            event("gossip/udp", "received", 11),
            event("gossip/udp", "bad-tag", 1),
            event("gossip/tcp", "accepted", 3),
            event("managers/tcp", "joined", 2),
            event("managers/tcp", "too-slow", 5),
        ],
        flows_evicted: 0,
        conntrack_drops: 0,
    }
}

fn service(name: &str, tasks: usize) -> ServiceTraffic {
    let task = |number| TaskTraffic {
        name: Some(format!("{name}.{number}")),
        network: "blue".to_owned(),
        addresses: Vec::new(),
        node: "a".to_owned(),
        received: None,
        sent: None,
        opened: 1,
    };
    ServiceTraffic {
        id: ServiceId::from_random(name.len() as u128),
        name: name.to_owned(),
        opened: tasks as u64,
        refused: 0,
        failed: 0,
        drained: 5,
        cut: 1,
        tasks: (0..tasks).map(task).collect(),
    }
}

fn network(name: String) -> NetworkTraffic {
    NetworkTraffic {
        id: None,
        name,
        vni: Vni::try_from(4096).unwrap(),
        sent: Volume::default(),
        received: Volume::default(),
    }
}

fn snapshot(traffic: Traffic) -> Snapshot {
    let service_volumes = ServiceTotals::default().update(&traffic).clone();
    Snapshot {
        process: Process::default(),
        status: status(),
        plane: Some(Plane {
            stats: stats(),
            traffic,
            service_volumes,
            refusals: vec![super::refusals::tests::refusal(5432)],
            endpoints: BTreeMap::from([("blue".to_owned(), 1)]),
            tasks: BTreeMap::from([(("web".to_owned(), TaskState::Running), 2)]),
            limits: vec![Limit {
                kind: LimitKind::Ipv6Subnet,
                network: "blue".to_owned(),
                used: 1,
                size: u64::MAX,
            }],
        }),
        certificates: Some(Certificates {
            keys_rotated: Some(1_763_823_600),
            ..Certificates::default()
        }),
        consensus: Some(Consensus {
            lags: BTreeMap::from([("b".to_owned(), 3)]),
            ..Consensus::default()
        }),
        docker_problems: vec![("service", 1)],
        problems: vec![("service", 1)],
        checks: vec![("firewall".to_owned(), CheckVerdict::Fail); 2],
    }
}

fn small() -> Snapshot {
    let endpoint = EndpointTraffic {
        id: "01".repeat(32),
        name: "web.0".to_owned(),
        network: "blue".to_owned(),
        addresses: vec![IpAddr::from([10, 0, 0, 2])],
        service: Some("web".to_owned()),
        sent: Volume::default(),
        received: Volume::default(),
    };
    snapshot(Traffic {
        networks: vec![network("blue".to_owned())],
        endpoints: vec![endpoint],
        services: vec![service("web", 2)],
        talks: Vec::new(),
    })
}

#[test]
fn the_reference_is_what_the_metrics_give() {
    let families = families(&small());
    let without_series: Vec<_> = families
        .iter()
        .filter(|family| family.series.is_empty())
        .collect();
    let names: BTreeSet<&str> = families.iter().map(|family: &Family| family.name).collect();

    assert!(without_series.is_empty(), "{without_series:?}");
    assert_eq!(names.len(), families.len(), "a name is used twice");
    let row = |family: &Family| {
        let labels: Vec<&str> = family.series[0].0.iter().map(|label| label.0).collect();
        let (name, labels, help) = (family.name, labels.join(", "), family.help);
        format!("| `{name}` | {labels} | {help}. |\n")
    };
    let rows: String = families.iter().map(row).collect();
    let table = format!("\n| metric | labels | meaning |\n|---|---|---|\n{rows}");
    overlay_files::manual::compare("metrics.md", &table).unwrap();
}

#[test]
fn the_dashboard_and_the_alerts_use_metrics_that_exist() {
    let names: BTreeSet<&str> = families(&small())
        .iter()
        .map(|family| family.name)
        .collect();
    let queries = [(DASHBOARD, "\"expr\": "), (ALERTS, "expr: ")];
    for (text, key) in queries {
        let queries: Vec<&str> = text
            .lines()
            .filter_map(|line| Some(line.split_once(key)?.1))
            .collect();
        assert!(queries.len() >= 10, "{queries:?}");
        for query in queries {
            let words = query.split(|letter: char| !(letter.is_alphanumeric() || letter == '_'));
            let mut metrics =
                words.filter(|word| word.starts_with("overlay_") || word.starts_with("process_"));
            assert!(
                metrics.clone().next().is_some() || query.contains("up{"),
                "{query}"
            );
            assert_eq!(
                metrics.find(|metric| !names.contains(metric)),
                None,
                "{query}"
            );
        }
    }
}

#[test]
fn events_are_sorted_into_their_metrics() {
    let page = page(&small()).unwrap();

    for line in [
        "overlay_build_info{version=\"0.1.0\"} 1",
        "overlay_table_entries{table=\"endpoints\"} 3",
        "overlay_doctor_checks{check=\"firewall\",verdict=\"fail\"} 2",
        "overlay_doctor_checks{check=\"firewall\",verdict=\"ok\"} 0",
        "overlay_packets_total{path=\"local\"} 4",
        "overlay_socket_redirects_total{call=\"connected\"} 9",
        "overlay_gossip_datagrams_total{direction=\"received\"} 11",
        "overlay_gossip_errors_total{port=\"gossip/udp\",reason=\"bad-tag\"} 1",
        "overlay_manager_events_total{event=\"joined\"} 2",
        "overlay_manager_errors_total{reason=\"too-slow\"} 5",
        "overlay_gossip_members{state=\"alive\"} 3",
        "overlay_gossip_members{state=\"suspect\"} 2",
        "overlay_gossip_members{state=\"down\"} 1",
        "overlay_task_connections_total{service=\"web\",network=\"blue\",task=\"web.1\",node=\"a\"} 1",
        "overlay_drained_connections_total{service=\"web\",outcome=\"ended\"} 5",
        "overlay_drained_connections_total{service=\"web\",outcome=\"cut\"} 1",
        "overlay_omitted_series{kind=\"tasks\"} 0",
    ] {
        assert!(
            page.lines().any(|written| written == line),
            "{line}\n{page}"
        );
    }
    assert!(!page.contains("path=\"socket-"), "{page}");
}

#[test]
fn a_page_stays_small_however_many_networks_and_tasks_there_are() {
    let name = |number| format!("{number:0>64}");
    let mut services: Vec<ServiceTraffic> =
        (0..4096).map(|number| service(&name(number), 1)).collect();
    services.push(service("large", 10_000));
    let networks = (0..4096).map(|number| network(name(number))).collect();

    let mut snapshot = snapshot(Traffic {
        networks,
        services,
        ..Traffic::default()
    });
    let without_local_tasks = page(&snapshot).unwrap().len();
    assert!(without_local_tasks < 1_000_000, "{without_local_tasks}");
    let plane = snapshot.plane.as_mut().unwrap();
    plane.tasks.clear();
    for service in (0..4096).map(name) {
        let states = [
            TaskState::Starting,
            TaskState::Running,
            TaskState::Unhealthy,
            TaskState::Draining,
        ];
        plane
            .tasks
            .extend(states.map(|state| ((service.clone(), state), 1)));
        let volumes = &mut plane.service_volumes;
        volumes.entry((service, "blue".to_owned())).or_default();
    }

    let page = page(&snapshot).unwrap();

    let states = page
        .lines()
        .filter(|line| line.starts_with("overlay_tasks{"));
    assert_eq!(states.count(), 4 * LIMIT);
    assert!(page.len() < 1_200_000, "{}", page.len());
    let omitted = |kind, count| format!("overlay_omitted_series{{kind=\"{kind}\"}} {count}\n");
    assert!(page.contains(&omitted("networks", 4096 - LIMIT)));
    assert!(page.contains(&omitted("services", 4097 - LIMIT)));
    assert!(page.contains(&omitted("service_networks", 4096 - LIMIT)));
    assert!(page.contains(&omitted("tasks", 14_096 - LIMIT)));
}

#[test]
fn a_node_without_a_cluster_has_metrics_too() {
    let page = page(&Snapshot {
        process: Process::default(),
        status: Status {
            mode: Mode::None,
            maps: Vec::new(),
            cluster: None,
            encryption: None,
            ..status()
        },
        checks: Vec::new(),
        plane: None,
        certificates: None,
        consensus: None,
        docker_problems: Vec::new(),
        problems: Vec::new(),
    });

    let page = page.unwrap();
    assert!(page.contains("overlay_build_info"));
    assert!(!page.contains("overlay_table_"), "{page}");
}
