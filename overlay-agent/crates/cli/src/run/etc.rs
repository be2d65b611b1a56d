//! The command's private /etc: the host's entries, plus a few overridden files.
//!
//! A file mounted over a host file disappears as soon as the host replaces that file. So the whole directory is
//! private: a tmpfs, which the host cannot change, with each of the host's entries bind-mounted into it.
//!
//! The directory is read-only, because files that the command made there would be lost with it. The files and
//! directories in it are as writable as the host's.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd as _,
        unix::{self, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

pub(super) const ETC: &str = "/etc";

/// A file that overrides the host's.
#[derive(Debug)]
pub(super) struct OwnFile {
    name: &'static str,
    content: Vec<u8>,
}

impl OwnFile {
    pub(super) fn new(name: &'static str, content: impl Into<Vec<u8>>) -> Self {
        Self {
            name,
            content: content.into(),
        }
    }
}

/// The directory, mounted in the mount namespace of this thread.
///
/// Both directories are accessed through open descriptors: the path `/etc` may revert to the host's directory at any
/// time, and that must not be modified.
#[derive(Debug)]
pub(super) struct Etc {
    /// The host's directory.
    host: File,
    /// The command's directory.
    own: File,
}

impl Etc {
    /// Mounts it. The mount namespace must be this thread's own.
    pub(super) fn mount(own_files: &[OwnFile]) -> anyhow::Result<Self> {
        let host = File::open(ETC).context("could not open /etc")?;
        let options = Some("mode=0755");
        mount(Some("tmpfs"), ETC, Some("tmpfs"), MsFlags::empty(), options)
            .context("could not mount a tmpfs on /etc")?;
        let own = File::open(ETC).context("could not open the tmpfs on /etc")?;
        let etc = Self { host, own };
        ensure!(
            device(&etc.own)? != device(&etc.host)?,
            "/etc was replaced while it was being mounted"
        );
        for file in own_files {
            let path = etc.own().join(file.name);
            // A separate mount stays writable when the directory becomes read-only.
            fs::write(&path, &file.content)
                .and_then(|()| bind(&path, &path))
                .with_context(|| format!("could not write /etc/{}", file.name))?;
        }
        for entry in fs::read_dir(etc.host())
            .context("could not list /etc")?
            .flatten()
        {
            etc.mirror(&entry.file_name());
        }
        etc.set_read_only(true)
            .context("could not remount /etc read-only")?;
        Ok(etc)
    }

    /// Whether it is what the command sees: the host may have replaced all of its /etc.
    pub(super) fn is_in_place(&self) -> bool {
        let own = device(&self.own);
        fs::metadata(ETC).is_ok_and(|found| own.is_ok_and(|own| own == found.dev()))
    }

    /// A path of the host's directory.
    pub(super) fn host(&self) -> PathBuf {
        path_of(&self.host)
    }

    /// A path of the command's directory.
    pub(super) fn own(&self) -> PathBuf {
        path_of(&self.own)
    }

    /// Mirrors the host's entries with these names again.
    pub(super) fn refresh<'a>(
        &self,
        names: impl Iterator<Item = &'a OsStr>,
        own: &[OwnFile],
    ) -> io::Result<()> {
        self.set_read_only(false)?;
        for name in names.filter(|name| own.iter().all(|file| file.name != *name)) {
            remove(&self.own().join(name));
            self.mirror(name);
        }
        self.set_read_only(true)
    }

    /// Mirrors one of the host's entries. Skips it if it has disappeared or is already present.
    fn mirror(&self, name: &OsStr) {
        let (source, target) = (self.host().join(name), self.own().join(name));
        let taken = fs::symlink_metadata(&source).and_then(|found| {
            if found.is_symlink() {
                return unix::fs::symlink(fs::read_link(&source)?, &target);
            }
            if found.is_dir() {
                fs::create_dir(&target)?;
            } else {
                File::create_new(&target)?;
            }
            bind(&source, &target).inspect_err(|_error| remove(&target))
        });
        drop(taken);
    }

    fn set_read_only(&self, is_read_only: bool) -> io::Result<()> {
        let mut flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND;
        flags.set(MsFlags::MS_RDONLY, is_read_only);
        let none = None::<&str>;
        Ok(mount(none, &self.own(), none, flags, none)?)
    }
}

fn device(directory: &File) -> io::Result<u64> {
    Ok(directory.metadata()?.dev())
}

fn path_of(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

/// Mounts a file or directory at a second place, with all that is mounted in it.
pub(super) fn bind(source: &Path, target: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    Ok(mount(
        Some(source),
        target,
        None::<&str>,
        flags,
        None::<&str>,
    )?)
}

/// Removes an entry of the command's directory, whatever is there of it.
fn remove(path: &Path) {
    let unmounted = umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
    let removed = fs::remove_file(path).or_else(|_directory| fs::remove_dir(path));
    // The entry may not be mounted, or may not exist.
    drop((unmounted, removed));
}
