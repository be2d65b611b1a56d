//! What the cluster must change to have the services of Docker's swarm. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use overlay_cluster::state::{Change, ServiceEdit};
use overlay_datapath::control::policy::Subject;
use overlay_docker::engine::{EngineNetwork, EngineService, EngineTask, Listing};
use overlay_model::{
    Aliases, ClusterNetwork, ClusterService, ClusterView, EndpointMode, PortSpec, PublishMode,
    ServiceId, Vni,
    policy::{Direction, GROUP, Rules, STACK},
};

use crate::{
    docker::{
        labels::{Labels, PUBLISH, misspelt, option_of},
        service_steps::{DRAIN_S, Step, Wanted},
        swarm::{ingress::Ingress, networks::Counterpart},
        translation::{ORIGIN, service_id},
    },
    problems::Problem,
};

/// What Docker has said.
pub(super) struct Survey {
    pub(super) services: Listing<EngineService>,
    pub(super) networks: BTreeMap<String, Counterpart>,
    pub(super) listed: Arc<BTreeMap<String, EngineNetwork>>,
    pub(super) ingress: Ingress,
    /// The services of which Docker may end further tasks at any moment.
    pub(super) active: BTreeSet<String>,
    /// The running tasks that Docker has decided to end: of the services above, and of all services that have such tasks in the cluster.
    pub(super) ending: Vec<EngineTask>,
    /// The running tasks of services that [may be moving](Survey::moving), by service.
    pub(super) running: BTreeMap<String, Vec<EngineTask>>,
    /// The same for services whose [aliases may be changing](Survey::renamed).
    pub(super) aliased: BTreeMap<String, Vec<EngineTask>>,
    /// The addresses that Docker has given to tasks, while it [may assign a fixed virtual IP](Survey::has_endangered_vips).
    pub(super) task_addresses: BTreeSet<IpAddr>,
    /// The nodes that Docker counts as down, if any service may be moving.
    pub(super) down: BTreeSet<String>,
    /// The services that [have moved](Survey::moved), but of which no node has announced a running task yet.
    pub(super) unannounced: BTreeSet<ServiceId>,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Removals come first: another service may want the name or a port.
    pub(super) steps: Vec<Step>,
    pub(super) problems: Vec<Problem>,
}

impl Survey {
    /// The networks of services of which nothing is known yet.
    pub(super) fn unknown_networks(&self) -> BTreeSet<&String> {
        let services = self.services.objects.iter();
        let networks = services.flat_map(|service| service.networks.keys());
        networks
            .filter(|id| !self.networks.contains_key(*id))
            .collect()
    }

    /// Whether a service with ports has an address in such a network. Docker may have created its ingress network again.
    pub(super) fn has_unknown_ingress(&self) -> bool {
        let published = self
            .services
            .objects
            .iter()
            .filter(|it| !it.ports.is_empty());
        let mut networks = published.flat_map(|service| service.addresses.keys());
        networks.any(|id| !self.networks.contains_key(id))
    }

    /// Whether a service on a network of this driver has a port in Docker's routing mesh.
    pub(super) fn needs_ingress(&self) -> bool {
        let ours = self.services.objects.iter().filter(|it| self.is_ours(it));
        ours.flat_map(|it| &it.ports)
            .any(|it| it.mode == PublishMode::Ingress)
    }

    /// Whether a service is, or may be, on a network of this driver.
    pub(super) fn is_ours(&self, service: &EngineService) -> bool {
        let mut networks = service.networks.keys();
        networks.any(|id| self.networks.get(id) != Some(&Counterpart::Foreign))
    }

    /// The services whose tasks may be on other networks of the cluster than Docker now wants.
    pub(super) fn moving(&self, view: &ClusterView) -> Vec<String> {
        let may_move = |service: &&EngineService| {
            let wanted = self.vnis(service.networks.keys(), view);
            match view.services.get(&service_id(&service.id)) {
                Some(known) => known.docker().is_moving() || !known.networks.keys().eq(&wanted),
                None => service.was_updated && !wanted.is_empty(),
            }
        };
        let services = self.services.objects.iter().filter(may_move);
        services.map(|service| service.id.clone()).collect()
    }

    /// The services whose tasks may have other aliases than Docker now wants.
    pub(super) fn renamed(&self, view: &ClusterView) -> Vec<String> {
        let may_differ = |service: &&EngineService| {
            let Some(known) = view.services.get(&service_id(&service.id)) else {
                return service.is_updating && self.is_ours(service);
            };
            let networks = self.resolve(service.networks.keys(), view);
            let wanted = ClusterService::aliases_label(&by_vni(&service.networks, &networks));
            known.labels.contains_key(ClusterService::TASK_ALIASES)
                || known.labels.get(ClusterService::ALIASES) != Some(&wanted)
        };
        let services = self.services.objects.iter().filter(may_differ);
        services.map(|service| service.id.clone()).collect()
    }

    /// Docker lists the tasks of a node that is down as running for ever. They only count while an update waits for any other task.
    pub(super) fn forget_lost_tasks(&mut self) {
        let is_lost = |task: &EngineTask| self.down.contains(&task.node);
        for service in &self.services.objects {
            if let Some(tasks) = self.running.get_mut(&service.id)
                && !(service.is_updating && tasks.iter().all(is_lost))
            {
                tasks.retain(|task| !is_lost(task));
            }
        }
    }

    /// The services that the cluster still has as moving, although Docker has finished and their tasks run.
    pub(super) fn moved<'a>(&self, view: &'a ClusterView) -> Vec<&'a ClusterService> {
        let running = self.running.iter();
        let at_rest = running.filter(|(id, tasks)| !tasks.is_empty() && !self.active.contains(*id));
        let known = at_rest.filter_map(|(id, _)| view.services.get(&service_id(id)));
        known
            .filter(|it| it.docker().is_moving())
            .map(|it| &**it)
            .collect()
    }

    fn vnis<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
        view: &'a ClusterView,
    ) -> BTreeSet<Vni> {
        let networks = self.resolve(ids, view).into_values();
        networks.map(|known| known.network.vni).collect()
    }

    /// The labels of a service whose tasks do not all have its networks yet.
    ///
    /// Docker's routing mesh reaches the tasks of both drivers, so it keeps the ports while one is on none of our networks, or
    /// the next will be. It does not reach tasks with rules.
    fn move_labels(
        &self,
        service: &EngineService,
        ports: &[PortSpec],
        has_rules: bool,
        view: &ClusterView,
    ) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        let Some(tasks) = self.running.get(&service.id) else {
            return labels;
        };
        let wanted = self.vnis(service.networks.keys(), view);
        let vnis = |task: &EngineTask| self.vnis(task.networks.iter(), view);
        let dockers = service.ports.iter().filter(|port| ports.contains(port));
        let dockers = ClusterService::ports_label(dockers.map(|port| port.at(0)));
        // On a busy host, Docker has finished before all nodes know that the new tasks run.
        let known = view.services.get(&service_id(&service.id));
        let is_settling = known.is_some_and(|it| {
            it.docker().is_moving() && self.active.contains(&service.id)
                || self.unannounced.contains(&it.id)
        });
        let is_leaving = wanted.is_empty();
        let (foreign, ours): (Vec<_>, Vec<_>) = tasks.iter().partition(|it| vnis(it).is_empty());
        let stays = |task: &&EngineTask| self.ending.iter().all(|other| other.id != task.id);
        let is_ours_alone = has_rules && ours.iter().any(stays);
        let is_yielded = (is_leaving || !foreign.is_empty()) && !is_ours_alone;
        if is_yielded {
            labels.insert(ClusterService::YIELDED.to_owned(), dockers.clone());
        }
        // Nothing has moved yet, and these tasks may well answer: they must keep their names.
        if foreign.is_empty() && ours.iter().any(|task| self.down.contains(&task.node)) {
            return labels;
        }
        if service.is_updating || is_settling || tasks.iter().any(|task| vnis(task) != wanted) {
            let reached = (is_yielded || !has_rules).then_some(dockers);
            labels.insert(
                ClusterService::MOVING.to_owned(),
                reached.unwrap_or_default(),
            );
        }
        labels
    }

    /// `view` must be older than the survey. Otherwise a service that another manager has just created would be removed.
    pub(super) fn plan(&self, view: &ClusterView) -> Plan {
        let mut plan = Plan::default();
        let mut kept: BTreeSet<ServiceId> = BTreeSet::new();
        let mut changes = Vec::new();
        let fixed = fixed_vips(view);
        for service in &self.services.objects {
            let wanted = self.wanted(service, view, &fixed, &mut plan.problems);
            if wanted.is_some() || self.is_ours(service) {
                kept.insert(service_id(&service.id));
            }
            changes.extend(rules_step(service, view));
            changes.extend(wanted.into_iter().flat_map(|wanted| wanted.steps(view)));
        }
        let is_gone = |known: &ClusterService| {
            let origin = known.labels.get(ORIGIN);
            !kept.contains(&known.id) && origin.is_some_and(|id| !self.services.may_hide(id))
        };
        let gone = view.services.values().filter(|known| is_gone(known));
        plan.steps.extend(gone.map(|known| Step {
            service: known.name.clone(),
            action: "remove it from the cluster".to_owned(),
            change: Change::RemoveService { service: known.id },
        }));
        self.protect_dockers_addresses(view, &mut plan);
        plan.steps.extend(changes);
        plan
    }

    /// The networks of the cluster among these of Docker, by Docker's identifiers.
    pub(super) fn resolve<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
        view: &'a ClusterView,
    ) -> BTreeMap<&'a String, &'a ClusterNetwork> {
        let network = |id: &'a String| match self.networks.get(id)? {
            Counterpart::Named(name) => Some((id, view.network(name)?)),
            Counterpart::Missing | Counterpart::Foreign => None,
        };
        ids.filter_map(network).collect()
    }

    /// `None` if it is on no network of the cluster, or Docker has not said enough yet.
    fn wanted(
        &self,
        service: &EngineService,
        view: &ClusterView,
        fixed: &FixedVips<'_>,
        problems: &mut Vec<Problem>,
    ) -> Option<Wanted> {
        let id = service_id(&service.id);
        let known = view.services.get(&id).map(|known| &**known);
        // It stays on a network until its last task there has ended.
        let tasks = self.running.get(&service.id).into_iter().flatten();
        let ids = service.networks.keys();
        let networks = self.resolve(ids.chain(tasks.flat_map(|it| &it.networks)), view);
        let is_allocated = |id: &String| {
            let needs_address = service.is_virtual && networks.contains_key(id);
            self.networks.contains_key(id) && (!needs_address || service.addresses.contains_key(id))
        };
        if networks.is_empty() || !service.networks.keys().all(is_allocated) {
            return None;
        }
        let mut asked = Labels::read(&service.labels, PublishMode::Ingress);
        asked.problems.extend(misspelt(&service.labels));
        let mut ports = ports(service, &mut asked);
        if !self.ingress.takes_ports(view) {
            // Docker's own mesh serves those that it has.
            let stays = |port: &PortSpec| {
                self.ingress == Ingress::Unknown
                    && known.is_some_and(|it| it.ports.iter().any(|it| it.is_alike(&port.at(0))))
            };
            ports.retain(|port| port.mode != PublishMode::Ingress || stays(port));
        }
        self.refuse_dockers_addresses(&mut asked, known);
        // A fixed virtual IP is released first, so that no address has two services.
        let addresses = service.addresses.values().copied();
        let own = addresses.filter(|it| fixed.get(it).is_none_or(|other| other.id == id));
        let own = own.collect();
        let named = asked.problems.iter().cloned();
        problems.extend(named.map(|problem| problem.of_service(&service.name)));
        let mut labels = self.names(service, own, &networks, known);
        labels.extend(self.ending(service, known));
        // Also if they cannot be read: nodes close then.
        let rules = Rules::of_labels(&service.labels);
        labels.extend(rules.labels());
        let mut subjects = networks.values().map(|it| Subject::of_network(it));
        let has_rules = !rules.is_empty() || subjects.any(|it| it.has_lists());
        labels.extend(self.move_labels(service, &ports, has_rules, view));
        labels.extend(self.own_ports(&asked));
        let stack = service.labels.get(STACK);
        if stack.is_some() && asked.group.is_some() {
            let problem = Problem::new(
                format!("the label {GROUP} has no effect in a stack"),
                "remove it, and name the other services in the rules",
            );
            problems.push(problem.of_service(&service.name));
        }
        let stack = stack.or(asked.group.as_ref());
        labels.extend(stack.map(|it| (STACK.to_owned(), it.clone())));
        let with_rules = Direction::BOTH
            .into_iter()
            .filter(|it| rules.get(*it).is_some());
        let labelled = service.labels.keys().filter_map(|it| option_of(it));
        let labelled: Vec<&str> = labelled
            .chain(with_rules.map(|it| -> &str { it.key() }))
            .collect();
        let optional = [
            ClusterService::MOVING,
            ClusterService::YIELDED,
            ClusterService::OWN_PORTS,
            ClusterService::TASK_ALIASES,
        ];
        let mut removed_labels = BTreeSet::from(optional.map(str::to_owned));
        removed_labels.retain(|label| !labels.contains_key(label));
        for option in known
            .into_iter()
            .flat_map(|known| known.listed(ClusterService::LABELLED))
        {
            match option {
                // Also if the label has become invalid.
                "group" if stack.is_none() => drop(removed_labels.insert(STACK.to_owned())),
                _ if labelled.contains(&option) => {}
                "drain" => asked.drain_s = Some(DRAIN_S),
                ClusterService::DSR => {
                    drop(asked.options.insert(option.to_owned(), "false".to_owned()));
                }
                "vip" | "balance" => drop(asked.options.insert(option.to_owned(), String::new())),
                _ => {
                    let rules = Direction::BOTH.into_iter().filter(|it| it.key() == option);
                    removed_labels.extend(rules.map(|it| it.label().to_owned()));
                }
            }
        }
        labels.insert(ClusterService::LABELLED.to_owned(), labelled.join(","));
        Some(Wanted {
            id,
            name: service.name.clone(),
            networks: networks.values().map(|network| network.id).collect(),
            mode: if service.is_virtual {
                EndpointMode::Vip
            } else {
                EndpointMode::Dnsrr
            },
            ports: Some(ports),
            drain_s: asked.drain_s,
            labels,
            removed_labels,
            options: asked.options,
        })
    }

    /// The label with the ports that nodes may reserve, if there are any.
    fn own_ports(&self, asked: &Labels) -> Option<(String, String)> {
        let dockers = self.services.objects.iter().flat_map(|it| &it.ports);
        let labelled = asked.ports.iter().flatten().map(|port| port.at(0));
        let own = labelled.filter(|port| !dockers.clone().any(|it| it.at(0).meets(port)));
        let label = ClusterService::ports_label(own);
        (!label.is_empty()).then(|| (ClusterService::OWN_PORTS.to_owned(), label))
    }

    /// The labels with its names and their addresses. On a network that it is leaving, it keeps those that it had.
    fn names(
        &self,
        service: &EngineService,
        mut addresses: BTreeSet<IpAddr>,
        networks: &BTreeMap<&String, &ClusterNetwork>,
        known: Option<&ClusterService>,
    ) -> BTreeMap<String, String> {
        let mut aliases = Aliases::new();
        for (id, ClusterNetwork { network, .. }) in networks {
            if let Some(wanted) = service.networks.get(*id) {
                aliases.insert(network.vni, wanted.clone());
            } else if let Some(known) = known {
                let former = known
                    .docker()
                    .aliases(network.vni)
                    .map(str::to_owned)
                    .collect();
                aliases.insert(network.vni, former);
                // Docker gives the address away as soon as the service is told to leave.
                let is_free = |address: &IpAddr| {
                    let mut services = self.services.objects.iter();
                    !services.any(|other| other.addresses.values().any(|it| it == address))
                };
                let former = ClusterService::chosen_addresses(&known.labels).into_iter();
                let former = former
                    .flatten()
                    .filter(|it| network.subnet_of(*it).is_some());
                addresses.extend(former.filter(is_free));
            }
        }
        let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        let labels = [
            (ORIGIN, service.id.clone()),
            (ClusterService::ADDRESSES, addresses.join(",")),
            (
                ClusterService::ALIASES,
                ClusterService::aliases_label(&aliases),
            ),
            (ClusterService::IDLE, service.is_idle.to_string()),
        ];
        let tasks = self.aliased.get(&service.id).into_iter().flatten();
        let tasks = tasks.map(|task| (task.id.as_str(), by_vni(&task.aliases, networks)));
        let differs = |own: &Aliases| own.iter().any(|(vni, own)| aliases.get(vni) != Some(own));
        let others = ClusterService::task_aliases_label(tasks.filter(|(_, own)| differs(own)));
        let others = (!others.is_empty()).then_some((ClusterService::TASK_ALIASES, others));
        let labels = labels.into_iter().chain(others);
        labels
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    /// The label with its ending tasks, if the cluster has not heard of one. Tasks only leave it when the service is at rest:
    /// they have ended, or a restore of Docker's swarm has taken the decision back. Tasks of a node that is down stay.
    fn ending(
        &self,
        service: &EngineService,
        known: Option<&ClusterService>,
    ) -> Option<(String, String)> {
        let tasks = self.ending.iter().filter(|task| task.service == service.id);
        let tasks: BTreeSet<&str> = tasks.map(|task| task.id.as_str()).collect();
        let before: BTreeSet<&str> = known
            .into_iter()
            .flat_map(ClusterService::ending_tasks)
            .collect();
        let is_due = if self.active.contains(&service.id) {
            !tasks.is_subset(&before)
        } else {
            tasks != before
        };
        is_due.then(|| {
            (
                ClusterService::ENDING.to_owned(),
                Vec::from_iter(tasks).join(","),
            )
        })
    }
}

/// Those of the aliases by Docker's identifiers of networks that are on these networks.
fn by_vni(
    aliases: &BTreeMap<String, Vec<String>>,
    networks: &BTreeMap<&String, &ClusterNetwork>,
) -> Aliases {
    let on = |(id, aliases): (&String, &Vec<String>)| {
        Some((networks.get(id)?.network.vni, aliases.clone()))
    };
    aliases.iter().filter_map(on).collect()
}

/// The step that gives a service of the cluster its new rules, and nothing else. They must not wait until Docker has allocated the
/// rest of an update, and must not be refused with it.
fn rules_step(service: &EngineService, view: &ClusterView) -> Option<Step> {
    let known = view.services.get(&service_id(&service.id))?;
    let rules = Rules::of_labels(&service.labels);
    let is_new = |(name, list): &(String, String)| known.labels.get(name) != Some(list);
    let mut add_labels: BTreeMap<String, String> = rules.labels().filter(is_new).collect();
    if add_labels.is_empty() {
        return None;
    }
    // Only a list that is named there goes with its label.
    let keys = Direction::BOTH
        .into_iter()
        .filter(|it| rules.get(*it).is_some());
    let mut labelled: Vec<&str> = known.listed(ClusterService::LABELLED).collect();
    for key in keys.map(Direction::key) {
        if !labelled.contains(&key) {
            labelled.push(key);
        }
    }
    add_labels.insert(ClusterService::LABELLED.to_owned(), labelled.join(","));
    Some(Step {
        service: service.name.clone(),
        action: "apply its rules".to_owned(),
        change: Change::UpdateService {
            service: known.id,
            edit: Box::new(ServiceEdit {
                add_labels,
                ..ServiceEdit::default()
            }),
        },
    })
}

/// The services by their fixed virtual IPs.
type FixedVips<'a> = BTreeMap<IpAddr, &'a ClusterService>;

fn fixed_vips(view: &ClusterView) -> FixedVips<'_> {
    let mut fixed = FixedVips::new();
    for service in view.services.values() {
        fixed.extend(
            service
                .fixed_vips()
                .into_iter()
                .map(|vip| (vip, &**service)),
        );
    }
    fixed
}

/// The ports of the label, and Docker's ports that the label does not name.
fn ports(service: &EngineService, asked: &mut Labels) -> Vec<PortSpec> {
    let labelled = asked.ports.clone().unwrap_or_default();
    // The label may have been meant to restrict them.
    let unreadable = service
        .labels
        .get(PUBLISH)
        .filter(|_| asked.ports.is_none());
    let numbers = unreadable
        .into_iter()
        .flat_map(|text| text.split(|c: char| !c.is_ascii_digit()));
    let numbers: BTreeSet<u16> = numbers.filter_map(|word| word.parse().ok()).collect();
    let mut ports = Vec::new();
    for spec in &service.ports {
        let port = spec.at(0);
        let is_replaced = labelled.iter().any(|other| other.at(0).meets(&port));
        if is_replaced || numbers.range(port.ports()).next().is_some() {
            let (number, protocol) = (port.published, port.protocol);
            asked.problems.push(Problem::new(
                format!("port {number}/{protocol} is published both by Docker and by the label {PUBLISH}"),
                "remove it from Docker's ports: Docker's own routing mesh may open it to everybody",
            ));
        } else {
            ports.push(spec.clone());
        }
    }
    ports.extend(labelled);
    ports
}
