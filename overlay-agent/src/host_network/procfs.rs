//! A procfs of the agent's own, for the sysctls of many namespaces.
//!
//! Each namespace whose sysctls were opened leaves an entry with the same name in one hash chain of the procfs, and every
//! look-up walks that chain. So the agent replaces its procfs from time to time.

use std::{
    fs::{self, File},
    io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
};

use nix::{
    fcntl::{OFlag, openat},
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::stat::Mode,
};
use overlay_model::chain;
use parking_lot::Mutex;

const USUAL: &str = "/proc";

/// Number of files that are opened in one procfs.
const USES: u32 = 256;

static PROCFS: Mutex<Procfs> = Mutex::new(Procfs::new());

#[derive(Debug)]
struct Procfs {
    mount_point: Option<PathBuf>,
    /// `None`: the host's procfs is used.
    root: Option<File>,
    uses: u32,
}

/// Allows to mount a procfs below this directory, for a moment.
pub(crate) fn mount_below(directory: &Path) {
    PROCFS.lock().mount_point = Some(directory.join("proc"));
}

/// Opens a file below `/proc` for writing, in the calling thread's network namespace.
pub(super) fn open(path: &Path) -> io::Result<File> {
    PROCFS.lock().open(path)
}

impl Procfs {
    const fn new() -> Self {
        Self {
            mount_point: None,
            root: None,
            uses: 0,
        }
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        self.uses += 1;
        if self.uses > USES {
            self.uses = 1;
            let mounted = self.mount_point.as_deref().map(mount_detached).transpose();
            self.root = mounted.unwrap_or_else(|error| {
                tracing::debug!(error = chain(&error), "could not mount a procfs");
                None
            });
        }
        let (Some(root), Ok(below)) = (&self.root, path.strip_prefix(USUAL)) else {
            return File::options().write(true).open(path);
        };
        let flags = OFlag::O_WRONLY | OFlag::O_CLOEXEC;
        Ok(openat(root.as_fd(), below, flags, Mode::empty())?.into())
    }
}

/// `fsopen` would need no mount point, but the unit's filter of system calls refuses it.
fn mount_detached(point: &Path) -> io::Result<File> {
    // An agent that was killed may have left one.
    let _none_left = umount2(point, MntFlags::MNT_DETACH);
    fs::create_dir_all(point)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), point, Some("proc"), flags, None::<&str>)?;
    let root = File::open(point);
    umount2(point, MntFlags::MNT_DETACH)?;
    fs::remove_dir(point)?;
    root
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::unix::fs::MetadataExt as _};

    use overlay_kernel::netlink::Namespace;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_new_procfs_writes_in_the_callers_namespace_and_leaves_no_mount() {
        const PATH: &str = "/proc/sys/net/ipv4/ip_default_ttl";
        let directory = tempfile::tempdir().unwrap();
        let mut procfs = Procfs {
            mount_point: Some(directory.path().join("proc")),
            uses: USES,
            ..Procfs::new()
        };

        for ttl in ["7\n", "8\n"] {
            let inside = || {
                let mut file = procfs.open(Path::new(PATH)).unwrap();
                let (own, usual) = (file.metadata().unwrap(), fs::metadata(PATH).unwrap());
                assert_ne!(own.dev(), usual.dev());
                file.write_all(ttl.as_bytes()).unwrap();
                fs::read_to_string(PATH).unwrap()
            };
            assert_eq!(Namespace::create().unwrap().run(inside).unwrap(), ttl);
        }

        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
