//! Why the kernel's xfrm could not be read or changed.

use std::io;

use netlink_packet_core::DecodeError;
use nix::libc;

/// A request that failed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kernel refused the request, or the socket failed.
    #[error("could not {operation}{}", in_brackets(.remark.as_deref()))]
    Refused {
        /// What was attempted, as a verb phrase.
        operation: String,
        /// The kernel's own message (extended ACK), if there is one.
        remark: Option<String>,
        source: io::Error,
    },
    #[error("could not {operation}: invalid response from the kernel")]
    Malformed {
        /// What was attempted, as a verb phrase.
        operation: String,
        source: DecodeError,
    },
}

impl Error {
    pub fn is_exists(&self) -> bool {
        self.errno() == Some(libc::EEXIST)
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self.errno(), Some(libc::ESRCH | libc::ENOENT))
    }

    /// Whether the kernel has no netlink interface to xfrm (the module `xfrm_user`).
    pub fn is_unsupported(&self) -> bool {
        self.errno() == Some(libc::EPROTONOSUPPORT)
    }

    fn errno(&self) -> Option<i32> {
        match self {
            Self::Refused { source, .. } => source.raw_os_error(),
            Self::Malformed { .. } => None,
        }
    }
}

fn in_brackets(text: Option<&str>) -> String {
    text.map(|text| format!(" ({text})")).unwrap_or_default()
}
