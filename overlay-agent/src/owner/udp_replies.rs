//! Routes the replies of tasks at published UDP ports through the network on which the requests come.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use overlay_model::{Attachment, Balanced, Protocol, PublishedPort, ServiceChange, ServiceId};

use super::{
    Owner,
    interface::{gateway_of, inside},
};
use crate::{plumbing::routes, shared::Directory};

/// The routes that this agent has added, by service.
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
        let ports = service.ports.iter();
        let ports = ports.filter(|port| port.protocol == Protocol::Udp);
        let ports: Vec<_> = ports.map(PublishedPort::targets).collect();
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

impl Owner {
    pub(super) fn route_udp_replies(&mut self, (id, service): &ServiceChange) {
        let wanted = service.as_ref();
        let wanted = wanted.map(|service| Routed::wanted(service, &self.shared.directory()));
        let mut wanted = wanted.unwrap_or_default();
        let mut present = self.udp_replies.remove(id).unwrap_or_default();
        present.tasks.retain(|id, task| {
            let stays = present.ports == wanted.ports && wanted.tasks.contains_key(id);
            if !stays {
                inside(task, |socket| routes::remove_udp_replies(socket, task));
            }
            stays
        });
        let desired = self.shared.desired();
        // What fails is tried again at the service's next change.
        wanted.tasks.retain(|id, task| {
            let Some(known) = desired.network_by_vni(task.vni) else {
                return false;
            };
            let addresses = task.addresses();
            let gateways = addresses.filter_map(|own| gateway_of(&known.network, own));
            present.tasks.contains_key(id)
                || inside(task, |socket| {
                    routes::add_udp_replies(socket, task, gateways, &wanted.ports)
                })
        });
        if !wanted.tasks.is_empty() {
            self.udp_replies.insert(*id, wanted);
        }
    }
}
