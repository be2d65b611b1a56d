//! A manager's health check of itself.

use overlay_model::chain;

use super::Manager;
use crate::server::Health;

impl Manager {
    /// Looks at the log, and tries a write on its disk.
    pub async fn observe(&self) -> Health {
        let consensus = &self.consensus;
        let log = consensus.path().to_owned();
        let probing = tokio::task::spawn_blocking(move || {
            let directory = log.with_file_name("");
            if log.exists() {
                overlay_files::probe(&directory)
                    .err()
                    .map(|error| chain(&error))
            } else {
                Some(format!(
                    "{} was removed while the agent was running",
                    log.display()
                ))
            }
        });
        let disk_fault = probing
            .await
            .unwrap_or_else(|panic| Some(panic.to_string()));
        let agents = self.known_agents.latest().into_iter();
        let connected = agents.filter(|(_, agent)| agent.seen.is_zero());
        Health {
            voters: consensus.voters().into_iter().map(|(id, _)| id).collect(),
            has_leader: consensus.leader().borrow().is_some(),
            epoch: consensus.epoch(),
            log_fault: consensus.fault().map(|fault| chain(&fault)),
            disk_fault,
            versions: connected.map(|(id, agent)| (id, agent.version)).collect(),
        }
    }
}
