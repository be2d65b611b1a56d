//! How a worker of Docker's swarm hears of ours, and proves who it is.
//!
//! A worker can read nothing of Docker's swarm but its own tasks. So it gets a task on a network whose options name our
//! managers. Docker hands them to the driver, which refuses the network, with its [`Answer`] as the reason. Docker stores that
//! as the error of the task, and tries again. Both directions pass Docker's authenticated connection to that very node, and no
//! container is started. Every reader of Docker's API sees both, so neither has a secret.

use std::{collections::BTreeMap, fmt, time::Duration};

use overlay_api::ApiError;
use overlay_cluster::pki::Fingerprint;
use overlay_model::NodeId;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::record::Admission;

/// Longer than a join takes to fail, and shorter than Docker waits for a task to end.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);

const ASKS: &str = "asks to join the overlay swarm with fingerprint ";
const JOINED: &str = "joined the overlay swarm as node ";

pub(in crate::docker) enum Answer {
    /// The node has chosen a secret, and waits for the managers to accept it in place of a token's.
    Asks(Fingerprint),
    Joined(NodeId),
}

pub(in crate::docker) struct Invitation(pub(super) Admission);

/// An invitation, and where to send the answer.
pub(in crate::docker) type Invited = (Invitation, oneshot::Sender<Result<Answer, ApiError>>);

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Invitation(…)")
    }
}

impl Invitation {
    /// From the options of a network.
    pub(in crate::docker) fn read(options: &BTreeMap<String, String>) -> Option<Self> {
        Admission::read(options).map(Self)
    }

    /// Has this node join. Returns the error that tells Docker's managers the outcome.
    pub(in crate::docker) async fn answer(self, to: &mpsc::UnboundedSender<Invited>) -> ApiError {
        let (answer, answered) = oneshot::channel();
        // If that fails, there is no answer.
        drop(to.send((self, answer)));
        match timeout(ANSWER_TIMEOUT, answered).await {
            Ok(Ok(Ok(Answer::Asks(secret)))) => ApiError::conflict(format!("{ASKS}{secret}")),
            Ok(Ok(Ok(Answer::Joined(node)))) => ApiError::conflict(format!("{JOINED}{node}")),
            Ok(Ok(Err(error))) => error,
            Ok(Err(_stopped)) => ApiError::unavailable("the agent is stopping"),
            Err(_elapsed) => ApiError::unavailable("it is still trying to reach a manager"),
        }
    }
}

impl Answer {
    /// From the error of a task.
    pub(super) fn read(error: &str) -> Option<Self> {
        let word_after = |text| {
            let (_, rest) = error.split_once(text)?;
            rest.split(|c: char| !c.is_ascii_alphanumeric()).next()
        };
        match word_after(JOINED) {
            Some(node) => node.parse().ok().map(Self::Joined),
            None => word_after(ASKS)?.parse().ok().map(Self::Asks),
        }
    }
}
