//! `cargo xtask docker-plugin`: packages the agent as a managed plugin for Docker's swarm.

use std::{
    collections::BTreeSet,
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_tests::{Binaries, binaries};

use crate::{build::ToolOptions, package, packages, process, workspace};

/// The name of the plugin, and so of the driver.
const NAME: &str = "overlay-ebpf";

/// Where its parts are in the repository.
const SOURCES: &str = "overlay-agent/package/docker";

/// The agent calls it for rules of the host's firewall.
const NFT: &str = "/usr/sbin/nft";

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

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    // Programs that are there already are for trials.
    let binaries = if env::var_os(binaries::VARIABLE).is_some() {
        Binaries::find()?
    } else {
        package::programs(&options.tooling)?
    };
    let directory = make(&binaries, &options.tooling)?;
    let shown = workspace::relative(&directory);
    println!("built {shown}; to install it, run this on each host:");
    println!("  docker plugin create {NAME} {shown} && docker plugin enable {NAME}");
    Ok(())
}

/// Makes the directory of which `docker plugin create` makes the plugin.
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
    packages::ensure(&["binutils", "nftables"], tooling.install())?;
    let _lock = workspace::lock("docker-plugin")?;
    let directory = workspace::target_dir("docker-plugin").join(name);
    if directory.exists() {
        fs::remove_dir_all(&directory)
            .with_context(|| format!("could not remove {}", directory.display()))?;
    }
    let root = directory.join("rootfs");
    for path in MOUNT_POINTS {
        create(&root.join(path))?;
    }
    for (name, place) in LINKS {
        symlink(place, root.join(name))
            .with_context(|| format!("could not create the link {name}"))?;
    }
    let sources = source.join(SOURCES);
    copy(&sources.join("config.json"), &directory.join("config.json"))?;
    copy(
        &sources.join("agent.yaml"),
        &root.join("etc/overlay/agent.yaml"),
    )?;
    for program in [&binaries.agent, Path::new(NFT)] {
        let name = program.file_name().unwrap_or_default();
        copy(program, &root.join("usr/bin").join(name))?;
        for library in libraries(program)? {
            copy(&library, &root.join(library.strip_prefix("/")?))?;
        }
    }
    // Docker compresses the plugin, and programs for tests are large.
    let mut strip = Command::new("strip");
    strip
        .arg("--strip-debug")
        .arg(root.join("usr/bin/overlay-agent"));
    process::output(strip)?;
    Ok(directory)
}

/// The libraries that a program loads, and what loads them.
fn libraries(program: &Path) -> Result<BTreeSet<PathBuf>> {
    let listed = Command::new("ldd").arg(program).output();
    let listed = listed.with_context(|| format!("ldd {}", program.display()))?;
    // A static program has none; ldd fails then.
    let listed = String::from_utf8_lossy(&listed.stdout);
    let words = listed.split_whitespace();
    Ok(words
        .filter(|word| word.starts_with('/'))
        .map(PathBuf::from)
        .collect())
}

fn create(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)
        .with_context(|| format!("could not create {}", directory.display()))
}

fn copy(source: &Path, target: &Path) -> Result<()> {
    create(target.parent().unwrap_or(target))?;
    fs::copy(source, target).with_context(|| {
        format!(
            "could not copy {} to {}",
            source.display(),
            target.display()
        )
    })?;
    Ok(())
}
