//! The limit of open files: the agent needs a socket for each published port and address family, and for each
//! upstream DNS query.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// Raises this process's soft limit to its hard limit.
pub(crate) fn raise() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_soft, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        warn!(%error, "could not raise the open file limit; this limits published ports and concurrent upstream DNS queries");
    }
}
