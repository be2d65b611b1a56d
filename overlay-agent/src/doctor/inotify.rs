//! The limit on inotify instances. With cgroup v2, the shim of each container takes one of root's.

use std::{fs, os::unix::fs::MetadataExt as _, path::PathBuf};

use overlay_api::types::Check;

use super::warn;

const LIMIT: &str = "/proc/sys/fs/inotify/max_user_instances";

/// Warns when three quarters are in use, because a stock host has only 128.
pub(super) fn instances() -> Option<Check> {
    let limit: usize = fs::read_to_string(LIMIT).ok()?.trim().parse().ok()?;
    let processes = processes_of_root();
    // Counting reads every descriptor, and hardly any process has more than two instances.
    if processes.len() * 2 < limit {
        return None;
    }
    let tables = processes.iter().map(|it| fs::read_dir(it.join("fd")));
    let descriptors = tables.flatten().flatten().flatten();
    let targets = descriptors.filter_map(|it| fs::read_link(it.path()).ok());
    let used = targets.filter(|it| it == "anon_inode:inotify").count();
    (used * 4 >= limit * 3).then(|| {
        warn(
            "inotify",
            format!(
                "root uses {used} of {limit} instances; at the limit, containerd misses containers that run out of memory, and \
                 other programs get \"too many open files\""
            ),
            "run `sysctl -w fs.inotify.max_user_instances=8192`, and add that setting to a file in /etc/sysctl.d",
        )
    })
}

fn processes_of_root() -> Vec<PathBuf> {
    let is_roots = |entry: &fs::DirEntry| {
        let is_process = entry.file_name().to_string_lossy().parse::<u32>().is_ok();
        is_process && entry.metadata().is_ok_and(|it| it.uid() == 0)
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter(is_roots).map(|it| it.path()).collect()
}
