//! The `overlay` command: parses arguments, sends requests to the agent, and prints the replies as a table, JSON or a
//! template.

mod answer;
mod arguments;
mod attach_options;
mod completion;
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
mod resolver;
mod run;
mod secret_input;
mod stdout;
mod suggestion;
#[cfg(test)]
mod tests;
mod top;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use arguments::Arguments;
pub use manual::write_manual;
use run::guard;

/// The client's timeout for draining; longer than any practical drain time.
const LONGEST_DRAIN: Duration = Duration::from_hours(24);

/// Runs one command line, program name first. Returns 0 on success, 1 for an error, 2 for a usage error, or the status
/// of the command that `overlay run` ran.
pub fn main(typed: impl IntoIterator<Item = OsString>) -> ExitCode {
    let typed: Vec<OsString> = typed.into_iter().collect();
    if typed.get(1).is_some_and(|verb| verb == guard::VERB) {
        return guard::main();
    }
    let arguments = Arguments::read(typed).map_err(Into::into);
    failure::exit_code(arguments.and_then(execute::execute))
}
