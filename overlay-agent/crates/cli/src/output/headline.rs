//! The first lines of `status` and `top`: a one-line cluster summary, followed by remedies if something is wrong.

use overlay_api::types::{ClusterStatus, ClusterSummary, ManagerInfo, Mode, Reachability, Status};
use overlay_model::{Role, count};

use super::quantity;

/// Managers send a heartbeat every few seconds, and gossip is faster still.
const SILENCE_S: u64 = 30;

const WITHIN_LEASES: &str = "  New containers can start within this node's leases.\n";

/// One line, followed by more only if action is needed.
pub(crate) fn headline(status: &Status) -> String {
    let cluster = status.cluster.as_ref();
    let managers = cluster.iter().flat_map(|cluster| &cluster.managers);
    let problems = managers.filter_map(|manager| {
        let (name, problem) = (&manager.hostname, manager.problem.as_ref()?);
        Some(format!(
            "  manager {name} {problem}\n  → run `overlay doctor` on {name} for details\n"
        ))
    });
    let disk = status
        .disk_fault
        .iter()
        .map(|fault| format!("  {fault}\n  → free up disk space or repair the disk\n"));
    [summary(status)]
        .into_iter()
        .chain(problems)
        .chain(disk)
        .chain(oldest_problem(status))
        .collect()
}

fn oldest_problem(status: &Status) -> Option<String> {
    let oldest = status.problems.iter().max_by_key(|it| it.age_s)?;
    let (all, age) = (
        count(status.problems.len() as u64, "problem"),
        quantity::duration(oldest.age_s),
    );
    Some(format!(
        "  {all}; for {age}: {}\n  → run `overlay doctor` for details\n",
        oldest.detail
    ))
}

fn summary(status: &Status) -> String {
    match (&status.cluster, status.mode) {
        (Some(cluster), _) => swarm(cluster, status.uptime_s),
        (None, Mode::None) if status.locked => {
            "this manager is locked\n  → run `overlay swarm unlock`\n".to_owned()
        }
        (None, Mode::None) if status.resuming => {
            "this node has not rejoined its cluster yet\n  → run `overlay doctor` or check \
             the agent's log\n"
                .to_owned()
        }
        (None, Mode::None) => match &status.how_to_join {
            Some(advice) => format!("not part of a cluster: {advice}\n"),
            None => "not part of a cluster\n".to_owned(),
        },
        (None, Mode::Static | Mode::Swarm) => line(&[
            count(status.peers + 1, "node"),
            count(status.networks, "network"),
            count(status.endpoints, "local endpoint"),
        ]),
    }
}

fn swarm(cluster: &ClusterStatus, uptime_s: u64) -> String {
    let is_manager = cluster.role == Role::Manager;
    let summary = cluster.summary;
    let [nodes, networks, mut services] = numbers(summary);
    if !is_manager {
        services += " (as seen by this worker)";
    }
    let all = &cluster.managers;
    // An agent that has just started has not heard from any manager yet.
    let is_away = |manager: &&ManagerInfo| match manager.reachability {
        Reachability::Reachable => false,
        Reachability::Unreachable => true,
        Reachability::Unknown => uptime_s >= SILENCE_S,
    };
    let away: Vec<&ManagerInfo> = all.iter().filter(is_away).collect();
    let (total, present) = (all.len(), all.len() - away.len());
    let managers = with_down(count(total as u64, "manager"), away.len() as u64);
    if let Some(leader) = all.iter().find(|manager| manager.leader) {
        let led = format!("{managers}, leader {}", leader.hostname);
        return line(&[nodes, led, networks, services]);
    }
    let needed = total / 2 + 1;
    let silence = summary.silence_s.unwrap_or(uptime_s);
    let is_silent = silence >= SILENCE_S;
    // A worker that reaches no manager cannot tell whether they are down or it is isolated.
    if present < needed && present > 0 {
        let verb = if present == 1 { "is" } else { "are" };
        let lost = format!("no quorum: {present} of {total} managers {verb} reachable");
        let text = line(&[lost, nodes, networks, services]);
        let location = if is_manager {
            "on this node"
        } else {
            "on a remaining manager"
        };
        let program = if cluster.follows_docker {
            "docker"
        } else {
            "overlay"
        };
        // Advice to start an agent is useless if it is already running.
        if away.iter().all(|manager| manager.problem.is_some()) {
            return text + WITHIN_LEASES;
        }
        return text + &quorum_remedy(&away, (present, needed), (program, location));
    }
    if is_manager && present == 0 {
        return line(&["no working manager".to_owned(), nodes, networks, services]) + WITHIN_LEASES;
    }
    if is_manager {
        let electing = format!(
            "no leader: election in progress, {present} of {} reachable",
            count(total as u64, "manager")
        );
        return line(&[electing, nodes, networks, services]);
    }
    if !is_silent {
        return line(&[nodes, managers, networks, services]);
    }
    let silent = format!(
        "no contact with a manager for {}",
        quantity::duration(silence)
    );
    let addresses: Vec<String> = all.iter().map(|manager| manager.addr.to_string()).collect();
    format!(
        "{}{WITHIN_LEASES}  → start a manager, or restore connectivity to one: {}\n",
        line(&[silent, nodes, networks, services]),
        addresses.join(", ")
    )
}

/// The remedy for a lost quorum. `location` says where to force a new cluster.
fn quorum_remedy(
    away: &[&ManagerInfo],
    (present, needed): (usize, usize),
    (program, location): (&str, &str),
) -> String {
    let names: Vec<&str> = away
        .iter()
        .map(|manager| manager.hostname.as_str())
        .collect();
    let start = match needed - present {
        1 => names.join(" or "),
        more => format!("{more} of {}", names.join(", ")),
    };
    format!(
        "{WITHIN_LEASES}  Networks, services and nodes cannot be changed.\n  → start {start}, or restore connectivity to \
         them\n  → if they are permanently lost, run `{program} swarm init --force-new-cluster` {location}\n"
    )
}

fn numbers(summary: ClusterSummary) -> [String; 3] {
    let ClusterSummary {
        nodes,
        down,
        unknown,
        networks,
        services,
        short_services,
        silence_s: _,
    } = summary;
    let mut nodes = with_down(count(nodes, "node"), down);
    if unknown > 0 {
        nodes = format!("{nodes}, {unknown} unknown");
    }
    let mut services = count(services, "service");
    if let Some(short) = short_services.filter(|short| *short > 0) {
        services = format!("{services}, {short} degraded");
    }
    [nodes, count(networks, "network"), services]
}

fn with_down(text: String, down: u64) -> String {
    if down == 0 {
        text
    } else {
        format!("{text}, {down} down")
    }
}

fn line(parts: &[String]) -> String {
    parts.join(" · ") + "\n"
}

#[cfg(test)]
mod tests {
    use overlay_api::types::{GossipStatus, NodeState};
    use overlay_model::{Availability, NodeId};

    use super::*;

    const SUMMARY: ClusterSummary = ClusterSummary {
        nodes: 5,
        down: 0,
        unknown: 0,
        networks: 7,
        services: 4,
        short_services: Some(0),
        silence_s: Some(2),
    };

    /// What a node says of these managers, the last `away` of which do not answer, ten minutes after its start.
    fn headline_of(
        role: Role,
        names: &[&str],
        away: usize,
        leader: Option<&str>,
        summary: ClusterSummary,
    ) -> String {
        let present = names.len() - away;
        let managers = names
            .iter()
            .enumerate()
            .map(|(location, name)| ManagerInfo {
                problem: None,
                node_id: NodeId::from_random(location as u128),
                hostname: (*name).to_owned(),
                addr: ([192, 0, 2, location as u8 + 1], 2377).into(),
                leader: leader == Some(name),
                reachability: if location < present {
                    Reachability::Reachable
                } else {
                    Reachability::Unreachable
                },
            });
        let cluster = ClusterStatus {
            follows_docker: false,
            node_id: NodeId::from_random(0),
            role,
            availability: Availability::Active,
            state: NodeState::Ready,
            managers: managers.collect(),
            index: 1,
            heard_unix_s: None,
            gossip: GossipStatus::default(),
            summary,
        };
        swarm(&cluster, 600)
    }

    fn by_manager(names: &[&str], away: usize, leader: Option<&str>, down: u64) -> String {
        let summary = ClusterSummary { down, ..SUMMARY };
        headline_of(Role::Manager, names, away, leader, summary)
    }

    #[test]
    fn a_healthy_swarm_is_one_line_that_fits() {
        let names = ["node-17.example.com", "b", "c"];

        let healthy = by_manager(&names, 0, Some(names[0]), 0);

        assert_eq!(
            healthy,
            "5 nodes · 3 managers, leader node-17.example.com · 7 networks · 4 services\n"
        );
        assert!(healthy.trim_end().chars().count() <= 80);
    }

    #[test]
    fn trouble_is_counted_where_it_is() {
        let names = ["a", "b", "c"];
        let troubled = ClusterSummary {
            down: 1,
            short_services: Some(1),
            ..SUMMARY
        };

        assert_eq!(
            headline_of(Role::Manager, &names, 0, Some("a"), troubled),
            "5 nodes, 1 down · 3 managers, leader a · 7 networks · 4 services, 1 degraded\n"
        );
        assert_eq!(
            by_manager(&names, 1, Some("a"), 1),
            "5 nodes, 1 down · 3 managers, 1 down, leader a · 7 networks · 4 services\n"
        );
        assert_eq!(
            by_manager(&names, 1, None, 1),
            "no leader: election in progress, 2 of 3 managers reachable · 5 nodes, 1 down · 7 networks · 4 \
             services\n"
        );
        let unheard = ClusterSummary {
            unknown: 2,
            ..SUMMARY
        };
        assert_eq!(
            headline_of(Role::Manager, &["a"], 0, Some("a"), unheard),
            "5 nodes, 2 unknown · 1 manager, leader a · 7 networks · 4 services\n"
        );
    }

    #[test]
    fn a_lost_majority_comes_first_with_what_goes_on_and_a_remedy() {
        assert_eq!(
            by_manager(&["a", "b", "c"], 2, None, 2),
            "\
no quorum: 1 of 3 managers is reachable · 5 nodes, 2 down · 7 networks · 4 services
  New containers can start within this node's leases.
  Networks, services and nodes cannot be changed.
  → start b or c, or restore connectivity to them
  → if they are permanently lost, run `overlay swarm init --force-new-cluster` on this node
"
        );
        let five = by_manager(&["a", "b", "c", "d", "e"], 4, None, 4);
        assert!(five.contains("\n  → start 2 of b, c, d, e, or "), "{five}");
    }

    #[test]
    fn a_worker_says_what_a_worker_knows() {
        let known = ClusterSummary {
            down: 1,
            short_services: None,
            ..SUMMARY
        };
        let names = ["a", "b", "c"];

        assert_eq!(
            headline_of(Role::Worker, &names, 0, None, known),
            "5 nodes, 1 down · 3 managers · 7 networks · 4 services (as seen by this worker)\n"
        );
        let lost = headline_of(Role::Worker, &names, 2, None, known);
        let first = "no quorum: 1 of 3 managers is reachable · 5 nodes, 1 down · ";
        assert!(lost.starts_with(first), "{lost}");
        assert!(
            lost.ends_with("--force-new-cluster` on a remaining manager\n"),
            "{lost}"
        );
        // It may have heard of them by other ways than the gossip.
        assert_eq!(
            headline_of(Role::Worker, &names, 3, None, known),
            "5 nodes, 1 down · 3 managers, 3 down · 7 networks · 4 services (as seen by this worker)\n"
        );
        let silent = ClusterSummary {
            silence_s: None,
            ..known
        };
        assert_eq!(
            headline_of(Role::Worker, &names, 3, None, silent),
            "\
no contact with a manager for 10m · 5 nodes, 1 down · 7 networks · 4 services (as seen by this worker)
  New containers can start within this node's leases.
  → start a manager, or restore connectivity to one: 192.0.2.1:2377, 192.0.2.2:2377, 192.0.2.3:2377
"
        );
    }
}
