//! The Debian package and the tar archive.

use std::{
    env::consts::ARCH,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use super::tree::{SOURCES, Tree};
use crate::process;

/// The configuration of a host.
const CONFIGURATION: &str = "etc/overlay/agent.yaml";

/// Scripts and data for dpkg, with their modes.
const CONTROL: [(&str, u32); 5] = [
    ("conffiles", 0o644),
    ("templates", 0o644),
    ("postinst", 0o755),
    ("prerm", 0o755),
    ("postrm", 0o755),
];

/// The kind of machines that a package is for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    /// Debian's name.
    architecture: &'static str,
    /// Rust's name, for static programs.
    pub(super) triple: &'static str,
}

impl Target {
    pub(super) fn of_this_machine() -> Result<Self> {
        let (architecture, triple) = match ARCH {
            "x86_64" => ("amd64", "x86_64-unknown-linux-musl"),
            "aarch64" => ("arm64", "aarch64-unknown-linux-musl"),
            other => bail!(
                "unsupported architecture {other}: packages can be built on x86_64 and aarch64"
            ),
        };
        Ok(Self {
            architecture,
            triple,
        })
    }

    fn name(self, tree: &Tree) -> String {
        format!("overlay_{}_{}", tree.version(), self.architecture)
    }
}

/// Writes the archive: everything but the configuration, to unpack in `/`.
pub(super) fn tar(tree: &Tree, target: Target, directory: &Path) -> Result<PathBuf> {
    let archive = directory.join(target.name(tree) + ".tar.xz");
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--xz",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--exclude=DEBIAN",
    ]);
    tar.arg(format!("--exclude={CONFIGURATION}"));
    tar.arg("--file")
        .arg(&archive)
        .arg("--directory")
        .arg(tree.root())
        .args(["etc", "usr"]);
    process::step("writing the archive", tar)?;
    Ok(archive)
}

/// Writes the Debian package, with a compression that `dpkg-deb -Z` knows.
pub(super) fn debian(
    tree: &Tree,
    target: Target,
    compression: &str,
    directory: &Path,
) -> Result<PathBuf> {
    let sources = tree.source().join(SOURCES);
    tree.copy(&sources.join("agent.yaml"), CONFIGURATION, 0o644)?;
    for (name, mode) in CONTROL {
        let source = sources.join("debian").join(name);
        tree.copy(&source, &format!("DEBIAN/{name}"), mode)?;
    }
    let control = sources.join("debian/control");
    let control = fs::read_to_string(&control)
        .with_context(|| format!("could not read {}", control.display()))?
        .replace("@VERSION@", tree.version())
        .replace("@ARCHITECTURE@", target.architecture)
        .replace("@SIZE@", &kibibytes(tree.root())?);
    tree.write("DEBIAN/control", &control)?;

    let package = directory.join(target.name(tree) + ".deb");
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", &format!("-Z{compression}"), "--build"])
        .arg(tree.root())
        .arg(&package);
    process::step("writing the Debian package", dpkg)?;
    Ok(package)
}

fn kibibytes(directory: &Path) -> Result<String> {
    let mut du = Command::new("du");
    du.args(["--summarize", "--apparent-size", "--block-size=1024"])
        .arg(directory);
    let printed = process::output(du)?;
    let size = printed.split_whitespace().next();
    Ok(size.unwrap_or_default().to_owned())
}
