//! Pinned links.

use std::{fs, io, os::fd::AsRawFd as _, path::Path};

use aya::{
    programs::{
        ProgramError,
        links::{FdLink, LinkError, PinnedLink},
    },
    sys::SyscallError,
};
use overlay_files::{FileError, if_exists};

use crate::bpf::{Error, syscall};

const DESCRIPTORS: &str = "/proc/thread-self/fdinfo";

/// The link that is pinned there, if there is one.
pub(super) fn open(pin: &Path) -> Result<Option<FdLink>, Error> {
    match PinnedLink::from_pin(pin) {
        Ok(pinned) => Ok(Some(FdLink::from(pinned))),
        Err(LinkError::SyscallError(SyscallError { io_error, .. }))
            if io_error.kind() == io::ErrorKind::NotFound =>
        {
            Ok(None)
        }
        Err(source) => Err(failed(pin)(source)),
    }
}

/// Lets `attach` replace the program of the pinned link. False if there is no link, or if it is detached.
pub(super) fn replace<L>(
    pin: &Path,
    attach: impl FnOnce(L) -> Result<FdLink, ProgramError>,
) -> Result<bool, Error>
where
    L: TryFrom<FdLink, Error = LinkError>,
{
    let Some(link) = open(pin)? else {
        return Ok(false);
    };
    let is_replaced = attach(L::try_from(link).map_err(failed(pin))?).is_ok();
    if !is_replaced {
        // Somebody detached it, or its device is gone.
        fs::remove_file(pin).map_err(FileError::of("remove", pin))?;
    }
    Ok(is_replaced)
}

pub(super) fn pin_link(link: FdLink, pin: &Path) -> Result<(), Error> {
    link.pin(pin).map(drop).map_err(|source| Error::Pin {
        path: pin.to_owned(),
        source,
    })
}

/// Lets `pin_link` pin a new link beside `pin`, and moves it there. That removes the older link.
pub(super) fn replace_pin(
    pin: &Path,
    pin_link: impl FnOnce(&Path) -> Result<(), Error>,
) -> Result<(), Error> {
    // A bpffs takes no name with a dot, and links are found by names that end with a number.
    let mut name = pin.file_name().unwrap_or_default().to_owned();
    name.push("-new");
    let beside = pin.with_file_name(name);
    detach(&beside)?;
    pin_link(&beside)?;
    Ok(fs::rename(&beside, pin).map_err(FileError::of("replace", pin))?)
}

/// Detaches by removing the pin; it is no error if there is none.
pub(in crate::bpf) fn detach(pin: &Path) -> Result<(), Error> {
    Ok(overlay_files::remove(pin)?)
}

/// Whether the pinned link has the program with this number and is still attached. The kernel describes the link in
/// `fdinfo`. The number after `place` says where it is attached: 0 if somebody detached it, although it keeps its pin
/// and its program.
pub(super) fn is_attached(pin: &Path, program_id: u32, place: &str) -> Result<bool, Error> {
    let Some(link) = if_exists(syscall::pinned(pin)).map_err(FileError::of("open", pin))? else {
        return Ok(false);
    };
    let description = Path::new(DESCRIPTORS).join(link.as_raw_fd().to_string());
    let text = fs::read_to_string(&description).map_err(FileError::of("read", &description))?;
    let program = field(&text, "prog_id:");
    Ok(program == Some(program_id.into()) && field(&text, place) != Some(0))
}

fn field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().parse().ok()
}

/// The error of an operation on a pinned link.
pub(super) fn failed(pin: &Path) -> impl FnOnce(LinkError) -> Error + use<> {
    let path = pin.to_owned();
    move |source| Error::Link {
        operation: "open",
        path,
        source,
    }
}
