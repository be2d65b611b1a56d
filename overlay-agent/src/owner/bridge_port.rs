//! Extends the policy and the counters of one endpoint to its container's interface on Docker's gateway.

use std::sync::Arc;

use overlay_api::ApiError;
use overlay_datapath::control::policy::Subject;
use overlay_kernel::netlink::{self, Namespace, Socket};
use overlay_model::{Attachment, BridgePort, Desired, chain, policy::Interface};
use tracing::warn;

use super::Owner;
use crate::host_network::docker_gateway;

impl Owner {
    /// Looks for the bridge port of an endpoint's container. If the programs cannot watch it, a container with a policy
    /// loses it until they can.
    pub(super) fn follow_bridge_port(&mut self, endpoint: &Attachment) -> Result<(), ApiError> {
        let candidates = self.candidates(endpoint);
        let Some(first) = candidates.first() else {
            return Ok(());
        };
        let port = find(&candidates).map_err(|error| ApiError::internal(&error))?;
        let holder = Attachment {
            bridge_port: port,
            ..Attachment::clone(first)
        };
        let is_new = candidates
            .iter()
            .all(|it| it.bridge_port != holder.bridge_port);
        if is_new {
            // Before the file names the port: other processes then take it for guarded.
            let written = self.reconciler.update_policies([&holder]);
            self.finish_policies(written);
        }
        // The new holder comes first, so that the port is never without one.
        let mut saved = self
            .save_amended(Arc::clone(first), holder.clone())
            .map(drop);
        for other in candidates.iter().skip(1) {
            let without = Attachment {
                bridge_port: None,
                ..Attachment::clone(other)
            };
            saved = saved.and_then(|()| self.save_amended(Arc::clone(other), without).map(drop));
        }
        // Without the socket programs, the port decides how UDP replies are routed.
        if is_new && !self.shared.balances_sockets() {
            for endpoint in self
                .of_container(&holder)
                .iter()
                .filter(|it| it.has_reply_path())
            {
                self.reroute_udp_replies(endpoint);
            }
        }
        let Some(port) = &holder.bridge_port else {
            return saved;
        };
        let is_watched = self.reconciler.watches_bridge_port(port.ifindex);
        let is_closed = !is_watched && closes_unwatched(&holder, &self.shared.desired());
        docker_gateway::set_closed(&holder, is_closed)
            .map_err(|error| ApiError::internal(&error))?;
        if !is_watched {
            return Err(ApiError::unavailable(format!(
                "no eBPF program is attached to its interface on {}",
                docker_gateway::NAME
            ))
            .with_help("run `overlay repair` to attach it"));
        }
        saved
    }

    /// Before an endpoint goes, another one of its container takes its bridge port.
    pub(super) fn hand_over_bridge_port(&mut self, leaving: &Attachment) {
        if leaving.bridge_port.is_none() {
            return;
        }
        let mut others = self.candidates(leaving).into_iter();
        let taken = others.find(|it| it.id != leaving.id).map(|next| {
            let holder = Attachment {
                bridge_port: leaving.bridge_port.clone(),
                ..Attachment::clone(&next)
            };
            self.save_amended(next, holder)
        });
        match taken {
            Some(Ok(_)) => {}
            Some(Err(error)) => {
                warn!(%error, endpoint = leaving.name, "could not pass the container's interface on Docker's gateway to its next endpoint");
            }
            None => close_abandoned(leaving, &self.shared.desired()),
        }
    }

    /// The container's endpoints with Docker's gateway. With ours, the first one would have the default route.
    fn candidates(&self, endpoint: &Attachment) -> Vec<Arc<Attachment>> {
        let directory = self.shared.directory();
        let all = directory.all_of_path(&endpoint.netns);
        let mut all: Vec<_> = all.filter(|it| it.has_docker_gateway()).cloned().collect();
        all.sort_by_cached_key(|it| {
            (
                it.conflict.is_some(),
                it.search_order.position,
                it.network.clone(),
            )
        });
        all
    }
}

/// The port that one of a container's endpoints has. It stays as long as the host has it: the container could hide its own end.
pub(super) fn known(endpoints: &[Arc<Attachment>]) -> Result<Option<&BridgePort>, netlink::Error> {
    for known in endpoints.iter().filter_map(|it| it.bridge_port.as_ref()) {
        if docker_gateway::port(&mut Socket::open()?, known.ifindex)?.is_some() {
            return Ok(Some(known));
        }
    }
    Ok(None)
}

fn find(endpoints: &[Arc<Attachment>]) -> Result<Option<BridgePort>, netlink::Error> {
    if let Some(known) = known(endpoints)? {
        return Ok(Some(known.clone()));
    }
    match endpoints.first().map(|it| Namespace::open(&it.netns)) {
        Some(Ok(namespace)) => docker_gateway::find_port(&namespace),
        Some(Err(error)) if !error.is_not_found() => Err(error),
        Some(Err(_)) | None => Ok(None),
    }
}

fn closes_unwatched(endpoint: &Attachment, desired: &Desired) -> bool {
    let subject = Subject::new(endpoint, desired.network_by_vni(endpoint.vni));
    subject.enforced_rules().closes(Interface::Unwatched)
}

/// A container must not escape its policy by losing its last endpoint. Docker removes the port next, or the agent replaces the endpoint.
pub(super) fn close_abandoned(leaving: &Attachment, desired: &Desired) {
    if closes_unwatched(leaving, desired) {
        close(leaving);
    }
}

/// Sets an endpoint's port down, unless networks of other drivers need it.
pub(super) fn close(leaving: &Attachment) {
    if leaving.search_order.foreign.is_empty()
        && let Err(error) = docker_gateway::set_closed(leaving, true)
    {
        warn!(
            error = chain(&error),
            endpoint = leaving.name,
            "could not close the container's interface on Docker's gateway, so its policy no longer applies there"
        );
    }
}
