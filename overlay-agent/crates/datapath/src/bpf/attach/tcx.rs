//! TCX links (Linux 6.6). The pin of the link is what keeps the program attached.

use std::path::Path;

use aya::programs::{
    LinkOrder, ProgramError, SchedClassifier,
    links::FdLink,
    tc::{SchedClassifierLinkId, TcAttachOptions},
};

use super::{attach_error, attach_type, is_gone, name_of, pinned};
use crate::{
    bpf::{Error, error::program_errno},
    control::{Direction, Hook},
};

/// Attaches before every other program. If a link is pinned already, its program is replaced; if its device is gone,
/// the link is.
pub(in crate::bpf) fn attach(
    program: &mut SchedClassifier,
    name: &'static str,
    hook: Hook,
    pin: &Path,
) -> Result<(), Error> {
    let ifindex = hook.ifindex;
    let kind = attach_type(hook.program.direction());
    let device = name_of(ifindex)?;
    let has_link = pinned::replace(pin, |link| {
        let id = program.attach_to_link(link)?;
        take(program, id)
    })?;
    if has_link {
        return Ok(());
    }
    let order = TcAttachOptions::TcxOrder(LinkOrder::first());
    let attached = program.attach_with_options(&device, kind, order);
    let link = attached
        .and_then(|id| take(program, id))
        .map_err(|source| attach_error(name, ifindex, source))?;
    pinned::pin_link(link, pin)
}

/// Whether the program with this number runs on the device.
pub(in crate::bpf) fn is_attached(
    ifindex: u32,
    direction: Direction,
    program_id: u32,
) -> Result<bool, Error> {
    let Ok(device) = name_of(ifindex) else {
        return Ok(false);
    };
    match SchedClassifier::query_tcx(&device, attach_type(direction)) {
        Ok((_, programs)) => Ok(programs.iter().any(|info| info.id() == program_id)),
        Err(error) if is_gone(program_errno(&error)) => Ok(false),
        Err(source) => Err(Error::Program {
            operation: "query",
            program: "attachments",
            source,
        }),
    }
}

/// Takes the link from aya, which would detach it on drop.
fn take(program: &mut SchedClassifier, id: SchedClassifierLinkId) -> Result<FdLink, ProgramError> {
    let link = program.take_link(id)?;
    FdLink::try_from(link).map_err(|_not_a_link| ProgramError::NotAttached)
}
