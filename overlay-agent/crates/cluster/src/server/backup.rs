//! Sealed backups: workers fetch them during normal operation, and return them to a manager that is being restored.

use std::sync::Arc;

use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State,
};
use serde::{Deserialize, Serialize};

use super::{Managers, Peer, Privilege, RaftCall, Route, Server, ServerError};

/// Requests the state if it is newer than an index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BackupRequest {
    /// The index of the node's backup.
    pub(crate) after: u64,
}

/// Returns the latest backup; empty if the node already has it.
pub(super) async fn fetch<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Result<Bytes, ServerError> {
    server.node(&peer, Route::Watch)?;
    let route = Route::Request(Privilege::Node);
    let body = server.receive(body, route, None).await?;
    let BackupRequest { after } = server.parse(&body)?;
    server.managers.sealed_backup(after).await
}

/// Accepts a backup that a node has kept.
pub(super) async fn give_back<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Result<(), ServerError> {
    let caller = server.node(&peer, Route::Watch)?;
    server.managers.expects_backups()?;
    let call = Some(RaftCall::Snapshot);
    let body = server.receive(body, Route::Raft, call).await?;
    server.managers.take_backup(caller.node, &body)
}
