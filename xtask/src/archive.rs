//! Downloads and unpacks Debian packages without installing them. apt gets its own package lists, so the system is not
//! changed.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    architecture::Architecture,
    files,
    packages::{self, Install},
    process, workspace,
};

/// The directory of the lists, below `target`.
const APT: &str = "apt";

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
const MIRROR: &str = "http://deb.debian.org/debian";
const SECURITY: &str = "http://deb.debian.org/debian-security";

/// Debian 12 with its updates, as a pattern for apt.
const STABLE: &str = "/^bookworm(|-security|-updates)$/";

/// Newer versions, made for Debian 12: its own QEMU starts a guest half as fast.
const BACKPORTS: &str = "bookworm-backports";

/// Debian 13.
const NEXT: &str = "trixie";
const NEXT_STABLE: &str = "/^trixie(|-security)$/";

/// Where other kernels come from. Nothing else is taken from there: apt prefers what is made for Debian 12.
const NEWER: &str = "trixie-backports";
const OLDER: &str = "bullseye-security";

/// It belongs to the machine's loader, so another one cannot be used.
const C_LIBRARY: &str = "libc6_";

/// Folders that Debian 12 has only as links into /usr.
const MERGED: [&str; 4] = ["bin", "lib", "lib64", "sbin"];

/// The archive of Debian 12 with its updates and backports, and kernels of the releases around it. Its lists
/// are fetched when they are first needed.
#[derive(Debug)]
pub(crate) struct Archive {
    architecture: Architecture,
    home: PathBuf,
    /// Whether it is that of Debian 13 instead.
    is_next: bool,
}

impl Archive {
    pub(crate) fn of(architecture: Architecture) -> Self {
        Self {
            architecture,
            home: workspace::target_dir(APT).join(architecture.to_string()),
            is_next: false,
        }
    }

    /// The archive of Debian 13 with its updates.
    pub(crate) fn of_next_release(architecture: Architecture) -> Self {
        Self {
            architecture,
            home: workspace::target_dir(APT).join(format!("{NEXT}-{architecture}")),
            is_next: true,
        }
    }

    /// Makes the next query fetch the lists again.
    pub(crate) fn forget(&self) -> Result<()> {
        files::remove_directory(&self.home)
    }

    /// Names of packages that match a regular expression.
    pub(crate) fn search(&self, pattern: &str) -> Result<Vec<String>> {
        let _lock = workspace::lock(APT)?;
        self.update()?;
        let mut search = self.command("apt-cache");
        search.args(["search", "--names-only", pattern]);
        let found = process::output(search)?;
        let names = found.lines().filter_map(|line| line.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    /// Unpacks the packages `names` alone into `root`.
    pub(crate) fn unpack(&self, names: &[&str], root: &Path) -> Result<()> {
        let _lock = workspace::lock(APT)?;
        self.download(&["download"], names)?;
        self.unpack_fetched(root, |_| true)
    }

    /// Unpacks the packages `names` into `root`, with all their dependencies.
    pub(crate) fn unpack_system(&self, names: &[&str], root: &Path) -> Result<()> {
        let _lock = workspace::lock(APT)?;
        let release = if self.is_next { NEXT_STABLE } else { STABLE };
        self.download_with_dependencies(names, release)?;
        self.unpack_fetched(root, |_| true)
    }

    /// The same with the backports of Debian 13.
    pub(crate) fn unpack_backports(&self, names: &[&str], root: &Path) -> Result<()> {
        let _lock = workspace::lock(APT)?;
        self.download_with_dependencies(names, NEWER)?;
        self.unpack_fetched(root, |_| true)
    }

    /// Unpacks the newest versions of programs for this machine into `root`, with all their dependencies but the C
    /// library.
    pub(crate) fn unpack_tools(&self, names: &[&str], root: &Path) -> Result<()> {
        let _lock = workspace::lock(APT)?;
        self.download_with_dependencies(names, BACKPORTS)?;
        self.unpack_fetched(root, |file| !file.starts_with(C_LIBRARY))
    }

    fn download_with_dependencies(&self, names: &[&str], release: &str) -> Result<()> {
        let verb = ["install", "--download-only", "--yes"];
        let options = ["--no-install-recommends", "--target-release", release];
        self.download(&[verb, options].concat(), names)
    }

    fn download(&self, arguments: &[&str], names: &[&str]) -> Result<()> {
        self.update()?;
        let fetched = self.fetched();
        files::remove_directory(&fetched)?;
        files::create_directory(&fetched.join("partial"))?;
        let mut download = self.command("apt-get");
        download.args(arguments).args(names).current_dir(&fetched);
        process::step(&format!("downloading {}", names.join(" ")), download)
    }

    fn unpack_fetched(&self, root: &Path, is_wanted: fn(&str) -> bool) -> Result<()> {
        make_root(root)?;
        for file in files::list(&self.fetched())? {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            if file.extension() == Some(OsStr::new("deb")) && is_wanted(&name) {
                extract(&file, root)?;
            }
        }
        files::remove_directory(&self.fetched())
    }

    /// Fetches the lists unless there are some from these sources.
    fn update(&self) -> Result<()> {
        let sources = sources_list(self.is_next);
        let complete = self.home.join("complete");
        if fs::read_to_string(&complete).is_ok_and(|fetched| fetched == sources) {
            return Ok(());
        }
        self.forget()?;
        if !Path::new(KEYRING).exists() {
            packages::ensure(&["debian-archive-keyring"], Install::Allowed)?;
        }
        for folder in ["lists/partial", "cache"] {
            let folder = self.home.join(folder);
            fs::create_dir_all(&folder)
                .with_context(|| format!("could not create {}", folder.display()))?;
        }
        for (file, content) in [("sources.list", &sources), ("status", &String::new())] {
            let file = self.home.join(file);
            fs::write(&file, content)
                .with_context(|| format!("could not write {}", file.display()))?;
        }
        let mut update = self.command("apt-get");
        update.arg("update");
        process::step("updating Debian's package lists", update)?;
        fs::write(&complete, &sources)
            .with_context(|| format!("could not write {}", complete.display()))
    }

    fn fetched(&self) -> PathBuf {
        self.home.join("packages")
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        for (option, path) in [
            ("Dir::Etc::SourceList", self.home.join("sources.list")),
            ("Dir::Etc::SourceParts", "/dev/null".into()),
            ("Dir::State::Lists", self.home.join("lists")),
            // This machine's installed packages must not affect the dependencies.
            ("Dir::State::Status", self.home.join("status")),
            ("Dir::Cache", self.home.join("cache")),
            ("Dir::Cache::Archives", self.fetched()),
        ] {
            command.arg(format!("--option={option}={}", path.display()));
        }
        for option in ["APT::Architecture", "APT::Architectures"] {
            command.arg(format!("--option={option}={}", self.architecture));
        }
        command
            .args(["--option=Debug::NoLocking=true"])
            .args(["--option=APT::Sandbox::User=root"])
            .args(["--option=Acquire::Retries=3"])
            .env("DEBIAN_FRONTEND", "noninteractive");
        command
    }
}

fn sources_list(is_next: bool) -> String {
    let mut targets = Command::new("apt-get");
    targets.args(["indextargets", "--format", "$(LABEL) $(REPO_URI)"]);
    // Without package lists or apt there is no mirror.
    let targets = process::output(targets).unwrap_or_default();
    let debian = mirror(&targets, "Debian").unwrap_or(MIRROR);
    let security = mirror(&targets, "Debian-Security").unwrap_or(SECURITY);
    let next = [
        (debian, NEXT),
        (debian, NEWER),
        (security, "trixie-security"),
    ];
    let lines = [
        (debian, "bookworm"),
        (debian, "bookworm-updates"),
        (debian, BACKPORTS),
        (debian, NEWER),
        (security, "bookworm-security"),
        (security, OLDER),
    ];
    let lines = if is_next { &next[..] } else { &lines[..] };
    let lines = lines
        .iter()
        .map(|(uri, suite)| format!("deb [signed-by={KEYRING}] {uri} {suite} main\n"));
    lines.collect()
}

/// The mirror that this machine's apt uses for `label`, by what it says of its sources.
fn mirror<'t>(targets: &'t str, label: &str) -> Option<&'t str> {
    let mut targets = targets.lines().filter_map(|line| line.split_once(' '));
    targets.find_map(|(found, uri)| (found == label).then_some(uri))
}

/// Makes an empty root with the links that Debian 12 has.
fn make_root(root: &Path) -> Result<()> {
    for folder in MERGED {
        let real = root.join("usr").join(folder);
        fs::create_dir_all(&real)
            .with_context(|| format!("could not create {}", real.display()))?;
        let link = root.join(folder);
        if !link.is_symlink() {
            std::os::unix::fs::symlink(Path::new("usr").join(folder), &link)
                .with_context(|| format!("could not create {}", link.display()))?;
        }
    }
    Ok(())
}

fn extract(package: &Path, root: &Path) -> Result<()> {
    let mut unpack = Command::new("dpkg-deb")
        .arg("--fsys-tarfile")
        .arg(package)
        .stdout(Stdio::piped())
        .spawn()
        .context("could not start dpkg-deb")?;
    let files = unpack
        .stdout
        .take()
        .context("could not read the output of dpkg-deb")?;
    let extracted = Command::new("tar")
        .args(["--extract", "--keep-directory-symlink", "--no-same-owner"])
        .arg("--directory")
        .arg(root)
        .stdin(files)
        .status()
        .context("could not start tar")?;
    let unpacked = unpack.wait().context("could not wait for dpkg-deb")?;
    ensure!(
        extracted.success() && unpacked.success(),
        "could not unpack {} into {}: dpkg-deb {unpacked}, tar {extracted}",
        package.display(),
        root.display()
    );
    Ok(())
}
