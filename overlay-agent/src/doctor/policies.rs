//! Rules that do not do what was meant.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use overlay_api::types::{Check, FlowInfo, PartyKind};
use overlay_datapath::control::policy::Subject;
use overlay_model::{
    ClusterNetwork, ClusterView,
    policy::{Direction, Names, Rules},
    rule::{self, Peer, Rule},
    spelling::{likely_key, likely_peer},
};

use super::{fail, ok, some_of, warn};
use crate::{agent::Agent, clock::unix_time, member::flow_log, shared::Shared, status::audits};

const NAME: &str = "policies";

/// Seconds within which Docker usually tells a container's labels.
const PENDING_FOR: u64 = 10;

/// A service that was refused within this time is likely to be so still.
const RECENT: Duration = Duration::from_mins(2);

/// Other parties try what they may not all day, but a service that does is usually broken.
pub(super) async fn refused_services(agent: &Agent) -> Option<Check> {
    let lines = flow_log::refused(&*agent.plane().ok()?, RECENT)
        .await
        .ok()?;
    let of_services = lines
        .iter()
        .filter(|it| it.source.kind == PartyKind::Service);
    let describe = |it: &FlowInfo| {
        format!(
            "{} to {} at {}",
            it.source.name, it.destination.name, it.port
        )
    };
    let refused: Vec<String> = of_services.map(describe).collect();
    (!refused.is_empty()).then(|| {
        warn(
            "refused connections",
            format!("network policies have just refused these services: {}", some_of(&refused)),
            "unless that is intended, `overlay explain SOURCE DESTINATION:PORT` prints the label that allows a connection",
        )
    })
}

/// `known` are the names of the endpoints that this node knows.
pub(super) fn checks(shared: &Shared, known: &[Names]) -> Vec<Check> {
    let (mut unreadable, mut pending, mut checks) = (BTreeSet::new(), Vec::new(), Vec::new());
    let (desired, zone) = (shared.desired(), shared.names.zone());
    let mut peers = Peers::new(zone.view(), known);
    let mut read = |kind: &str, name: &str, rules: &Rules| {
        let owner = format!("{kind} {name}");
        unreadable.extend(rules.check().err().map(|error| format!("{owner}: {error}")));
        peers.look_for(&owner, rules);
    };
    for known in zone.view().networks.values() {
        read(
            "network",
            &known.network.name,
            &Rules::of_options(&known.options),
        );
        checks.extend(misspelt_keys(known));
    }
    for known in zone.view().networks.values() {
        let lifted = audits::lifted(known, zone.view(), shared);
        checks.extend(lifted.map(|detail| warn(NAME, detail, audits::remedy(known))));
    }
    for service in zone.view().services.values() {
        read("service", &service.name, &Rules::of_labels(&service.labels));
    }
    for endpoint in shared.directory().iter() {
        read(
            "container",
            &endpoint.name,
            &endpoint.policy.container_rules(),
        );
        let is_late = unix_time().as_secs().abs_diff(endpoint.created) > PENDING_FOR;
        if is_late && Subject::new(endpoint, desired.network_by_vni(endpoint.vni)).is_pending() {
            pending.push(endpoint.name.clone());
        }
    }
    checks.extend(peers.findings());
    if !unreadable.is_empty() {
        let detail = format!(
            "rules cannot be read: {}",
            some_of(&Vec::from_iter(unreadable))
        );
        checks.push(fail(
            NAME,
            detail,
            "correct them; until then these lists allow nothing",
        ));
    }
    if !pending.is_empty() {
        let detail = format!(
            "containers are closed because their labels are unknown: {}",
            some_of(&pending)
        );
        let remedy = "see the Docker checks here, and for tasks of a service also on a manager";
        checks.push(fail(NAME, detail, remedy));
    }
    checks
}

/// Options and labels of a network that look like a list which it lacks.
fn misspelt_keys(known: &ClusterNetwork) -> impl Iterator<Item = Check> {
    let keys = known.options.keys().chain(known.labels.keys());
    keys.filter_map(|key| {
        let meant = likely_key(key).filter(|it| !known.options.contains_key(it.key()))?;
        let name = &known.network.name;
        Some(warn(
            NAME,
            format!("network {name} is open, because {key} has no effect; did you mean the option {meant}?"),
            format!("run `overlay network update --opt {meant}=RULES {name}` on a manager"),
        ))
    })
}

/// Finds the peers of rules that match nothing.
#[derive(Default)]
struct Peers {
    /// With and without their stacks. All names are in lower case.
    services: BTreeSet<String>,
    containers: BTreeSet<String>,
    stacks: BTreeSet<String>,
    /// Each with the first list that has it.
    unmatched: BTreeMap<Peer, String>,
    /// The same for keywords that are spelt like a name, and may be meant as that.
    ambiguous: BTreeMap<String, String>,
}

impl Peers {
    fn new(view: &ClusterView, known: &[Names]) -> Self {
        let services = view
            .services
            .values()
            .map(|it| Names::of_vip(&(&**it).into()));
        let mut peers = Self::default();
        for Names {
            service,
            container,
            stack,
        } in services.chain(known.iter().cloned())
        {
            let short = |name: &Option<String>| {
                let short = name.as_deref()?.strip_prefix(stack.as_deref()?)?;
                short.strip_prefix('_').map(str::to_owned)
            };
            let lower = |name: String| name.to_ascii_lowercase();
            peers
                .services
                .extend(short(&service).into_iter().chain(service).map(lower));
            peers
                .containers
                .extend(short(&container).into_iter().chain(container).map(lower));
            peers.stacks.extend(stack.map(lower));
        }
        peers
    }

    fn look_for(&mut self, owner: &str, rules: &Rules) {
        for direction in Direction::BOTH {
            for word in rule::capitalised_keywords(rules.get(direction).unwrap_or_default()) {
                if self.has(&Peer::Name(word.to_owned())) {
                    self.ambiguous
                        .entry(word.to_owned())
                        .or_insert_with(|| format!("{direction} of {owner}"));
                }
            }
            let list = rules.get(direction).and_then(|list| rule::parse(list).ok());
            for Rule { peer, .. } in list.into_iter().flatten() {
                if !self.has(&peer) {
                    self.unmatched
                        .entry(peer)
                        .or_insert_with(|| format!("{direction} of {owner}"));
                }
            }
        }
    }

    fn has(&self, peer: &Peer) -> bool {
        match peer {
            Peer::Name(name) => [&self.services, &self.containers]
                .iter()
                .any(|names| names.contains(&name.to_ascii_lowercase())),
            Peer::Stack(Some(stack)) => self.stacks.contains(&stack.to_ascii_lowercase()),
            Peer::Stack(None)
            | Peer::Addresses(_)
            | Peer::Host
            | Peer::Private
            | Peer::Internet
            | Peer::Any => true,
        }
    }

    /// A name that resembles nothing may be that of a job, or of a stack that comes later.
    fn findings(&self) -> Vec<Check> {
        let (mut checks, mut others) = (Vec::new(), Vec::new());
        let stacks: Vec<String> = self.stacks.iter().map(|it| format!("stack={it}")).collect();
        for (peer, list) in &self.unmatched {
            let known = self.services.iter().chain(&stacks).map(String::as_str);
            match likely_peer(&peer.to_string(), known) {
                Some(word) => checks.push(warn(
                    NAME,
                    format!("`{peer}` in {list} matches nothing; did you mean `{word}`?"),
                    "correct the rule",
                )),
                None => others.push(format!("`{peer}` in {list}")),
            }
        }
        checks.extend(self.ambiguous.iter().map(|(word, list)| {
            warn(
                NAME,
                format!("`{word}` in {list} is read as a keyword, although a service or a container has that name"),
                "write the keyword in lower case; for the service or the container, use its full name or rename it",
            )
        }));
        if !others.is_empty() {
            checks.push(ok(
                NAME,
                format!("no match at present: {}", some_of(&others)),
            ));
        }
        checks
    }
}
