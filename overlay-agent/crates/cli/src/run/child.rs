//! Starts and supervises the command of `overlay run`.

use std::{
    ffi::OsStr,
    io,
    os::unix::process::ExitStatusExt as _,
    pin::pin,
    process::{ExitCode, ExitStatus},
};

use anyhow::Context as _;
use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use overlay_model::chain;
use tokio::process::{Child, Command};

use super::signals::Signals;
use crate::failure::warn;

/// The shell's exit codes for a command that is not found and for one that cannot be executed.
const NOT_FOUND: u8 = 127;
const NOT_RUNNABLE: u8 = 126;
/// What shells add to the number of the signal that ended a command.
const SIGNALLED: i32 = 128;

/// Signals that request termination.
const ENDING: [Signal; 2] = [Signal::SIGTERM, Signal::SIGINT];

/// Starts the command, forwards signals, and returns its exit status. The first termination signal is delayed until
/// `drain` completes; later ones are not. If one has already arrived, the command is not started.
pub(super) async fn supervise(
    program: &OsStr,
    arguments: &[impl AsRef<OsStr>],
    signals: &mut Signals,
    drain: impl Future<Output = ()>,
) -> anyhow::Result<ExitCode> {
    let mut drain = pin!(drain);
    let mut held = None;
    let mut is_asked = false;
    if let Some(signal) = signals.before_start() {
        return Ok(code(ExitStatus::from_raw(signal as i32)));
    }
    let mut child = match Command::new(program).args(arguments).spawn() {
        Ok(child) => child,
        Err(error) => return Ok(not_started(program, &error)),
    };
    loop {
        tokio::select! {
            status = child.wait() => return status.map(code).context("could not wait for the command"),
            signal = signals.next() => {
                let signal = signal.context("could not wait for signals")?;
                if ENDING.contains(&signal) && !is_asked {
                    is_asked = true;
                    held = Some(signal);
                } else {
                    forward(&child, signal)?;
                }
            }
            () = &mut drain, if held.is_some() => {
                if let Some(signal) = held.take() {
                    forward(&child, signal)?;
                }
            }
        }
    }
}

fn not_started(program: &OsStr, error: &io::Error) -> ExitCode {
    let is_missing = error.kind() == io::ErrorKind::NotFound;
    let help = if is_missing {
        "\n  → specify a program installed on this host; overlay has no images"
    } else {
        ""
    };
    warn(&format!(
        "could not run `{}`: {}{help}",
        program.display(),
        chain(error)
    ));
    ExitCode::from(if is_missing { NOT_FOUND } else { NOT_RUNNABLE })
}

fn forward(child: &Child, signal: Signal) -> anyhow::Result<()> {
    let Some(id) = child.id() else {
        return Ok(());
    };
    let pid = Pid::from_raw(i32::try_from(id).context("BUG: process ID out of range")?);
    match kill(pid, signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => {
            Err(error).with_context(|| format!("could not forward {signal} to the command"))
        }
    }
}

fn code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| Some(SIGNALLED + status.signal()?));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}
