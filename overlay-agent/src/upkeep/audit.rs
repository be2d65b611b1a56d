//! Compares the kernel state with the expected state, periodically and on request. The comparison runs on another
//! thread, so the owner can keep attaching endpoints; the owner only receives the differences.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_api::{
    ApiError,
    types::{self, AuditReport},
};
use overlay_datapath::{
    bpf::{self, map_name, program_name},
    control::{Action, DriftKind, DriftReport, Expected, OperationError, Repair},
};
use overlay_model::chain;
use tokio::{
    sync::{mpsc, watch},
    task, time,
};
use tracing::error;

use crate::{
    owner::{self, Command, Owner, Stopping},
    shared::Shared,
};

/// The wait after a first failed repair; each further failure doubles it.
const FIRST_RETRY: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
pub(crate) enum AuditError {
    #[error("could not open the data plane")]
    Open {
        #[from]
        source: bpf::Error,
    },
    #[error("could not check or repair the data plane")]
    Port {
        #[from]
        source: OperationError,
    },
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

/// Audits at this interval, and sooner after a failed repair. Ends when the owner does.
pub(super) async fn audit_periodically(
    interval: Duration,
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
) {
    let mut failures = shared.failed_repairs.subscribe();
    loop {
        until_due(interval, &mut failures).await;
        match audit(&commands, &shared).await {
            Ok(_) => {}
            Err(AuditError::Stopping(_)) => return,
            Err(error) => {
                error!(error = chain(&error), "audit failed");
            }
        }
    }
}

/// Waits for the next audit. A repair fails if another program changes a device at the same moment, and no notification
/// says when it can succeed.
async fn until_due(interval: Duration, failures: &mut watch::Receiver<u32>) {
    let (began, mut due) = (time::Instant::now(), interval);
    while let Ok(Ok(())) =
        time::timeout(due.saturating_sub(began.elapsed()), failures.changed()).await
    {
        if let Some(doublings) = failures.borrow_and_update().checked_sub(1) {
            let wait = FIRST_RETRY.saturating_mul(2_u32.saturating_pow(doublings));
            due = due.min(began.elapsed() + wait);
        }
    }
}

/// Compares everything once and repairs what differs.
pub(crate) async fn audit(
    commands: &mpsc::Sender<Command>,
    shared: &Arc<Shared>,
) -> Result<AuditReport, AuditError> {
    let started = Instant::now();
    let expected = owner::call(commands, Owner::expected).await?;
    let drift = match expected {
        Some(expected) => compare(Arc::clone(shared), expected).await?,
        None => DriftReport::default(),
    };
    let checked = drift.checked;
    let repairs = owner::call(commands, move |owner| owner.repair(&drift)).await??;
    Ok(AuditReport {
        checked,
        repaired: repairs.into_iter().map(api_repair).collect(),
        duration_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
    })
}

impl From<AuditError> for ApiError {
    fn from(error: AuditError) -> Self {
        Self::internal(&error)
    }
}

async fn compare(shared: Arc<Shared>, expected: Expected) -> Result<DriftReport, AuditError> {
    let read = move || {
        let inspector = shared.inspect()?;
        Ok(DriftReport::take(&inspector, &expected)?)
    };
    task::spawn_blocking(read)
        .await
        .unwrap_or(Err(Stopping.into()))
}

fn api_repair(repair: Repair) -> types::Repair {
    let kind = match repair.kind {
        DriftKind::Entry(table) => map_name(table),
        DriftKind::Hook(_) => "link",
        DriftKind::Tunnel => "vxlan",
        DriftKind::Gateway => "gateway",
        DriftKind::Rules => "nftables",
        DriftKind::Endpoint => "endpoint",
    };
    let action = match repair.action {
        Action::Added => "added",
        Action::Changed => "changed",
        Action::Removed => "removed",
    };
    let object = match repair.kind {
        DriftKind::Hook(program) => format!("{} at {}", program_name(program), repair.object),
        DriftKind::Entry(_)
        | DriftKind::Tunnel
        | DriftKind::Gateway
        | DriftKind::Rules
        | DriftKind::Endpoint => repair.object,
    };
    types::Repair {
        kind: kind.to_owned(),
        object,
        action: action.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_slow_down_to_the_interval() {
        let (owner, mut failures) = watch::channel(0);
        for (reported, expected_ms) in [
            (Some(1), 250),
            (Some(3), 1_000),
            // An audit that ends before its repair reports nothing.
            (None, 30_000),
            (Some(u32::MAX), 30_000),
            (Some(0), 30_000),
        ] {
            if let Some(count) = reported {
                owner.send_replace(count);
            }
            let began = time::Instant::now();

            until_due(Duration::from_secs(30), &mut failures).await;

            assert_eq!(began.elapsed().as_millis(), expected_ms, "{reported:?}");
        }
    }
}
