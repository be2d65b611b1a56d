//! The command's view of the file system, in a private mount namespace that leaves the host unchanged.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    ffi::{OsStr, OsString},
    fs, io,
    mem::{self, MaybeUninit},
    net::IpAddr,
    os::{fd::OwnedFd, unix::ffi::OsStrExt as _},
    path::Path,
    sync::Arc,
    thread,
};

use anyhow::Context as _;
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::statvfs::{FsFlags, Statvfs, statvfs},
};
use overlay_model::chain;
use rustix::{
    fs::inotify::{self, CreateFlags, Reader, WatchFlags},
    io::Errno,
};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{
    etc::{ETC, Etc, OwnFile, bind},
    files::own_files,
};
use crate::failure::warn;

/// Directories with sockets of the host's name daemons, which do not know the command's networks. glibc asks nscd
/// before anything else.
const DAEMONS: [&str; 2] = ["/var/run/nscd", "/run/systemd/resolve"];

/// Where programs find the network interfaces.
const INTERFACES: &str = "/sys/class/net";

/// Size of the inotify buffer, bytes; one event takes at most 272.
const BUFFER: usize = 4096;

#[derive(Debug)]
pub(super) struct View {
    own: Vec<OwnFile>,
    etc: Etc,
    /// Directories of name daemons that are hidden, or will be if they appear.
    hidden: &'static [&'static str],
    inotify: Arc<OwnedFd>,
    /// Changes of the watched directories.
    changes: UnboundedReceiver<Vec<Change>>,
    /// The watch descriptor for the host's /etc.
    entries: Option<i32>,
}

/// An entry of a watched directory has come or gone.
#[derive(Debug)]
struct Change {
    watch: i32,
    /// `None` if there were so many changes that some were not reported.
    name: Option<OsString>,
}

impl View {
    /// Sets up the view for this thread. `lines` come first in /etc/hosts, and `servers`, if any, answer all queries.
    pub(super) fn new(lines: &str, servers: &[IpAddr]) -> anyhow::Result<Self> {
        unshare(CloneFlags::CLONE_NEWNS).context("could not create a mount namespace")?;
        // The host's later mounts still reach the command.
        let one_way = MsFlags::MS_REC | MsFlags::MS_SLAVE;
        mount(None::<&str>, "/", None::<&str>, one_way, None::<&str>)
            .context("could not disable mount propagation to the host")?;
        if let Err(error) = show_own_interfaces() {
            warn(&format!(
                "could not remount {INTERFACES}, so it shows the host's interfaces: {}",
                chain(&error)
            ));
        }
        let own = own_files(lines, servers)?;
        let inotify =
            inotify::init(CreateFlags::CLOEXEC).context("could not initialise inotify")?;
        let inotify = Arc::new(inotify);
        let view = Self {
            // Before the entries are read, so that no later change is missed.
            entries: watch(&inotify, Path::new(ETC)),
            etc: Etc::mount(&own)?,
            own,
            hidden: if servers.is_empty() { &[] } else { &DAEMONS },
            changes: listen(Arc::clone(&inotify)),
            inotify,
        };
        watch(&view.inotify, Path::new("/"));
        for daemon in view.hidden {
            if let Some(parent) = Path::new(daemon).parent() {
                watch(&view.inotify, parent);
            }
            hide(daemon);
        }
        Ok(view)
    }

    /// Keeps the view up to date while the host's files change.
    pub(super) async fn keep_in_sync(mut self) -> Infallible {
        loop {
            if let Err(error) = self.sync().await {
                warn(&format!(
                    "/etc is no longer synchronised with the host: {}",
                    chain(&error)
                ));
                return std::future::pending().await;
            }
        }
    }

    async fn sync(&mut self) -> io::Result<()> {
        let Some(changes) = self.changes.recv().await else {
            return Err(io::Error::other("the inotify watcher stopped"));
        };
        if !self.etc.is_in_place() && Path::new(ETC).exists() {
            self.entries = watch(&self.inotify, Path::new(ETC));
            self.etc = Etc::mount(&self.own).map_err(io::Error::other)?;
        }
        let names: BTreeSet<OsString> = if changes.iter().any(|change| change.name.is_none()) {
            let [host, own] = [self.etc.host(), self.etc.own()].map(fs::read_dir);
            let entries = host?.chain(own?).flatten();
            entries.map(|entry| entry.file_name()).collect()
        } else {
            let of_etc = changes
                .into_iter()
                .filter(|change| Some(change.watch) == self.entries);
            of_etc.filter_map(|change| change.name).collect()
        };
        if !names.is_empty() {
            let names = names.iter().map(OsString::as_os_str);
            self.etc.refresh(names, &self.own)?;
        }
        self.hidden.iter().copied().for_each(hide);
        Ok(())
    }
}

/// Lets /sys show the interfaces of this thread's network namespace: a sysfs shows those of whoever mounted it. The rest
/// stays the host's, with its cgroups and other file systems.
fn show_own_interfaces() -> io::Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // The second bind mount below hides this one.
    mount(
        Some("sysfs"),
        INTERFACES,
        Some("sysfs"),
        flags,
        None::<&str>,
    )?;
    for part in ["devices/virtual/net", "class/net"] {
        bind(
            &Path::new(INTERFACES).join(part),
            &Path::new("/sys").join(part),
        )?;
    }
    Ok(())
}

/// Watches for entries that come and go. A directory that is not there has none.
fn watch(inotify: &OwnedFd, directory: &Path) -> Option<i32> {
    let changes = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::ONLYDIR;
    inotify::add_watch(inotify, directory, changes).ok()
}

/// Forwards inotify events. The thread runs until the process exits.
fn listen(inotify: Arc<OwnedFd>) -> UnboundedReceiver<Vec<Change>> {
    let (sender, receiver) = unbounded_channel();
    thread::spawn(move || {
        let mut buffer = [MaybeUninit::uninit(); BUFFER];
        let mut reader = Reader::new(&*inotify, &mut buffer);
        let mut changes = Vec::new();
        loop {
            match reader.next() {
                Ok(event) => changes.push(Change {
                    watch: event.wd(),
                    name: event
                        .file_name()
                        .map(|name| OsStr::from_bytes(name.to_bytes()).to_owned()),
                }),
                Err(Errno::INTR) => continue,
                Err(_) => return,
            }
            if reader.is_buffer_empty() && sender.send(mem::take(&mut changes)).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Mounts an empty directory over one that is there, unless that is done.
fn hide(directory: &str) {
    let is_writable = |found: Statvfs| !found.flags().contains(FsFlags::ST_RDONLY);
    if !statvfs(directory).is_ok_and(is_writable) {
        return;
    }
    let options = Some("mode=0755,size=4k");
    let flags = MsFlags::MS_RDONLY;
    let hidden = mount(Some("tmpfs"), directory, Some("tmpfs"), flags, options);
    if let Err(error) = hidden {
        warn(&format!("could not hide {directory}: {}", chain(&error)));
    }
}
