//! Fetches and returns sealed backups.

use bytes::Bytes;

use super::{Client, ClientError};
use crate::server::{BackupRequest, Path};

impl Client {
    /// The swarm's state as a sealed backup, if it is newer than index `after` of the managers' log.
    ///
    /// # Errors
    /// A conflict means that the manager is being restored, and needs the backup that this node has.
    pub async fn sealed_backup(&self, after: u64) -> Result<Option<Bytes>, ClientError> {
        let request = serde_json::to_vec(&BackupRequest { after }).map_err(ClientError::Encode)?;
        let (_, sealed) = self.ask_any(Path::Backup, request.into()).await?;
        Ok(Some(sealed).filter(|sealed| !sealed.is_empty()))
    }

    /// Sends this node's sealed backup to a manager that is being restored.
    pub async fn give_backup(&self, sealed: Bytes) -> Result<(), ClientError> {
        self.ask_any(Path::ReturnBackup, sealed).await?;
        Ok(())
    }
}
