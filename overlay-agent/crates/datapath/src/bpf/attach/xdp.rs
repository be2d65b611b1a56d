//! XDP links, in native mode only: in generic mode the program would run too late to save the work of traffic
//! control.

use std::path::Path;

use aya::programs::{ProgramError, Xdp, XdpMode, links::FdLink, xdp::XdpLinkId};

use super::{attach_error, pinned};
use crate::bpf::Error;

/// Attaches the program, or replaces an older version of it. Fails if the driver has no XDP, or if another program is
/// attached there.
pub(in crate::bpf) fn attach(
    program: &mut Xdp,
    name: &'static str,
    ifindex: u32,
    pin: &Path,
) -> Result<(), Error> {
    let has_link = pinned::replace(pin, |link| {
        let id = program.attach_to_link(link)?;
        take(program, id)
    })?;
    if has_link {
        return Ok(());
    }
    let attached = program.attach_to_if_index(ifindex, XdpMode::Driver);
    let link = attached
        .and_then(|id| take(program, id))
        .map_err(|source| attach_error(name, ifindex, source))?;
    pinned::pin_link(link, pin)
}

/// Whether the pinned link is attached and has the program with this number.
pub(in crate::bpf) fn is_attached(pin: &Path, program_id: u32) -> Result<bool, Error> {
    pinned::is_attached(pin, program_id, "ifindex:")
}

/// Takes the link from aya, which would detach it on drop.
fn take(program: &mut Xdp, id: XdpLinkId) -> Result<FdLink, ProgramError> {
    let link = program.take_link(id)?;
    FdLink::try_from(link).map_err(|_not_a_link| ProgramError::NotAttached)
}
