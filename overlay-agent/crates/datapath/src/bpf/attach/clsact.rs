//! Filters of a clsact qdisc, for kernels before 6.6. A filter stays until it or its device is deleted.

use std::{collections::BTreeMap, fs, mem, path::Path};

use aya::programs::{
    SchedClassifier,
    tc::{NlOptions, SchedClassifierLink, TcAttachOptions, TcHandle},
};
use nix::libc;
use overlay_files::{FileError, if_exists};

use super::{attach_error, attach_type, name_of};
use crate::{
    bpf::{Error, error::program_errno, program_name},
    control::{Filter, Hook, OperationErrorKind, Program, TrafficControl},
};

/// Runs before other filters, which usually have the kernel's default of 49152.
pub(in crate::bpf) const PRIORITY: u16 = 1;

/// "ov": other filters with the same priority are unlikely to have this handle.
pub(in crate::bpf) const HANDLE: TcHandle = TcHandle::new(0, 0x6f76);

/// Attaches the program, or replaces an older version of it. Adds the qdisc if it is missing, and records that in the
/// directory `added`, if given, so that it can be removed later.
pub(in crate::bpf) fn attach(
    traffic: &mut dyn TrafficControl,
    program: &mut SchedClassifier,
    name: &'static str,
    hook: Hook,
    added: Option<&Path>,
) -> Result<(), Error> {
    let ifindex = hook.ifindex;
    let kind = attach_type(hook.program.direction());
    let device = name_of(ifindex)?;
    ensure_qdisc(traffic, ifindex, added)?;
    let link = SchedClassifierLink::attached(&device, kind, PRIORITY, HANDLE, None)
        .map_err(|_gone| Error::NoDevice { ifindex })?;
    let options = NlOptions {
        priority: PRIORITY,
        handle: HANDLE,
        classid: None,
    };
    let attached = match program.attach_to_link(link) {
        Err(error) if program_errno(&error) == Some(libc::ENOENT) => {
            program.attach_with_options(&device, kind, TcAttachOptions::Netlink(options))
        }
        replaced => replaced,
    };
    let link = attached
        .and_then(|id| program.take_link(id))
        .map_err(|source| attach_error(name, ifindex, source))?;
    // Dropping it would detach the program.
    mem::forget(link);
    Ok(())
}

/// Deletes our filter; it is no error if there is none.
pub(in crate::bpf) fn detach(
    traffic: &mut dyn TrafficControl,
    hook: Hook,
    ids: &BTreeMap<Program, u32>,
) -> Result<(), Error> {
    for filter in ours(traffic, hook, ids)? {
        traffic.delete_filter(&filter)?;
    }
    Ok(())
}

/// Our filters for a hook, also with an earlier version of its program; none if the device or its qdisc is gone. `ids` are the
/// numbers of the present programs.
///
/// Without `CONFIG_BPF_EVENTS`, aya's probe for names fails, and no filter gets one. Such a filter may be that of any hook, unless
/// it has the present program of another.
pub(in crate::bpf) fn ours(
    traffic: &mut dyn TrafficControl,
    hook: Hook,
    ids: &BTreeMap<Program, u32>,
) -> Result<Vec<Filter>, Error> {
    let mut filters = traffic.filters(hook.ifindex, hook.program.direction())?;
    filters.retain(|filter| is_of(hook.program, filter, ids));
    Ok(filters)
}

fn is_of(program: Program, filter: &Filter, ids: &BTreeMap<Program, u32>) -> bool {
    let has_program = match filter.name.as_deref() {
        None | Some("") => {
            let mut others = ids.iter().filter(|(other, _)| **other != program);
            others.all(|(_, id)| filter.program_id != Some(*id))
        }
        Some(name) => name == program_name(program),
    };
    filter.priority == PRIORITY && filter.handle == u32::from(HANDLE) && has_program
}

/// Whether the present program of the hook runs on the device.
pub(in crate::bpf) fn is_attached(
    traffic: &mut dyn TrafficControl,
    hook: Hook,
    ids: &BTreeMap<Program, u32>,
) -> Result<bool, Error> {
    let id = ids.get(&hook.program).copied();
    let filters = ours(traffic, hook, ids)?;
    Ok(filters.iter().any(|filter| filter.program_id == id))
}

fn ensure_qdisc(
    traffic: &mut dyn TrafficControl,
    ifindex: u32,
    added: Option<&Path>,
) -> Result<(), Error> {
    let was_missing = match traffic.add_qdisc(ifindex) {
        Err(error) if error.kind == OperationErrorKind::Gone => {
            return Err(Error::NoDevice { ifindex });
        }
        added => added?,
    };
    let Some(added) = added.filter(|_| was_missing) else {
        return Ok(());
    };
    fs::create_dir_all(added).map_err(FileError::of("create", added))?;
    let record = added.join(ifindex.to_string());
    Ok(fs::write(&record, "").map_err(FileError::of("write", &record))?)
}

/// The devices to which a qdisc was added.
pub(in crate::bpf) fn qdisc_devices(added: &Path) -> Result<Vec<u32>, Error> {
    let entries = if_exists(fs::read_dir(added)).map_err(FileError::of("list", added))?;
    let mut devices = Vec::new();
    for entry in entries.into_iter().flatten() {
        let name = entry.map_err(FileError::of("list", added))?.file_name();
        devices.extend(name.to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    Ok(devices)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_without_a_name_is_known_by_its_place_and_its_program() {
        let ids = [(Program::FromUnderlay, 7), (Program::FromLayer3, 8)].into();
        let filter = |name: &str, id, priority| Filter {
            ifindex: 2,
            direction: Program::FromUnderlay.direction(),
            priority,
            handle: HANDLE.into(),
            name: Some(name.to_owned()),
            program_id: Some(id),
        };
        let is_ours = |filter| is_of(Program::FromUnderlay, &filter, &ids);

        assert!(is_ours(filter("", 7, PRIORITY)));
        assert!(is_ours(filter("", 3, PRIORITY)), "an earlier version");
        assert!(!is_ours(filter("", 8, PRIORITY)));
        assert!(!is_ours(filter("", 7, PRIORITY + 1)));
        assert!(!is_ours(filter("another", 3, PRIORITY)));
    }
}
