//! Errors of the API client, and their remedies.

use std::{io, path::PathBuf, time::Duration};

use super::ApiError;
use crate::advice::Launcher;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("could not connect to the agent at {}", socket.display())]
    NotRunning {
        run_dir: PathBuf,
        socket: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("access to {} is restricted", socket.display())]
    NotAllowed {
        socket: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not connect to the agent at {}", socket.display())]
    Connect {
        socket: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the agent at {} did not respond within {} s", socket.display(), timeout.as_secs())]
    TimedOut { socket: PathBuf, timeout: Duration },
    #[error("lost the connection to the agent at {}; the request may or may not have completed", socket.display())]
    Broken {
        socket: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("unexpected response from the agent at {}", socket.display())]
    NotUnderstood {
        socket: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    #[error("{what} is too long: {length} bytes exceeds the limit of {limit}")]
    TooLong {
        what: &'static str,
        length: usize,
        limit: usize,
    },
    /// The agent responded with an error.
    #[error(transparent)]
    Refused(#[from] ApiError),
}

impl ClientError {
    pub fn help(&self) -> Option<String> {
        match self {
            Self::NotRunning { run_dir, .. } => Some(Launcher::of_run_dir(run_dir).start(run_dir)),
            Self::NotAllowed { .. } => Some("run this command as root".to_owned()),
            Self::TimedOut { socket, .. } | Self::Broken { socket, .. } => {
                let run_dir = socket.parent().unwrap_or(socket);
                Some(Launcher::of_run_dir(run_dir).check_log().to_owned())
            }
            Self::NotUnderstood { .. } => Some(crate::VERSION_HELP.to_owned()),
            Self::Refused(error) => error.help.clone(),
            Self::Connect { .. } | Self::TooLong { .. } => None,
        }
    }
}
