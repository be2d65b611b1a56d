//! Changes of an endpoint that is connected: what is known of a container only after it has started.

use std::{path::PathBuf, sync::Arc};

use overlay_api::ApiError;
use overlay_model::{Attachment, PortSpec, ServiceId, chain};
use tracing::warn;

use super::{EndpointChange, Owner, addresses::Chosen};

/// A change of an endpoint.
#[derive(Clone, Debug)]
pub(crate) enum Amendment {
    /// It is found by these names.
    Names {
        /// The container's name. If another endpoint of this node has it in the network, it becomes an alias.
        name: String,
        /// Other names.
        aliases: Vec<String>,
    },
    /// Its container has this network namespace, into which Docker has moved its interface.
    Moved(PathBuf),
    /// It is a task of this service, or of none.
    Task(Option<ServiceId>),
    /// It answers at these ports of this node, unless it has ports already.
    Publish(Vec<PortSpec>),
    /// It answers at no port of this node.
    Unpublish,
}

impl Owner {
    /// Changes an endpoint, by its identifier. A failure leaves it as it was.
    pub(crate) fn amend(
        &mut self,
        id: &str,
        amendment: Amendment,
    ) -> Result<Arc<Attachment>, ApiError> {
        let present = self.shared.directory().get(id).cloned();
        let present =
            present.ok_or_else(|| ApiError::not_found(format!("there is no endpoint {id}")))?;
        let amended = match amendment {
            Amendment::Names { name, aliases } => self.named(&present, name, aliases),
            Amendment::Moved(namespace) => self.configure_moved(&present, &namespace)?,
            Amendment::Task(service) => Attachment {
                service,
                ..(*present).clone()
            },
            Amendment::Publish(_) if !present.ports.is_empty() => return Ok(present),
            Amendment::Publish(ports) => self.published(&present, &ports)?,
            Amendment::Unpublish => self.unpublished(&present),
        };
        if amended == *present {
            return Ok(present);
        }
        let amended = Arc::new(amended);
        self.store
            .save(&amended)
            .map_err(|error| ApiError::internal(&error))?;
        self.shared.directory_mut().insert(Arc::clone(&amended));
        (self.on_change)(EndpointChange::Attached(Arc::clone(&amended)));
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

    fn published(
        &mut self,
        present: &Attachment,
        ports: &[PortSpec],
    ) -> Result<Attachment, ApiError> {
        let chosen = Chosen {
            ipv4: present.ipv4,
            ipv6: present.ipv6,
        };
        let published = Attachment {
            ports: self.reserve_ports(ports, &chosen)?,
            ..present.clone()
        };
        if let Err(error) = self.reconciler.publish(&published) {
            self.unpublished(&published);
            return Err(ApiError::internal(&error));
        }
        Ok(published)
    }

    fn unpublished(&mut self, present: &Attachment) -> Attachment {
        if let Err(error) = self.reconciler.unpublish(present) {
            warn!(
                error = chain(&error),
                endpoint = present.name,
                "its ports are not all closed; the next audit does it"
            );
        }
        self.end_flows();
        Attachment {
            ports: Vec::new(),
            ..present.clone()
        }
    }
}
