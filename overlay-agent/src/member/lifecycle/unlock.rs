//! `swarm unlock`: lets a manager read its encrypted files after a restart.

use overlay_api::{ApiError, types::SwarmUnlock};
use overlay_cluster::lock::parse_key;

use super::Lifecycle;

impl Lifecycle {
    /// Unlocks this manager, and resumes its membership.
    pub(crate) async fn unlock(&self, request: &SwarmUnlock) -> Result<(), ApiError> {
        const HELP: &str = "run `overlay swarm unlock-key` on an unlocked manager to show the key; if the key was \
                            rotated while this manager was down, enter the previous key";
        if !self.disk().is_locked() {
            self.access()?;
            return Err(ApiError::conflict("cluster is not locked"));
        }
        let key = parse_key(request.unlock_key.reveal())
            .map_err(|error| ApiError::bad_request(error.to_string()).with_help(HELP))?;
        if !self.unlock_with(&key).await {
            return Err(ApiError::forbidden("invalid unlock key").with_help(HELP));
        }
        self.access().map(drop)
    }
}
