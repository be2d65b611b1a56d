//! Attaches programs to devices. They stay when the agent stops, and are replaced without a gap when it starts again.

pub(super) mod cgroup;
pub(super) mod clsact;
pub(super) mod netkit;
pub(super) mod pinned;
pub(super) mod tcx;
pub(super) mod xdp;

use aya::programs::{ProgramError, TcAttachType};
use nix::{libc, net::if_::if_indextoname};

use super::{Error, error::program_errno};
use crate::control::Direction;

fn attach_type(direction: Direction) -> TcAttachType {
    match direction {
        Direction::Ingress => TcAttachType::Ingress,
        Direction::Egress => TcAttachType::Egress,
    }
}

/// The name by which aya finds a device.
fn name_of(ifindex: u32) -> Result<String, Error> {
    // nix 0.31 returns an empty name for a device that is gone.
    let name = if_indextoname(ifindex).ok().filter(|it| !it.is_empty());
    name.and_then(|name| name.into_string().ok())
        .ok_or(Error::NoDevice { ifindex })
}

/// Why a program was not attached.
fn attach_error(program: &'static str, ifindex: u32, source: ProgramError) -> Error {
    if is_gone(program_errno(&source)) {
        Error::NoDevice { ifindex }
    } else {
        Error::Program {
            operation: "attach",
            program,
            source,
        }
    }
}

/// Whether an error number says that the device went away meanwhile.
fn is_gone(errno: Option<i32>) -> bool {
    matches!(errno, Some(libc::ENODEV | libc::ENXIO))
}
