//! Creates swarm backups, for recovery after all managers are lost.

use overlay_api::{ApiError, refusals, types::BackupContent};
use overlay_cluster::node::backup::Backup;

use super::{managers::api_error, running::Access};

impl Access {
    /// The state of the swarm's leader; with `force` this manager's own state, if there is no leader.
    pub(crate) async fn backup(&self, force: bool) -> Result<Backup, ApiError> {
        let manager = self.manager().ok_or_else(refusals::not_a_manager)?;
        let refused = match self.node.client().sealed_backup(0).await {
            Ok(Some(sealed)) => {
                return manager
                    .open_backup(&sealed)
                    .map_err(|error| ApiError::internal(&error));
            }
            Ok(None) => refusals::no_leader(),
            Err(error) => api_error(&error),
        };
        if force {
            manager.known_backup().ok_or_else(refusals::no_leader)
        } else {
            Err(refused.with_help(
                "the latest state cannot be determined without a leader; run `overlay swarm backup --force` to back \
                 up this manager's local state",
            ))
        }
    }
}

pub(crate) fn content(backup: &Backup) -> BackupContent {
    let [nodes, networks, services] = backup.counts().map(|count| count as u64);
    BackupContent {
        swarm: backup.about.swarm,
        made: backup.about.made,
        is_current: backup.about.is_current,
        nodes,
        networks,
        services,
    }
}
