//! Per-interface sysctls.

use std::{fs, io::Write as _, path::Path};

use nix::{
    mount::{MsFlags, mount},
    sys::statvfs::{FsFlags, Statvfs, statvfs},
};
use overlay_kernel::netlink::{Error, if_found};
use overlay_model::chain;

use super::{is_our_name, procfs};

pub(super) const FORWARDING: &str = "forwarding";

const ALL: &str = "/proc/sys";
const IPV4: &str = "/proc/sys/net/ipv4/conf";
const IPV6: &str = "/proc/sys/net/ipv6/conf";

/// Remounts `/proc/sys` read-write if it is read-only, as in a managed Docker plugin. Only the agent's own mount
/// namespace changes.
pub(crate) fn make_writable() {
    let is_read_only = |found: Statvfs| found.flags().contains(FsFlags::ST_RDONLY);
    if !statvfs(ALL).is_ok_and(is_read_only) {
        return;
    }
    let (nothing, flags): (Option<&str>, _) = (None, MsFlags::MS_REMOUNT | MsFlags::MS_BIND);
    if let Err(error) = mount(nothing, ALL, nothing, flags, nothing) {
        tracing::warn!(
            error = chain(&error),
            "could not remount {ALL} read-write; containers cannot be attached"
        );
    }
}

/// Writes a sysctl in the calling thread's namespace. Does nothing on a kernel without IPv6.
pub(super) fn set_ipv6(interface: &str, key: &str, value: &str) -> Result<(), Error> {
    if_found(write(&Path::new(IPV6).join(interface).join(key), value)).map(drop)
}

fn directory(is_v4: bool) -> &'static Path {
    Path::new(if is_v4 { IPV4 } else { IPV6 })
}

/// The value of a sysctl; `None` if the interface or the family is missing.
pub(super) fn get(is_v4: bool, interface: &str, key: &str) -> Option<i32> {
    let text = fs::read_to_string(directory(is_v4).join(interface).join(key)).ok()?;
    text.trim_end().parse().ok()
}

/// Writes a sysctl if it exists and differs; returns whether it did.
pub(super) fn change(is_v4: bool, interface: &str, key: &str, value: i32) -> Result<bool, Error> {
    if get(is_v4, interface, key).is_none_or(|present| present == value) {
        return Ok(false);
    }
    let path = directory(is_v4).join(interface).join(key);
    Ok(if_found(write(&path, &value.to_string()))?.is_some())
}

/// The interfaces that are not ours.
pub(super) fn host_interfaces(is_v4: bool) -> Vec<String> {
    let entries = fs::read_dir(directory(is_v4))
        .into_iter()
        .flatten()
        .flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter(|name| name != "all" && name != "default" && !is_our_name(name))
        .collect()
}

/// Enables forwarding for an interface, so that the kernel looks up routes for its packets; returns whether it was
/// off.
pub(super) fn forward(interface: &str) -> Result<bool, Error> {
    let is_off = get(false, interface, FORWARDING) == Some(0);
    if is_off {
        keeping_advertised_routes(|| set_ipv6(interface, FORWARDING, "1"))?;
    }
    Ok(forward_ipv4(interface)? || is_off)
}

pub(super) fn forward_ipv4(interface: &str) -> Result<bool, Error> {
    change(true, interface, FORWARDING, 1)
}

/// Whenever IPv6 forwarding is enabled anywhere, the kernel deletes the routers that interfaces have learnt, unless their
/// `accept_ra` is 2.
pub(super) fn keeping_advertised_routes(
    enable: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    let mut learners = host_interfaces(false);
    learners.retain(|name| get(false, name, "accept_ra") == Some(1));
    let accept = |value| {
        learners
            .iter()
            .try_for_each(|name| set_ipv6(name, "accept_ra", value))
    };
    accept("2").and_then(|()| enable()).and(accept("1"))
}

pub(crate) fn has_ipv6() -> bool {
    Path::new(IPV6).exists()
}

fn write(path: &Path, value: &str) -> Result<(), Error> {
    let written = procfs::open(path).and_then(|mut file| file.write_all(value.as_bytes()));
    written.map_err(|source| Error::Refused {
        operation: "write",
        object: format!(
            "sysctl {}",
            path.strip_prefix("/proc/sys").unwrap_or(path).display()
        ),
        remark: None,
        source,
    })
}
