//! How far the nodes of Docker Swarm have come in joining the cluster. `overlay setup` shows that, and `doctor` waits for it, because a
//! joining node looks like a broken one.

use std::time::Duration;

use futures_util::future::join_all;
use overlay_api::{
    ApiError,
    types::{Check, CheckVerdict, NodeState, SetupProgress},
};
use overlay_docker::engine::{EngineError, EngineNode, LocalNode};
use overlay_model::{Member, Role};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{fail, ok, problems, warn};
use crate::{
    agent::{
        Agent,
        docker::{
            Standing,
            joining::{INVITATIONS, obstacle},
        },
    },
    clock::unix_time,
    member::Access,
    problems::Kind,
    status::nodes::{members, state},
};

pub(super) const NAME: &str = "node";

/// Seconds in which the gossip knows a node that has joined.
const SETTLING_S: u64 = 10;

/// How long `doctor --all-nodes` waits for nodes that are joining.
const PATIENCE: Duration = Duration::from_secs(15);

const INTERVAL: Duration = Duration::from_millis(250);

/// How long a manager may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

fn refused(error: &EngineError) -> ApiError {
    ApiError::unavailable(overlay_model::chain(error))
        .with_help("check that Docker runs, and on a manager that `docker node ls` works")
}

pub(crate) async fn set_up(agent: &Agent) -> Result<SetupProgress, ApiError> {
    let connected = agent.docker.client.engine().await;
    let engine = connected.map_err(|error| refused(&error))?;
    let own = engine.local_node().await.map_err(|error| refused(&error))?;
    if own.is_inactive {
        return Err(ApiError::conflict("this host is not part of a Docker Swarm").with_help(
            "run `docker swarm init` or `docker swarm join` first; without Docker Swarm, use `overlay swarm init` instead",
        ));
    }
    if own.id.is_none() {
        return Err(ApiError::unavailable("Docker has not started its swarm")
            .with_help("run `docker info`, and unlock the swarm if it is locked"));
    }
    let mut progress = SetupProgress {
        is_manager: own.is_manager,
        is_member: agent.plane().is_ok(),
        ..SetupProgress::default()
    };
    if own.is_manager {
        let listed = tokio::try_join!(engine.nodes(), engine.network(INVITATIONS));
        let (nodes, invitations) = listed.map_err(|error| refused(&error))?;
        // Docker's leader needs the plugin for the invitations.
        let mut managers = nodes.objects.iter().filter(|it| it.role == Role::Manager);
        if !progress.is_member && managers.all(|it| it.plugin.is_some() || it.is_down) {
            agent.form_cluster().await;
        }
        progress.nodes = stages(agent, &nodes.objects);
        for (node, check) in nodes.objects.iter().zip(&mut progress.nodes) {
            if node.plugin.is_none() && own.id.as_ref() == Some(&node.id) {
                check.verdict = CheckVerdict::Warn;
                check.remedy = Some("check the plugin with `docker plugin ls`".to_owned());
            }
        }
        progress.is_inviting = invitations.is_some();
    } else {
        progress.nodes.extend(own_stage(agent, &own).await);
    }
    Ok(progress)
}

/// How far this worker has come. `None` as long as nothing shows that the managers have formed a cluster.
async fn own_stage(agent: &Agent, own: &LocalNode) -> Option<Check> {
    const ASK_A_MANAGER: &str = "run `overlay doctor` on a manager";
    if let Ok(access) = agent.access() {
        let mut managers = members(&access);
        managers.retain(|(it, _)| it.role == Role::Manager);
        let is_heard = |(it, _): &(Member, bool)| state(&access, it.id) == NodeState::Ready;
        if managers.iter().any(is_heard) {
            return Some(ok(NAME, "this node has joined"));
        }
        let port = access.local.gossip.port();
        return Some(warn(
            NAME,
            "this node has joined, but no manager answers its gossip",
            format!(
                "start the agent on a manager, and open port {port} between the nodes for UDP and TCP"
            ),
        ));
    }
    if agent.is_resuming() {
        let detail = "this node has not resumed its membership yet";
        return Some(warn(NAME, detail, "run `overlay doctor`"));
    }
    let mut listed = agent.problems.all().into_iter();
    if let Some(failure) = listed.find(|it| it.kind == Kind::Node && it.problem.is_outage) {
        return problems::check(failure);
    }
    if !agent.settings.docker.is_enabled {
        return None;
    }
    if !matches!(agent.docker.progress.standing(), Standing::Uninvited) {
        return Some(warn(NAME, "this node is joining", ASK_A_MANAGER));
    }
    // Unlike the managers' port, that of the gossip is never Docker's.
    let port = agent.lifecycle().ok()?.effective_settings().gossip_port;
    let connecting = own.managers.values().map(|manager| async move {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect((*manager, port))).await;
        matches!(connected, Ok(Ok(_)))
    });
    let has_cluster = join_all(connecting).await.contains(&true);
    let detail = "the managers have not invited this node yet";
    has_cluster.then(|| warn(NAME, detail, ASK_A_MANAGER))
}

/// Docker's nodes, once none is joining or the time is up. Only Docker's managers know them.
pub(super) async fn await_nodes(agent: &Agent) -> Vec<(EngineNode, Check)> {
    let mut found = Vec::new();
    if !agent.settings.docker.is_for_swarm {
        return found;
    }
    let waiting = async {
        let engine = agent.docker.client.engine().await?;
        if agent.plane().is_err() {
            // A network that was just created forms the cluster.
            agent.compare_swarm().await;
        }
        loop {
            let nodes = engine.nodes().await?.objects;
            let checks = stages(agent, &nodes);
            let is_joining = checks.iter().any(|it| it.verdict == CheckVerdict::Warn);
            found = nodes.into_iter().zip(checks).collect();
            if !is_joining || !agent.is_resuming() {
                return Ok::<_, EngineError>(());
            }
            sleep(INTERVAL).await;
        }
    };
    // Another check reports a Docker that does not answer.
    drop(timeout(PATIENCE, waiting).await);
    found
}

/// Returns when the gossip knows the nodes that have just joined, or should know them.
pub(super) async fn await_newcomers(agent: &Agent) {
    let is_settling = |access: &Access| {
        let mut all = members(access).into_iter();
        all.any(|(it, is_present)| {
            is_present && is_new(&it) && state(access, it.id) != NodeState::Ready
        })
    };
    while agent.settings.docker.is_for_swarm && agent.access().is_ok_and(|it| is_settling(&it)) {
        sleep(INTERVAL).await;
    }
}

fn is_new(member: &Member) -> bool {
    unix_time().as_secs().abs_diff(member.joined) < SETTLING_S
}

fn stages(agent: &Agent, nodes: &[EngineNode]) -> Vec<Check> {
    let access = agent.access().ok();
    let follows = access.is_none() || agent.lifecycle().is_ok_and(|it| it.docker_node().is_some());
    let mut ours = Vec::new();
    if let Some(access) = &access {
        let present = members(access).into_iter().filter(|it| it.1);
        ours.extend(present.map(|(it, _)| (state(access, it.id) == NodeState::Ready, it)));
    }
    let check = |node: &EngineNode| {
        let is_same = |it: &Member| match it.docker_node() {
            Some(id) => id == node.id,
            None => !follows && it.hostname == node.hostname,
        };
        let same = ours.iter().filter(|(_, it)| is_same(it));
        let found = same.max_by_key(|(is_ready, it)| (*is_ready, it.joined));
        let port = access.as_ref().map(|it| it.local.control.port());
        Check {
            node: Some(node.hostname.clone()),
            ..stage(node, found, follows, port)
        }
    };
    nodes.iter().map(check).collect()
}

/// `ours` is the node's member, with whether its agent responds. `port` is that of the managers, once there is a cluster.
fn stage(
    node: &EngineNode,
    ours: Option<&(bool, Member)>,
    follows: bool,
    port: Option<u16>,
) -> Check {
    let reach = |port| {
        format!(
            "check that it reaches the managers at TCP port {port}, and run `overlay doctor` there"
        )
    };
    match (ours, obstacle(node, follows && ours.is_none()), port) {
        (_, Some(remedy), _) if !node.is_ready => {
            fail(NAME, "is not ready in Docker Swarm", remedy)
        }
        (_, Some(remedy), _) if node.plugin.is_none() => fail(
            NAME,
            "has not reported the plugin yet, which takes Docker up to 20 s",
            remedy,
        ),
        (_, Some(remedy), _) => fail(NAME, "cannot join while it is not active", remedy),
        (Some((true, it)), ..) if it.role == node.role || !follows => ok(NAME, "has joined"),
        (Some((true, it)), ..) => warn(NAME, "is joining", reach(it.control.port())),
        (Some((false, it)), ..) => {
            let port = it.gossip.port();
            let remedy =
                format!("start its agent, and open port {port} between the nodes for UDP and TCP");
            if is_new(it) {
                warn(NAME, "is joining", remedy)
            } else {
                fail(NAME, "does not answer", remedy)
            }
        }
        (None, ..) if !follows => fail(
            NAME,
            "is not part of this cluster, which was formed by hand",
            "run `overlay swarm update --follow-docker` on a manager of both swarms",
        ),
        (None, _, Some(port)) => warn(NAME, "is joining", reach(port)),
        (None, _, None) => warn(
            NAME,
            "is waiting for the cluster",
            "run `overlay setup` on every manager",
        ),
    }
}

#[cfg(test)]
mod tests {
    use overlay_api::types::CheckVerdict::{Fail, Ok, Warn};
    use overlay_datapath::control::planner::testing::member;
    use overlay_model::Availability;

    use super::*;

    #[test]
    fn only_a_node_that_needs_no_help_counts_as_joining() {
        let node = EngineNode {
            id: "d1".to_owned(),
            hostname: "n1".to_owned(),
            role: member(1).role,
            availability: Availability::Active,
            is_down: false,
            is_ready: true,
            is_reachable: false,
            is_leader: false,
            address: None,
            plugin: Some("overlay-ebpf:latest".to_owned()),
        };
        let bare = EngineNode {
            plugin: None,
            ..node.clone()
        };
        let new = Member {
            joined: unix_time().as_secs(),
            ..member(1)
        };
        for (node, ours, verdict, remedy) in [
            (&node, Some((true, member(1))), Ok, ""),
            (&node, Some((false, new)), Warn, "for UDP and TCP"),
            (&node, Some((false, member(1))), Fail, "for UDP and TCP"),
            (&node, None, Warn, "TCP port 2378"),
            (&bare, None, Fail, "overlay setup"),
        ] {
            let check = stage(node, ours.as_ref(), true, Some(2378));

            assert_eq!(check.verdict, verdict, "{check:?}");
            assert!(check.remedy.unwrap_or_default().contains(remedy));
        }
    }
}
