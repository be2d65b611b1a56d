//! Debian kernels with their modules, ready to boot.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use super::{directory, initramfs, tools::Tools, version, vmlinux};
use crate::{architecture::Architecture, archive::Archive, files, process};

/// Stands for the newest version there is.
pub(crate) const NEWEST: &str = "newest";

/// The names of kernel packages without the release. Since 7.0 there are several.
const PACKAGES: [&str; 4] = [
    "linux-image-",
    "linux-base-",
    "linux-binary-",
    "linux-modules-",
];

/// An unpacked kernel.
#[derive(Debug)]
pub(super) struct Kernel {
    home: PathBuf,
}

impl Kernel {
    /// Downloads Debian's newest kernel of `version` (two numbers, as in `6.1`, or [`NEWEST`]), unless one is there.
    pub(super) fn ready(architecture: Architecture, version: &str, tools: &Tools) -> Result<Self> {
        let home = home(architecture, version)?;
        files::make_once(&home, |fresh| download(architecture, version, tools, fresh))?;
        Ok(Self { home })
    }

    /// Makes the next use download the kernel again.
    pub(super) fn forget(version: &str) -> Result<()> {
        files::remove_directory(&home(Architecture::Amd64, version)?)
    }

    /// The directory that corresponds to `/`, with the modules.
    pub(super) fn root(&self) -> PathBuf {
        self.home.join("root")
    }

    /// The kernel itself. It boots faster because it is not compressed.
    pub(super) fn vmlinux(&self) -> PathBuf {
        self.home.join("vmlinux")
    }

    pub(super) fn initramfs(&self) -> PathBuf {
        self.home.join("initramfs")
    }
}

fn download(architecture: Architecture, version: &str, tools: &Tools, home: &Path) -> Result<()> {
    let archive = Archive::of(architecture);
    let names = archive.search(&format!(
        r"^({})[0-9]+\.[0-9]+\.[^-]+(-[0-9]+)?-{architecture}$",
        PACKAGES.join("|")
    ))?;
    let release = newest(version, &names)?;
    let root = home.join("root");
    archive.unpack(&packages(&release, &names), &root)?;

    let mut depmod = tools.command("depmod");
    depmod.arg("--basedir").arg(&root).arg(&release);
    process::step(&format!("indexing the modules of {release}"), depmod)?;

    let modules = root.join("usr/lib/modules").join(&release);
    let places = [
        root.join("boot").join(format!("vmlinuz-{release}")),
        modules.join("vmlinuz"),
    ];
    let image = places.iter().find(|image| image.exists());
    let image = image.with_context(|| format!("no image found for Debian kernel {release}"))?;
    match architecture {
        Architecture::Amd64 => vmlinux::extract(image, &home.join("vmlinux"), tools)?,
        Architecture::Arm64 => files::copy(image, &home.join("vmlinux"))?,
    }
    initramfs::make(&modules, &home.join("initramfs"), tools)
}

fn home(architecture: Architecture, version: &str) -> Result<PathBuf> {
    ensure!(
        version == NEWEST || is_version(version),
        "invalid kernel version `{version}`: expected MAJOR.MINOR, such as 6.12, or `{NEWEST}`"
    );
    let version = version.replace('.', "-");
    Ok(directory().join(match architecture {
        Architecture::Amd64 => format!("linux-{version}"),
        Architecture::Arm64 => format!("linux-{version}-arm64"),
    }))
}

fn is_version(version: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    matches!(version.split_once('.'), Some((major, minor)) if is_number(major) && is_number(minor))
}

/// The newest release of `version`, given the packages of all kernels.
fn newest(version: &str, names: &[String]) -> Result<String> {
    // Debian publishes the signed kernel of a release later than its modules.
    let is_kernel =
        |name: &&String| name.starts_with("linux-image-") || name.starts_with("linux-binary-");
    let mut releases: Vec<&str> = names
        .iter()
        .filter(is_kernel)
        .filter_map(|name| release(name))
        .collect();
    releases.sort_by_key(|release| version::pieces(release));
    let start = format!("{version}.");
    let is_wanted = |release: &&&str| version == NEWEST || release.starts_with(&start);
    let chosen = releases.iter().rfind(is_wanted);
    chosen
        .map(|release| (*release).to_owned())
        .with_context(|| {
            format!(
                "Debian kernel {version} not found; available versions: {}",
                versions(&releases).join(", ")
            )
        })
}

/// The packages of one release.
fn packages<'n>(release: &str, names: &'n [String]) -> Vec<&'n str> {
    let is_of = |name: &&String| self::release(name) == Some(release);
    names.iter().filter(is_of).map(String::as_str).collect()
}

/// The release that a package is of.
fn release(package: &str) -> Option<&str> {
    PACKAGES
        .iter()
        .find_map(|start| package.strip_prefix(start))
}

/// The first two numbers of each release, without duplicates.
fn versions(releases: &[&str]) -> Vec<String> {
    let mut versions: Vec<String> = releases
        .iter()
        .filter_map(|release| {
            let mut parts = release.split('.');
            Some(format!("{}.{}", parts.next()?, parts.next()?))
        })
        .collect();
    versions.dedup();
    versions
}

/// The file with the dependencies of a kernel's modules.
pub(super) fn dependencies(modules: &Path) -> PathBuf {
    modules.join("modules.dep")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_two_numbers() {
        assert!(is_version("6.1") && is_version("6.12"));
        assert!(
            !is_version("6") && !is_version("6.1.0") && !is_version("../x") && !is_version("6.")
        );
    }

    fn names() -> Vec<String> {
        [
            "linux-image-6.1.0-55-amd64",
            "linux-image-6.1.0-56-amd64",
            "linux-binary-7.3.4+deb13-amd64",
            "linux-modules-7.3.4+deb13-amd64",
            "linux-image-6.12.9+deb12-amd64",
        ]
        .map(str::to_owned)
        .to_vec()
    }

    #[test]
    fn the_newest_release_of_a_version_is_chosen() {
        let of = |version| newest(version, &names()).expect("a kernel");

        assert_eq!(of("6.1"), "6.1.0-56-amd64");
        assert_eq!(of(NEWEST), "7.3.4+deb13-amd64");
        assert_eq!(packages(&of(NEWEST), &names()), names()[2..4]);
    }

    #[test]
    fn versions_on_offer_are_named_once() {
        let error = newest("5.4", &names()).expect_err("there is none");

        let error = error.to_string();
        assert!(
            error.ends_with("available versions: 6.1, 6.12, 7.3"),
            "{error}"
        );
    }
}
