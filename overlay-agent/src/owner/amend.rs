//! Updates a connected endpoint with what is only known after its container has started.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    sync::Arc,
};

use overlay_api::ApiError;
use overlay_datapath::control::planner;
use overlay_model::{
    Attachment, PortRequest, ServiceId, SourceCheck, chain, policy::EndpointPolicy,
};
use tracing::warn;

use super::{EndpointChange, Owner, addresses::Chosen, interface::refused};

#[derive(Clone, Debug)]
pub(crate) enum Amendment {
    /// Sets its DNS names.
    Names {
        /// The container's name. If another endpoint of this node has it in the network, it becomes an alias.
        name: String,
        aliases: Vec<String>,
    },
    /// Docker has moved its interface into this network namespace.
    Moved(PathBuf),
    /// Sets or clears the service that it is a task of.
    Task(Option<ServiceId>),
    /// Publishes the ports of its container on this node, in the IP families in which the container has none yet.
    Publish(Vec<PortRequest>),
    /// Removes its published ports: it is no longer its container's gateway.
    Unpublish,
    SourceCheck(SourceCheck),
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
        let amended = match amendment {
            Amendment::Names { name, aliases } => self.named(&present, name, aliases),
            Amendment::Moved(namespace) => self.configure_moved(&present, &namespace)?,
            Amendment::Task(service) => {
                let task = Attachment {
                    service,
                    ..(*present).clone()
                };
                self.add_reply_routes(&task);
                task
            }
            Amendment::Publish(ports) => return self.publish(&present, &ports),
            Amendment::Unpublish => {
                self.add_reply_routes(&present);
                self.unpublished(&present)
            }
            Amendment::SourceCheck(check) => self.updated(Attachment {
                is_unchecked: check == SourceCheck::Off,
                ..(*present).clone()
            })?,
            Amendment::Policy(policy) => Attachment {
                policy: *policy,
                ..(*present).clone()
            },
            Amendment::Groups(groups) => self.updated(Attachment {
                groups,
                ..(*present).clone()
            })?,
        };
        self.save_amended(present, amended)
    }

    fn updated(&mut self, amended: Attachment) -> Result<Attachment, ApiError> {
        let updated = self.reconciler.update(&amended);
        updated.map_err(|error| refused(&error)).map(|()| amended)
    }

    fn save_amended(
        &mut self,
        present: Arc<Attachment>,
        mut amended: Attachment,
    ) -> Result<Arc<Attachment>, ApiError> {
        amended.policy = self.current_policy(&amended);
        if amended == *present {
            return Ok(present);
        }
        let amended = Arc::new(amended);
        let saved = self.store.save(&amended);
        // Rules take effect even if the disk is full.
        if saved.is_ok() || amended.policy != present.policy {
            let written = self.reconciler.update_policies([&*amended]);
            self.finish_policies(written);
            self.shared.directory_mut().insert(Arc::clone(&amended));
            (self.on_change)(EndpointChange::Attached(Arc::clone(&amended)));
        }
        saved.map_err(|error| ApiError::internal(&error))?;
        Ok(amended)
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

    /// From Docker 28 on, a container may have one gateway for IPv4 and another for IPv6. Both endpoints get all ports,
    /// without a word about their family. One with a single family must be the gateway of that one.
    fn publish(
        &mut self,
        present: &Arc<Attachment>,
        ports: &[PortRequest],
    ) -> Result<Arc<Attachment>, ApiError> {
        let mut displaced = self.of_container(present);
        displaced.retain(|other| {
            let has_both = |endpoint: &Attachment| endpoint.addresses().count() > 1;
            present.ports.is_empty()
                && !has_both(present)
                && has_both(other)
                && !other.ports.is_empty()
        });
        for other in &displaced {
            self.amend(&other.id, Amendment::Unpublish)?;
        }
        let published = self.publish_remaining(present, ports);
        for other in displaced {
            self.amend(&other.id, Amendment::Publish(ports.to_vec()))?;
        }
        published
    }

    fn publish_remaining(
        &mut self,
        present: &Arc<Attachment>,
        ports: &[PortRequest],
    ) -> Result<Arc<Attachment>, ApiError> {
        let mut served = Vec::new();
        for endpoint in self.of_container(present) {
            let ports = endpoint.ports.iter();
            let keys = ports.flat_map(|port| planner::port_keys(port, endpoint.addresses()));
            served.extend(keys.map(|key| key.address));
        }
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
        self.save_amended(Arc::clone(present), published)
    }

    /// The endpoints that Docker has made for the container of this one, which is among them.
    fn of_container(&self, present: &Attachment) -> Vec<Arc<Attachment>> {
        let directory = self.shared.directory();
        let all = directory.all_of_path(&present.netns);
        all.filter(|other| other.is_dockers).cloned().collect()
    }

    fn unpublished(&mut self, present: &Attachment) -> Attachment {
        if let Err(error) = self.reconciler.unpublish(present) {
            warn!(
                error = chain(&error),
                endpoint = present.name,
                "could not unpublish all of the endpoint's ports; will retry at the next audit"
            );
        }
        self.end_flows();
        Attachment {
            ports: Vec::new(),
            ..present.clone()
        }
    }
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
                [IpAddr::V4(_)] if own.len() > 1 => {
                    port.spec.address = Some(Ipv4Addr::UNSPECIFIED.into());
                }
                [IpAddr::V6(_)] if own.len() > 1 => {
                    port.spec.address = Some(Ipv6Addr::UNSPECIFIED.into());
                }
                _ => {}
            }
        }
    }
    Some(port)
}
