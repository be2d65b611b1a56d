//! Exit codes and error messages.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use overlay_api::ClientError;
use overlay_model::chain;

use crate::plain::plain_lines;

/// The exit status for a usage error.
const USAGE: u8 = 2;

/// Prints clap's error, help or version to the appropriate stream.
fn usage(error: &clap::Error) -> ExitCode {
    // A failure to print cannot be reported.
    let code = error.print().map_or(USAGE.into(), |()| error.exit_code());
    ExitCode::from(u8::try_from(code).unwrap_or(USAGE))
}

/// The exit status of a result. An error is printed with its causes and remedy.
pub(super) fn exit_code(result: anyhow::Result<ExitCode>) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(error) => {
            if let Some(error) = error.downcast_ref() {
                return usage(error);
            }
            warn(&message(&error));
            ExitCode::FAILURE
        }
    }
}

/// Prints a line to standard error, ignoring write errors.
pub(super) fn warn(text: &str) {
    let written = writeln!(io::stderr().lock(), "overlay: {}", plain_lines(text));
    drop(written);
}

/// The error with its causes, and the remedy on a separate line.
pub(super) fn message(error: &anyhow::Error) -> String {
    let text = chain(&**error);
    let mut causes = error.chain();
    let help = causes.find_map(|cause| cause.downcast_ref::<ClientError>()?.help());
    match help {
        Some(help) => format!("{text}\n  → {help}"),
        None => text,
    }
}
