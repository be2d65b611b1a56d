//! Root file systems for containers and for Debian hosts with systemd. Each is built once, in `target/debian`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    files,
    packages::{self, Install},
    process, workspace,
};

/// What the hosts need besides a minimal Debian: systemd, what the package depends on, and what tests call.
const HOST_PACKAGES: [&str; 8] = [
    "curl",
    "debconf",
    "dbus",
    "iproute2",
    "iputils-ping",
    "nftables",
    "procps",
    "systemd-sysv",
];

/// What the containers of tests have, besides a Debian that cannot install anything.
const CONTAINER_PACKAGES: [&str; 6] = [
    "bind9-dnsutils",
    "curl",
    "iperf3",
    "iproute2",
    "iputils-ping",
    "python3-minimal",
];

/// Containers read no documentation.
const EXCLUDED: [&str; 3] = ["doc", "locale", "man"];

/// The release of Debian whose Docker a default run has. Its version changes, so the tests print it.
pub(crate) const DEFAULT_RELEASE: &str = "sid";

/// The release whose Docker is too old for its gateway to serve our containers. One test has it.
pub(crate) const OLD_RELEASE: &str = "trixie";

/// The releases of Debian with Docker, each with the version by which it is also known, and its packages.
const ENGINES: [(&str, &str, &[&str]); 3] = [
    (
        DEFAULT_RELEASE,
        "28",
        &["docker.io", "docker-cli", "iptables"],
    ),
    (OLD_RELEASE, "26", &["docker.io", "docker-cli", "iptables"]),
    ("bookworm", "20", &["docker.io", "iptables"]),
];

/// The release with this name, or with this version of Docker.
pub(crate) fn release(word: &str) -> Result<&'static str, String> {
    let known = ENGINES
        .into_iter()
        .find(|(release, version, _)| [*release, *version].contains(&word));
    let releases = ENGINES.map(|(release, _, _)| release).join(", ");
    known
        .map(|(release, _, _)| release)
        .ok_or_else(|| format!("expected one of {releases}"))
}

/// A folder that has at least `dockerd`.
pub(crate) fn docker_programs(word: &str) -> Result<PathBuf, &'static str> {
    let folder = Some(PathBuf::from(word)).filter(|it| it.join("dockerd").is_file());
    folder.ok_or("the folder has no file named dockerd")
}

/// A copy of a host's directory under this name, with the programs of a folder in place of its own.
pub(crate) fn with_programs(tree: &Path, programs: &Path, name: &str) -> Result<PathBuf> {
    let copy = workspace::target_dir("debian").join(name);
    files::remove_directory(&copy)?;
    let mut command = Command::new("cp");
    command.args(["--archive", "--link"]).args([tree, &copy]);
    process::output(command)?;
    for directory in ["usr/bin", "usr/sbin"] {
        let mut command = Command::new("cp");
        command.args(["--recursive", "--dereference", "--remove-destination"]);
        command.args([programs.join("."), copy.join(directory)]);
        process::output(command)?;
    }
    Ok(copy)
}

/// Makes files with mmdebstrap, which it may install.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RootfsBuilder(pub(super) Install);

impl RootfsBuilder {
    /// The directory of hosts for the packages.
    pub(crate) fn hosts(self) -> Result<PathBuf> {
        // The hosts' own nginx would take port 80.
        let packages = ["nginx-light", "rpm", "xz-utils"];
        self.hosts_with("packages", "bookworm", &packages, "nginx.service")
    }

    /// The directory of hosts with this release's Docker, which does not start by itself, and Compose.
    pub(crate) fn hosts_with_docker(self, release: &str) -> Result<PathBuf> {
        let known = ENGINES.into_iter().find(|engine| engine.0 == release);
        let (_, _, packages) = known.context("unsupported release of Debian")?;
        let name = format!("docker-{release}");
        let packages = [packages, &["docker-compose"]].concat();
        self.hosts_with(&name, release, &packages, "docker.service docker.socket")
    }

    /// The directory of hosts with Docker and firewalls, none of which starts by itself.
    pub(crate) fn hosts_with_firewalls(self) -> Result<PathBuf> {
        let packages = [
            "docker.io",
            "docker-cli",
            "iptables",
            "fail2ban",
            "firewalld",
            "rpm",
            "ufw",
        ];
        let units = "docker.service docker.socket fail2ban firewalld ufw";
        self.hosts_with("firewalls-trixie", "trixie", &packages, units)
    }

    /// The directory of hosts with the default Docker and ufw, which do not start by themselves.
    pub(crate) fn hosts_with_ufw(self) -> Result<PathBuf> {
        let packages = ["docker.io", "docker-cli", "iptables", "ufw"];
        let units = "docker.service docker.socket ufw";
        self.hosts_with("ufw", DEFAULT_RELEASE, &packages, units)
    }

    /// The directory of hosts with Docker and servers, none of which starts by itself.
    pub(crate) fn hosts_with_apps(self) -> Result<PathBuf> {
        let packages = [
            "docker.io",
            "docker-cli",
            "iptables",
            "docker-registry",
            "nginx-light",
            "postgresql-17",
            "socat",
        ];
        let units = "docker.service docker.socket docker-registry nginx postgresql";
        self.hosts_with("apps", "trixie", &packages, units)
    }

    /// The directory of a server with its own kernel, on which everything starts by itself.
    pub(crate) fn machine(self) -> Result<PathBuf> {
        let packages = [
            "apparmor",
            "busybox-static",
            "docker.io",
            "docker-cli",
            "iptables",
            "kmod",
            "linux-image-cloud-amd64",
            "openssh-server",
            "tiny-initramfs",
            "udev",
            "util-linux-extra",
            "ufw",
        ];
        let set_up = include_str!("machine.sh");
        let options = [
            "--variant=minbase".to_owned(),
            format!("--customize-hook=chroot \"$1\" sh -e <<'END'\n{set_up}END"),
        ];
        let packages = [&HOST_PACKAGES[..], &packages].concat();
        self.make("machine", DEFAULT_RELEASE, &packages, &options)
    }

    /// The files of containers, for `docker import`.
    pub(crate) fn image(self) -> Result<PathBuf> {
        let mut options = vec!["--variant=essential".to_owned()];
        let left_out = EXCLUDED.iter();
        options.extend(left_out.map(|part| format!("--dpkgopt=path-exclude=/usr/share/{part}/*")));
        self.make("container.tar", "bookworm", &CONTAINER_PACKAGES, &options)
    }

    fn hosts_with(
        self,
        name: &str,
        release: &str,
        packages: &[&str],
        disabled: &str,
    ) -> Result<PathBuf> {
        let packages = [&HOST_PACKAGES[..], packages].concat();
        let hook = |change: &str| format!("--customize-hook=chroot \"$1\" systemctl {change}");
        let options = [
            "--variant=minbase".to_owned(),
            hook(&format!("disable {disabled}")),
            // Modules are this machine's own affair.
            hook("mask systemd-modules-load.service"),
        ];
        self.make(name, release, &packages, &options)
    }

    /// Makes the directory or archive `name`, unless it is there.
    fn make(
        self,
        name: &str,
        release: &str,
        packages: &[&str],
        options: &[String],
    ) -> Result<PathBuf> {
        let directory = workspace::target_dir("debian");
        let _lock = workspace::lock("debian")?;
        let made = directory.join(name);
        if made.exists() {
            return Ok(made);
        }
        ensure!(
            self.0 == Install::Allowed,
            "{} not found: run this command once without --no-install and --offline",
            workspace::relative(&made)
        );
        packages::ensure(&["mmdebstrap"], self.0)?;
        // Its ending tells mmdebstrap what to make.
        let fresh = directory.join(format!("new-{name}"));
        if fresh.is_dir() {
            fs::remove_dir_all(&fresh)
                .with_context(|| format!("could not remove {}", fresh.display()))?;
        }
        let mut mmdebstrap = Command::new("mmdebstrap");
        mmdebstrap
            .args(options)
            // Mirrors that keep old packages have old lists.
            .arg("--aptopt=Acquire::Check-Valid-Until \"false\"")
            // A tree that a crash has interrupted is made again.
            .arg("--dpkgopt=force-unsafe-io")
            .args(["--include", &packages.join(",")])
            .arg(release)
            .arg(&fresh);
        let title = format!("building {name} from Debian {release}");
        process::step(&title, mmdebstrap)?;
        fs::rename(&fresh, &made)
            .with_context(|| format!("could not create {}", made.display()))?;
        Ok(made)
    }
}
