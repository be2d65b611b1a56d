//! Updates a connected endpoint with what is only known after its container has started.

use std::{path::PathBuf, sync::Arc};

use overlay_api::ApiError;
use overlay_model::{Attachment, PortSpec, ServiceId, chain};
use tracing::warn;

use super::{EndpointChange, Owner, addresses::Chosen};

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
    /// Publishes these ports on this node, unless it already has published ports.
    Publish(Vec<PortSpec>),
    /// Removes its published ports.
    Unpublish,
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
                self.add_reply_routes(&task)?;
                task
            }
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
