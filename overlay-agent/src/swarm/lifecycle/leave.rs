//! `swarm leave`: ends the membership, and deletes what belongs to it.

use std::time::Duration;

use overlay_api::{ApiError, ErrorKind, refusals, types::SwarmLeave};
use overlay_cluster::manager::ManagerRequest;
use overlay_model::Role;
use tracing::info;

use super::Lifecycle;
use crate::{
    swarm::member::{Access, remove_plane},
    uninstall::remove_endpoints,
};

/// How long a leaving manager waits until the others no longer need its vote.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

impl Lifecycle {
    /// Leaves the swarm. A manager's log is deleted only when the others can go on without it, or by force.
    pub(crate) async fn leave(&self, request: SwarmLeave) -> Result<(), ApiError> {
        let mut member = self.member.lock().await;
        let access = self.access.borrow().clone();
        let Some(access) = access else {
            return self.discard_leftovers(request);
        };
        let force = request.force;
        let is_member = access.node.is_known();
        if is_member
            && let Err(error) = access.managers.ask(ManagerRequest::Leave { force }).await
            && !force
        {
            return Err(if error.kind == ErrorKind::Unavailable {
                error.with_help(if access.local.is_manager {
                    "bring a majority of the managers back; `overlay swarm leave --force` leaves all the same, and \
                     deletes what this one knows of the swarm"
                } else {
                    "`overlay swarm leave --force` leaves all the same"
                })
            } else {
                error
            });
        }
        let has_others = view_has_other_managers(&access);
        if has_others && !access.node.is_released(RELEASE_TIMEOUT).await && !force {
            return Err(ApiError::unavailable(
                "the other managers still count on this one's vote, and could not go on without it yet",
            )
            .with_help(
                "run `overlay swarm leave` again when they answer; with --force this node goes at once, and the \
                 others may be without a majority",
            ));
        }
        if let Some(running) = &*member {
            running.may_end.cancel();
        }
        if access.gossip.leave().await.is_err() {
            info!("the gossip had ended before");
        }
        self.detach_all().await?;
        drop(access);
        if let Some(running) = member.take() {
            self.stop(running).await;
        }
        remove_plane(&self.context.settings);
        let deleted = self.context.disk.destroy();
        deleted.map_err(|error| ApiError::internal(&error))?;
        info!("left the swarm");
        Ok(())
    }

    /// Gives up a membership that could not be resumed; only by force.
    fn discard_leftovers(&self, request: SwarmLeave) -> Result<(), ApiError> {
        if !self.context.disk.has_node() {
            return Err(refusals::not_in_swarm());
        }
        if !request.force {
            let help = if self.context.disk.has_log() {
                "let the agent take it up again; --force deletes this manager's log, which may be the swarm's last"
            } else {
                "use --force to give it up"
            };
            let message =
                "this node's part in its swarm could not be taken up; see the agent's log";
            return Err(ApiError::conflict(message).with_help(help));
        }
        // Otherwise the next swarm would take them for endpoints of its own network with the same VNI.
        let settings = &self.context.settings;
        let removed = remove_endpoints(&settings.data_dir, &settings.run_dir);
        removed.map_err(|error| ApiError::internal(&error))?;
        remove_plane(settings);
        let deleted = self.context.disk.destroy();
        deleted.map_err(|error| ApiError::internal(&error))
    }

    async fn detach_all(&self) -> Result<(), ApiError> {
        let Some(plane) = self.context.planes.borrow().clone() else {
            return Ok(());
        };
        let all = plane.shared.directory().all();
        for id in all.into_keys() {
            let command = |answer| crate::owner::Command::Detach(id, None, answer);
            crate::owner::ask(&plane.commands, command).await??;
        }
        Ok(())
    }
}

fn view_has_other_managers(access: &Access) -> bool {
    let view = access.view.borrow();
    let mut others = view.members.values();
    others.any(|member| member.role == Role::Manager && member.id != access.local.node)
}
