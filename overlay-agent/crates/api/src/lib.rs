//! The agent's local API: HTTP/1.1 and JSON over a Unix socket.
//!
//! `types` defines the requests and replies. Each request is a [`Call`] with its own path and reply type. A [`Client`]
//! sends it; `server` passes it to the agent's [`Handler`].
//!
//! A new request needs five things: its type in `types`, its name in `list`, a function that answers it in the agent's
//! `api`, and in the command line its `arguments` and its `answer`.

pub mod advice;
mod call;
pub mod client;
mod client_error;
mod error;
mod event_lines;
#[cfg(any(test, feature = "testing"))]
#[expect(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "it only runs in tests"
)]
pub mod fake;
mod handler;
mod list;
mod listener;
pub mod refusals;
pub mod server;
mod starting;
#[cfg(test)]
mod tests;
pub mod types;

use std::path::{Path, PathBuf};

pub use call::Call;
pub use client::Client;
pub use client_error::ClientError;
pub use error::{ApiError, ErrorKind};
pub use handler::Handler;
pub use listener::{ListenError, Listener};

/// The run directory of the packaged agent, and the default of `--run-dir`.
pub const DEFAULT_RUN_DIR: &str = "/run/overlay";
/// The remedy if client and agent do not understand each other.
const VERSION_HELP: &str = "make sure that `overlay` and the agent are the same version";

/// The agent's socket below its run directory.
pub fn socket_path(run_dir: &Path) -> PathBuf {
    run_dir.join("agent.sock")
}
