//! How the managers are at this moment. Each one whose agent runs is asked.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use overlay_api::types::{NodeInfo, Reachability};
use overlay_cluster::{client::ClientError, server::Health};
use overlay_model::{NodeId, chain};
use tokio::time::timeout;

use super::nodes;
use crate::member::Access;

/// Enough for a new connection with a round-trip time of 300 ms.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of asking a manager.
#[derive(Debug)]
enum Answer {
    Health(Health),
    /// Why it does not run as a manager, or does not answer.
    Fault(String),
}

/// Every node, with the managers as they have just answered. A node is connected to only one manager, so versions come
/// from all of them.
pub(crate) async fn observed_nodes(access: &Access) -> Vec<NodeInfo> {
    let mut nodes = nodes::nodes(access);
    let running = nodes.iter_mut().filter(|node| !node.status.state.is_away());
    let managers = running.filter_map(|node| Some((node.id, node.manager_status.as_mut()?)));
    let asking =
        managers.map(async |(id, status)| (id, ask(access, id, status.addr).await, status));
    let answers = join_all(asking).await;
    let has_leader =
        |answer: &Answer| matches!(answer, Answer::Health(health) if health.has_leader);
    let is_led = answers.iter().any(|(_, answer, _)| has_leader(answer));
    let mut versions = BTreeMap::new();
    for (id, mut answer, status) in answers {
        if let Answer::Health(health) = &mut answer {
            versions.append(&mut health.versions);
        }
        (status.reachability, status.problem) = judge(id, answer, is_led);
    }
    for node in nodes.iter_mut().filter(|node| !node.is_self) {
        if let Some(version) = versions.remove(&node.id) {
            node.description.engine_version = version;
        }
    }
    nodes
}

async fn ask(access: &Access, node: NodeId, address: SocketAddr) -> Answer {
    if node == access.local.node {
        return match (access.manager(), access.node.role_fault()) {
            (Some(manager), _) => match timeout(TIMEOUT, manager.observe()).await {
                Ok(health) => Answer::Health(health),
                Err(_elapsed) => Answer::Fault("has an unresponsive disk".to_owned()),
            },
            (None, Some(fault)) => Answer::Fault(format!("is not running: {}", fault.cause)),
            (None, None) => Answer::Health(Health::default()),
        };
    }
    match access.node.client().health(node, address, TIMEOUT).await {
        Ok(health) => Answer::Health(health),
        Err(ClientError::Connect { source, .. }) => Answer::Fault(format!(
            "is not responding at {address}: {}",
            chain(&source)
        )),
        Err(ClientError::TimedOut { .. } | ClientError::Unanswered { .. }) => {
            Answer::Fault(format!("is not responding at {address}"))
        }
        Err(error) => Answer::Fault(format!(
            "cannot be reached from this node: {}",
            chain(&error)
        )),
    }
}

/// Whether a manager takes part, and what is wrong with it. `is_led`: some manager knows a leader.
fn judge(node: NodeId, answer: Answer, is_led: bool) -> (Reachability, Option<String>) {
    let health = match answer {
        Answer::Health(health) => health,
        Answer::Fault(fault) => return (Reachability::Unreachable, Some(fault)),
    };
    if let Some(fault) = health.log_fault {
        (
            Reachability::Unreachable,
            Some(format!("cannot use its Raft log: {fault}")),
        )
    } else if !health.voters.contains(&node) {
        (Reachability::Unknown, Some("is not a voter yet".to_owned()))
    } else if is_led && !health.has_leader {
        (
            Reachability::Unreachable,
            Some("is not following the leader".to_owned()),
        )
    } else {
        let problem = health
            .disk_fault
            .map(|fault| format!("has a disk problem: {fault}"));
        (Reachability::Reachable, problem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_manager_that_votes_and_follows_is_reachable() {
        use Reachability::{Reachable, Unknown, Unreachable};
        let node = NodeId::from_random(1);
        let judged = |is_led, change: fn(&mut Health)| {
            let mut health = Health {
                voters: [node].into(),
                has_leader: true,
                ..Health::default()
            };
            change(&mut health);
            let (reachability, problem) = judge(node, Answer::Health(health), is_led);
            (reachability, problem.is_some())
        };

        assert_eq!(judged(true, |_| ()), (Reachable, false));
        assert_eq!(
            judged(false, |it| it.has_leader = false),
            (Reachable, false)
        );
        assert_eq!(
            judged(true, |it| it.has_leader = false),
            (Unreachable, true)
        );
        assert_eq!(judged(true, |it| it.voters.clear()), (Unknown, true));
        assert_eq!(
            judged(true, |it| it.log_fault = Some("full".into())),
            (Unreachable, true)
        );
        assert_eq!(
            judged(true, |it| it.disk_fault = Some("full".into())),
            (Reachable, true)
        );
    }
}
