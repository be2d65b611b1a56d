//! The findings for each state. Only failed checks are compared; for a healthy swarm, all checks.

use overlay_api::types::CheckVerdict;

use super::*;

const NOW: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

const fn id(number: u128) -> NodeId {
    NodeId::from_random(number)
}

/// Managers `a`, `b` and `c` and the worker `d`, as `a` knows them, which leads.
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
        has_left: false,
        control: ([192, 0, 2, number], 2377).into(),
        gossip: ([192, 0, 2, number], 7946).into(),
        word: (number > 1).then(|| AgentReport {
            version: Some("0.2.0".to_owned()),
            ahead: Some(1),
        }),
        seen: (number > 1).then_some(Duration::ZERO),
        port: (number == 2 || number == 3).then_some(PortState::Open),
        as_manager: None,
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
        version: "0.2.0".to_owned(),
        now: NOW,
        certificate: Some(Validity {
            not_before: NOW - 30 * DAY,
            not_after: NOW + 60 * DAY,
        }),
        does: Role::Manager,
        nodes: nodes.collect(),
        managing: Some(ManagerReport {
            leader: Some(id(1)),
            voters: vec![voter(1), voter(2), voter(3)],
            root_ends: Some(NOW + 5_000 * DAY),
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
    report.does = Role::Worker;
    report.managing = None;
    for node in &mut report.nodes {
        let is_manager = node.role == Role::Manager;
        node.port = is_manager.then_some(PortState::Open);
        node.seen = None;
        node.word = node.word.take().filter(|_| is_manager);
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
fn trouble(report: &Report) -> String {
    let mut checks = findings(report);
    checks.retain(|check| check.verdict != CheckVerdict::Ok);
    text(&checks)
}

#[test]
fn a_healthy_swarm() {
    assert_eq!(
        text(&findings(&healthy())),
        "\
✓ managers: 3 of 3 answer, led by a; 1 may be away
✓ manager log: up to date on b and c
✓ nodes: all 4 answer
✓ clocks: within 5 s of this node's on b, c and d
✓ versions: 0.2.0 here and on b, c and d
✓ certificate: counts for another 60 days, and is renewed before
"
    );
    assert_eq!(trouble(&as_worker(healthy())), "");
}

#[test]
fn a_node_is_down() {
    let mut report = healthy();
    report.nodes[3].state = NodeState::Down;
    report.nodes[3].seen = Some(Duration::from_hours(3));
    assert_eq!(
        trouble(&report),
        "\
! nodes: 1 of 4 does not answer: d (last heard 3 h ago)
  → start host and agent again; if d is gone for good, `overlay node rm d`
"
    );

    report.nodes[2].state = NodeState::Down;
    report.nodes[2].seen = None;
    report.nodes[2].port = Some(PortState::Closed("connection refused".to_owned()));
    assert_eq!(
        trouble(&report),
        "\
! managers: 2 of 3 answer, led by a: if one more goes, nothing can be changed in the swarm
  → start c again
! nodes: 2 of 4 do not answer: c and d (last heard 3 h ago)
  → start host and agent again; if c is gone for good, `overlay node demote c`, then `overlay node rm c`
"
    );
}

#[test]
fn a_manager_is_reached_by_one_port_of_two() {
    let mut report = healthy();
    report.nodes[1].state = NodeState::Down;
    assert_eq!(
        trouble(&report),
        "\
! gossip: b answers at 192.0.2.2:2377, but its endpoints are hidden: nobody hears it at 192.0.2.2:7946
  → let UDP and TCP to that port pass, and back
"
    );
}

#[test]
fn the_majority_is_lost() {
    let mut report = healthy();
    for node in &mut report.nodes[1..3] {
        node.state = NodeState::Down;
        node.port = Some(PortState::Closed("no answer".to_owned()));
    }
    managing(&mut report).leader = None;
    assert_eq!(
        trouble(&report),
        "\
✗ managers: 1 of 3 answers, and 2 must: networks, services and nodes cannot be changed. Traffic and names go on, and so do new containers within this node's leases
  → start b or c again, or let this host reach them; if they are lost for ever, `overlay swarm init --force-new-cluster` here goes on with that manager alone
! nodes: 2 of 4 do not answer: b and c
  → start host and agent again
"
    );

    // A worker finds it out as well.
    let mut worker = as_worker(report);
    for node in &mut worker.nodes[1..3] {
        node.port = Some(PortState::Closed("no answer".to_owned()));
    }
    let output = trouble(&worker);
    assert!(
        output.starts_with("✗ managers: 1 of 3 answers, and 2 must: "),
        "{output}"
    );
    assert!(
        output.contains("--force-new-cluster` on one that is left goes on"),
        "{output}"
    );
}

#[test]
fn a_worker_hears_from_no_manager() {
    let mut report = as_worker(healthy());
    for node in &mut report.nodes[..3] {
        node.port = Some(PortState::Closed("no answer".to_owned()));
    }
    assert_eq!(
        trouble(&report),
        "\
✗ managers: none of 3 sends this worker updates: no answer
  → start one, or let this host reach TCP port 2377 there; if one runs, `overlay doctor` there says more; traffic and names go on meanwhile
"
    );
    for node in &mut report.nodes[..3] {
        node.port = Some(PortState::Busy("this manager has no leader".to_owned()));
    }
    assert_eq!(
        trouble(&report),
        "\
✗ managers: a answers, but sends this worker no updates: this manager has no leader
  → `overlay doctor` on a says more; traffic and names go on meanwhile
"
    );
}

#[test]
fn a_manager_lags_or_is_not_reached() {
    let mut report = healthy();
    managing(&mut report).voters[1].behind = Some(5_210);
    managing(&mut report).voters[2].heard = Some(Duration::from_mins(4));
    report.nodes[2].port = Some(PortState::Closed(
        "Connection refused (os error 111)".to_owned(),
    ));
    assert_eq!(
        trouble(&report),
        "\
! manager ports: this node cannot ask c at 192.0.2.3:2377: Connection refused (os error 111)
  → let this host reach 192.0.2.3:2377; if it does, the agent's log on c says more
! manager log: c has not taken it for 4 min
  → let the leader reach it at TCP port 2377; if it does, the agent's log on c says more
! manager log: b lacks 5210 entries
  → it catches up by itself; if the number does not fall, look at the disk of b and the way there
"
    );

    let mut report = healthy();
    managing(&mut report).voters.pop();
    managing(&mut report).fault = Some("the disk is full".to_owned());
    let output = trouble(&report);
    assert!(
        output.contains("✗ manager log: this manager cannot write: the disk is full\n"),
        "{output}"
    );
}

#[test]
fn as_many_managers_as_are_of_no_use() {
    let mut report = healthy();
    report.nodes[2].role = Role::Worker;
    managing(&mut report).voters.pop();
    assert_eq!(
        trouble(&report),
        "\
! managers: 2, led by a: while one of them is away, nothing can be changed in the swarm
  → have 3, of which one may be away: `overlay node promote c`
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
        trouble(&report),
        "\
! managers: 4, led by a: 1 may be away, no more than of 3
  → have an odd number: `overlay swarm join-token manager` shows how another host joins as one, or `overlay node demote b`
"
    );
}

#[test]
fn clocks_are_apart() {
    let ahead = |seconds: [i64; 3]| {
        let mut report = healthy();
        for (node, seconds) in report.nodes[1..].iter_mut().zip(seconds) {
            node.word.as_mut().unwrap().ahead = Some(seconds);
        }
        trouble(&report)
    };

    assert_eq!(
        ahead([0, 42, -5]),
        "\
! clocks: that of c is 42 s ahead of this node's
  → set the one that is wrong; an NTP client keeps it right
"
    );
    assert_eq!(
        ahead([600, 601, 1]),
        "\
! clocks: this node's is 10 min behind those of b and c
  → set it; an NTP client keeps it right
"
    );
}

#[test]
fn versions_are_apart() {
    let mut report = healthy();
    report.nodes[1].word.as_mut().unwrap().version = Some("0.10.0".to_owned());
    report.nodes[2].word.as_mut().unwrap().version = None;
    report.nodes[3].word.as_mut().unwrap().version = Some("0.10.0".to_owned());
    assert_eq!(
        trouble(&report),
        "\
! versions: 0.10.0 is not everywhere: this node has 0.2.0 and c has an older one, which does not say its number
  → finish the upgrade: install 0.10.0 there and start the agent anew, node after node
"
    );
}

#[test]
fn a_certificate_is_close_to_its_end_or_over() {
    let left = |days: i64| {
        let mut report = healthy();
        let not_after = NOW.checked_add_signed(days * 86_400).unwrap();
        report.certificate = Some(Validity {
            not_before: not_after - 90 * DAY,
            not_after,
        });
        trouble(&report)
    };

    assert_eq!(left(10), "");
    assert_eq!(
        left(8),
        "\
! certificate: ends in 8 days, and no manager has renewed it
  → have a manager answer this node, and a majority of them each other: it is renewed then
"
    );
    assert_eq!(
        left(-3),
        "\
✗ certificate: ended 3 days ago by this node's clock
  → if the clock is right, have a manager answer this node: it renews the certificate
"
    );
    assert_eq!(
        left(91),
        "\
✗ certificate: begins to count in 24 h: this node's clock is wrong, or a manager's was
  → set the clock; an NTP client keeps it right
"
    );
}

#[test]
fn a_node_is_a_copy_or_was_removed_or_promoted() {
    let mut copy = as_worker(healthy());
    copy.original = Some([192, 0, 2, 4].into());
    assert_eq!(
        trouble(&copy),
        "\
✗ membership: this machine is a copy of node d, which is at 192.0.2.4
  → `overlay swarm leave --force` here, then join again
"
    );

    let mut removed = as_worker(healthy());
    for node in &mut removed.nodes[..3] {
        node.port = Some(PortState::Unknown);
    }
    assert_eq!(
        trouble(&removed),
        "\
✗ membership: the managers do not know this node any more: it was removed
  → `overlay swarm leave --force` here, then join again
"
    );

    let mut promoted = as_worker(healthy());
    promoted.nodes[3].role = Role::Manager;
    let output = trouble(&promoted);
    assert!(
        output.starts_with("! role: this node is to be a manager, and is still a worker\n"),
        "{output}"
    );
}

#[test]
fn a_manager_knows_of_copies_and_of_services_without_tasks() {
    let mut report = healthy();
    let status = |running_tasks, desired_tasks| ServiceStatus {
        running_tasks,
        desired_tasks,
    };
    let managing = managing(&mut report);
    managing.duplicates = vec![DuplicateNode {
        node: id(4),
        original: Some([192, 0, 2, 4].into()),
        copies: vec![[192, 0, 2, 9].into()],
    }];
    managing.services = vec![
        ("api".to_owned(), status(0, 0)),
        ("db".to_owned(), status(2, 2)),
        ("web".to_owned(), status(1, 3)),
    ];
    assert_eq!(
        trouble(&report),
        "\
! services: api has no task and 1 of 3 tasks of web take new flows
  → `overlay service ps web` shows how its tasks are
✗ copies: 192.0.2.9 is a copy of node d, which is at 192.0.2.4
  → `overlay swarm leave --force` on the copy, then join from there
"
    );
}

#[test]
fn there_is_no_swarm_yet_or_not_again() {
    assert_eq!(
        text(&crate::doctor::prepare()[..1]),
        "\
! swarm: this node is not part of a swarm, so it forwards nothing
  → `overlay swarm init` makes one; `overlay swarm join-token worker` on a manager shows how to join another's
"
    );
    let stuck = crate::doctor::resuming(
        overlay_api::refusals::not_taken_up(),
        healthy().certificate,
        NOW + 61 * DAY,
    );
    assert_eq!(
        text(&stuck),
        "\
✗ swarm: this node could not take up its part in its swarm yet
  → the agent's log says why; it tries again every few seconds, and traffic goes on meanwhile
✗ certificate: ended 24 h ago by this node's clock
  → if the clock is right, have a manager answer this node: it renews the certificate
"
    );
}
