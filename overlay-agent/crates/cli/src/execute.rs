//! Runs a parsed command line and prints its result.

use std::{io, process::ExitCode};

use anyhow::Context as _;
use futures_util::FutureExt as _;
use overlay_api::Client;
use rustix::termios::tcgetwinsize;
use tokio::runtime;

use super::{
    answer::answer,
    arguments::{Arguments, absolute},
    failure::warn,
    stdout::print,
};
use crate::answer::Stdout;

/// Uses a single-threaded runtime, because namespaces belong to threads.
pub(super) fn execute(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("could not start the async runtime")?;
    let client = Client::new(&absolute(&arguments.run_dir, "--run-dir")?).waiting_for_start();
    let stdout = tcgetwinsize(io::stdout()).map_or(Stdout::Pipe, |size| Stdout::Terminal {
        columns: size.ws_col.into(),
    });
    for warning in &arguments.warnings {
        warn(&format!("warning: {warning}"));
    }
    let answer = answer(&client, arguments.verb, arguments.format.as_deref(), stdout);
    let answer = runtime.block_on(answer.boxed_local())?;
    print(&answer.text)?;
    for warning in &answer.warnings {
        warn(&format!("warning: {warning}"));
    }
    for problem in &answer.problems {
        warn(problem);
    }
    if answer.problems.is_empty() {
        Ok(answer.code)
    } else {
        Ok(ExitCode::FAILURE)
    }
}
