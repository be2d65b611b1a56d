//! Per-interface sysctls.

use std::{fs, io::Write as _, path::Path};

use nix::{
    mount::{MsFlags, mount},
    sys::statvfs::{FsFlags, Statvfs, statvfs},
};
use overlay_kernel::netlink::Error;
use overlay_model::chain;

use super::procfs;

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
    match write(&Path::new(IPV6).join(interface).join(key), value) {
        Err(error) if error.is_not_found() => Ok(()),
        written => written,
    }
}

/// Lets an interface receive IPv4 packets from the host's own addresses.
pub(super) fn accept_own(interface: &str) -> Result<(), Error> {
    // The larger of this and the setting for all interfaces counts; 1 would refuse them.
    write(&Path::new(IPV4).join(interface).join("rp_filter"), "2")?;
    write(&Path::new(IPV4).join(interface).join("accept_local"), "1")
}

/// Enables forwarding for an interface, so that the kernel looks up routes for its packets; returns whether it was
/// off.
pub(super) fn forward(interface: &str) -> Result<bool, Error> {
    let mut has_changed = false;
    for family in [IPV4, IPV6] {
        let path = Path::new(family).join(interface).join("forwarding");
        // A kernel without IPv6 has no such file.
        let is_off = fs::read_to_string(&path).is_ok_and(|value| value.trim_end() == "0");
        if is_off {
            write(&path, "1")?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

pub(super) fn has_ipv6() -> bool {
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
