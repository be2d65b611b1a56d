//! Sends a request to one manager after the other until one responds.
//!
//! It starts with the manager that responded last and follows a redirect to the leader. The next manager is asked when
//! one fails, and also when one is silent: a host that has lost its power or its address closes no connection.
//! Requests carry an identifier, so a repeated request is not executed again. The pauses between rounds grow.

use std::{collections::BTreeSet, mem, net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};

use super::{Client, ClientError, Target, error::Retry, round::Round};
use crate::server::Path;

/// After this silence of a manager the next one is asked too. The first one may still respond.
const HEAD_START: Duration = Duration::from_secs(1);

impl Client {
    /// Tries all managers, round after round, until one responds or the time is up.
    pub(super) async fn ask_any(
        &self,
        path: Path,
        body: Bytes,
    ) -> Result<(SocketAddr, Bytes), ClientError> {
        let options = &self.shared.options;
        let deadline = Instant::now() + options.timing.total;
        let mut attempts = FuturesUnordered::new();
        let mut progress = Progress::default();
        let mut due = Instant::now();
        loop {
            let ended = tokio::select! {
                biased;
                Some(ended) = attempts.next() => Some(ended),
                () = wait_until(due), if due < deadline => None,
                else => return Err(progress.into_error()),
            };
            let now = Instant::now();
            match ended {
                Some((manager, Ok(answer))) => {
                    self.note_answer(manager);
                    return Ok((manager, answer));
                }
                Some((manager, Err(error))) => {
                    progress.fail(manager, error)?;
                    if progress.round.is_some() {
                        due = now;
                    }
                }
                None => match progress.next(|| self.round()) {
                    Step::Ask(manager) => {
                        let end = deadline.min(now + options.timing.answer);
                        let target = Target {
                            manager,
                            node: None,
                        };
                        let attempt = self.attempt(target, path, body.clone(), end);
                        attempts.push(async move { (manager, attempt.await) });
                        due = now + HEAD_START;
                    }
                    Step::Pause { rounds } => {
                        due = now + options.timing.backoff.pause(rounds, options.jitter.next());
                    }
                    Step::GiveUp => return Err(progress.into_error()),
                },
            }
        }
    }
}

/// Tokio's timer would wait for the next millisecond, even if `due` has passed.
async fn wait_until(due: Instant) {
    if Instant::now() < due {
        sleep_until(due).await;
    }
}

/// Which managers were asked for one request, and how they failed.
#[derive(Default)]
struct Progress {
    /// `None` between two rounds.
    round: Option<Round>,
    rounds: u32,
    /// Managers whose response is still awaited.
    pending: BTreeSet<SocketAddr>,
    /// One error for each manager, and a second one if it left a later request unanswered.
    failures: Vec<(SocketAddr, ClientError)>,
    /// Whether an error of this round may be gone in the next one.
    may_pass: bool,
}

enum Step {
    Ask(SocketAddr),
    /// A round has ended, after this many earlier ones.
    Pause {
        rounds: u32,
    },
    GiveUp,
}

impl Progress {
    fn next(&mut self, new_round: impl FnOnce() -> Round) -> Step {
        let round = self.round.get_or_insert_with(new_round);
        while let Some(manager) = round.next() {
            if self.pending.insert(manager) {
                return Step::Ask(manager);
            }
        }
        self.round = None;
        if !mem::take(&mut self.may_pass) && self.pending.is_empty() {
            return Step::GiveUp;
        }
        let rounds = self.rounds;
        self.rounds += 1;
        Step::Pause { rounds }
    }

    /// Records a manager's error, or returns it if it ends the request.
    fn fail(&mut self, manager: SocketAddr, error: ClientError) -> Result<(), ClientError> {
        self.pending.remove(&manager);
        let retry = error.retry();
        if retry == Retry::Never && error.is_refusal() {
            return Err(error);
        }
        self.may_pass |= retry != Retry::Never;
        if let (Retry::Leader(leader), Some(round)) = (retry, &mut self.round) {
            round.try_next(leader);
        }
        let is_unsure = error.may_be_done();
        match self.failures.iter_mut().rfind(|(of, _)| *of == manager) {
            // The caller must learn that the request may have been executed.
            Some((_, earlier)) if earlier.may_be_done() => (),
            // A timeout replaces no other error, which says more: the deadline cuts the last attempt short.
            Some((_, earlier)) if !error.is_timeout() => *earlier = error,
            Some(_) if !is_unsure => (),
            Some(_) | None => self.failures.push((manager, error)),
        }
        Ok(())
    }

    fn into_error(self) -> ClientError {
        ClientError::all(self.failures.into_iter().map(|(_, error)| error).collect())
    }
}
