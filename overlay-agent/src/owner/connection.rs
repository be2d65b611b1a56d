//! Connects endpoints to their networks, and disconnects them: eBPF maps, endpoint file and directory change together.

use std::sync::Arc;

use overlay_api::ApiError;
use overlay_datapath::control::OperationError;
use overlay_dns::NetnsFile;
use overlay_model::{Attachment, OverlayAddress, chain};
use tracing::{info, warn};

use super::{EndpointChange, Owner, interface::refused, store::StoreError};
use crate::{
    problems::Kind,
    shared::{Ambiguous, Directory},
};

/// The part of an endpoint that could not be removed. Everything else was removed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DetachError {
    #[error("could not disconnect the endpoint")]
    Port {
        #[from]
        source: OperationError,
    },
    #[error("could not remove the endpoint's saved state")]
    Store {
        #[from]
        source: StoreError,
    },
}

/// Finds endpoints by name or ID, in one network or in all. Fails if there is none.
pub(crate) fn find(
    directory: &Directory,
    reference: &str,
    network: Option<&str>,
) -> Result<Vec<Arc<Attachment>>, ApiError> {
    let found = directory.find(reference, network).map_err(|Ambiguous| {
        ApiError::bad_request(format!(
            "multiple endpoints found with ID prefix {reference}"
        ))
        .with_help("use a longer prefix or the endpoint's name")
    })?;
    if found.is_empty() {
        let scope = network
            .map(|network| format!(" in network {network}"))
            .unwrap_or_default();
        return Err(ApiError::not_found(format!(
            "endpoint {reference} not found{scope} on this node"
        ))
        .with_help("run `overlay endpoint ls` to list endpoints"));
    }
    Ok(found)
}

impl Owner {
    /// Writes a new endpoint into the eBPF maps and to disk, and announces it. A failure changes nothing.
    pub(crate) fn connect(
        &mut self,
        mut attachment: Attachment,
    ) -> Result<Arc<Attachment>, ApiError> {
        // It may get the transit address of an endpoint that is gone, or need its source ports.
        self.sweep_connections();
        attachment.policy = self.current_policy(&attachment);
        self.reconciler
            .add(&attachment)
            .map_err(|error| refused(&error))?;
        if let Err(error) = self.store.save(&attachment) {
            if let Err(leftover) = self.reconciler.remove(&attachment) {
                warn!(
                    error = chain(&leftover),
                    "could not remove the unsaved endpoint from the data plane; will retry at the next audit"
                );
            }
            return Err(ApiError::internal(&error));
        }
        info!(
            endpoint = attachment.name,
            network = attachment.network,
            interface = attachment.host_interface,
            "attached"
        );
        self.summarise_policies();
        let attachment = Arc::new(attachment);
        self.shared.directory_mut().insert(Arc::clone(&attachment));
        if !attachment.is_unmoved() {
            self.route_groups(&attachment);
        }
        (self.on_change)(EndpointChange::Attached(Arc::clone(&attachment)));
        Ok(attachment)
    }

    /// Isolates an endpoint and saves the reason; `None` if there is no such endpoint.
    pub(super) fn isolate(
        &mut self,
        place: OverlayAddress,
        reason: String,
    ) -> Option<Arc<Attachment>> {
        let present = self.shared.directory().at(place).cloned()?;
        let attachment = Arc::new(Attachment {
            conflict: Some(reason),
            ..(*present).clone()
        });
        if let Err(error) = self.reconciler.isolate(&attachment) {
            warn!(
                error = chain(&error),
                endpoint = attachment.name,
                "could not fully isolate the endpoint; will retry at the next audit"
            );
        }
        self.save_again(&attachment);
        self.shared.directory_mut().insert(Arc::clone(&attachment));
        self.update_reply_paths(&present);
        Some(attachment)
    }

    /// Detaches endpoints, by name or identifier, in one network or in all. A failure of one does not stop the
    /// others.
    pub(crate) fn detach(
        &mut self,
        reference: &str,
        network: Option<&str>,
    ) -> Result<Vec<Arc<Attachment>>, ApiError> {
        let found = find(&self.shared.directory(), reference, network)?;
        let mut outcome = Ok(());
        for attachment in &found {
            let (endpoint, network) = (&attachment.name, &attachment.network);
            match self.disconnect(attachment) {
                Ok(()) => info!(endpoint, network, "detached"),
                Err(error) => {
                    warn!(
                        error = chain(&error),
                        endpoint, network, "could not fully detach the endpoint"
                    );
                    outcome = outcome.and(Err(error));
                }
            }
        }
        outcome.map_err(|error| ApiError::internal(&error))?;
        Ok(found)
    }

    /// Removes as much of an endpoint as possible.
    pub(super) fn disconnect(&mut self, attachment: &Attachment) -> Result<(), DetachError> {
        self.hand_over_default(attachment);
        self.hand_over_bridge_port(attachment);
        let connection = self.reconciler.remove(attachment);
        let interface = &attachment.host_interface;
        let device = self
            .reconciler
            .host_network()
            .remove(interface, attachment.host_ifindex);
        self.end_flows();
        self.summarise_policies();
        let file = self.store.remove(&attachment.id);
        let gone = self.shared.directory_mut().remove(&attachment.id);
        if let Some(gone) = gone {
            self.note_detached(&gone);
            self.update_reply_paths(&gone);
            if !gone.is_unmoved() {
                self.route_groups(&gone);
            }
            self.cooldown.begin(gone.places());
            self.forget_resolver(&gone);
            for kind in [Kind::Routes, Kind::File, Kind::Group] {
                self.shared.problems.resolve(kind, &gone.id);
            }
            (self.on_change)(EndpointChange::Detached(gone));
        }
        connection.and(device)?;
        Ok(file?)
    }

    /// Removes the `resolv.conf` of a named namespace without endpoints: it uses the host's resolvers again.
    fn forget_resolver(&self, gone: &Attachment) {
        let directory = self.shared.directory();
        if directory.all_of_namespace(gone.namespace).next().is_some() {
            return;
        }
        drop(directory);
        let Some(file) = NetnsFile::of(&gone.netns) else {
            return;
        };
        if let Err(error) = file.take() {
            warn!(
                error = chain(&error),
                file = %file.path().display(),
                "could not remove a stale resolv.conf; DNS lookups in its namespace will fail"
            );
        }
    }
}
