//! Watches the cluster's state through any manager.

use std::{marker::PhantomData, net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{Client, ClientError, answer, lines::Lines, request, round::Round};
use crate::server::{Indexed, wire::Line};

/// How long a watched manager may be silent after another one has confirmed a change of this node.
const LAG: Duration = Duration::from_millis(400);

/// A change that a manager has confirmed.
#[derive(Clone, Copy)]
pub(super) struct Written {
    index: u64,
    by: Option<SocketAddr>,
    at: Instant,
}

impl Client {
    /// Reports that the last request made the change `index`. A watch that stays silent then moves to the manager that
    /// responded, without waiting for missed heartbeats.
    pub fn expect_change(&self, index: u64) {
        let (by, at) = (self.managers().preferred, Instant::now());
        self.shared
            .written
            .send_replace(Some(Written { index, by, at }));
    }

    /// Completes when `manager`, which sent `index` last and nothing after `heard`, is late with an expected change.
    async fn overdue(&self, manager: SocketAddr, index: Option<u64>, heard: Instant) {
        let mut written = self.shared.written.subscribe();
        let is_missing =
            |it: Written| Some(it.index) > index && it.by != Some(manager) && it.at >= heard;
        // The sender lives as long as `self`.
        drop(
            written
                .wait_for(|written| written.is_some_and(is_missing))
                .await,
        );
        sleep(LAG).await;
    }
}

/// A stream of changes that never ends: when a manager is gone, the next one continues from the same index.
pub struct Watch<C> {
    client: Client,
    /// Index of the last change returned.
    index: Option<u64>,
    stage: Stage,
    /// The managers left in this round.
    round: Option<Round>,
    /// Failures since the last received line.
    failures: u32,
    changes: PhantomData<fn() -> C>,
}

enum Stage {
    /// Does not connect before this time.
    Waiting(Instant),
    Connecting(BoxFuture<'static, Result<Lines, ClientError>>),
    /// The time of the last received line.
    Reading(Box<Lines>, Instant),
}

/// Events of a watch.
#[derive(Debug)]
pub enum Watched<C> {
    /// A manager serves the watch from now on.
    Connected {
        manager: SocketAddr,
    },
    Change(Indexed<C>),
    /// A manager does not serve the watch, or no longer; the next call tries another one. That rarely helps after a
    /// refusal, such as a removal from the cluster.
    Lost {
        error: ClientError,
        /// The next call waits this long before it connects.
        pause: Duration,
    },
}

impl<C: DeserializeOwned> Watch<C> {
    pub(super) fn new(client: Client, index: Option<u64>) -> Self {
        Self {
            client,
            index,
            stage: Stage::Waiting(Instant::now()),
            round: None,
            failures: 0,
            changes: PhantomData,
        }
    }

    /// Index of the last change returned; a new watch can continue from there.
    pub fn index(&self) -> Option<u64> {
        self.index
    }

    /// Waits for the next event. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Watched<C> {
        loop {
            match &mut self.stage {
                Stage::Waiting(end) => {
                    sleep_until(*end).await;
                    self.stage = match self.next_manager() {
                        Some(manager) => Stage::Connecting(
                            open(self.client.clone(), manager, self.index).boxed(),
                        ),
                        None => return self.lost(None, ClientError::NoManager),
                    };
                }
                Stage::Connecting(opening) => match opening.await {
                    Ok(lines) => {
                        let manager = lines.manager;
                        self.stage = Stage::Reading(Box::new(lines), Instant::now());
                        return Watched::Connected { manager };
                    }
                    Err(error) => return self.lost(None, error),
                },
                Stage::Reading(lines, heard) => {
                    let manager = lines.manager;
                    let end = *heard + self.client.shared.options.timing.silence;
                    let overdue = self.client.overdue(manager, self.index, *heard);
                    let line = tokio::select! {
                        biased;
                        line = read(lines, end) => line,
                        () = overdue => Err(ClientError::Silent { manager }),
                    };
                    match line {
                        Ok(line) => {
                            *heard = Instant::now();
                            self.client.note_heard();
                            self.failures = 0;
                            self.round = None;
                            if let Line::Change(change) = line {
                                self.index = Some(change.index);
                                return Watched::Change(change);
                            }
                        }
                        Err(error) => return self.lost(Some(manager), error),
                    }
                }
            }
        }
    }

    /// Continues from this index, or from the beginning, with another manager, because the current one is behind.
    pub fn leave(&mut self, index: Option<u64>) {
        self.index = index;
        if let Stage::Reading(lines, _) = &self.stage {
            let manager = lines.manager;
            self.reconnect_later(Some(manager));
        }
    }

    fn next_manager(&mut self) -> Option<SocketAddr> {
        let round = self.round.take().filter(Round::has_next);
        self.round
            .insert(round.unwrap_or_else(|| self.client.round()))
            .next()
    }

    fn lost(&mut self, manager: Option<SocketAddr>, error: ClientError) -> Watched<C> {
        let pause = self.reconnect_later(manager);
        Watched::Lost { error, pause }
    }

    /// Pauses before the next connection. The manager that served the watch until now is tried last in the next round.
    fn reconnect_later(&mut self, manager: Option<SocketAddr>) -> Duration {
        if let Some(manager) = manager {
            let mut round = self.client.round();
            round.try_last(manager);
            self.round = Some(round);
        }
        // Only the first attempt of a round waits: all nodes may have lost the same manager at once.
        let goes_on = manager.is_none() && self.round.as_ref().is_some_and(Round::has_next);
        let pause = if goes_on {
            Duration::ZERO
        } else {
            let options = &self.client.shared.options;
            let failures = self.failures;
            self.failures = failures.saturating_add(1);
            options
                .timing
                .backoff
                .pause(failures, options.jitter.next())
        };
        self.stage = Stage::Waiting(Instant::now() + pause);
        pause
    }
}

async fn open(
    client: Client,
    manager: SocketAddr,
    index: Option<u64>,
) -> Result<Lines, ClientError> {
    let opening = async {
        let connection = client.connect(manager).await?;
        let path = match index {
            Some(index) => format!("/v1/watch?index={index}"),
            None => "/v1/watch".to_owned(),
        };
        let request = request(&client, manager, Method::GET, &path, Bytes::new())?;
        let exchange = connection.send(manager, request).await?;
        client.note_original(&exchange.response);
        let status = exchange.response.status();
        if status == StatusCode::OK {
            return Ok(Lines::new(manager, exchange));
        }
        let (body, _connection) = answer::receive(manager, exchange).await?;
        Err(answer::refusal(manager, status, &body))
    };
    timeout(client.shared.options.timing.answer, opening)
        .await
        .map_err(|_elapsed| ClientError::TimedOut { manager })?
}

async fn read<C: DeserializeOwned>(
    lines: &mut Lines,
    end: Instant,
) -> Result<Line<C>, ClientError> {
    let manager = lines.manager;
    let line = timeout_at(end, lines.next())
        .await
        .map_err(|_elapsed| ClientError::Silent { manager })?;
    answer::parse(manager, &line?)
}
