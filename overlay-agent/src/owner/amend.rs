//! Updates a connected endpoint with what is only known after its container has started.

use std::{cell::LazyCell, collections::BTreeSet, net::IpAddr, path::PathBuf, sync::Arc};

use overlay_api::ApiError;
use overlay_datapath::control::planner;
use overlay_kernel::netlink::{self, Link, Namespace, Socket};
use overlay_model::{
    Attachment, PortRequest, ServiceId, SourceCheck, chain, policy::EndpointPolicy,
};
use tracing::warn;

use super::{EndpointChange, Owner, addresses::Chosen, interface::refused};
use crate::{
    host_network::{foreign, routes},
    problems::{Kind, Problem, RETRYING},
};

#[derive(Clone, Debug)]
pub(crate) enum Amendment {
    /// Sets its DNS names.
    Names {
        /// The container's name. If another endpoint of this node has it in the network, it becomes an alias.
        name: String,
        aliases: Vec<String>,
    },
    SearchOrder(overlay_model::SearchOrder),
    /// Sets all that is known of a container before it runs, so that the file is written once.
    Starting {
        name: String,
        search_order: overlay_model::SearchOrder,
        /// The endpoint becomes a task of its service.
        policy: Box<EndpointPolicy>,
    },
    /// Docker has moved its interface into this network namespace.
    Moved(PathBuf),
    /// Moves its interface into this network namespace, in Docker's place.
    Enter(PathBuf),
    /// Sets or clears the service that it is a task of.
    Task(Option<ServiceId>),
    /// Publishes the ports of its container on this node, in the IP families in which the container has none yet.
    Publish(Vec<PortRequest>),
    /// It is no longer its container's gateway. The container's ports stay where they are, with their connections, unless
    /// Docker may have another driver publish them, or the container is only starting.
    LoseGateway {
        has_docker_ports: bool,
        /// Whether the container is known to run.
        is_running: bool,
    },
    /// Docker may have given its container an interface on `docker_gwbridge`, or removed one.
    BridgePort,
    SourceCheck(SourceCheck),
    /// Turns its source check off, as far as that opens no policy.
    PresumeRouter,
    Policy(Box<EndpointPolicy>),
    /// Sets the multicast groups that its interface has joined.
    Groups(BTreeSet<IpAddr>),
}

impl Owner {
    /// Changes an endpoint, by its identifier. A failure leaves it as it was.
    pub(crate) fn amend(
        &mut self,
        id: &str,
        amendment: Amendment,
    ) -> Result<Arc<Attachment>, ApiError> {
        let present = self
            .shared
            .directory()
            .get(id)
            .cloned()
            .ok_or_else(|| ApiError::not_found(format!("endpoint {id} not found")))?;
        let mut amended = Attachment::clone(&present);
        match amendment {
            Amendment::Names { name, aliases } => {
                amended = self.named(&present, name, aliases);
                // Docker tells them after the start, when the container's default route is final.
                if (amended.service.is_some() || !amended.ports.is_empty())
                    && amended.aliases != present.aliases
                {
                    self.add_reply_routes(&amended);
                    self.reroute_udp_replies(&amended);
                }
            }
            Amendment::SearchOrder(search_order) => amended.search_order = search_order,
            // Its interface is still on the host, and gets its routes when Docker has moved it.
            Amendment::Starting {
                name,
                search_order,
                policy,
            } => {
                amended = self.named(&present, name, Vec::new());
                amended.search_order = search_order;
                amended.service = policy.service.as_ref().map(|service| service.id);
                amended.policy = *policy;
            }
            Amendment::Moved(namespace) => amended = self.configure_moved(&present, &namespace)?,
            Amendment::Enter(namespace) => amended = self.enter(&present, &namespace)?,
            Amendment::Task(service) => {
                amended.service = service;
                self.add_reply_routes(&amended);
            }
            Amendment::Publish(ports) => return self.publish(&present, &ports),
            Amendment::LoseGateway {
                has_docker_ports,
                is_running,
            } => {
                // Docker tells its aliases after the start.
                let is_starting = !is_running && present.aliases.is_empty();
                return self.lose_gateway(present, has_docker_ports, is_starting);
            }
            Amendment::BridgePort => {
                self.follow_bridge_port(&present)?;
                return Ok(self.shared.directory().get(id).cloned().unwrap_or(present));
            }
            Amendment::SourceCheck(_) | Amendment::PresumeRouter => {
                amended.is_unchecked =
                    !matches!(amendment, Amendment::SourceCheck(SourceCheck::On));
                amended.is_presumed_router = matches!(amendment, Amendment::PresumeRouter);
                self.reconciler
                    .update(&amended)
                    .map_err(|it| refused(&it))?;
            }
            Amendment::Policy(policy) => amended.policy = *policy,
            Amendment::Groups(groups) => {
                amended.groups = groups;
                self.reconciler
                    .update(&amended)
                    .map_err(|it| refused(&it))?;
            }
        }
        self.save_amended(present, amended)
    }

    pub(super) fn save_amended(
        &mut self,
        present: Arc<Attachment>,
        mut amended: Attachment,
    ) -> Result<Arc<Attachment>, ApiError> {
        amended.policy = self.current_policy(&amended);
        if amended == *present {
            return Ok(present);
        }
        if amended.has_docker_gateway() && amended.has_clients() && !present.has_clients() {
            self.add_reply_routes(&amended);
        }
        let amended = Arc::new(amended);
        let saved = self.store.save(&amended);
        // Rules take effect even if the disk is full, and they know a task by its service.
        if saved.is_ok()
            || amended.policy != present.policy
            || amended.service != present.service
            || amended.bridge_port != present.bridge_port
        {
            self.note_saved(&amended, saved.as_ref().err().map(|error| chain(error)));
            let written = self.reconciler.update_policies([&*amended]);
            self.finish_policies(written);
            self.shared.directory_mut().insert(Arc::clone(&amended));
            self.update_reply_paths(&present);
            if amended.cookie != present.cookie || amended.search_order != present.search_order {
                self.route_groups(&amended);
            }
            (self.on_change)(EndpointChange::Attached(Arc::clone(&amended)));
        }
        saved.map_err(|error| ApiError::internal(&error))?;
        Ok(amended)
    }

    fn note_saved(&self, endpoint: &Attachment, error: Option<String>) {
        let Some(error) = error else {
            return self.shared.problems.resolve(Kind::File, &endpoint.id);
        };
        self.store.keep_unsaved(endpoint);
        let detail = format!(
            "could not save the rules of endpoint {}: {error}",
            endpoint.name
        );
        self.note_problem(Kind::File, &endpoint.id, Problem::new(detail, RETRYING));
    }

    /// Saves the endpoints again whose files are outdated.
    pub(super) fn retry_files(&mut self) {
        for id in self.shared.problems.objects(Kind::File) {
            let endpoint = self.shared.directory().get(&id).cloned();
            if let Some(endpoint) = endpoint {
                self.save_again(&endpoint);
            }
        }
    }

    /// The same for those that the previous agent could not save.
    pub(super) fn adopt_files(&self) {
        let endpoints = self.shared.directory().list();
        for endpoint in endpoints.iter().filter(|it| self.store.adopt(it)) {
            self.save_again(endpoint);
        }
    }

    pub(super) fn save_again(&self, endpoint: &Attachment) {
        let error = self.store.save(endpoint).err();
        self.note_saved(endpoint, error.map(|error| chain(&error)));
    }

    fn named(&self, present: &Attachment, name: String, mut aliases: Vec<String>) -> Attachment {
        let directory = self.shared.directory();
        let other = directory.named(&present.network, &name);
        let name = if other.is_some_and(|other| other.id != present.id) {
            aliases.push(name);
            present.name.clone()
        } else {
            name
        };
        Attachment {
            name,
            aliases,
            ..present.clone()
        }
    }

    fn lose_gateway(
        &mut self,
        present: Arc<Attachment>,
        has_docker_ports: bool,
        is_starting: bool,
    ) -> Result<Arc<Attachment>, ApiError> {
        let mut holders = self.of_container(&present);
        let is_handed_over = LazyCell::new({
            let (present, all) = (Arc::clone(&present), holders.clone());
            move || has_docker_ports && may_go_to_another_driver(&present, &all)
        });
        holders.retain(|endpoint| !endpoint.ports.is_empty());
        self.add_reply_routes(&present);
        for holder in holders {
            // Docker connects the networks in random order, and publishes the ports at the new gateway next. Only there do all
            // replies arrive: also those that the container forwards, or that it sends from a port of its service.
            if has_docker_ports && is_starting && holder.id == present.id || *is_handed_over {
                let unpublished = self.unpublished(&holder);
                self.reroute_udp_replies(&unpublished);
                self.save_amended(holder, unpublished)?;
            } else {
                self.route_port_replies(&holder);
            }
        }
        Ok(present)
    }

    /// From Docker 28 on, a container may have one gateway for IPv4 and another for IPv6. Both endpoints get all ports,
    /// without a word about their family.
    fn publish(
        &mut self,
        present: &Arc<Attachment>,
        ports: &[PortRequest],
    ) -> Result<Arc<Attachment>, ApiError> {
        let all = self.of_container(present);
        let served: Vec<_> = all.iter().flat_map(|it| published_addresses(it)).collect();
        let own: Vec<IpAddr> = present.addresses().collect();
        let ports = ports
            .iter()
            .filter_map(|port| remaining(port, &own, &served));
        let chosen = Chosen {
            ipv4: present.ipv4,
            ipv6: present.ipv6,
        };
        let mut published = Attachment {
            ports: self.reserve_ports(ports, &chosen)?,
            ..Attachment::clone(present)
        };
        if let Err(error) = self.reconciler.publish(&published) {
            self.unpublished(&published);
            return Err(ApiError::internal(&error));
        }
        published.ports.extend(present.ports.iter().cloned());
        published.ports.sort();
        self.add_reply_routes(&published);
        self.route_port_replies(&published);
        self.save_amended(Arc::clone(present), published)
    }

    /// The endpoints that Docker has made for the container of this one, which is among them.
    pub(super) fn of_container(&self, present: &Attachment) -> Vec<Arc<Attachment>> {
        let directory = self.shared.directory();
        let all = directory.all_of_path(&present.netns);
        all.filter(|other| other.is_dockers).cloned().collect()
    }

    fn unpublished(&mut self, present: &Attachment) -> Attachment {
        if let Err(error) = self.reconciler.unpublish(present) {
            self.note_failure(
                &format!("could not unpublish all ports of endpoint {}", present.name),
                &error,
            );
        }
        self.end_flows();
        Attachment {
            ports: Vec::new(),
            ..present.clone()
        }
    }
}

/// The addresses of the host at which an endpoint has ports.
pub(crate) fn published_addresses(endpoint: &Attachment) -> impl Iterator<Item = IpAddr> {
    let ports = endpoint.ports.iter();
    let keys = ports.flat_map(|port| planner::port_keys(port, endpoint.addresses()));
    keys.map(|key| key.address)
}

/// Whether the next gateway of a container may be on another driver's network. `ours` are the container's endpoints.
/// Docker sets the default route before it revokes the ports at `connect`, and afterwards at `disconnect`.
fn may_go_to_another_driver(former: &Attachment, ours: &[Arc<Attachment>]) -> bool {
    let look = || -> Result<bool, netlink::Error> {
        let mut socket = Socket::open_in(&Namespace::open(&former.netns)?)?;
        let mut links = socket.links()?;
        links.retain(foreign::is_dockers);
        let endpoint_at = |link: &Link| foreign::endpoint_at(link, ours);
        let has_next = former.addresses().all(|own| {
            let ifindex = routes::default_interface(&mut socket, own);
            let link = links.iter().find(|link| Some(link.ifindex) == ifindex);
            link.and_then(endpoint_at)
                .is_some_and(|next| next.id != former.id)
        });
        Ok(!has_next && links.iter().any(|link| endpoint_at(link).is_none()))
    };
    look().unwrap_or(true)
}

/// What an endpoint with the addresses `own` publishes of a port, if its container has ports at the addresses `served`.
fn remaining(port: &PortRequest, own: &[IpAddr], served: &[IpAddr]) -> Option<PortRequest> {
    let has_family = |addresses: &[IpAddr], like: IpAddr| {
        addresses
            .iter()
            .any(|other| other.is_ipv4() == like.is_ipv4())
    };
    let mut port = port.clone();
    match port.spec.address {
        Some(at) if has_family(served, at) => return None,
        // Compose files often name both families, whichever the container has.
        Some(at) if at.is_unspecified() && !has_family(own, at) => {
            warn!(
                address = %at,
                port = port.spec.target,
                "not publishing a port in an IP family that the container's network does not have"
            );
            return None;
        }
        Some(_) => {}
        None => {
            let open = own.iter().filter(|own| !has_family(served, **own));
            match open.collect::<Vec<_>>()[..] {
                [] => return None,
                [only] if own.len() > 1 => {
                    port.spec.address = Some(routes::everywhere(*only).addr());
                }
                _ => {}
            }
        }
    }
    Some(port)
}
