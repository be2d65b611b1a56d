//! Socket programs at the root cgroup, where they see the sockets of all processes. Each acts only on the namespaces
//! of its own agent, so several agents can attach theirs.

use std::{
    fs::{self, File},
    io, panic,
    path::{Path, PathBuf},
    thread,
};

use aya::programs::{
    CgroupAttachMode, CgroupSock, CgroupSockAddr, ProgramError, ProgramInfo,
    links::{FdLink, LinkError},
};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, setns, unshare},
    sys::statfs::{CGROUP2_SUPER_MAGIC, fstatfs},
};
use overlay_files::FileError;

use super::pinned;
use crate::bpf::Error;

const TYPE: &str = "cgroup2";
const MOUNTS: &str = "/proc/self/mountinfo";

/// Where the hierarchy is mounted temporarily, in a mount namespace of its own: a directory that every host has.
const TEMPORARY_MOUNT: &str = "/proc";

/// The cgroup namespace of the host, where the agent sees the host's processes.
const WHOLE: &str = "/proc/1/ns/cgroup";

/// The root of the cgroup2 hierarchy. If it is not mounted, it is mounted for a moment in a mount namespace of its
/// own. Programs stay attached without a mount, so nothing has to be cleaned up.
pub(in crate::bpf) fn root() -> Result<File, Error> {
    let mounts = fs::read_to_string(MOUNTS).map_err(FileError::of("read", Path::new(MOUNTS)))?;
    let hierarchies: Vec<Hierarchy> = mounts.lines().filter_map(Hierarchy::parse).collect();
    // Something else may be mounted over it.
    let seen = hierarchies.iter().find_map(|hierarchy| {
        let root = File::open(&hierarchy.at).ok()?;
        is_cgroup2(&root).then_some(root)
    });
    if let Some(root) = seen {
        return Ok(root);
    }
    // A mount without options would switch off those that the hierarchy has, for all of its mounts.
    let options = hierarchies.first().map(|hierarchy| &*hierarchy.options);
    let mounted = thread::scope(|scope| {
        let thread = thread::Builder::new()
            .name("cgroup".to_owned())
            .spawn_scoped(scope, || mount_temporarily(options))?;
        thread
            .join()
            .unwrap_or_else(|payload| panic::resume_unwind(payload))
    });
    Ok(mounted.map_err(FileError::of(
        "mount the cgroup2 hierarchy on",
        Path::new(TEMPORARY_MOUNT),
    ))?)
}

/// A program at the root cgroup.
#[derive(Debug)]
pub(in crate::bpf) enum SocketProgram {
    /// Sees the address in a system call.
    Address(CgroupSockAddr),
    /// Sees the end of a socket.
    End(CgroupSock),
}

impl SocketProgram {
    fn info(&self) -> Result<ProgramInfo, ProgramError> {
        match self {
            Self::Address(program) => program.info(),
            Self::End(program) => program.info(),
        }
    }

    /// Takes the link from aya, which would detach it on drop.
    fn attach(&mut self, root: File) -> Result<FdLink, ProgramError> {
        // With a link, this mode does not exclude other programs.
        let mode = CgroupAttachMode::Single;
        let link = match self {
            Self::Address(program) => {
                let id = program.attach(root, mode)?;
                FdLink::try_from(program.take_link(id)?)
            }
            Self::End(program) => {
                let id = program.attach(root, mode)?;
                FdLink::try_from(program.take_link(id)?)
            }
        };
        link.map_err(|_not_a_link: LinkError| ProgramError::NotAttached)
    }
}

/// Attaches a program, and pins the link. An older pinned link is removed after the new one is in place. A socket
/// that both see is redirected once, since a task's address is no VIP.
pub(in crate::bpf) fn attach(
    program: &mut SocketProgram,
    name: &'static str,
    pin: &Path,
) -> Result<(), Error> {
    let program_id = program.info().map_err(failed("inspect", name))?.id();
    if is_attached(pin, program_id)? {
        return Ok(());
    }
    let link = program.attach(root()?).map_err(failed("attach", name))?;
    pinned::replace_pin(pin, |beside| pinned::pin_link(link, beside))
}

/// Whether the pinned link is attached and has the program with this number.
pub(in crate::bpf) fn is_attached(pin: &Path, program_id: u32) -> Result<bool, Error> {
    pinned::is_attached(pin, program_id, "cgroup_id:")
}

fn failed(operation: &'static str, program: &'static str) -> impl FnOnce(ProgramError) -> Error {
    move |source| Error::Program {
        operation,
        program,
        source,
    }
}

fn mount_temporarily(options: Option<&str>) -> io::Result<File> {
    // A container's cgroup namespace shows only its own part. Without that file there is only one.
    if let Ok(whole) = File::open(WHOLE) {
        setns(whole, CloneFlags::CLONE_NEWCGROUP)?;
    }
    unshare(CloneFlags::CLONE_NEWNS)?;
    let nothing: Option<&str> = None;
    let flags = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    // Before the mount: otherwise all other namespaces would see it.
    mount(nothing, "/", nothing, flags, nothing)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some(TYPE), TEMPORARY_MOUNT, Some(TYPE), flags, options)?;
    File::open(TEMPORARY_MOUNT)
}

fn is_cgroup2(root: &File) -> bool {
    fstatfs(root).is_ok_and(|filesystem| filesystem.filesystem_type() == CGROUP2_SUPER_MAGIC)
}

/// A mount of the whole hierarchy.
#[derive(Debug, Eq, PartialEq)]
struct Hierarchy {
    at: PathBuf,
    options: String,
}

impl Hierarchy {
    /// A line reads `id parent device root mount-point options [optional…] - type source options`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut filesystem = filesystem.split(' ');
        let mut mount = mount.split(' ').skip(3);
        let (root, at) = (mount.next()?, mount.next()?);
        if filesystem.next()? != TYPE || root != "/" {
            return None;
        }
        let options = filesystem.nth(1)?.split(',');
        let own = options.filter(|option| !matches!(*option, "rw" | "ro"));
        Some(Self {
            at: at.into(),
            options: own.collect::<Vec<_>>().join(","),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_of_the_whole_hierarchy_are_found() {
        let systemd = "34 25 0:29 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot";
        let plain = "70 25 0:29 / /run/cgroup rw - cgroup2 none rw";

        assert_eq!(
            Hierarchy::parse(systemd),
            Some(Hierarchy {
                at: "/sys/fs/cgroup".into(),
                options: "nsdelegate,memory_recursiveprot".to_owned(),
            })
        );
        assert_eq!(
            Hierarchy::parse(plain).map(|found| found.options),
            Some(String::new())
        );
    }

    #[test]
    fn other_mounts_and_parts_of_the_hierarchy_are_not() {
        let part = "34 25 0:29 /docker/ab /sys/fs/cgroup ro - cgroup2 cgroup2 rw";
        let first_version = "32 31 0:29 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu";

        for line in [part, first_version, "", "34 25"] {
            assert_eq!(Hierarchy::parse(line), None, "{line}");
        }
    }

    #[test]
    fn the_root_is_the_hierarchys_and_no_mount_is_left() {
        let before = fs::read_to_string(MOUNTS).unwrap();

        let root = root().unwrap();

        assert!(is_cgroup2(&root));
        assert_eq!(fs::read_to_string(MOUNTS).unwrap(), before);
    }
}
