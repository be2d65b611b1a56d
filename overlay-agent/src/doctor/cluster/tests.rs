//! The findings for each state. Only failed checks are compared; for a healthy swarm, all checks.

use overlay_api::types::CheckVerdict;

use super::*;

const NOW: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

const fn id(number: u128) -> NodeId {
    NodeId::from_random(number)
}

/// Managers `a`, `b` and `c` and worker `d`, as seen by the leader `a`.
fn healthy() -> Report {
    let nodes = ["a", "b", "c", "d"].iter().zip(1..);
    let nodes = nodes.map(|(name, number): (&&str, u8)| KnownNode {
        id: id(number.into()),
        name: (*name).to_owned(),
        role: if number == 4 {
            Role::Worker
        } else {
            Role::Manager
        },
        state: NodeState::Ready,
        is_ready_in_docker: false,
        has_left: false,
        control: ([192, 0, 2, number], 2377).into(),
        gossip: ([192, 0, 2, number], 7946).into(),
        agent: (number > 1).then(|| AgentReport {
            version: Some("0.8.0".to_owned()),
            ahead: Some(1),
        }),
        seen: (number > 1).then_some(Duration::ZERO),
        port: (number == 2 || number == 3).then_some(PortState::Open),
        manager_status: None,
    });
    let voter = |number: u8| Participant {
        id: id(number.into()),
        address: ([192, 0, 2, number], 2377).into(),
        votes: true,
        behind: Some(3),
        heard: Some(Duration::from_millis(200)),
    };
    Report {
        this: id(1),
        version: "0.8.0".to_owned(),
        now: NOW,
        certificate: Some(Validity {
            not_before: NOW - 30 * DAY,
            not_after: NOW + 60 * DAY,
        }),
        role: Role::Manager,
        nodes: nodes.collect(),
        follows_docker: false,
        managing: Some(ManagerReport {
            ahead: None,
            leader: Some(id(1)),
            voters: vec![voter(1), voter(2), voter(3)],
            root_expiry: Some(NOW + 5_000 * DAY),
            ..ManagerReport::default()
        }),
        manager_fault: None,
        original: None,
    }
}

fn managing(report: &mut Report) -> &mut ManagerReport {
    report.managing.as_mut().unwrap()
}

/// The report of node `d` instead of `a`: a worker, which contacts managers only.
fn as_worker(mut report: Report) -> Report {
    report.this = id(4);
    report.role = Role::Worker;
    report.managing = None;
    for node in &mut report.nodes {
        let is_manager = node.role == Role::Manager;
        node.port = is_manager.then_some(PortState::Open);
        node.seen = None;
        node.agent = node.agent.take().filter(|_| is_manager);
    }
    report
}

fn text(checks: &[Check]) -> String {
    let lines = checks.iter().map(|check| {
        let Check {
            name,
            verdict,
            detail,
            remedy,
            ..
        } = check;
        let remedy = remedy.as_ref().map(|remedy| format!("\n  → {remedy}"));
        let mark = match verdict {
            CheckVerdict::Ok => '✓',
            CheckVerdict::Warn => '!',
            CheckVerdict::Fail => '✗',
        };
        format!("{mark} {name}: {detail}{}\n", remedy.unwrap_or_default())
    });
    lines.collect()
}

/// The checks that are not ok.
fn problems(report: &Report) -> String {
    let mut checks = findings(report);
    checks.retain(|check| check.verdict != CheckVerdict::Ok);
    text(&checks)
}

#[test]
fn a_healthy_swarm() {
    assert_eq!(
        text(&findings(&healthy())),
        "\
✓ managers: 3 of 3 available, leader is a; can tolerate 1 failure
✓ manager log: up to date on b and c
✓ nodes: all 4 reachable
✓ clocks: this node is within 5 s of b, c and d
✓ versions: 0.8.0 on this node and on b, c and d
✓ certificate: valid for another 60 days; renewed automatically
"
    );
    assert_eq!(problems(&as_worker(healthy())), "");
}

#[test]
fn a_node_is_down() {
    let mut report = healthy();
    report.nodes[3].state = NodeState::Down;
    report.nodes[3].seen = Some(Duration::from_hours(3));
    assert_eq!(
        problems(&report),
        "\
! nodes: 1 of 4 unreachable: d (last seen 3 h ago)
  → start the host and its agent, or open port 7946 for UDP and TCP; if d is permanently gone, run `overlay node rm d`
"
    );

    report.nodes[2].state = NodeState::Down;
    report.nodes[2].seen = None;
    report.nodes[2].port = Some(PortState::Closed("connection refused".to_owned()));
    assert_eq!(
        problems(&report),
        "\
! managers: 2 of 3 available, leader is a; if one more fails, the cluster cannot be changed
  → bring c back online
! nodes: 2 of 4 unreachable: c and d (last seen 3 h ago)
  → start the host and its agent, or open port 7946 for UDP and TCP; if c is permanently gone, run `overlay node demote c`, then `overlay node rm c`
"
    );
}

#[test]
fn a_manager_is_reached_by_one_port_of_two() {
    let mut report = healthy();
    report.nodes[1].state = NodeState::Down;
    assert_eq!(
        problems(&report),
        "\
✗ gossip: b is reachable at 192.0.2.2:2377 but not at its gossip address 192.0.2.2:7946, so its endpoints are hidden
  → allow UDP and TCP traffic to and from that port
"
    );
}

#[test]
fn the_quorum_is_lost() {
    let mut report = healthy();
    for node in &mut report.nodes[1..3] {
        node.state = NodeState::Down;
        node.port = Some(PortState::Closed("timed out".to_owned()));
    }
    managing(&mut report).leader = None;
    assert_eq!(
        problems(&report),
        "\
✗ managers: no quorum (1 of 3 available, 2 required): networks, services and nodes cannot be changed; new containers can start within this node's leases
  → bring b or c back online, or restore connectivity from this host; if the quorum is lost permanently, run `overlay swarm init --force-new-cluster` on this manager to continue with it as the only manager
! nodes: 2 of 4 unreachable: b and c
  → start the host and its agent, or open port 7946 for UDP and TCP
"
    );

    // A worker detects it too.
    let mut worker = as_worker(report);
    for node in &mut worker.nodes[1..3] {
        node.port = Some(PortState::Closed("timed out".to_owned()));
    }
    let output = problems(&worker);
    assert!(
        output.starts_with("✗ managers: no quorum (1 of 3 available, 2 required): "),
        "{output}"
    );
    assert!(
        output.contains("--force-new-cluster` on a remaining manager to continue"),
        "{output}"
    );
}

#[test]
fn a_worker_reaches_no_manager() {
    let mut report = as_worker(healthy());
    for node in &mut report.nodes[..3] {
        node.port = Some(PortState::Closed("timed out".to_owned()));
    }
    assert_eq!(
        problems(&report),
        "\
✗ managers: no manager is sending updates to this node: timed out
  → start a manager, or allow this host to reach one on TCP port 2377; if one is running, run `overlay doctor` there for details
"
    );
    for node in &mut report.nodes[..3] {
        node.port = Some(PortState::Busy("this manager has no leader".to_owned()));
    }
    assert_eq!(
        problems(&report),
        "\
✗ managers: a is reachable but is not sending updates to this node: this manager has no leader
  → run `overlay doctor` on a for details
"
    );
}

#[test]
fn a_manager_lags_or_is_not_reached() {
    let mut report = healthy();
    managing(&mut report).voters[1].behind = Some(5_210);
    managing(&mut report).voters[2].heard = Some(Duration::from_mins(4));
    report.nodes[2].port = Some(PortState::Closed("Connection refused".to_owned()));
    assert_eq!(
        problems(&report),
        "\
! manager ports: could not reach c at 192.0.2.3:2377: Connection refused
  → allow this host to reach 192.0.2.3:2377; if it already can, check the agent's log on c
! manager log: c has not responded to the leader for 4 min
  → allow the leader to reach c on TCP port 2377; if it already can, check the agent's log on c
! manager log: b is 5210 entries behind
  → wait for it to catch up; if the lag does not shrink, check the disk on b and the network path to it
"
    );

    let mut report = healthy();
    managing(&mut report).voters.pop();
    managing(&mut report).fault = Some("the disk is full".to_owned());
    let output = problems(&report);
    assert!(
        output.contains("✗ manager log: this manager cannot write to its log: the disk is full\n"),
        "{output}"
    );
}

#[test]
fn a_voter_that_does_not_know_of_its_vote_needs_a_leader() {
    let mut report = healthy();
    report.nodes[1].manager_status = Some(ManagerStatus {
        leader: false,
        reachability: Reachability::Unknown,
        addr: report.nodes[1].control,
        problem: Some("is not a voter yet".to_owned()),
    });
    let with_leader = problems(&report);
    managing(&mut report).leader = None;
    let without = problems(&report);

    assert!(
        with_leader.contains("! manager log: b is becoming a manager")
            && !with_leader.contains('✗'),
        "{with_leader}"
    );
    assert!(
        without.contains("✗ manager log: b is not a voter yet\n  → run `overlay doctor` on b"),
        "{without}"
    );
}

#[test]
fn an_even_number_of_managers() {
    let mut report = healthy();
    report.nodes[2].role = Role::Worker;
    managing(&mut report).voters.pop();
    assert_eq!(
        problems(&report),
        "\
! managers: 2 managers, leader is a; if either fails, the cluster cannot be changed
  → add a third manager to tolerate one failure: run `overlay node promote c`
"
    );

    let mut report = healthy();
    report.nodes[3].role = Role::Manager;
    let fourth = Participant {
        id: id(4),
        ..managing(&mut report).voters[1]
    };
    managing(&mut report).voters.push(fourth);
    assert_eq!(
        problems(&report),
        "\
! managers: 4 managers, leader is a; can tolerate 1 failure, no more than with 3 managers
  → use an odd number of managers: run `overlay swarm join-token manager` to get the join command for another host, or run `overlay node demote b`
"
    );
}

#[test]
fn clocks_differ() {
    let ahead = |seconds: [i64; 3]| {
        let mut report = healthy();
        for (node, seconds) in report.nodes[1..].iter_mut().zip(seconds) {
            node.agent.as_mut().unwrap().ahead = Some(seconds);
        }
        problems(&report)
    };

    assert_eq!(
        ahead([0, 42, -5]),
        "\
! clocks: c is 42 s ahead of this node
  → correct whichever clock is wrong, and run an NTP client to keep it synchronised
"
    );
    assert_eq!(
        ahead([600, 601, 1]),
        "\
! clocks: this node is 10 min behind b and c
  → correct this node's clock, and run an NTP client to keep it synchronised
"
    );
}

#[test]
fn versions_differ() {
    let mut report = healthy();
    report.nodes[1].agent.as_mut().unwrap().version = Some("0.10.0".to_owned());
    report.nodes[2].agent.as_mut().unwrap().version = Some("0.7.0".to_owned());
    report.nodes[3].agent.as_mut().unwrap().version = Some("0.10.0".to_owned());
    assert_eq!(
        problems(&report),
        "\
! versions: not all nodes run 0.10.0: this node runs 0.8.0 and c runs 0.7.0
  → finish the upgrade: install 0.10.0 on each outdated node and restart its agent, one node at a time
"
    );
}

#[test]
fn a_node_is_too_old() {
    let mut report = healthy();
    report.nodes[2].agent.as_mut().unwrap().version = Some("0.6.0".to_owned());
    assert_eq!(
        problems(&report),
        "\
✗ versions: managers with 0.8.0 refuse nodes before 0.7.0: c runs 0.6.0
  → install 0.7.0 on those nodes, and then 0.8.0
"
    );
}

#[test]
fn a_certificate_expires() {
    let left = |days: i64| {
        let mut report = healthy();
        let not_after = NOW.checked_add_signed(days * 86_400).unwrap();
        report.certificate = Some(Validity {
            not_before: not_after - 90 * DAY,
            not_after,
        });
        problems(&report)
    };

    assert_eq!(left(10), "");
    assert_eq!(
        left(8),
        "\
! certificate: expires in 8 days and has not been renewed
  → make sure this node can reach a manager and the managers have a quorum; the certificate is then renewed automatically
"
    );
    assert_eq!(
        left(-3),
        "\
✗ certificate: expired 3 days ago according to this node's clock
  → if the clock is correct, make sure this node can reach a manager, which renews the certificate
"
    );
    assert_eq!(
        left(91),
        "\
✗ certificate: not valid for another 24 h: the clock of this node or of the issuing manager is wrong
  → correct the clock, and run an NTP client to keep it synchronised
"
    );
}

#[test]
fn a_node_is_a_copy_or_was_removed_or_promoted() {
    let mut copy = as_worker(healthy());
    copy.original = Some([192, 0, 2, 4].into());
    assert_eq!(
        problems(&copy),
        "\
✗ membership: this machine is a duplicate of node d at 192.0.2.4
  → run `overlay swarm leave --force` on this machine, then join the cluster again
"
    );

    let mut removed = as_worker(healthy());
    for node in &mut removed.nodes[..3] {
        node.port = Some(PortState::Unknown);
    }
    assert_eq!(
        problems(&removed),
        "\
✗ membership: this node has been removed from the cluster
  → run `overlay swarm leave --force` on this machine, then join the cluster again
"
    );

    let mut promoted = as_worker(healthy());
    promoted.nodes[3].role = Role::Manager;
    let output = problems(&promoted);
    assert!(
        output.starts_with("! role: this node was promoted to manager but is still a worker\n"),
        "{output}"
    );
}

fn service(name: &str, running_tasks: u64, desired_tasks: u64) -> KnownService {
    KnownService {
        name: name.to_owned(),
        status: ServiceStatus {
            running_tasks,
            desired_tasks,
        },
        is_of_docker: false,
        is_excused: false,
    }
}

#[test]
fn docker_starts_the_tasks_of_its_services() {
    for (is_of_docker, command) in [
        (false, "`overlay run --service api -- COMMAND`"),
        (true, "`docker service ps api`"),
    ] {
        let mut report = healthy();
        managing(&mut report).services = vec![KnownService {
            is_of_docker,
            ..service("api", 0, 0)
        }];
        let output = problems(&report);
        assert!(output.contains(command), "{output}");
    }
}

#[test]
fn remedies_name_the_ports_of_the_managers() {
    let mut report = healthy();
    for node in &mut report.nodes {
        node.control.set_port(2477);
    }
    report.nodes[1].control.set_port(2577);

    let mut leader = report.clone();
    let silent = &mut managing(&mut leader).voters[1];
    silent.address.set_port(2577);
    silent.heard = None;
    let mut candidate = report.clone();
    managing(&mut candidate).leader = None;
    let mut worker = as_worker(report);
    for node in &mut worker.nodes[..3] {
        node.port = Some(PortState::Closed("timed out".to_owned()));
    }

    for (report, remedy) in [
        (leader, "reach b on TCP port 2577;"),
        (candidate, "reach each other on TCP port 2477 or 2577\n"),
        (worker, "reach one on TCP port 2477 or 2577;"),
    ] {
        let output = problems(&report);
        assert!(output.contains(remedy), "{output}");
    }
}

#[test]
fn a_manager_knows_of_copies_and_of_services_without_tasks() {
    let mut report = healthy();
    let managing = managing(&mut report);
    managing.duplicates = vec![DuplicateNode {
        node: id(4),
        original: Some([192, 0, 2, 4].into()),
        copies: vec![[192, 0, 2, 9].into()],
    }];
    managing.services = vec![
        service("api", 0, 0),
        service("db", 2, 2),
        service("web", 1, 3),
    ];
    assert_eq!(
        problems(&report),
        "\
! services: api has no tasks and web has 1/3 tasks accepting connections
  → run `overlay service ps web` to see the state of its tasks
✗ copies: node d at 192.0.2.4 is duplicated at 192.0.2.9
  → run `overlay swarm leave --force` on each duplicate, then join it to the cluster again
"
    );
}

#[test]
fn the_node_has_not_joined_or_rejoined() {
    assert_eq!(
        text(&[crate::doctor::no_swarm("join one")]),
        "\
! swarm: this node is not part of a cluster, so it has no networks of this driver yet
  → join one
"
    );
    let stuck = crate::doctor::resuming(
        ApiError::unavailable("could not rejoin").with_help("try this"),
        healthy().certificate,
        NOW + 61 * DAY,
    );
    assert_eq!(
        text(&stuck),
        "\
✗ swarm: could not rejoin
  → try this
✗ certificate: expired 24 h ago according to this node's clock
  → if the clock is correct, make sure this node can reach a manager, which renews the certificate
"
    );
}
