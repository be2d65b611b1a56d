//! `cargo xtask package`: the agent and its command line for machines without a compiler, as a Debian package and as
//! an archive.

mod archives;
mod programs;
mod tree;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use overlay_tests::Binaries;

use self::{archives::Target, tree::Tree};
use crate::{
    build::{self, ToolOptions},
    packages, workspace,
};

/// The linker for static programs; the tools that write archives are on every Debian.
const PACKAGES: [&str; 1] = ["musl-tools"];

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    for archive in make(&options.tooling)? {
        let size = fs::metadata(&archive)
            .with_context(|| format!("could not get the size of {}", archive.display()))?
            .len();
        let (megabytes, tenths) = (size / 1_000_000, size / 100_000 % 10);
        println!(
            "{} ({megabytes}.{tenths} MB)",
            workspace::relative(&archive)
        );
    }
    Ok(())
}

/// Builds programs that need no library of the machine on which they run.
pub(crate) fn programs(tooling: &ToolOptions) -> Result<Binaries> {
    packages::ensure(&PACKAGES, tooling.install())?;
    build::ebpf(tooling)?;
    programs::build(Target::of_this_machine()?, tooling.install())
}

/// Makes the Debian package and the archive; returns their paths.
pub(crate) fn make(tooling: &ToolOptions) -> Result<[PathBuf; 2]> {
    let target = Target::of_this_machine()?;
    let binaries = programs(tooling)?;

    let directory = workspace::target_dir("package");
    let _lock = workspace::lock("package")?;
    let tree = Tree::lay_out(&directory.join("tree"), workspace::root(), &binaries)?;
    Ok([
        archives::debian(&tree, target, "xz", &directory)?,
        archives::tar(&tree, target, &directory)?,
    ])
}

/// Makes an uncompressed Debian package for a test, of given programs and the scripts and units of the repository at
/// `source`; returns its path below `target/package/NAME`.
pub(crate) fn of_programs(name: &str, source: &Path, binaries: &Binaries) -> Result<PathBuf> {
    let directory = workspace::target_dir("package").join(name);
    let _lock = workspace::lock("package")?;
    let tree = Tree::lay_out(&directory.join("tree"), source, binaries)?;
    archives::debian(&tree, Target::of_this_machine()?, "none", &directory)
}
