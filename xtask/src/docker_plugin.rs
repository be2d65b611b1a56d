//! `cargo xtask docker-plugin`: packages the agent as a managed plugin for Docker's swarm.

use std::{
    collections::BTreeSet,
    env,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{Binaries, binaries};

use crate::{
    architecture::Architecture,
    archive::Archive,
    build::ToolOptions,
    files,
    package::{Options, Programs},
    packages::{self, Install},
    process, workspace,
};

/// Below `target`.
const DIRECTORY: &str = "docker-plugin";

/// The name of the plugin, and so of the driver.
const NAME: &str = "overlay-ebpf";

/// Where its parts are in the repository.
const SOURCES: &str = "overlay-agent/package/docker";

/// The agent calls it for rules of the host's firewall.
const NFT: &str = "usr/sbin/nft";

/// Directories on which Docker and the agent mount something.
const MOUNT_POINTS: [&str; 8] = [
    "dev",
    "host/lib",
    "host/run",
    "proc",
    "propagated",
    "run/docker/plugins",
    "sys",
    "var",
];

/// Places of the host that the agent finds under their own names: network namespaces.
const LINKS: [(&str, &str); 3] = [
    ("run/docker/netns", "/host/run/docker/netns"),
    ("run/netns", "/host/run/netns"),
    ("var/run", "/run"),
];

pub(crate) fn run(options: &Options) -> Result<()> {
    let architecture = options.architecture()?;
    // Programs that are there already are for trials.
    let directory = if env::var_os(binaries::VARIABLE).is_some() && architecture.is_this_machine() {
        make(&Binaries::find()?, &options.tooling)?
    } else {
        let programs = Programs::build(architecture, &options.tooling)?;
        of_static(&programs, &options.tooling)?
    };
    let shown = workspace::relative(&directory);
    println!("built {shown}; to install it, run this on each host:");
    println!("  docker plugin create {NAME} {shown} && docker plugin enable {NAME}");
    Ok(())
}

/// Makes the directory of which `docker plugin create` makes the plugin, with Debian's `nft` and all licences.
pub(crate) fn of_static(programs: &Programs, tooling: &ToolOptions) -> Result<PathBuf> {
    let architecture = programs.architecture;
    let _lock = workspace::lock(DIRECTORY)?;
    let system = System::with_nft(architecture, tooling)?;
    let name = if architecture.is_this_machine() {
        "plugin".to_owned()
    } else {
        format!("plugin-{architecture}")
    };
    let directory = lay_out(&name, workspace::root(), &programs.binaries, &system)?;

    let documents = directory.join("rootfs/usr/share/doc");
    for package in files::list(&system.root.join("usr/share/doc"))? {
        let copyright = package.join("copyright");
        if copyright.exists() {
            let name = package.file_name().unwrap_or_default();
            files::copy(&copyright, &documents.join(name).join("copyright"))?;
        }
    }
    for name in ["LICENSE-APACHE", "LICENSE-GPL2", "LICENSE-MIT"] {
        let licence = workspace::root().join(name);
        files::copy(&licence, &documents.join("overlay").join(name))?;
    }
    let licences = documents.join("overlay/third-party-licenses.txt");
    files::write(&licences, &programs.licences)?;
    Ok(directory)
}

/// Makes a plugin for tests, of programs that may need libraries.
pub(crate) fn make(binaries: &Binaries, tooling: &ToolOptions) -> Result<PathBuf> {
    of_release("plugin", workspace::root(), binaries, tooling)
}

/// The same, in a directory of this name. `source` has the files of the programs' release.
pub(crate) fn of_release(
    name: &str,
    source: &Path,
    binaries: &Binaries,
    tooling: &ToolOptions,
) -> Result<PathBuf> {
    packages::ensure(&["binutils"], tooling.install())?;
    let _lock = workspace::lock(DIRECTORY)?;
    let system = System::with_nft(Architecture::of_this_machine()?, tooling)?;
    lay_out(name, source, binaries, &system)
}

fn lay_out(name: &str, source: &Path, binaries: &Binaries, system: &System) -> Result<PathBuf> {
    let directory = workspace::target_dir(DIRECTORY).join(name);
    files::remove_directory(&directory)?;
    let root = directory.join("rootfs");
    for path in MOUNT_POINTS {
        files::create_directory(&root.join(path))?;
    }
    for (name, place) in LINKS {
        symlink(place, root.join(name))
            .with_context(|| format!("could not create the link {name}"))?;
    }
    let sources = source.join(SOURCES);
    files::copy(&sources.join("config.json"), &directory.join("config.json"))?;
    files::copy(
        &sources.join("agent.yaml"),
        &root.join("etc/overlay/agent.yaml"),
    )?;
    for program in [&binaries.agent, &system.root.join(NFT)] {
        let name = program.file_name().unwrap_or_default();
        files::copy(program, &root.join("usr/bin").join(name))?;
        for library in system.libraries(program)? {
            files::copy(&system.library(&library), &root.join(library))?;
        }
    }
    // Docker compresses the plugin, and programs for tests are large.
    let mut strip = system.architecture.tool("strip");
    strip
        .arg("--strip-debug")
        .arg(root.join("usr/bin/overlay-agent"));
    process::output(strip)?;
    Ok(directory)
}

/// The files of a Debian, whose programs this machine may not be able to run.
struct System {
    architecture: Architecture,
    root: PathBuf,
}

impl System {
    /// Debian 13: the `nft` of Debian 12 crashes at sets that a newer one has made on the host.
    fn with_nft(architecture: Architecture, tooling: &ToolOptions) -> Result<Self> {
        let root = workspace::target_dir(DIRECTORY).join(format!("nftables-13-{architecture}"));
        ensure!(
            root.exists() || tooling.install() == Install::Allowed,
            "{} not found: run this command once without --no-install and --offline",
            workspace::relative(&root)
        );
        files::make_once(&root, |fresh| {
            Archive::of_next_release(architecture).unpack_system(&["nftables"], fresh)
        })?;
        Ok(Self { architecture, root })
    }

    /// The paths below `/` at which a program looks for its loader and its libraries, and these for theirs.
    fn libraries(&self, program: &Path) -> Result<BTreeSet<PathBuf>> {
        let mut found = BTreeSet::new();
        let mut unread = vec![program.to_owned()];
        while let Some(file) = unread.pop() {
            let mut readelf = self.architecture.tool("readelf");
            readelf
                .env("LC_ALL", "C")
                .args(["--dynamic", "--program-headers"])
                .arg(file);
            for path in needed(&process::output(readelf)?, self.architecture) {
                if found.insert(path.clone()) {
                    unread.push(self.library(&path));
                }
            }
        }
        Ok(found)
    }

    /// The file for such a path. The loader's own path is a link that may lead out of the root.
    fn library(&self, path: &Path) -> PathBuf {
        let directory = self.root.join("lib").join(self.architecture.gnu());
        directory.join(path.file_name().unwrap_or_default())
    }
}

/// The loader and the libraries in the output of readelf.
fn needed(listing: &str, architecture: Architecture) -> Vec<PathBuf> {
    let path = |line: &str| {
        let line = line.strip_suffix(']')?;
        if let Some((_, loader)) = line.split_once("program interpreter: /") {
            return Some(PathBuf::from(loader));
        }
        let (_, name) = line.split_once("Shared library: [")?;
        Some(Path::new("lib").join(architecture.gnu()).join(name))
    };
    listing.lines().filter_map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_for_arm64_needs_its_loader_and_its_libraries() {
        let listing = "      [Requesting program interpreter: /lib/ld-linux-aarch64.so.1]
 0x0000000000000001 (NEEDED)             Shared library: [libnftables.so.1]
 0x000000000000000e (SONAME)             Library soname: [libmnl.so.0]";

        assert_eq!(
            needed(listing, Architecture::Arm64),
            [
                Path::new("lib/ld-linux-aarch64.so.1"),
                Path::new("lib/aarch64-linux-gnu/libnftables.so.1")
            ]
        );
    }
}
