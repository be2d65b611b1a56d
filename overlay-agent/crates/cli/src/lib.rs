//! The command `overlay`: arguments as typed → a request to the agent → a table, JSON or a template's
//! text.

mod answer;
mod arguments;
mod attach_options;
mod consent;
mod execute;
mod failure;
mod filter;
mod format;
mod graph;
mod manual;
mod output;
mod pair;
mod plain;
mod private_file;
mod publish;
mod resolver;
mod run;
mod secret_input;
mod stdout;
#[cfg(test)]
mod tests;
mod top;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use arguments::Arguments;
pub use manual::write_manual;
use run::guard;

/// How long draining is waited for: no drain time is longer in practice.
const LONGEST_DRAIN: Duration = Duration::from_hours(24);

/// Runs one command line, program name first, and returns its exit status: 0, 1 for an error, 2 for
/// wrong usage, and what the command of `overlay run` returned.
pub fn main(typed: impl IntoIterator<Item = OsString>) -> ExitCode {
    let typed: Vec<OsString> = typed.into_iter().collect();
    if typed.get(1).is_some_and(|verb| verb == guard::VERB) {
        return guard::keep_watch();
    }
    let arguments = Arguments::read(typed).map_err(Into::into);
    failure::exit_code(arguments.and_then(execute::execute))
}
