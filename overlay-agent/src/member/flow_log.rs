//! The flow log by names, of this node and of all.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use overlay_api::{
    ApiError,
    types::{FlowInfo, FlowLog, FlowParty, FlowVerdict, PartyKind},
};
use overlay_datapath::{
    bpf::{Judgement, LoggedEnd, LoggedFlow, logged_flows},
    control::policy::{Counterpart, Subject},
};
use overlay_model::{Member, OverlayAddress, policy::Names, rule::Ports};
use serde::{Deserialize, Serialize};
use tokio::task;

use super::{Access, Plane, questions::Question};
use crate::{
    clock::unix_time,
    owner::{self, Owner},
};

/// The most flows that one node reports.
const MAX_FLOWS: usize = 4096;

/// A connection between two endpoints with policies is logged at both.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct NodeLog {
    /// Each with whether it was logged at its destination.
    flows: Vec<(FlowInfo, bool)>,
    observed: BTreeSet<FlowParty>,
    partly_observed: BTreeSet<FlowParty>,
    /// How many older flows are left out.
    omitted: usize,
}

/// `access` is `None` in a static cluster.
pub(crate) async fn of_cluster(
    plane: &Plane,
    access: Option<&Access>,
) -> Result<FlowLog, ApiError> {
    let mut logs = vec![(plane.shared.node_name(), Some(of_node(plane).await?))];
    if let Some(access) = access {
        let view = access.view.borrow().clone();
        let others = view
            .members
            .values()
            .filter(|it| it.id != access.local.node);
        let ask = async |member: &Member| {
            let log = access.questions.ask(member.id, Question::Flows).await;
            (member.hostname.clone(), log)
        };
        logs.extend(join_all(others.map(ask)).await);
    }
    Ok(merged(logs))
}

pub(super) async fn of_node(plane: &Plane) -> Result<NodeLog, ApiError> {
    let mut logged = read(plane).await?;
    logged.sort_by_key(|flow| flow.age);
    let omitted = logged.split_off(logged.len().min(MAX_FLOWS)).len();
    let name = move |owner: &mut Owner| {
        let published = published_targets(owner);
        // Like other clients of published ports, the host needs no rule there.
        let is_client = |flow: &FlowInfo| {
            let targets = published.get(&(flow.network.clone(), flow.destination.clone()));
            flow.source.kind == PartyKind::Host
                && targets.is_some_and(|it| it.iter().any(|ports| ports.contain(flow.port)))
        };
        NodeLog {
            flows: logged
                .iter()
                .filter_map(|flow| named(owner, flow))
                .filter(|(flow, _)| !is_client(flow))
                .collect(),
            omitted,
            ..observed(owner)
        }
    };
    Ok(owner::call(&plane.commands, name).await?)
}

/// What this node has refused within some time, the latest first. Each line counts all its connections, also earlier ones.
pub(crate) async fn refused(plane: &Plane, within: Duration) -> Result<Vec<FlowInfo>, ApiError> {
    let mut logged = read(plane).await?;
    logged.retain(|flow| flow.judgement == Judgement::Refused);
    if logged.iter().all(|flow| flow.age > within) {
        return Ok(Vec::new());
    }
    let name = move |owner: &mut Owner| NodeLog {
        flows: logged
            .iter()
            .filter_map(|flow| named(owner, flow))
            .collect(),
        ..NodeLog::default()
    };
    let log = owner::call(&plane.commands, name).await?;
    let mut lines = merged(vec![(String::new(), Some(log))]).flows;
    lines.retain(|line| line.last_seen >= unix_time().saturating_sub(within).as_secs());
    lines.sort_by_key(|line| Reverse(line.last_seen));
    Ok(lines)
}

async fn read(plane: &Plane) -> Result<Vec<LoggedFlow>, ApiError> {
    let shared = Arc::clone(&plane.shared);
    let read = task::spawn_blocking(move || logged_flows(&shared.pins)).await;
    let read = read.map_err(|error| ApiError::internal(&error))?;
    read.map_err(|error| ApiError::internal(&error))
}

/// By network and party.
fn published_targets(owner: &Owner) -> BTreeMap<(String, FlowParty), Vec<Ports>> {
    let directory = owner.shared().directory();
    let targets = directory.iter().filter_map(|endpoint| {
        let targets = Subject::new(endpoint, None).published_targets().collect();
        Some((
            (endpoint.network.clone(), party(&endpoint.names()?)),
            targets,
        ))
    });
    targets.collect()
}

fn observed(owner: &Owner) -> NodeLog {
    let (mut log, mut unobserved) = (NodeLog::default(), BTreeSet::new());
    for endpoint in owner.shared().directory().iter() {
        let parties = if owner.policies().has(endpoint.host_ifindex) {
            &mut log.observed
        } else {
            &mut unobserved
        };
        parties.extend(endpoint.names().as_ref().map(party));
    }
    log.partly_observed = &log.observed & &unobserved;
    log
}

/// `None` if its network or its endpoint is forgotten.
fn named(owner: &Owner, flow: &LoggedFlow) -> Option<(FlowInfo, bool)> {
    let (policies, desired) = (owner.policies(), owner.shared().desired());
    let network = &desired.network_by_vni(flow.vni)?.network;
    let (vni, address) = (flow.vni, flow.address);
    let end = |end| match end {
        LoggedEnd::Name(name) => policies.called(name).map(party),
        LoggedEnd::Interface(ifindex) => {
            let endpoint = owner.shared().directory().by_ifindex(ifindex).cloned();
            endpoint?.names().as_ref().map(party)
        }
        LoggedEnd::Nameless => policies.last_at(OverlayAddress { vni, address }).map(party),
        LoggedEnd::Host => Some(FlowParty {
            name: "host".to_owned(),
            kind: PartyKind::Host,
            stack: None,
        }),
    };
    let is_public = network.subnet_of(address).is_none()
        && Counterpart::is_public(address, &owner.shared().summary().lans);
    let peer = end(flow.peer).unwrap_or_else(|| FlowParty {
        name: address.to_string(),
        kind: if is_public {
            PartyKind::Internet
        } else {
            PartyKind::Address
        },
        stack: None,
    });
    let own = end(flow.own)?;
    let (source, destination) = if flow.is_inbound {
        (peer, own)
    } else {
        (own, peer)
    };
    let info = FlowInfo {
        network: network.name.clone(),
        source,
        destination,
        port: flow.port,
        verdict: match flow.judgement {
            Judgement::Allowed => FlowVerdict::Allowed,
            Judgement::Unknown => FlowVerdict::Unknown,
            Judgement::Audited => FlowVerdict::Audited,
            Judgement::Refused => FlowVerdict::Refused,
        },
        connections: flow.connections,
        last_seen: unix_time().saturating_sub(flow.age).as_secs(),
    };
    Some((info, flow.is_inbound))
}

fn party(names: &Names) -> FlowParty {
    FlowParty {
        name: names.name().to_owned(),
        kind: if names.service.is_some() {
            PartyKind::Service
        } else {
            PartyKind::Container
        },
        stack: names.stack.clone(),
    }
}

/// One line for each source, destination and port. `None`: the node has not answered.
fn merged(logs: Vec<(String, Option<NodeLog>)>) -> FlowLog {
    let (mut all, mut lines) = (FlowLog::default(), BTreeMap::<_, Vec<_>>::new());
    for (node, log) in logs {
        let Some(log) = log else {
            all.warnings.push(format!(
                "node {node} did not respond; its flows are missing"
            ));
            continue;
        };
        if log.omitted > 0 {
            all.warnings.push(format!(
                "node {node} has left out its {} oldest flows",
                log.omitted
            ));
        }
        all.observed.extend(log.observed);
        all.partly_observed.extend(log.partly_observed);
        for (flow, is_inbound) in log.flows {
            let key = (
                flow.network.clone(),
                flow.source.clone(),
                flow.destination.clone(),
                flow.port,
            );
            lines.entry(key).or_default().push((flow, is_inbound));
        }
    }
    all.flows = lines
        .into_values()
        .filter_map(|records| line(&records))
        .collect();
    all
}

/// A line has the verdict of its last connection: the stricter of what its two ends have said last. An end that has
/// not seen that connection, for instance because it has lost its rules, does not count.
fn line(records: &[(FlowInfo, bool)]) -> Option<FlowInfo> {
    /// Seconds by which two nodes' times of one connection may differ.
    const CLOCK_SKEW: u64 = 5;

    let ends = [false, true].map(|end| {
        let there = records
            .iter()
            .filter(move |(_, is_inbound)| *is_inbound == end);
        there.map(|(flow, _)| flow)
    });
    let connections = ends
        .clone()
        .map(|end| end.fold(0_u64, |sum, it| sum.saturating_add(it.connections)));
    let latest = ends.map(|end| end.max_by_key(|flow| (flow.last_seen, Reverse(flow.verdict))));
    let latest = latest.into_iter().flatten();
    let last_seen = latest.clone().map(|flow| flow.last_seen).max()?;
    let latest = latest.filter(|flow| last_seen - flow.last_seen <= CLOCK_SKEW);
    Some(FlowInfo {
        connections: connections.into_iter().max()?,
        last_seen,
        ..latest.max_by_key(|flow| flow.verdict)?.clone()
    })
}

#[cfg(test)]
mod tests {
    use overlay_model::rule::Ports;

    use super::*;

    fn log(records: &[(FlowVerdict, u64, u64, bool)]) -> NodeLog {
        let party = FlowParty {
            name: "web".to_owned(),
            kind: PartyKind::Service,
            stack: None,
        };
        let flows = records
            .iter()
            .map(|&(verdict, connections, last_seen, is_inbound)| {
                let flow = FlowInfo {
                    network: "blue".to_owned(),
                    source: party.clone(),
                    destination: party.clone(),
                    port: Ports::Icmp,
                    verdict,
                    connections,
                    last_seen,
                };
                (flow, is_inbound)
            });
        NodeLog {
            flows: flows.collect(),
            ..NodeLog::default()
        }
    }

    #[test]
    fn a_refusal_does_not_count_once_the_other_end_has_allowed_a_later_connection() {
        use FlowVerdict::{Allowed, Refused};
        for is_inbound in [false, true] {
            for (allowed_at, verdict) in [(11, Refused), (20, Allowed)] {
                let log = log(&[
                    (Refused, 1, 10, is_inbound),
                    (Allowed, 1, allowed_at, !is_inbound),
                ]);

                assert_eq!(line(&log.flows).unwrap().verdict, verdict);
            }
        }
    }

    #[test]
    fn a_connection_counts_once_and_has_the_stricter_of_its_last_verdicts() {
        use FlowVerdict::{Allowed, Audited, Refused};
        let sender = log(&[(Refused, 1, 10, false), (Allowed, 5, 30, false)]);
        let receiver = log(&[(Allowed, 2, 20, true), (Audited, 3, 30, true)]);
        let logs = [("a", Some(sender)), ("b", Some(receiver)), ("c", None)];

        let all = merged(logs.map(|(node, log)| (node.to_owned(), log)).into());

        let lines = all
            .flows
            .iter()
            .map(|it| (it.verdict, it.connections, it.last_seen));
        assert_eq!(lines.collect::<Vec<_>>(), [(Audited, 6, 30)]);
        assert_eq!(
            all.warnings,
            ["node c did not respond; its flows are missing"]
        );
    }
}
