//! System packages: finds missing ones and installs them with apt.

use std::{
    collections::BTreeSet,
    env,
    ffi::OsStr,
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_tests::tools;

use crate::process;

/// The packages of `demo` and `test`, each with a program that shows on any distribution that it is there.
const PROGRAMS: [(&str, &str); 27] = [
    ("bind9-dnsutils", "dig"),
    ("binutils", "strip"),
    ("bpftool", "bpftool"),
    ("conntrack", "conntrack"),
    ("curl", "curl"),
    ("cyclonedds-tools", "ddsperf"),
    ("dnsmasq-base", "dnsmasq"),
    ("e2fsprogs", "mke2fs"),
    ("ethtool", "ethtool"),
    ("iperf3", "iperf3"),
    ("iproute2", "tc"),
    ("iptables", "iptables"),
    ("iputils-ping", "ping"),
    ("keepalived", "keepalived"),
    ("mmdebstrap", "mmdebstrap"),
    ("musl-dev", "musl-gcc"),
    ("nftables", "nft"),
    ("nginx", "nginx"),
    ("openssh-client", "ssh"),
    ("procps", "ps"),
    ("promtool", "promtool"),
    ("python3-minimal", "python3"),
    ("rpm", "rpmbuild"),
    ("socat", "socat"),
    ("tcpdump", "tcpdump"),
    ("wireguard-go", "wireguard-go"),
    ("wireguard-tools", "wg"),
];

/// These would start a server or take another package's place, so they go into `target/tools`.
const UNPACKED: [&str; 4] = ["keepalived", "musl-dev", "nginx", "promtool"];

/// How long to wait for another apt.
const LOCK_TIMEOUT: Duration = Duration::from_mins(5);

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Whether something missing may be installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Install {
    Allowed,
    /// Say what is missing, and stop.
    Forbidden,
}

/// Installs those of the packages `wanted` that are missing.
///
/// # Errors
///
/// When one is missing and may not or cannot be installed; the error names it.
pub(crate) fn ensure(wanted: &[&str], install: Install) -> Result<()> {
    let (unpacked, mut installed): (Vec<_>, Vec<_>) = check(wanted, install)?
        .into_iter()
        .partition(|name| UNPACKED.contains(name));
    if !unpacked.is_empty() && first_unknown(&unpacked).is_some() {
        update()?;
    }
    let mut libraries = Vec::new();
    for name in &unpacked {
        libraries.extend(libraries_of(provider(name))?);
    }
    let libraries: Vec<&str> = libraries.iter().map(String::as_str).collect();
    installed.extend(not_installed(&libraries)?);
    if !installed.is_empty() {
        self::install(&installed)?;
    }
    unpacked
        .iter()
        .try_for_each(|name| unpack(provider(name), &tools::directory(name)))
}

/// Debian 12 has promtool in the package of the server.
fn provider(name: &str) -> &str {
    if name == "promtool" && first_unknown(&[name]).is_some() {
        "prometheus"
    } else {
        name
    }
}

/// Returns the packages that [`ensure()`] would have to install. Fails at once if it may not install them, or has no apt.
pub(crate) fn check<'a>(wanted: &[&'a str], install: Install) -> Result<Vec<&'a str>> {
    let describe = |&name: &&str| match program_of(name) {
        Some(program) if program != name => format!("{program} (Debian's {name})"),
        Some(_) | None => name.to_owned(),
    };
    let missing = missing(wanted)?;
    ensure!(
        missing.is_empty() || install == Install::Allowed && is_on_path("apt-get"),
        "not found: {}; install these and try again",
        missing.iter().map(describe).collect::<Vec<_>>().join(", ")
    );
    Ok(missing)
}

fn program_of(package: &str) -> Option<&'static str> {
    PROGRAMS
        .into_iter()
        .find_map(|(name, program)| (name == package).then_some(program))
}

fn missing<'a>(wanted: &[&'a str]) -> Result<Vec<&'a str>> {
    let (mut known, others): (Vec<&str>, Vec<&str>) =
        wanted.iter().partition(|name| program_of(name).is_some());
    known.retain(|name| {
        !program_of(name).is_some_and(is_on_path) && !tools::directory(name).is_dir()
    });
    known.extend(not_installed(&others)?);
    Ok(known)
}

/// The shared libraries on which a package depends.
fn libraries_of(name: &str) -> Result<Vec<String>> {
    let mut depends = Command::new("apt-cache");
    depends.env("LC_ALL", "C").args(["depends", name]);
    let listed = process::output(depends)?;
    let names = listed
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Depends: "));
    let libraries = names.filter(|it| it.starts_with("lib") && !it.starts_with("libjs-"));
    Ok(libraries.map(str::to_owned).collect())
}

fn not_installed<'a>(wanted: &[&'a str]) -> Result<Vec<&'a str>> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let mut query = Command::new("dpkg-query");
    query
        .args(["--show", "--showformat=${Package} ${db:Status-Status}\n"])
        .args(wanted);
    // It fails if it does not know a package, but still reports the others.
    let answer = query.output().with_context(|| {
        manual_install_hint(
            wanted,
            "could not run dpkg-query to check for Debian packages",
        )
    })?;
    let answer = String::from_utf8_lossy(&answer.stdout);
    let installed: BTreeSet<&str> = answer
        .lines()
        .filter_map(|line| line.strip_suffix(" installed"))
        .collect();
    let absent = |name: &&str| !installed.contains(name);
    Ok(wanted.iter().copied().filter(absent).collect())
}

/// Installs `names`, or upgrades them to apt's newest version.
pub(crate) fn install(names: &[&str]) -> Result<()> {
    let mut updated = false;
    if first_unknown(names).is_some() {
        update()?;
        updated = true;
        if let Some(unknown) = first_unknown(names) {
            bail!(
                "package `{unknown}` not found: on Debian, check the sources in /etc/apt; on another \
                 distribution, install the package that has the same programs, and try again"
            );
        }
    }
    let title = format!("installing {}", names.join(" "));
    let attempt = || run_apt(&title, "install", names);
    match attempt() {
        // Outdated lists name files that the mirror no longer has.
        Err(_) if !updated => {
            update()?;
            attempt()
        }
        result => result,
    }
    .with_context(|| manual_install_hint(names, "apt-get could not install packages"))
}

/// Downloads the package `name` and unpacks it into `directory`. Nothing is installed, so its services do not start.
fn unpack(name: &str, directory: &Path) -> Result<()> {
    let fresh = directory.with_extension("new");
    let files = fresh.join("files");
    fs::create_dir_all(&files).with_context(|| format!("could not create {}", files.display()))?;
    let mut download = Command::new("apt-get");
    download
        .args(["--option=APT::Sandbox::User=root", "download", name])
        .current_dir(&fresh);
    process::step(&format!("downloading {name}"), download)?;
    for entry in
        fs::read_dir(&fresh).with_context(|| format!("could not list {}", fresh.display()))?
    {
        let path = entry
            .context("could not list the downloaded packages")?
            .path();
        if path.extension() == Some(OsStr::new("deb")) {
            let mut extract = Command::new("dpkg-deb");
            extract.arg("--extract").arg(&path).arg(&files);
            process::step(&format!("unpacking {name}"), extract)?;
        }
    }
    fs::rename(&files, directory)
        .with_context(|| format!("could not create {}", directory.display()))?;
    fs::remove_dir_all(&fresh).with_context(|| format!("could not remove {}", fresh.display()))
}

pub(crate) fn update() -> Result<()> {
    run_apt("updating package lists", "update", &[])
}

/// Whether an executable file `name` is on the path.
pub(crate) fn is_on_path(name: impl AsRef<OsStr>) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| {
        directory
            .join(name.as_ref())
            .metadata()
            .is_ok_and(|data| data.is_file() && data.permissions().mode() & 0o111 != 0)
    })
}

/// The first of `names` that apt's lists do not have. One call asks for all, because each takes a second.
fn first_unknown<'a>(names: &[&'a str]) -> Option<&'a str> {
    let mut show = Command::new("apt-cache");
    show.args(["show", "--no-all-versions"]).args(names);
    let shown = show.output().map(|output| output.stdout);
    let shown = shown.unwrap_or_default();
    let shown = String::from_utf8_lossy(&shown);
    let known: BTreeSet<&str> = shown
        .lines()
        .filter_map(|line| line.strip_prefix("Package: "))
        .collect();
    names.iter().copied().find(|name| !known.contains(name))
}

/// Runs apt-get. It waits for dpkg's lock by itself, but fails if another apt is downloading.
fn run_apt(title: &str, verb: &str, names: &[&str]) -> Result<()> {
    let begun = Instant::now();
    loop {
        match process::step(title, apt_get(verb, names)?) {
            Err(error) if is_locked(&error) && begun.elapsed() < LOCK_TIMEOUT => {
                eprintln!("waiting for another apt process to finish");
                thread::sleep(RETRY_INTERVAL);
            }
            done => return done,
        }
    }
}

fn is_locked(error: &anyhow::Error) -> bool {
    error.to_string().contains("Unable to lock")
}

fn apt_get(verb: &str, names: &[&str]) -> Result<Command> {
    let mut command = if nix::unistd::geteuid().is_root() {
        Command::new("env")
    } else {
        ensure!(
            is_on_path("sudo"),
            "installing packages requires root: run this command as root, or first run `apt-get {verb} {}`",
            names.join(" ")
        );
        let mut sudo = Command::new("sudo");
        sudo.arg("env");
        sudo
    };
    command
        .args(["DEBIAN_FRONTEND=noninteractive", "LC_ALL=C"])
        .args(["apt-get", verb])
        .args(["--yes", "--no-install-recommends"])
        // Another apt may be running, especially on a machine that has just been started.
        .arg("--option")
        .arg(format!("DPkg::Lock::Timeout={}", LOCK_TIMEOUT.as_secs()))
        .args(["--option", "APT::Update::Error-Mode=any"])
        .args(names);
    Ok(command)
}

fn manual_install_hint(names: &[&str], what: &str) -> String {
    format!(
        "{what}; install these packages manually and try again: {}",
        names.join(" ")
    )
}
