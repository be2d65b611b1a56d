//! Why the data plane could not be loaded, read or changed.

use std::path::PathBuf;

use aya::{
    EbpfError,
    maps::MapError,
    pin::PinError,
    programs::{ProgramError, links::LinkError, tc::TcError},
    sys::SyscallError,
};
use nix::libc;
use overlay_files::FileError;

use crate::control::{OperationError, OperationErrorKind};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("kernel {kernel} does not support {feature}; upgrade to Linux {since} or newer")]
    Unsupported {
        feature: &'static str,
        kernel: String,
        /// The release that brought it.
        since: &'static str,
    },
    #[error(transparent)]
    File(#[from] FileError),
    #[error("could not load the eBPF object")]
    Object { source: EbpfError },
    /// The object lacks a program, or it is of another type.
    #[error(
        "BUG: the eBPF object has no program {program} of the expected type; it was built from a different version"
    )]
    NoProgram { program: &'static str },
    #[error("could not {operation} program {program}")]
    Program {
        /// What was attempted, as a verb phrase.
        operation: &'static str,
        program: &'static str,
        source: ProgramError,
    },
    #[error(
        "the kernel refused program {program}; upgrade to a tested kernel, or report this with the end of the verifier's log:\n{log}"
    )]
    Verifier {
        program: &'static str,
        log: String,
        source: std::io::Error,
    },
    #[error("could not {operation} map {map}")]
    Map {
        /// What was attempted, as a verb phrase.
        operation: &'static str,
        map: &'static str,
        source: MapError,
    },
    /// The kernel lets one program interrupt another.
    #[error(
        "kernel {kernel} is a real-time kernel (PREEMPT_RT) on which eBPF programs can preempt each other and \
         corrupt packets; use a kernel without PREEMPT_RT, or a real-time kernel no newer than Linux 6.16"
    )]
    RealTime { kernel: String },
    #[error(
        "this host does not permit eBPF programs; the agent cannot run in an unprivileged container, such as LXC's"
    )]
    Forbidden { source: ProgramError },
    #[error(
        "BUG: map {map} has {what} {actual}, expected {expected}; the eBPF object was built from a different version"
    )]
    Mismatch {
        map: &'static str,
        /// What differs.
        what: &'static str,
        actual: String,
        expected: String,
    },
    /// A map is too small for what the earlier one holds.
    #[error(
        "map {map} is too small for its existing entries ({left_out} would be lost); increase its size in \
         datapath.limits. Until then, the previous agent's programs keep running"
    )]
    MapTooSmall {
        map: &'static str,
        /// Entries that do not fit.
        left_out: usize,
    },
    #[error("could not pin {}", .path.display())]
    Pin { path: PathBuf, source: PinError },
    #[error("could not {operation} link {}", .path.display())]
    Link {
        /// What was attempted, as a verb phrase.
        operation: &'static str,
        /// Where it is pinned.
        path: PathBuf,
        source: LinkError,
    },
    #[error("interface {ifindex} no longer exists")]
    NoDevice { ifindex: u32 },
    /// Filters or their discipline could not be listed or changed.
    #[error(transparent)]
    TrafficControl(#[from] OperationError),
}

impl Error {
    /// How a caller may react.
    pub fn kind(&self) -> OperationErrorKind {
        let errno = match self {
            Self::NoDevice { .. } => return OperationErrorKind::Gone,
            Self::Program { source, .. } => program_errno(source),
            Self::Map { source, .. } => {
                return match map_errno(source) {
                    Some(libc::E2BIG | libc::ENOSPC) => OperationErrorKind::Full,
                    _ => OperationErrorKind::Other,
                };
            }
            Self::TrafficControl(error) => return error.kind,
            Self::MapTooSmall { .. } => return OperationErrorKind::Full,
            Self::Unsupported { .. }
            | Self::RealTime { .. }
            | Self::Forbidden { .. }
            | Self::File(_)
            | Self::Object { .. }
            | Self::NoProgram { .. }
            | Self::Verifier { .. }
            | Self::Mismatch { .. }
            | Self::Pin { .. }
            | Self::Link { .. } => None,
        };
        match errno {
            Some(libc::ENODEV) => OperationErrorKind::Gone,
            _ => OperationErrorKind::Other,
        }
    }
}

/// The kernel's error number behind a failed operation on a program, if it gave one.
pub(super) fn program_errno(error: &ProgramError) -> Option<i32> {
    if let ProgramError::SyscallError(SyscallError { io_error, .. })
    | ProgramError::TcError(TcError::IoError(io_error))
    | ProgramError::IOError(io_error) = error
    {
        return io_error.raw_os_error();
    }
    if let ProgramError::TcError(TcError::NetlinkError(error)) | ProgramError::NetlinkError(error) =
        error
    {
        return error.raw_os_error();
    }
    None
}

/// The kernel's error number behind a failed operation on a map, if it gave one.
pub(super) fn map_errno(error: &MapError) -> Option<i32> {
    if let MapError::SyscallError(SyscallError { io_error, .. }) | MapError::IoError(io_error) =
        error
    {
        return io_error.raw_os_error();
    }
    matches!(error, MapError::KeyNotFound).then_some(libc::ENOENT)
}

pub(super) fn failed(operation: &'static str, map: &'static str) -> impl FnOnce(MapError) -> Error {
    move |source| Error::Map {
        operation,
        map,
        source,
    }
}
