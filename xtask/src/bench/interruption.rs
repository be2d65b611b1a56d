//! Ctrl-C: everything that waits returns, and the guards clean up.

use anyhow::{Context, Result};
use overlay_tests::interrupt::{self, Interrupted};

/// Runs `work`, which SIGINT, SIGTERM and SIGHUP interrupt through the testbed.
///
/// # Errors
///
/// Those of `work`, and [`Interrupted`] instead of the errors that an interruption causes.
pub(crate) fn interruptible<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    ctrlc::set_handler(|| {
        if !interrupt::is_raised() {
            eprintln!("\ninterrupted; cleaning up …");
        }
        interrupt::raise();
    })
    .context("could not install the Ctrl-C handler")?;
    work().map_err(|error| {
        if interrupt::is_raised() {
            Interrupted.into()
        } else {
            error
        }
    })
}
