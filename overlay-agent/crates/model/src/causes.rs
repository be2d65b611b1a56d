//! Formats an error and its causes as one line.

use std::io;

/// An error with its causes, the outermost first. System errors appear without their number.
pub fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |cause| cause.source());
    let messages = causes.map(|cause| without_errno(&cause.to_string()).to_owned());
    messages.collect::<Vec<_>>().join(": ")
}

/// A copy of the innermost cause, for libraries whose outer errors tell users nothing. A system error keeps its kind.
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> io::Error {
    let causes = std::iter::successors(Some(error), |cause| cause.source());
    let root = causes.last().unwrap_or(error);
    let kind = root
        .downcast_ref()
        .map_or(io::ErrorKind::Other, io::Error::kind);
    io::Error::new(kind, root.to_string())
}

/// Works on the text, because some errors keep only the message of their cause.
fn without_errno(message: &str) -> &str {
    let parts = message
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(" (os error "));
    match parts {
        Some((text, number)) if number.parse::<i32>().is_ok() => text,
        Some(_) | None => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_errors_have_no_number() {
        #[derive(Debug, thiserror::Error)]
        #[error("could not read a file (os error in its name)")]
        struct Outer(#[source] io::Error);

        assert_eq!(
            chain(&Outer(io::Error::from_raw_os_error(2))),
            "could not read a file (os error in its name): No such file or directory"
        );
    }
}
