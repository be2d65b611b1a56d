//! What the rules of the sender and of the receiver say about a connection. Each is asked for on its own node.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_datapath::control::policy::{Counterpart, Source, SourcedList, Subject};
use overlay_model::{
    Network, OverlayAddress, PublishMode,
    policy::{Direction, Names, ServicePolicy, short_name},
    rule::{Peer, Ports, Rule},
};

use super::{host, port::Port, query::Query, steps::Steps};
use crate::{
    agent::Agent,
    host_network::{DNS_ADDRESSES, DNS_PORT},
    member::{known_claims, policies::subject_at, questions::Question},
    owner::{self, Owner},
    shared::Shared,
};

/// The sender or the receiver.
struct End {
    address: IpAddr,
    names: Option<Names>,
    is_inside: bool,
    is_host: bool,
    lans: Vec<IpNet>,
    /// `None` if it is no endpoint and no service.
    subject: Option<Subject>,
}

/// Returns whether the connection passes. There are only steps for policies that exist.
pub(super) async fn walk(agent: &Agent, query: Query, steps: &mut Steps) -> Result<bool, ApiError> {
    let shared = &agent.plane()?.shared;
    let (mut destination, mut port) = (query.destination.address, query.port);
    let asks_dns =
        DNS_ADDRESSES.contains(&destination) && port.is_some_and(|port| port.number == DNS_PORT);
    if asks_dns || destination == query.source.address {
        return Ok(true);
    }
    if let Some(task) = redirected(agent, shared, &query).await {
        (destination, port) = (task.0, Some(task.1));
    }
    let ports = port.map(|port| Ports::Range(port.protocol, port.number, port.number));
    let sender = end(agent, &query.network, query.source.address, steps).await?;
    let receiver = end(agent, &query.network, destination, steps).await?;
    let mut judge = |direction, own: &End, other| {
        own.subject.as_ref().is_none_or(|subject| {
            let network = &query.network.name;
            Hearing {
                direction,
                own,
                subject,
                other,
                ports,
                network,
            }
            .decide(steps)
        })
    };
    Ok(judge(Direction::To, &sender, &receiver) && judge(Direction::From, &receiver, &sender))
}

/// Where the sender's socket is led if it asks for a published port of this node: to a task in its network, or else to the
/// node's data-path address if other nodes have tasks.
async fn redirected(agent: &Agent, shared: &Shared, query: &Query) -> Option<(IpAddr, Port)> {
    let (port, address, vni) = (query.port?, query.destination.address, query.network.vni);
    query.source.endpoint.as_ref()?.cookie?;
    let is_node = host::is_own(address) || query.network.gateways.contains(&address);
    if !shared.balances_sockets() || !is_node {
        return None;
    }
    let target = |published: &overlay_model::PublishedPort| {
        let is_it = published.protocol == port.protocol
            && published.ports().contains(&port.number)
            && published
                .address
                .is_none_or(|only| only == address || only.is_unspecified());
        is_it.then(|| Port {
            number: published.target + (port.number - published.published),
            ..port
        })
    };
    let is_alike = |other: &IpAddr| other.is_ipv4() == address.is_ipv4();
    let endpoints = shared.directory().list();
    let of_endpoint = endpoints
        .iter()
        .filter(|it| it.vni == vni)
        .find_map(|endpoint| {
            Some((
                endpoint.addresses().find(is_alike)?,
                endpoint.ports.iter().find_map(target)?,
            ))
        });
    if of_endpoint.is_some() {
        return of_endpoint;
    }
    let access = agent.access().ok()?;
    let view = access.view.borrow().clone();
    let (service, published, target) = view.services.values().find_map(|service| {
        let mut ports = service.ports.iter();
        ports.find_map(|it| Some((service.id, it, target(it)?)))
    })?;
    let mut tasks = known_claims(&access, shared).await;
    tasks.retain(|(_, it)| {
        is_alike(&it.address) && it.task.is_some_and(|task| task.service == service)
    });
    if let Some((_, task)) = tasks.iter().find(|(_, it)| it.vni == vni) {
        return Some((task.address, target));
    }
    let is_remote = |vni, address| {
        shared
            .directory()
            .at(OverlayAddress { vni, address })
            .is_none()
    };
    let this = shared.desired().this;
    (published.mode == PublishMode::Ingress
        && published.address.is_none()
        && is_alike(&this)
        && tasks.iter().any(|(_, it)| is_remote(it.vni, it.address)))
    .then_some((this, port))
}

async fn end(
    agent: &Agent,
    network: &Network,
    address: IpAddr,
    steps: &mut Steps,
) -> Result<End, ApiError> {
    let (running, place) = (
        agent.plane()?,
        OverlayAddress {
            vni: network.vni,
            address,
        },
    );
    let look_up = move |owner: &mut Owner| {
        let policies = owner.policies();
        (policies.names(place), policies.service_at(place).cloned())
    };
    let (names, service) = owner::call(&running.commands, look_up).await?;
    let mut subject = subject_at(&running.shared, place);
    if subject.is_none()
        && let Some(names) = &names
    {
        if names.container.is_some() {
            subject = ask_its_node(agent, &running.shared, place).await;
        }
        if subject.is_none() {
            subject = by_cluster(&running.shared, place, service);
            if names.container.is_some() && subject.as_ref().is_some_and(Subject::has_policy) {
                let detail = format!(
                    "the node of {address} did not respond; rules of the container itself are unknown"
                );
                steps.note("policy", detail);
            }
        }
    }
    // As in the programs, no rule for the network's subnet matches its gateway.
    let address = if network.gateways.contains(&address) {
        crate::host_network::DNS_ADDRESSES[usize::from(address.is_ipv6())]
    } else {
        address
    };
    let is_inside = network.subnet_of(address).is_some();
    let lans = running.shared.summary().lans.clone();
    Ok(End {
        address,
        names,
        is_inside,
        lans,
        is_host: !is_inside && host::is_own(address),
        subject,
    })
}

async fn ask_its_node(agent: &Agent, shared: &Shared, place: OverlayAddress) -> Option<Subject> {
    let access = agent.access().ok()?;
    let mut claims = known_claims(&access, shared).await.into_iter();
    let (node, _) = claims.find(|(_, it)| it.vni == place.vni && it.address == place.address)?;
    access.questions.ask(node, Question::Subject(place)).await?
}

/// The rules of the network and of the service.
fn by_cluster(
    shared: &Shared,
    place: OverlayAddress,
    service: Option<ServicePolicy>,
) -> Option<Subject> {
    let mut subject = Subject::of_network(shared.desired().network_by_vni(place.vni)?);
    subject.own.service = service;
    Some(subject)
}

impl End {
    fn name(&self) -> String {
        let name = self.names.as_ref().map(|names| names.name().to_owned());
        name.unwrap_or_else(|| self.address.to_string())
    }

    fn counterpart(&self) -> Counterpart {
        if self.is_inside {
            Counterpart::inside(self.address, self.names.as_ref())
        } else {
            Counterpart::outside(self.address, self.is_host, &self.lans)
        }
    }

    /// How a rule of an endpoint in `stack` would name it.
    fn peer(&self, stack: Option<&str>) -> Peer {
        let name = self
            .names
            .as_ref()
            .and_then(|it| short_name(it.name(), stack));
        let host = self.is_host.then_some(Peer::Host);
        name.or(host)
            .unwrap_or(Peer::Addresses(self.address.into()))
    }
}

/// One direction of one end's policy, applied to the other end.
struct Hearing<'a> {
    direction: Direction,
    own: &'a End,
    subject: &'a Subject,
    other: &'a End,
    /// `None`: any.
    ports: Option<Ports>,
    network: &'a str,
}

impl Hearing<'_> {
    fn decide(&self, steps: &mut Steps) -> bool {
        let step = self.direction.key();
        if self.subject.is_pending() {
            let detail = format!(
                "{} is closed until its labels are read (rules-pending)",
                self.own.name()
            );
            return self.forbid(detail, steps);
        }
        let counterpart = self.other.counterpart();
        let sides = self.subject.sides(self.direction);
        let sides = sides.iter().filter(|side| !side.is_empty());
        let mut refusing = None;
        for side in sides {
            if let Some((source, rule)) = self.subject.allowing(side, &counterpart, self.ports) {
                steps.pass(
                    step,
                    format!("allowed by `{rule}` of {}", self.owner(source)),
                );
                if self.direction == Direction::From {
                    return true;
                }
            } else if self.direction == Direction::To {
                return self.forbid(self.advice(side), steps);
            } else {
                refusing = Some(side);
            }
        }
        refusing.is_none_or(|side| self.forbid(self.advice(side), steps))
    }

    fn forbid(&self, detail: String, steps: &mut Steps) -> bool {
        if self.subject.is_audited {
            let detail = format!(
                "{detail}; it passes, because network {} is only audited",
                self.network
            );
            steps.note(self.direction.key(), detail);
            return true;
        }
        steps.stop(self.direction.key(), detail)
    }

    fn owner(&self, source: Source) -> String {
        let container = self.own.names.as_ref().and_then(|it| it.container.clone());
        let service = self.subject.own.service.as_ref().map(|it| it.name.clone());
        let or_name = |name: Option<String>| name.unwrap_or_else(|| self.own.name());
        match source {
            Source::Network => format!("network {}", self.network),
            Source::Service => format!("service {}", or_name(service)),
            Source::Container => format!("container {}", or_name(container)),
            Source::PublishedPorts => "the published ports".to_owned(),
        }
    }

    /// Why a side allows nothing of the kind, and the rule that would.
    fn advice(&self, side: &[SourcedList]) -> String {
        let direction = self.direction;
        if let Some((source, error)) = side
            .iter()
            .find_map(|it| Some((it.source, it.rules.as_ref().err()?)))
        {
            return format!(
                "{direction} of {} cannot be read, and allows nothing: {error}",
                self.owner(source)
            );
        }
        let rule = Rule {
            peer: self.other.peer(self.subject.own.stack()),
            ports: self.ports.unwrap_or(Ports::All),
        };
        let source = side.first().map_or(Source::Network, |list| list.source);
        let place = match source {
            Source::Network | Source::PublishedPorts => {
                format!("the option {direction} of network {}", self.network)
            }
            Source::Service | Source::Container => {
                format!("the label {} of {}", direction.label(), self.owner(source))
            }
        };
        format!("no rule allows it (forbidden); add `{rule}` to {place}")
    }
}
