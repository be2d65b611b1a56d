//! Interruption of everything in the testbed that waits.
//!
//! A signal handler only calls [`raise`]. Waiting code then returns [`Interrupted`], and the guards clean up in the
//! usual order.

use std::{
    error::Error,
    fmt,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

static RAISED: AtomicBool = AtomicBool::new(false);

/// How often waiting code checks for an interruption.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("interrupted")
    }
}

impl Error for Interrupted {}

/// Interrupts everything that waits in the testbed, which then returns [`Interrupted`]. Safe to call from any thread.
pub fn raise() {
    RAISED.store(true, Ordering::SeqCst);
}

/// Whether [`raise`] was called.
pub fn is_raised() -> bool {
    RAISED.load(Ordering::SeqCst)
}

/// Fails with [`Interrupted`] once [`raise`] was called.
pub fn check() -> Result<(), Interrupted> {
    if is_raised() {
        Err(Interrupted)
    } else {
        Ok(())
    }
}

/// Sleeps for `duration`, or until interrupted.
pub fn pause(duration: Duration) -> Result<(), Interrupted> {
    let end = Instant::now() + duration;
    loop {
        check()?;
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        thread::sleep(left.min(POLL_INTERVAL));
    }
}

/// Calls `ready` until it returns true: at once, then with growing pauses. Returns false after `limit`.
pub fn wait_until(limit: Duration, mut ready: impl FnMut() -> bool) -> Result<bool, Interrupted> {
    let end = Instant::now() + limit;
    let mut step = Duration::from_millis(1);
    loop {
        if ready() {
            return Ok(true);
        }
        if Instant::now() >= end {
            return Ok(false);
        }
        pause(step)?;
        step = (step * 2).min(POLL_INTERVAL);
    }
}
