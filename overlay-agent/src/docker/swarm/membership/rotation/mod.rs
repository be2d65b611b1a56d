//! Replaces our secrets when Docker replaces its own, and those that a record without a seal has shown.

mod plan;

use std::time::Duration;

use overlay_api::{ApiError, refusals};
use overlay_cluster::{
    manager::Manager,
    state::{Change, Secret},
};
use tokio::time::Instant;
use tracing::info;

pub(super) use self::plan::Followed;
use self::plan::{Observed, Replace, decide};
use super::{
    plan::Nodes,
    record::{Autolock, Record},
    rotate_token,
};
use crate::{member::Access, problems::Problem};

/// How long nodes get to learn a key, and to agree on the xfrm states that follow from it.
const KEY_TIME: Duration = Duration::from_secs(30);

/// What the coordinator remembers.
#[derive(Default)]
pub(super) struct Rotation {
    /// The newest generation of the keys, and since when all nodes answer with it.
    newest_key: Option<(u32, Instant)>,
}

impl Rotation {
    /// Takes the steps that are due. Returns what to record.
    pub(super) async fn advance(
        &mut self,
        (access, manager): (&Access, &Manager),
        nodes: &Nodes,
        record: &Record,
        docker: Followed,
    ) -> Result<Followed, ApiError> {
        let ours = self
            .observe(manager, nodes)
            .ok_or_else(refusals::no_leader)?;
        let (steps, followed) = decide(record.followed.as_ref(), docker, &ours);
        for step in steps {
            // A key of the user's was never in Docker's store.
            if step != Replace::UnlockKey || record.autolock == Some(Autolock::Docker) {
                replace(access, manager, step).await?;
                info!(secret = ?step, "replaced a secret of the cluster");
            }
            if step == Replace::OldestKey {
                self.newest_key = None;
            }
        }
        Ok(followed)
    }

    fn observe(&mut self, manager: &Manager, nodes: &Nodes) -> Option<Observed> {
        let is_complete = nodes.ours.iter().all(|it| it.is_ready);
        manager.consensus().with_state(|state| {
            let (trust, keys) = (state.trust()?, state.key_generations()?);
            self.newest_key
                .take_if(|(known, _)| known != keys.end() || !is_complete);
            let (_, since) = self.newest_key.get_or_insert((*keys.end(), Instant::now()));
            Some(Observed {
                signer: trust.signer().name.clone(),
                is_rotating: trust.next().is_some(),
                keys,
                is_complete,
                is_settled: since.elapsed() >= KEY_TIME,
            })
        })
    }
}

async fn replace(access: &Access, manager: &Manager, step: Replace) -> Result<(), ApiError> {
    let secret = Secret::new(rand::random());
    let change = match step {
        Replace::Token(role) => return rotate_token(access, role).await,
        Replace::Authority => {
            let next = manager.next_authority().ok_or_else(refusals::no_leader)?;
            next.map_err(|error| ApiError::internal(&error))?.0
        }
        Replace::UnlockKey => Change::SetAutolock { key: Some(secret) },
        Replace::OldestKey => Change::RotateKeys { secret },
    };
    access.managers.change(change).await.map(drop)
}

/// While secrets are being replaced.
pub(super) fn progress(record: &Record, manager: &Manager, nodes: &Nodes) -> Option<Problem> {
    const WHAT: &str = "this cluster's CA and keys are being replaced";
    record.followed.as_ref()?.pending.as_ref()?;
    let (_, _, uncertified) = manager.root()?;
    let awaited = nodes
        .ours
        .iter()
        .filter(|it| !it.is_ready || uncertified.contains(&it.member.id));
    let awaited: Vec<&str> = awaited.map(|it| it.member.hostname.as_str()).collect();
    Some(if awaited.is_empty() {
        Problem::new(WHAT, "wait two minutes, then make a new backup")
    } else {
        Problem::new(
            format!(
                "{WHAT}; the old ones are valid until these nodes respond: {}",
                awaited.join(", ")
            ),
            "start overlay there, or remove the nodes with `docker node rm`",
        )
    })
}
