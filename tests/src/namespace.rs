//! Network namespaces by name, as `ip netns` keeps them under /run/netns.
//!
//! Commands enter through `nsenter --net`, never through `ip netns exec`, which creates a mount namespace without a
//! visible bpffs.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    thread,
};

use anyhow::{Context, Result, bail};
use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, setns, unshare},
};
use overlay_files::if_exists;

use crate::process::{self, report_failure};

pub const DIRECTORY: &str = "/run/netns";

/// A network namespace that is removed when the last clone of this guard goes.
#[derive(Clone, Debug)]
pub struct Namespace {
    guard: Arc<Guard>,
    /// The only processor that commands may use.
    processor: Option<usize>,
}

#[derive(Debug)]
struct Guard {
    name: String,
    path: PathBuf,
    is_owner: bool,
}

impl Namespace {
    fn new(guard: Guard) -> Self {
        Self {
            guard: Arc::new(guard),
            processor: None,
        }
    }

    /// The same namespace, whose commands run on one processor only.
    #[must_use]
    pub fn on_processor(&self, number: usize) -> Self {
        Self {
            guard: Arc::clone(&self.guard),
            processor: Some(number),
        }
    }

    /// Makes `/run/netns/<name>`, a new namespace whose loopback is still down.
    pub fn create(name: &str) -> Result<Self> {
        share_directory().with_context(|| format!("preparing {DIRECTORY}"))?;
        let guard = Guard::new(name)?;
        bind_new_namespace(&guard.path).with_context(|| format!("creating namespace {name}"))?;
        Ok(Self::new(guard))
    }

    /// Makes `/run/netns/<name>` a second name of the namespace behind the file `other`, which may be in another
    /// mount namespace, seen through `/proc/<pid>/root`.
    pub fn adopt(name: &str, other: &Path) -> Result<Self> {
        share_directory().with_context(|| format!("preparing {DIRECTORY}"))?;
        let guard = Guard::new(name)?;
        mount(
            Some(other),
            &guard.path,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )
        .with_context(|| format!("binding {} to {}", other.display(), guard.path.display()))?;
        Ok(Self::new(guard))
    }

    /// The namespace `/run/netns/<name>`, which another guard or process removes.
    pub(crate) fn borrowed(name: &str) -> Self {
        Self::new(Guard {
            name: name.to_owned(),
            path: Path::new(DIRECTORY).join(name),
            is_owner: false,
        })
    }

    /// Its name under /run/netns.
    pub fn name(&self) -> &str {
        &self.guard.name
    }

    /// The file that holds it open.
    pub fn path(&self) -> &Path {
        &self.guard.path
    }

    /// A command that will run `program` inside.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.path().display()))
            .arg("--");
        if let Some(number) = self.processor {
            command.args(["taskset", "--cpu-list", &number.to_string()]);
        }
        command.arg(program);
        command
    }

    /// Runs `program` with `arguments` inside and returns its standard output; failure is an error.
    pub fn exec(&self, program: &str, arguments: &[&str]) -> Result<String> {
        process::run(self.command(program).args(arguments))
    }

    /// Runs lines of `ip` commands (without the word `ip`) inside, as one batch that stops at the first failure.
    pub fn ip(&self, lines: &[impl AsRef<str>]) -> Result<String> {
        self.batch("ip", lines)
    }

    /// Runs lines of `bridge` commands (without the word `bridge`) inside, stopping at the first failure.
    pub fn bridge(&self, lines: &[impl AsRef<str>]) -> Result<String> {
        self.batch("bridge", lines)
    }

    /// Writes `value` to the sysctl `key` (dots or slashes) inside.
    pub fn sysctl(&self, key: &str, value: &str) -> Result<()> {
        let path = Path::new("/proc/sys").join(key.replace('.', "/"));
        self.run(|| fs::write(&path, value))?
            .with_context(|| format!("setting {key} to {value} in {}", self.name()))
    }

    /// Calls `action` on a new thread inside this namespace. Sockets opened there stay in it.
    pub fn run<T: Send>(&self, action: impl FnOnce() -> T + Send) -> Result<T> {
        let file = File::open(self.path())
            .with_context(|| format!("opening namespace {}", self.name()))?;
        thread::scope(|scope| {
            let inside = scope.spawn(|| setns(&file, CloneFlags::CLONE_NEWNET).map(|()| action()));
            match inside.join() {
                Ok(result) => result.with_context(|| format!("entering namespace {}", self.name())),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        })
    }

    /// Keeps the namespace when the guards are dropped; [`remove`] or the end of the session must remove it.
    pub fn leave(self) {
        std::mem::forget(self);
    }

    fn batch(&self, program: &str, lines: &[impl AsRef<str>]) -> Result<String> {
        let script = lines
            .iter()
            .fold(String::new(), |script, line| script + line.as_ref() + "\n");
        process::feed(self.command(program).args(["-batch", "-"]), &script)
            .with_context(|| format!("configuring {} with:\n{script}", self.name()))
    }
}

impl Guard {
    /// Creates the file on which a namespace will be mounted.
    fn new(name: &str) -> Result<Self> {
        let path = Path::new(DIRECTORY).join(name);
        let anchor = File::create_new(&path).with_context(|| {
            format!(
                "creating namespace {name}: {} must not exist yet",
                path.display()
            )
        })?;
        drop(anchor);
        Ok(Self {
            name: name.to_owned(),
            path,
            is_owner: true,
        })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.is_owner
            && let Err(error) = remove(&self.name)
        {
            report_failure(&format!("removing namespace {}", self.name), &error);
        }
    }
}

/// Removes `/run/netns/<name>`, if it exists.
pub fn remove(name: &str) -> Result<()> {
    remove_files(name)?;
    let path = Path::new(DIRECTORY).join(name);
    match umount2(&path, MntFlags::MNT_DETACH) {
        // EINVAL: the file exists but nothing is mounted on it, as after a kill between the two steps of creation.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
        Err(errno) => return Err(errno).with_context(|| format!("unmounting {}", path.display())),
    }
    Ok(overlay_files::remove(&path)?)
}

/// Removes the files that `overlay attach` wrote for `ip netns exec`.
fn remove_files(name: &str) -> Result<()> {
    let directory = Path::new("/etc/netns").join(name);
    if_exists(fs::remove_dir_all(&directory))
        .with_context(|| format!("removing {}", directory.display()))?;
    Ok(())
}

/// Names under /run/netns that begin with `prefix`, sorted.
pub fn list(prefix: &str) -> Result<Vec<String>> {
    let entries =
        if_exists(fs::read_dir(DIRECTORY)).with_context(|| format!("listing {DIRECTORY}"))?;
    let mut names = Vec::new();
    for entry in entries.into_iter().flatten() {
        let name = entry
            .with_context(|| format!("listing {DIRECTORY}"))?
            .file_name()
            .to_string_lossy()
            .into_owned();
        if name.starts_with(prefix) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Ids of the processes whose network namespace is one of `names`.
pub fn processes_inside(names: &[String]) -> Result<Vec<u32>> {
    use std::os::unix::fs::MetadataExt;

    let wanted: std::collections::BTreeSet<(u64, u64)> = names
        .iter()
        .filter_map(|name| fs::metadata(Path::new(DIRECTORY).join(name)).ok())
        .map(|file| (file.dev(), file.ino()))
        .collect();
    crate::process::find(|process| {
        fs::metadata(process.join("ns/net")).is_ok_and(|it| wanted.contains(&(it.dev(), it.ino())))
    })
}

fn bind_new_namespace(path: &Path) -> Result<()> {
    let made = thread::scope(|scope| {
        let maker = scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            mount(
                Some("/proc/thread-self/ns/net"),
                path,
                None::<&str>,
                MsFlags::MS_BIND,
                None::<&str>,
            )
        });
        maker.join()
    });
    match made {
        Ok(result) => {
            result.with_context(|| format!("mounting it on {} (root is needed)", path.display()))
        }
        Err(_panic) => bail!("BUG: the thread that makes a namespace panicked"),
    }
}

/// Makes /run/netns a shared mount as `ip netns add` does, so that a removed namespace also disappears from other
/// mount namespaces.
fn share_directory() -> Result<()> {
    fs::create_dir_all(DIRECTORY)?;
    let directory = Some(DIRECTORY);
    let shared = MsFlags::MS_SHARED | MsFlags::MS_REC;
    match mount(None::<&str>, DIRECTORY, None::<&str>, shared, None::<&str>) {
        Ok(()) => Ok(()),
        Err(Errno::EINVAL) => {
            mount(
                directory,
                DIRECTORY,
                None::<&str>,
                MsFlags::MS_BIND | MsFlags::MS_REC,
                None::<&str>,
            )?;
            Ok(mount(
                None::<&str>,
                DIRECTORY,
                None::<&str>,
                shared,
                None::<&str>,
            )?)
        }
        Err(errno) => Err(errno.into()),
    }
}
