//! The routes of a container that depend on all its endpoints: replies take the network on which the requests come, and multicast
//! takes a network that carries it.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use overlay_kernel::netlink::{self, Namespace, Socket};
use overlay_model::{
    Attachment, Balanced, Protocol, PublishedPort, ServiceChange, ServiceId, chain,
};

use super::{Owner, interface::gateway_of};
use crate::{
    host_network::{docker_gateway, routes},
    problems::{Kind, Problem},
    shared::Directory,
};

/// The routes of tasks at published UDP ports, by service.
pub(super) type UdpReplies = BTreeMap<ServiceId, Routed>;

/// This node's tasks of a service, and the ports from which they reply.
#[derive(Debug, Default)]
pub(super) struct Routed {
    ports: Vec<RangeInclusive<u16>>,
    /// By the IDs of their endpoints.
    tasks: BTreeMap<String, Arc<Attachment>>,
}

impl Routed {
    fn wanted(service: &Balanced, directory: &Directory) -> Self {
        let ports = udp_targets(service.ports.iter());
        if ports.is_empty() {
            return Self::default();
        }
        let tasks = service.tasks.iter().filter_map(|(place, task)| {
            let is_serving = task.node.is_none() && Some(place.vni) == service.port_network;
            let endpoint = directory.at(*place).filter(|_| is_serving)?;
            Some((endpoint.id.clone(), Arc::clone(endpoint)))
        });
        let tasks = tasks.collect();
        Self { ports, tasks }
    }
}

fn udp_targets<'a>(ports: impl Iterator<Item = &'a PublishedPort>) -> Vec<RangeInclusive<u16>> {
    let ports = ports.filter(|port| port.protocol == Protocol::Udp);
    ports.map(PublishedPort::targets).collect()
}

impl Owner {
    /// Keeps the replies of one of Docker's endpoints on its interface. After that was configured, Docker may move the
    /// default route, and the endpoint may become a task.
    pub(super) fn add_reply_routes(&self, endpoint: &Attachment) {
        // An endpoint whose network is gone sends nothing.
        let Ok(config) = self.config_of(endpoint) else {
            return;
        };
        self.change_routes(endpoint, |socket| {
            let ifindex = socket.link_by_name(&endpoint.interface)?.ifindex;
            routes::add_replies(socket, &config, &endpoint.interface, ifindex)
        });
    }

    /// Moves a container's default routes to its oldest other endpoint that leads outside. Docker does that among its own.
    pub(super) fn hand_over_default(&self, leaving: &Attachment) {
        let mut others: Vec<_> = self
            .shared
            .directory()
            .all_of_namespace(leaving.namespace)
            .cloned()
            .collect();
        others.retain(|other| other.id != leaving.id && !other.is_dockers);
        others.sort_by_key(|other| other.host_ifindex);
        for default in leaving.addresses().map(routes::everywhere) {
            let heir = others.iter().find_map(|other| {
                let mut routes = self.config_of(other).ok()?.via.into_iter();
                Some((other, routes.find(|(to, _)| *to == default)?.1))
            });
            if let Some((heir, gateway)) = heir {
                self.change_routes(heir, |socket| {
                    routes::inherit_default(socket, &leaving.interface, &heir.interface, gateway)
                });
            }
        }
    }

    /// Keeps the replies from an endpoint's own published ports on its interface, which may not have the default route.
    pub(super) fn route_port_replies(&self, endpoint: &Attachment) {
        let ports = udp_targets(endpoint.ports.iter());
        if !ports.is_empty() {
            self.add_udp_routes(endpoint, &ports);
        }
    }

    /// Replaces all routes for an endpoint's UDP replies: those of its own ports, and of its service's.
    pub(super) fn reroute_udp_replies(&self, endpoint: &Attachment) {
        self.remove_udp_routes(endpoint);
        self.route_port_replies(endpoint);
        let routed = endpoint
            .service
            .and_then(|service| self.udp_replies.get(&service));
        if let Some(routed) = routed.filter(|routed| routed.tasks.contains_key(&endpoint.id)) {
            self.add_udp_routes(endpoint, &routed.ports);
        }
    }

    pub(super) fn route_udp_replies(&mut self, (id, service): &ServiceChange) {
        let wanted = service.as_ref();
        let wanted = wanted.map(|service| Routed::wanted(service, &self.shared.directory()));
        let mut wanted = wanted.unwrap_or_default();
        let mut present = self.udp_replies.remove(id).unwrap_or_default();
        present.tasks.retain(|id, task| {
            let stays = present.ports == wanted.ports && wanted.tasks.contains_key(id);
            if !stays {
                self.remove_udp_routes(task);
            }
            stays
        });
        // A task that is not there yet is tried again at the service's next change.
        wanted.tasks.retain(|id, task| {
            present.tasks.contains_key(id) || self.add_udp_routes(task, &wanted.ports)
        });
        if !wanted.tasks.is_empty() {
            self.udp_replies.insert(*id, wanted);
        }
    }

    /// Replaces the routes that an earlier agent has written for UDP replies, which may be of another kind.
    pub(super) fn take_over_udp_replies(&mut self, services: &[ServiceChange]) {
        for service in services {
            self.route_udp_replies(service);
        }
        let endpoints = self.shared.directory().list();
        for endpoint in &endpoints {
            self.route_port_replies(endpoint);
        }
    }

    /// Tells the programs where a container's replies belong, after its endpoint `before` has changed or gone.
    pub(super) fn update_reply_paths(&mut self, before: &Attachment) {
        let endpoints = self.of_container(before);
        let endpoints: Vec<&Attachment> = endpoints.iter().map(Arc::as_ref).collect();
        if (before.has_reply_path() || endpoints.iter().any(|it| it.has_reply_path()))
            && let Err(error) = self.reconciler.update_reply_paths(before, &endpoints)
        {
            self.note_failure("could not update the way of a container's replies", &error);
        }
    }

    /// Leads the multicast and broadcast of an endpoint's container into its first network with the option `multicast`.
    pub(super) fn route_groups(&self, endpoint: &Attachment) {
        let desired = self.shared.desired();
        let directory = self.shared.directory();
        let members = directory
            .all_of_namespace(endpoint.namespace)
            .filter_map(|it| {
                let network = desired
                    .network_by_vni(it.vni)
                    .filter(|it| it.has_multicast())?;
                let is_usable = it.ipv4.is_some() && it.conflict.is_none() && !it.is_unmoved();
                is_usable.then_some((it, network.internal))
            });
        // Docker connects a container's networks in random order, and all members of a group must choose the same one.
        let first = members.min_by_key(|(it, is_internal)| {
            let joined = (!it.is_dockers).then_some(it.host_ifindex);
            (it.search_order.position, *is_internal, joined, &it.network)
        });
        let first = first.map(|(it, _)| Arc::clone(it));
        drop(directory);
        if let Some(first) = first {
            self.change_routes(&first, |socket| routes::set_groups(socket, &first));
        }
    }

    /// Writes the routes of the endpoints again for which a change has failed.
    pub(super) fn retry_reply_routes(&self) {
        for id in self.shared.problems.objects(Kind::Routes) {
            self.has_route_failed.set(false);
            let endpoint = self.shared.directory().get(&id).cloned();
            if let Some(endpoint) = endpoint {
                self.add_reply_routes(&endpoint);
                self.reroute_udp_replies(&endpoint);
                self.route_groups(&endpoint);
            }
            if !self.has_route_failed.get() {
                self.shared.problems.resolve(Kind::Routes, &id);
            }
        }
    }

    /// Returns whether the task and its network are there.
    fn add_udp_routes(&self, task: &Attachment, ports: &[RangeInclusive<u16>]) -> bool {
        let desired = self.shared.desired();
        desired.network_by_vni(task.vni).is_some_and(|known| {
            let addresses = task.addresses();
            let gateways = addresses.filter_map(|own| gateway_of(&known.network, own));
            // Rules for the ports also take what the container sends on its own, so its endpoint must lead outside.
            let lacks_egress = task.has_docker_gateway() || task.is_dockers && known.internal;
            let replies = if lacks_egress && self.programs_see_replies(task) {
                routes::UdpReplies::ByPrograms
            } else {
                let docker_bridge = docker_gateway::subnet();
                routes::UdpReplies::FromPorts {
                    ports,
                    docker_bridge,
                }
            };
            self.change_routes(task, |socket| {
                routes::add_udp_replies(socket, task, gateways, replies)
            })
        })
    }

    /// They do so at the container's sockets, or at its port of Docker's bridge.
    fn programs_see_replies(&self, task: &Attachment) -> bool {
        let directory = self.shared.directory();
        let mut endpoints = directory.all_of_path(&task.netns);
        self.shared.balances_sockets() || endpoints.any(|it| it.bridge_port.is_some())
    }

    fn remove_udp_routes(&self, task: &Attachment) {
        self.change_routes(task, |socket| routes::remove_udp_replies(socket, task));
    }

    /// Changes the routes of an endpoint's container, and lists a failure as a problem. Returns
    /// whether the interface is in the container.
    fn change_routes(
        &self,
        endpoint: &Attachment,
        change: impl FnOnce(&mut Socket) -> Result<(), netlink::Error>,
    ) -> bool {
        let is_there = Namespace::open(&endpoint.netns).and_then(|namespace| {
            // Docker has yet to move the interface, or the path leads to another container by now.
            if namespace.id() != endpoint.namespace {
                return Ok(false);
            }
            change(&mut Socket::open_in(&namespace)?).map(|()| true)
        });
        match is_there {
            Ok(is_there) => is_there,
            Err(error) if error.is_not_found() => false,
            Err(error) => {
                let detail = format!(
                    "replies to outside clients, or multicast, may be lost: {} in {} ({})",
                    endpoint.name,
                    endpoint.network,
                    chain(&error)
                );
                let remedy = "set the interface in the container up, or restart the container";
                if !self.has_route_failed.replace(true)
                    || self
                        .shared
                        .problems
                        .of(Kind::Routes, &endpoint.id)
                        .is_empty()
                {
                    self.note_problem(Kind::Routes, &endpoint.id, Problem::new(detail, remedy));
                }
                true
            }
        }
    }
}
