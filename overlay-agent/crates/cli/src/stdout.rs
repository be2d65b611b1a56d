//! Standard output that may be closed at any time.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::Context as _;

use crate::plain::plain_lines;

/// A terminal gets no control characters, whatever the format. A broken pipe is not an error.
pub(super) fn print(text: &str) -> anyhow::Result<Printed> {
    let mut stdout = io::stdout().lock();
    let text = if stdout.is_terminal() {
        &plain_lines(text)
    } else {
        text
    };
    let written = stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush());
    match written {
        Ok(()) => Ok(Printed::All),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Printed::Closed),
        Err(error) => Err(error).context("could not write to standard output"),
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Printed {
    All,
    Closed,
}
