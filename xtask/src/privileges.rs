//! Whether this process may make namespaces and load eBPF programs.

use std::{path::Path, thread};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sched::{CloneFlags, unshare},
    unistd::geteuid,
};

use crate::files;

/// With their bits. The second includes `CAP_BPF`.
const CAPABILITIES: [(&str, u32); 2] = [("CAP_NET_ADMIN", 12), ("CAP_SYS_ADMIN", 21)];

const IN_A_CONTAINER: &str = "use a virtual machine, or a container with --privileged";

pub(crate) fn check() -> Result<()> {
    lacks_nothing().context("could not make network namespaces and load eBPF programs")
}

fn lacks_nothing() -> Result<()> {
    ensure!(geteuid().is_root(), "run this command as root");
    let status = files::read(Path::new("/proc/self/status"))?;
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = u64::from_str_radix(effective.unwrap_or_default().trim(), 16)?;
    for (name, bit) in CAPABILITIES {
        ensure!(
            effective >> bit & 1 == 1,
            "root lacks {name} here; {IN_A_CONTAINER}"
        );
    }
    // Only the first namespace has all users. A kernel without user namespaces has no such file.
    let users = files::read(Path::new("/proc/self/uid_map")).ok();
    ensure!(
        users.is_none_or(|it| it.contains("4294967295")),
        "this is a user namespace; {IN_A_CONTAINER}"
    );
    ensure!(
        Path::new("/proc/sys/kernel/unprivileged_bpf_disabled").exists(),
        "this kernel has no eBPF (CONFIG_BPF_SYSCALL)"
    );
    let tried = thread::spawn(|| unshare(CloneFlags::CLONE_NEWNET)).join();
    ensure!(
        matches!(tried, Ok(Ok(()))),
        "the kernel refuses a new namespace; {IN_A_CONTAINER}"
    );
    Ok(())
}
