//! The labels that allow the connections of a flow log, and no others.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::{FlowInfo, FlowLog, FlowParty, FlowVerdict, PartyKind};
use overlay_model::{
    policy::{Direction, short_name},
    rule::{NONE, Peer, Ports, Rule},
};
use serde::Serialize;

/// More public addresses than these at one port become `internet`: they are those of domains, and change.
const MAX_PUBLIC_ADDRESSES: usize = 4;

#[derive(Debug, Serialize)]
pub(super) struct Suggestion {
    #[serde(flatten)]
    pub(super) party: FlowParty,
    pub(super) labels: BTreeMap<&'static str, String>,
}

pub(super) fn suggest(log: &FlowLog) -> Vec<Suggestion> {
    let mut peers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for flow in passed(log) {
        let (source, destination) = (&flow.source, &flow.destination);
        peers
            .entry((source, Direction::To))
            .or_default()
            .push((destination, flow.port));
        peers
            .entry((destination, Direction::From))
            .or_default()
            .push((source, flow.port));
    }
    let suggestion = |party: &FlowParty| {
        let label = |direction: Direction| {
            let peers = peers
                .get(&(party, direction))
                .map_or(&[][..], Vec::as_slice);
            (direction.label(), list(peers, party.stack.as_deref()))
        };
        Suggestion {
            party: party.clone(),
            labels: Direction::BOTH.map(label).into(),
        }
    };
    log.observed.iter().map(suggestion).collect()
}

/// Where the suggested labels would forbid connections that pass now.
pub(super) fn warnings(log: &FlowLog) -> BTreeSet<String> {
    let unobserved = log.partly_observed.iter().map(|party| {
        format!(
            "{} is also on a network that is not audited; its labels would forbid all connections there",
            party.name
        )
    });
    let nameless = passed(log)
        .flat_map(|flow| [&flow.source, &flow.destination])
        .filter(|party| matches!(party.kind, PartyKind::Service | PartyKind::Container))
        .filter(|party| short_name(&party.name, None).is_none())
        .map(|party| {
            format!(
                "a rule cannot name {}, so the labels of its peers leave it out; rename it, or allow its address",
                party.name
            )
        });
    unobserved.chain(nameless).collect()
}

fn passed(log: &FlowLog) -> impl Iterator<Item = &FlowInfo> {
    log.flows
        .iter()
        .filter(|flow| flow.verdict != FlowVerdict::Refused)
}

fn list(peers: &[(&FlowParty, Ports)], stack: Option<&str>) -> String {
    let mut public: BTreeMap<Ports, BTreeSet<&str>> = BTreeMap::new();
    for (party, ports) in peers
        .iter()
        .filter(|(party, _)| party.kind == PartyKind::Internet)
    {
        public.entry(*ports).or_default().insert(&party.name);
    }
    let rule = |&(party, ports): &(&FlowParty, Ports)| {
        let peer = match party.kind {
            PartyKind::Service | PartyKind::Container => short_name(&party.name, stack)?,
            PartyKind::Internet if public[&ports].len() > MAX_PUBLIC_ADDRESSES => Peer::Internet,
            PartyKind::Internet | PartyKind::Address | PartyKind::Host => {
                party.name.parse().ok()?
            }
        };
        Some(Rule { peer, ports })
    };
    let rules: BTreeSet<Rule> = peers.iter().filter_map(rule).collect();
    let rules: Vec<String> = rules.iter().map(Rule::to_string).collect();
    if rules.is_empty() {
        return NONE.to_owned();
    }
    rules.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(name: &str) -> FlowParty {
        let stack = name.split_once('_').map(|(stack, _)| stack.to_owned());
        FlowParty {
            name: name.to_owned(),
            kind: if stack.is_some() {
                PartyKind::Service
            } else {
                PartyKind::Internet
            },
            stack,
        }
    }

    fn flow(source: &str, destination: &str, port: &str, verdict: FlowVerdict) -> FlowInfo {
        FlowInfo {
            network: "blue".to_owned(),
            source: party(source),
            destination: party(destination),
            port: port.parse().unwrap(),
            verdict,
            connections: 1,
            last_seen: 0,
        }
    }

    #[test]
    fn a_peer_that_no_rule_can_name_gets_one_warning() {
        let flows =
            ["80", "81"].map(|port| flow("shop_my.app", "shop_db", port, FlowVerdict::Allowed));

        let warnings = warnings(&FlowLog {
            flows: flows.into(),
            ..FlowLog::default()
        });

        assert_eq!(warnings.len(), 1);
        assert!(
            warnings
                .first()
                .unwrap()
                .contains("cannot name shop_my.app")
        );
    }

    #[test]
    fn what_has_passed_is_allowed_by_short_names() {
        let mut flows = vec![
            flow("shop_api", "shop_db", "5432", FlowVerdict::Audited),
            flow("shop_api", "2001:db8::25", "587", FlowVerdict::Allowed),
            flow("ops_backup", "shop_db", "icmp", FlowVerdict::Allowed),
            flow("shop_host", "shop_db", "53/udp", FlowVerdict::Allowed),
            flow("ops_intruder", "shop_db", "22", FlowVerdict::Refused),
        ];
        flows.extend((1..=5).map(|last| {
            flow(
                "shop_api",
                &format!("192.0.2.{last}"),
                "443",
                FlowVerdict::Allowed,
            )
        }));
        let observed = ["shop_api", "shop_db"].map(party).into();

        let suggested = suggest(&FlowLog {
            flows,
            observed,
            ..FlowLog::default()
        });

        let lists: Vec<&String> = suggested.iter().flat_map(|it| it.labels.values()).collect();
        let (to, from) = (
            "db:5432 [2001:db8::25]:587 internet:443",
            "api:5432 ops_backup:icmp shop_host:53/udp",
        );
        assert_eq!(lists, ["none", to, from, "none"]);
    }
}
