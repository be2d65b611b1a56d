//! Interruption of everything in the testbed that waits.
//!
//! A signal handler only calls [`raise`]. Waiting code then returns [`Interrupted`], and the guards clean up in the
//! usual order.

use std::{
    error::Error,
    fmt, io,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use signal_hook::{
    consts::{SIGINT, SIGTERM},
    flag,
};

static RAISED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// How often waiting code checks for an interruption.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest pause between two attempts of [`wait_until`].
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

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

/// Makes the first SIGTERM or SIGINT an interruption, so that a test that is stopped at its time limit prints its logs
/// and removes its hosts. The second one ends the process.
pub(crate) fn on_signals() -> Result<(), &'static io::Error> {
    static REGISTERED: OnceLock<io::Result<()>> = OnceLock::new();
    let register = |signal| {
        flag::register_conditional_default(signal, Arc::clone(&RAISED))?;
        flag::register(signal, Arc::clone(&RAISED)).map(drop)
    };
    let registered =
        REGISTERED.get_or_init(|| [SIGTERM, SIGINT].into_iter().try_for_each(register));
    registered.as_ref().copied()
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

/// Calls `ready` until it returns true, or returns false after `limit`. The longer it waits and the longer an attempt
/// takes, the longer it pauses: attempts that start commands would take the processors from what they wait for.
pub fn wait_until(limit: Duration, ready: impl FnMut() -> bool) -> Result<bool, Interrupted> {
    repeat(limit, LONGEST_PAUSE, ready)
}

/// [`wait_until`] as an assertion of a test.
///
/// # Panics
/// With the text `what` after `limit`, and at an interruption.
#[track_caller]
pub fn eventually(limit: Duration, what: impl fmt::Display, ready: impl FnMut() -> bool) {
    let is_ready = wait_until(limit, ready).unwrap_or(false);
    assert!(is_ready, "timed out after {limit:?}: {what}");
}

/// As [`wait_until`] with short pauses, for measurements of how long something takes.
pub fn poll_until(limit: Duration, ready: impl FnMut() -> bool) -> Result<bool, Interrupted> {
    repeat(limit, POLL_INTERVAL, ready)
}

fn repeat(
    limit: Duration,
    longest_pause: Duration,
    mut ready: impl FnMut() -> bool,
) -> Result<bool, Interrupted> {
    let started = Instant::now();
    loop {
        let attempt = Instant::now();
        if ready() {
            return Ok(true);
        }
        let waited = started.elapsed();
        let Some(left) = limit.checked_sub(waited) else {
            return Ok(false);
        };
        let longest = (attempt.elapsed() * 10).clamp(POLL_INTERVAL, longest_pause);
        pause(
            (waited / 4)
                .clamp(Duration::from_millis(1), longest)
                .min(left),
        )?;
    }
}
