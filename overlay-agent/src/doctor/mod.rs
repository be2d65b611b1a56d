//! `overlay doctor`: checks for anything that could keep this node from working. Each check has a verdict and a remedy.
//!
//! A check fails if traffic or the start of a task is broken. It warns of risks, and of what may be intended.

mod addresses;
pub(crate) mod all_nodes;
mod bridge;
mod cluster;
mod datapath;
mod docker_swarm;
mod earlier;
mod encryption;
pub(crate) mod engine;
mod gateway;
mod host;
mod inotify;
mod interface_counters;
pub(crate) mod joining;
mod lanes;
mod limits;
mod migration;
mod names;
mod offload;
mod options;
mod other_drivers;
mod outside;
mod policies;
mod problems;
mod rules;
mod sockets;
mod subnets;
mod taken_ports;
mod underlay;

use std::{net::SocketAddr, time::Duration};

use cluster::survey;
use overlay_api::{
    ApiError,
    advice::restart_agent,
    types::{Check, CheckVerdict},
};
use overlay_cluster::pki::Validity;
use overlay_config::DockerSettings;
use overlay_datapath::{bpf::map_uses, control::Expected};
use overlay_docker::engine::Engine;
use overlay_model::{chain, policy::Names};
use rules::ClusterPorts;
pub(crate) use rules::{Verdict, verdict_for_client, verdict_for_container};

pub(crate) use self::{
    bridge::{SOURCE_CHECK_ADVICE, spoofed_packets},
    cluster::is_unsupported,
};
use crate::{
    agent::Agent,
    host_network::{docker_bridges, port_users::Listeners},
    member::{Plane, how_to_join},
    owner::{self, Owner},
    problems::{Kind, Listed},
    shared::Shared,
    status::{self, limits::DockerUse},
};

/// Runs all checks. Users and scripts see them in this order.
pub(crate) async fn diagnose(agent: &Agent) -> Result<Vec<Check>, ApiError> {
    joining::await_newcomers(agent).await;
    let mut checks = diagnose_locally(agent).await?;
    if let Ok(access) = agent.access() {
        let (report, tested) =
            tokio::join!(survey::survey(agent, &access), access.paths.test_some());
        // The test has renewed the problems of the paths.
        checks.retain(|check| check.name != problems::PATHS);
        let paths = agent
            .problems
            .all()
            .into_iter()
            .filter(|it| it.kind == Kind::Path);
        checks.extend(paths.filter_map(problems::check));
        keep_verdicts(agent, &checks);
        checks.extend(problems::paths(&tested));
        checks.extend(cluster::findings(&report));
    }
    Ok(checks)
}

/// Runs the checks that ask no other node, and keeps their verdicts for the metrics.
pub(crate) async fn diagnose_locally(agent: &Agent) -> Result<Vec<Check>, ApiError> {
    let checks = local_checks(agent).await;
    let failed = checks
        .as_ref()
        .err()
        .map(|error| failure("agent", error.clone()));
    keep_verdicts(agent, checks.iter().flatten().chain(&failed));
    checks
}

fn keep_verdicts<'a>(agent: &Agent, checks: impl IntoIterator<Item = &'a Check>) {
    let verdicts = checks.into_iter().map(|it| (it.name.clone(), it.verdict));
    *agent.verdicts.lock() = verdicts.collect();
}

async fn local_checks(agent: &Agent) -> Result<Vec<Check>, ApiError> {
    let Ok(plane) = agent.plane() else {
        let mut checks = match agent.lifecycle.as_ref().filter(|_| agent.is_resuming()) {
            Some(lifecycle) => survey::resuming(lifecycle),
            None => prerequisites(&agent.settings.docker),
        };
        checks.push(host::data_directory(&agent.settings.data_dir));
        checks.extend(missing_plugin(agent).await);
        checks.extend(integrations(agent).await);
        return Ok(checks);
    };
    let ports = agent.access().ok().map(|access| ClusterPorts {
        gossip: access.local.gossip.port(),
        manager: access.manager().map(|_| access.local.listen.port()),
    });
    let (checks, docker) = tokio::join!(
        this_host_at_rest(agent, &plane, ports),
        DockerUse::read(agent)
    );
    let mut checks = checks?;
    let nearly_full = agent.blocking(move |shared| {
        let used = status::limits::all(shared, &docker);
        let mut found = limits::nearly_full(&used, docker.waiting);
        found.extend(limits::flooding(&used, docker_bridges::backlog()));
        Ok(found)
    });
    checks.extend(nearly_full.await?);
    checks.extend(integrations(agent).await);
    Ok(checks)
}

/// Repeats the checks if endpoints came or went meanwhile, and may have caused a finding.
async fn this_host_at_rest(
    agent: &Agent,
    plane: &Plane,
    ports: Option<ClusterPorts>,
) -> Result<Vec<Check>, ApiError> {
    const REPETITIONS: usize = 2;
    let read = |owner: &mut Owner| {
        let names = owner.policies().all_names().collect::<Vec<_>>();
        (owner.expected(), names)
    };
    let is_suspect = |check: &Check| {
        check.verdict != CheckVerdict::Ok && datapath::OF_ENDPOINTS.contains(&check.name.as_str())
    };
    let mut repetitions = 0;
    loop {
        let before = plane.shared.directory().list();
        let (expected, names) = owner::call(&plane.commands, read).await?;
        let checks = agent
            .blocking(move |shared| Ok(this_host(shared, expected.as_ref(), &names, ports)))
            .await?;
        if repetitions == REPETITIONS || !checks.iter().any(is_suspect) {
            return Ok(checks);
        }
        // The owner first completes what it is doing.
        owner::call(&plane.commands, |_| ()).await?;
        if plane.shared.directory().list() == before {
            return Ok(checks);
        }
        repetitions += 1;
    }
}

/// The checks of metrics, Docker and refused connections, and the listed problems.
async fn integrations(agent: &Agent) -> Vec<Check> {
    let (of_engine, labels, migrations) = tokio::join!(
        engine::check(agent),
        other_drivers::checks(agent),
        migration::checks(agent)
    );
    let is_engine_usable = of_engine.is_none();
    let mut checks = Vec::from_iter(of_engine);
    let problem = agent.metrics_problem.borrow().clone();
    checks.extend(metrics(agent.settings.metrics, problem.as_deref()));
    checks.extend(labels.into_iter().chain(migrations));
    checks.extend(policies::refused_services(agent).await);
    let mut listed = agent.problems.all();
    if agent.settings.docker.is_enabled {
        // They cannot be checked again without Docker.
        let is_connected = agent.docker.client.error().is_none();
        listed.retain(|it| is_connected || !Kind::OF_DOCKER.contains(&it.kind));
        // The package enables the Docker driver even on hosts without Docker.
        if agent.settings.docker.is_there() {
            checks.extend(docker(agent, &listed).filter(|_| is_engine_usable));
            checks.extend(half_moved(agent));
        }
        checks.extend(docker_records(&agent.docker.records.damaged()));
    }
    checks.extend(listed.into_iter().filter_map(problems::check));
    checks
}

/// The checks of the host and its data plane. `expected` is what should be attached, if that is known. Blocks.
fn this_host(
    shared: &Shared,
    expected: Option<&Expected>,
    names: &[Names],
    ports: Option<ClusterPorts>,
) -> Vec<Check> {
    let (mut checks, listeners) = (Vec::new(), Listeners::default());
    checks.extend(host::kernel(shared));
    checks.extend(interface_counters::received(shared));
    checks.push(host::jit());
    checks.push(host::data_directory(&shared.settings.data_dir));
    checks.push(datapath::pins(shared));
    checks.push(datapath::hooks(shared, expected));
    checks.push(datapath::tables(shared));
    checks.push(datapath::endpoints(shared));
    checks.extend(bridge::source_check(shared));
    checks.extend(bridge::groups(shared));
    checks.extend(policies::checks(shared, names));
    checks.extend(bridge::traffic_control(shared, expected));
    checks.push(sockets::balancing(shared));
    checks.push(sockets::termination());
    checks.push(underlay::tunnel(shared));
    checks.push(underlay::address(shared));
    checks.push(underlay::routes(shared));
    checks.push(underlay::encapsulation(shared));
    checks.extend(offload::cards(shared));
    checks.extend(lanes::checks(shared));
    checks.extend(underlay::ipsec(shared));
    checks.push(underlay::ports(shared));
    checks.extend(taken_ports::check(shared, &listeners));
    checks.extend(underlay::port_addresses(shared));
    checks.extend(underlay::mtus(shared));
    checks.extend(subnets::overlaps(shared));
    checks.extend(options::mistakes(shared));
    checks.push(host::neighbours(shared));
    checks.extend(inotify::instances());
    checks.push(host::source_ports());
    checks.extend(outside::access(shared));
    checks.extend(gateway::checks(shared));
    checks.extend(addresses::transit(shared));
    checks.extend(outside::large_receive_offload());
    checks.extend(encryption::encryption(shared));
    checks.push(outside::forwarding(shared));
    checks.extend(outside::port_paths(shared));
    checks.extend(addresses::ipv6_clients(shared));
    checks.push(names::server(shared));
    checks.push(names::resolvers(shared));
    checks.extend(names::containers(shared));
    checks.extend(rules::firewall(shared, ports));
    // Another check reports maps that cannot be opened.
    let uses = map_uses(&shared.pins, &shared.settings.limits).unwrap_or_default();
    let status = status::local::status(shared, &uses);
    checks.extend(datapath::limits(&status.maps));
    checks.extend(datapath::connections(&status));
    checks.extend(host::configuration(&shared.settings.file));
    checks
}

/// The prerequisites, for a node that has not joined a cluster.
fn prerequisites(docker: &DockerSettings) -> Vec<Check> {
    vec![
        no_swarm(how_to_join(docker)),
        host::packages(),
        host::jit(),
        host::source_ports(),
    ]
}

fn no_swarm(remedy: &str) -> Check {
    warn(
        "swarm",
        "this node is not part of a cluster, so it has no networks of this driver yet",
        remedy,
    )
}

/// The checks of a node that is in a cluster, but could not resume its membership yet.
fn resuming(error: ApiError, certificate: Option<Validity>, now: u64) -> Vec<Check> {
    let mut checks = vec![failure("swarm", error)];
    // A missing certificate is already reported as the error above.
    checks.extend(certificate.map(|own| cluster::certificate(Some(own), now)));
    checks
}

fn failure(name: &str, error: ApiError) -> Check {
    fail(name, error.error, error.help.unwrap_or_default())
}

/// Whether metrics are served; `None` if they are disabled.
fn metrics(address: Option<SocketAddr>, problem: Option<&str>) -> Option<Check> {
    const NAME: &str = "metrics";
    let address = address?;
    Some(match problem {
        Some(problem) => warn(
            NAME,
            problem,
            format!(
                "free the port (the agent keeps retrying), or correct metrics.listen and {}",
                restart_agent()
            ),
        ),
        None => ok(
            NAME,
            format!("served at http://{address}{}", overlay_metrics::PATH),
        ),
    })
}

/// Whether Docker can use the networks, and gets all that it asks for.
fn docker(agent: &Agent, listed: &[Listed]) -> Option<Check> {
    if let Some(why) = agent.docker.client.error() {
        let remedy = "start Docker or correct docker.engine; running containers stay connected";
        return Some(warn(problems::DOCKER, why, remedy));
    }
    let is_dockers = |it: &Listed| it.kind == Kind::Driver || Kind::OF_DOCKER.contains(&it.kind);
    let detail = match (agent.settings.docker.is_for_swarm, agent.plane().is_ok()) {
        (true, true) => "containers can use the networks",
        (true, false) => "the plugin is enabled",
        (false, true) => "containers can use the networks, except for tasks of Docker Swarm",
        (false, false) => return None,
    };
    (!listed.iter().any(is_dockers)).then(|| ok(problems::DOCKER, detail))
}

/// For a node outside any cluster: a host of Docker Swarm without the plugin.
async fn missing_plugin(agent: &Agent) -> Option<Check> {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let docker = &agent.settings.docker;
    if docker.is_for_swarm || !docker.is_there() {
        return None;
    }
    let asking = async |engine: Engine| engine.local_node().await;
    agent.docker.client.ask(TIMEOUT, asking).await?.id?;
    // It is the next step of every installation. Once the swarm has networks of this driver, the managers' check fails.
    Some(warn(
        problems::DOCKER,
        "this host is in Docker Swarm, but its tasks cannot use this driver yet",
        "run `overlay setup`",
    ))
}

fn half_moved(agent: &Agent) -> Option<Check> {
    let mut services = agent.docker.findings.half_moved.lock().clone();
    services.sort();
    let detail = format!(
        "on Docker's overlay driver and on this one: {}",
        services.join(", ")
    );
    (!services.is_empty()).then(|| ok(Check::HALF_MOVED, detail))
}

/// Unreadable Docker records, if there are any.
fn docker_records(damaged: &[String]) -> Option<Check> {
    let remedy = "delete the unreadable files, restart the affected containers, then run \
                  `overlay attach --docker` for them again";
    (!damaged.is_empty()).then(|| {
        warn(
            "docker",
            format!("could not read {}", some_of(damaged)),
            remedy,
        )
    })
}

fn ok(name: &str, detail: impl Into<String>) -> Check {
    Check::new(CheckVerdict::Ok, name, detail.into())
}

fn warn(name: &str, detail: impl Into<String>, remedy: impl Into<String>) -> Check {
    Check {
        remedy: Some(remedy.into()),
        ..Check::new(CheckVerdict::Warn, name, detail.into())
    }
}

fn fail(name: &str, detail: impl Into<String>, remedy: impl Into<String>) -> Check {
    Check {
        verdict: CheckVerdict::Fail,
        ..warn(name, detail, remedy)
    }
}

fn finding(
    is_outage: bool,
    name: &str,
    detail: impl Into<String>,
    remedy: impl Into<String>,
) -> Check {
    if is_outage {
        fail(name, detail, remedy)
    } else {
        warn(name, detail, remedy)
    }
}

/// Whether at least 90% is in use.
fn is_nearly_full(used: u64, size: u64) -> bool {
    used >= size - size / 10
}

/// Joins the first few items, and counts the rest.
fn some_of(all: &[String]) -> String {
    const SHOWN: usize = 5;
    let shown = all
        .iter()
        .take(SHOWN)
        .cloned()
        .collect::<Vec<_>>()
        .join(", ");
    match all.len().checked_sub(SHOWN) {
        Some(more) if more > 0 => format!("{shown} and {more} more"),
        Some(_) | None => shown,
    }
}

#[cfg(test)]
mod tests {
    use super::some_of;

    #[test]
    fn a_long_list_is_cut() {
        let names = |count: usize| (0..count).map(|n| n.to_string()).collect::<Vec<_>>();

        assert_eq!(some_of(&names(0)), "");
        assert_eq!(some_of(&names(5)), "0, 1, 2, 3, 4");
        assert_eq!(some_of(&names(7)), "0, 1, 2, 3, 4 and 2 more");
    }
}
