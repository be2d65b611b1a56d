//! `swarm leave`: leaves the swarm and deletes its local state.

use std::time::Duration;

use overlay_api::{ApiError, ErrorKind, types::SwarmLeave};
use overlay_model::Role;
use tracing::info;

use super::Lifecycle;
use crate::{
    member::{
        advice,
        running::{Access, remove_plane},
    },
    owner,
};

/// How long a leaving manager waits until the others no longer need its vote.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

impl Lifecycle {
    /// Leaves the swarm. A manager's Raft log is deleted only if the other managers can continue without it, or by
    /// force. A log that is not in use is moved aside, and the returned warning says where.
    pub(crate) async fn leave(&self, request: SwarmLeave) -> Result<Vec<String>, ApiError> {
        let mut member = self.member.lock().await;
        let access = self.access.borrow().clone();
        let Some(access) = access else {
            return self.discard_leftovers(request);
        };
        let force = request.force;
        let is_member = access.node.is_known();
        if is_member
            && let Err(error) = access.managers.leave(force).await
            && !force
        {
            return Err(if error.kind == ErrorKind::Unavailable {
                error.with_help(if access.manager().is_some() {
                    "bring a majority of the managers back online, or run `overlay swarm leave --force` to leave \
                     anyway and delete this manager's copy of the cluster state"
                } else {
                    "run `overlay swarm leave --force` to leave anyway"
                })
            } else {
                error
            });
        }
        let has_others = view_has_other_managers(&access);
        if has_others && !access.node.is_released(RELEASE_TIMEOUT).await && !force {
            return Err(ApiError::unavailable(
                "the other managers still need this manager's vote and cannot continue without it yet",
            )
            .with_help(
                "run `overlay swarm leave` again when they are reachable, or use --force to leave immediately, which \
                 may leave them without a majority",
            ));
        }
        if let Some(running) = &*member {
            running.may_end.cancel();
        }
        if access.gossip.leave().await.is_err() {
            info!("could not announce the departure: gossip has already stopped");
        }
        self.detach_all().await?;
        let is_log_in_use = access.manager().is_some();
        drop(access);
        self.stop(member.take()).await;
        remove_plane(&self.context.settings);
        let kept = if is_log_in_use {
            self.disk().destroy().map(|()| None)
        } else {
            self.disk().clear(self.context.clock.now())
        };
        let kept = kept.map_err(|error| ApiError::internal(&error))?;
        info!("left the cluster");
        Ok(advice::moved_state(kept))
    }

    /// Discards a membership that could not be resumed. Requires `--force`.
    fn discard_leftovers(&self, request: SwarmLeave) -> Result<Vec<String>, ApiError> {
        if !self.context.disk.has_node() {
            return Err(self.unavailable_error());
        }
        if !request.force {
            return Err(ApiError::conflict(self.unavailable_error().error)
                .with_help("use --force to leave anyway"));
        }
        self.clear()
    }

    pub(super) async fn detach_all(&self) -> Result<(), ApiError> {
        let Some(plane) = self.context.planes.borrow().clone() else {
            return Ok(());
        };
        let all = plane.shared.directory().all();
        for id in all.into_keys() {
            let detached = owner::call(&plane.commands, move |owner| owner.detach(&id, None));
            // Its container may have ended meanwhile.
            if let Err(error) = detached.await?
                && error.kind != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn view_has_other_managers(access: &Access) -> bool {
    let view = access.view.borrow();
    let mut others = view.members.values();
    others.any(|member| member.role == Role::Manager && member.id != access.local.node)
}
