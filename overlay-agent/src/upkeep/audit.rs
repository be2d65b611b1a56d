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
use tokio::{sync::mpsc, task};
use tracing::error;

use crate::{
    owner::{self, Command, Owner, Stopping},
    shared::Shared,
};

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

/// Audits at this interval. Ends when the owner does.
pub(super) async fn audit_periodically(
    interval: Duration,
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
) {
    loop {
        tokio::time::sleep(interval).await;
        match audit(&commands, &shared).await {
            Ok(_) => {}
            Err(AuditError::Stopping(_)) => return,
            Err(error) => {
                error!(error = chain(&error), "audit failed");
            }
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
