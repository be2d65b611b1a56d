//! The deadline of a request: after its sender has given up, no manager begins to execute it.
//!
//! Clocks differ, so a client does not send a time. It sends a timeout that counts from the last event on the
//! connection: the handshake, or the previous response. That event happens on the manager first, so the manager's
//! deadline is never later than the client's, however long the request was under way.

use std::{self, future::poll_fn, pin::pin, task::Poll};

use hyper::HeaderMap;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{ServerError, headers};
use crate::consensus::MAYBE;

const EXPIRED: &str = "the request timed out";

/// Leads up to [`MAYBE`], whose wording is fixed.
const LIKELY_CAUSE: &str = ", possibly because too few managers are online.";

/// The time of the last event on a connection.
pub(super) struct LastEvent(Mutex<Instant>);

impl LastEvent {
    pub(super) fn now() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub(super) fn update(&self) {
        *self.0.lock() = Instant::now();
    }

    /// `None` for consensus messages.
    pub(super) fn deadline(&self, headers: &HeaderMap) -> Option<Instant> {
        let last = self.0.lock();
        last.checked_add(headers::timeout(headers)?)
    }
}

/// Runs `work` until the deadline. Unlike tokio's `timeout`, this never resumes it after that, as when the process was
/// stopped for a while.
pub(super) async fn until<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = T>,
) -> Result<T, ServerError> {
    let Some(deadline) = deadline else {
        return Ok(work.await);
    };
    if Instant::now() >= deadline {
        return Err(ServerError::unavailable(EXPIRED));
    }
    let (mut work, mut timer) = (pin!(work), pin!(sleep_until(deadline)));
    poll_fn(|context| {
        if Instant::now() >= deadline || timer.as_mut().poll(context).is_ready() {
            let message = format!("{EXPIRED}{LIKELY_CAUSE}{MAYBE}");
            return Poll::Ready(Err(ServerError::unavailable(message)));
        }
        work.as_mut().poll(context).map(Ok)
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_from_the_last_event_and_not_from_the_arrival() {
        let (last, mut request) = (LastEvent::now(), HeaderMap::new());
        assert_eq!(last.deadline(&request), None);
        headers::add_timeout(&mut request, Duration::from_secs(10));
        advance(Duration::from_secs(9)).await;
        let deadline = last.deadline(&request);

        assert_eq!(until(deadline, async { 7 }).await, Ok(7));
        let slow = until(deadline, sleep(Duration::from_secs(2))).await;
        assert!(slow.unwrap_err().error.ends_with(MAYBE));
        let late = until(deadline, async { panic!("executed") }).await;
        assert_eq!(late.unwrap_err().error, EXPIRED);
    }
}
