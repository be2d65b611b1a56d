//! The body of `/v1/watch`: one JSON document per line.

use std::{io, sync::Arc};

use axum::body::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use serde::Serialize;
use tokio::time::{Interval, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use super::{Changes, Managers, Peer, Route, Server, wire::Line};

pub(super) const NDJSON: &str = "application/x-ndjson";

struct Watcher<M: Managers> {
    server: Arc<Server<M>>,
    peer: Peer,
    changes: Changes<M::Change>,
    heartbeat: Interval,
    cancel: CancellationToken,
}

/// Sends lines until the manager has no more changes, the server ends, or the watcher loses access: its certificate
/// may expire, and it may be removed, while it watches.
pub(super) fn lines<M: Managers>(
    server: Arc<Server<M>>,
    peer: Peer,
    changes: Changes<M::Change>,
    cancel: CancellationToken,
) -> impl Stream<Item = io::Result<Bytes>> {
    // After the first heartbeat, which is due at once, all watchers get theirs together. Waking the process for each of them
    // would cost more than sending it.
    let mut heartbeat = interval_at(server.started, server.limits.heartbeat);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let watcher = Watcher {
        server,
        peer,
        changes,
        heartbeat,
        cancel,
    };
    stream::unfold(watcher, async |mut watcher| {
        let line = watcher.next().await?;
        Some((encode(&line), watcher))
    })
}

impl<M: Managers> Watcher<M> {
    async fn next(&mut self) -> Option<Line<M::Change>> {
        let line = tokio::select! {
            biased;
            () = self.cancel.cancelled() => None,
            // Before changes, so that a flood of them does not keep a removed node connected.
            _ = self.heartbeat.tick() => Some(Line::Heartbeat),
            change = self.changes.next() => change.map(Line::Change),
        };
        let is_allowed = self.server.node(&self.peer, Route::Watch).is_ok();
        line.filter(|_line| is_allowed)
    }
}

fn encode(line: &Line<impl Serialize>) -> io::Result<Bytes> {
    let mut text = serde_json::to_vec(line)?;
    text.push(b'\n');
    Ok(text.into())
}
