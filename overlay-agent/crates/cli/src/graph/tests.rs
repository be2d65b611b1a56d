//! Drawings of whole networks.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use overlay_api::{
    fake::{endpoint, network, traffic},
    types::{
        FlowInfo, FlowParty, FlowVerdict, NetworkContainer, NetworkInfo, NetworkService,
        NetworkTask, PartyKind,
    },
};
use overlay_model::TaskState;

use super::{
    dot::dot,
    picture::{MAX_ENDPOINTS, Picture},
    svg::svg,
};

/// Endpoints on several nodes in turn; the first one is a task of the service `shop`.
fn network_of(names: &[String], nodes: usize) -> NetworkInfo {
    let containers = names.iter().enumerate().map(|(index, name)| {
        let address = Ipv4Addr::from(0x0a01_0002 + index as u32);
        NetworkContainer {
            id: format!("{index:064x}"),
            ipv4: Ipv4Net::new(address, 16).ok(),
            node: Some(format!("node-{}", index % nodes)),
            ..NetworkContainer::from(&endpoint(name))
        }
    });
    let task = NetworkTask {
        name: names[0].clone(),
        endpoint_id: format!("{:064x}", 0),
        endpoint_ip: Vec::new(),
        node: "node-0".to_owned(),
        state: TaskState::Running,
    };
    let shop = NetworkService {
        vip: vec![[10, 1, 0, 200].into()],
        ports: Vec::new(),
        tasks: vec![task],
    };
    NetworkInfo {
        containers: containers.collect(),
        services: [("shop".to_owned(), shop)].into(),
        ..network("blue")
    }
}

fn picture(names: &[&str]) -> Picture {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    Picture::new(&network_of(&names, 2), &traffic().talks, "a")
}

#[test]
fn a_small_network_is_drawn_whole() {
    let text = dot(&picture(&["web", "client", "db"]));

    assert_eq!(
        text,
        "\
digraph \"blue 10.1.0.0/24\" {
  label=\"blue 10.1.0.0/24\";
  rankdir=LR;
  node [shape=box, fontname=\"sans-serif\"];
  service0 [label=\"shop 10.1.0.200, 1 task\", shape=hexagon];
  subgraph cluster0 {
    label=\"node-0\";
    endpoint1 [label=\"web\\n10.1.0.2\"];
    endpoint2 [label=\"db\\n10.1.0.4\"];
  }
  subgraph cluster1 {
    label=\"node-1\";
    endpoint3 [label=\"client\\n10.1.0.3\"];
  }
  service0 -> endpoint1 [style=dashed];
  endpoint1 -> endpoint3 [dir=both, label=\"3.5 MiB\"];
}
"
    );
}

#[test]
fn connections_lead_from_party_to_party_with_their_ports() {
    let party = |name: &str, kind| FlowParty {
        name: name.to_owned(),
        kind,
        stack: None,
    };
    let flow = |network: &str, destination, port: &str, verdict| FlowInfo {
        network: network.to_owned(),
        source: party("shop", PartyKind::Service),
        destination,
        port: port.parse().unwrap(),
        verdict,
        connections: 1,
        last_seen: 0,
    };
    let db = party("db", PartyKind::Container);
    let mut picture = picture(&["web", "client", "db"]);

    picture.add_connections(
        "blue",
        &[
            flow("blue", db.clone(), "5432", FlowVerdict::Allowed),
            flow("blue", db.clone(), "53/udp", FlowVerdict::Allowed),
            flow("red", db, "22", FlowVerdict::Allowed),
            flow(
                "blue",
                party("host", PartyKind::Host),
                "22",
                FlowVerdict::Refused,
            ),
        ],
    );

    let dot = dot(&picture);
    assert_eq!(
        dot.lines()
            .filter(|line| line.contains("bold"))
            .collect::<Vec<_>>(),
        [
            r#"  service0 -> endpoint2 [style=bold, color=black, label="5432, 53/udp"];"#,
            r#"  service0 -> "host " [style=bold, color=red, label="22 (refused)"];"#,
        ]
    );
    assert!(svg(&picture).contains(">22 (refused)</text>"));
}

#[test]
fn names_stay_inside_their_quotation_marks_and_tags() {
    let picture = picture(&["a\"]; evil -> b\\", "</text><script>&\x1b"]);

    let (dot, svg) = (dot(&picture), svg(&picture));

    assert!(
        dot.contains(r#"[label="a\"]; evil -> b\\\n10.1.0.2"];"#),
        "{dot}"
    );
    assert!(svg.contains("&lt;/text&gt;&lt;script&gt;&amp;␛"), "{svg}");
    assert!(!svg.contains("<script>"), "{svg}");
}

#[test]
fn what_is_too_much_is_counted() {
    let names: Vec<String> = (0..1000).map(|number| format!("web-{number}")).collect();

    let picture = Picture::new(&network_of(&names, 3), &[], "a");

    let drawn = picture.hosts.iter().map(|host| host.endpoints.len());
    assert_eq!(drawn.sum::<usize>(), MAX_ENDPOINTS);
    assert_eq!(picture.hosts[0].caption(), "node-0, 254 more");
    assert!(svg(&picture).contains("(not shown: 760 endpoints)"));
}

#[test]
fn endpoints_do_not_overlap() {
    let names: Vec<String> = (0..200).map(|number| format!("web-{number}")).collect();
    for nodes in [1, 2, 3, 7, 40] {
        let svg = svg(&Picture::new(&network_of(&names, nodes), &[], "a"));

        let corners = svg.match_indices("<g><title>").map(|(start, _)| {
            let rect = svg[start..].split_once("<rect ").unwrap().1;
            let mut numbers = rect.split('"').skip(1).step_by(2);
            let mut number = || numbers.next().unwrap().parse::<usize>().unwrap();
            (number(), number(), number(), number())
        });
        let corners: Vec<_> = corners.collect();
        assert_eq!(corners.len(), 200, "{nodes}");
        for (index, (x, y, width, height)) in corners.iter().enumerate() {
            for (other_x, other_y, ..) in &corners[index + 1..] {
                let is_apart = other_x.abs_diff(*x) >= *width || other_y.abs_diff(*y) >= *height;
                assert!(is_apart, "{nodes} nodes: {x} {y} and {other_x} {other_y}");
            }
        }
    }
}
