//! Backups made by a manager.

use bytes::Bytes;
use overlay_model::ClusterId;

use super::{Manager, undecided};
use crate::{
    node::backup::{About, Backup, BackupError, Sealed},
    server::ServerError,
    state::State,
};

impl Manager {
    /// The state of this manager, even if other managers are ahead.
    pub fn known_backup(&self) -> Option<Backup> {
        self.consensus
            .with_state(|state| Backup::new(state, |swarm, index| self.about(state, swarm, index)))
    }

    /// Opens a backup that was sealed for this swarm.
    pub fn open_backup(&self, sealed: &[u8]) -> Result<Backup, BackupError> {
        let sealed = Sealed::from_bytes(sealed)?;
        self.consensus.with_state(|state| sealed.open(state))
    }

    /// A sealed backup of everything that was acknowledged, [except Docker's tasks](State::without_tasks); empty if that has not
    /// changed after `after`. Only the leader can make it.
    pub(super) async fn seal_backup(&self, after: u64) -> Result<Bytes, ServerError> {
        // Workers ask every few seconds, and there is rarely anything new.
        if self.is_current() && self.consensus.with_state(State::settled) <= after {
            return Ok(Bytes::new());
        }
        let look = |state: &State| {
            let is_newer = state.settled() > after;
            let about = |swarm, index| About {
                is_current: true,
                ..self.about(state, swarm, index)
            };
            is_newer
                .then(|| Backup::new(&state.without_tasks(), about))
                .flatten()
        };
        let looked = self.consensus.read(look).await;
        let Some(backup) = looked.map_err(|error| undecided(&error))? else {
            return Ok(Bytes::new());
        };
        let sealed = Sealed::seal(&backup).map_err(|error| ServerError::internal(&error))?;
        Ok(sealed.to_bytes().into())
    }

    fn about(&self, state: &State, swarm: ClusterId, index: u64) -> About {
        let node = self.consensus.id();
        let record = state.node(node);
        About {
            swarm,
            index,
            made: self.clock.now(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node,
            hostname: record.map_or_else(String::new, |record| record.member.hostname.clone()),
            epoch: self.consensus.epoch(),
            is_current: false,
        }
    }
}
