//! `cargo xtask package`: the agent and its command line for machines without a compiler, as a Debian package, an rpm,
//! an archive, and a plugin for Docker.

mod deb;
mod licences;
pub(crate) mod repository;
mod rpm;
mod tree;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_tests::Binaries;

use self::{repository::Signer, tree::Tree};
use crate::{
    architecture::Architecture,
    build::{self, Musl, ToolOptions},
    docker_plugin, files, packages, process, workspace,
};

/// Where the parts of the packages are in the repository.
const SOURCES: &str = "overlay-agent/package";

/// The level of xz. Its default, 6, would add much time to the build for slightly smaller files.
const XZ_LEVEL: u8 = 2;

/// The configuration of a host.
const CONFIGURATION: &str = "etc/overlay/agent.yaml";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Architecture of the hosts (default: that of this machine)
    #[arg(long, value_enum)]
    arch: Option<Architecture>,

    #[command(flatten)]
    pub(crate) tooling: ToolOptions,
}

impl Options {
    pub(crate) fn architecture(&self) -> Result<Architecture> {
        self.arch.map_or_else(Architecture::of_this_machine, Ok)
    }
}

/// Programs that need no library of the machine on which they run.
#[derive(Debug)]
pub(crate) struct Programs {
    pub(crate) architecture: Architecture,
    pub(crate) binaries: Binaries,
    /// The licences of all that they contain.
    pub(crate) licences: String,
}

impl Programs {
    pub(crate) fn build(architecture: Architecture, tooling: &ToolOptions) -> Result<Self> {
        build::ebpf(tooling)?;
        let musl = Musl::ready(architecture, tooling)?;
        Ok(Self {
            architecture,
            binaries: musl.agent()?,
            licences: licences::of_programs(&musl)?,
        })
    }
}

/// The files that package managers install.
#[derive(Clone, Debug)]
pub(crate) struct Packages {
    pub(crate) deb: PathBuf,
    pub(crate) rpm: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Compression {
    /// For tests, whose programs are large.
    None,
    Xz,
}

/// All that users install.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) binaries: Binaries,
    pub(crate) packages: Packages,
    /// To unpack in `/`.
    pub(crate) archive: PathBuf,
    /// The directory of the managed plugin.
    pub(crate) plugin: PathBuf,
    plugin_archive: PathBuf,
}

impl Release {
    pub(crate) fn build(architecture: Architecture, tooling: &ToolOptions) -> Result<Self> {
        let programs = Programs::build(architecture, tooling)?;
        let (packages, archive) = make(&programs, tooling)?;
        let plugin = docker_plugin::of_static(&programs, tooling)?;
        let name = archive.file_name().unwrap_or_default().to_string_lossy();
        let plugin_archive = archive.with_file_name(name.replacen('_', "-plugin_", 1));
        tar(&plugin, &["config.json", "rootfs"], &plugin_archive)?;
        Ok(Self {
            binaries: programs.binaries,
            packages,
            archive,
            plugin,
            plugin_archive,
        })
    }
}

#[derive(clap::Args)]
pub(crate) struct PackageOptions {
    #[command(flatten)]
    build: Options,

    #[command(flatten)]
    repository: repository::Options,
}

pub(crate) fn run(PackageOptions { build, repository }: &PackageOptions) -> Result<()> {
    // A wrong key should not show only after the build.
    let key = repository.signing_key.as_deref();
    let signer = key
        .map(|it| Signer::with_key(it, build.tooling.install()))
        .transpose()?;
    let packages = match &repository.from {
        Some(directory) => files::list(directory)?,
        None => build_all(build)?,
    };
    if let Some((signer, url)) = signer.zip(repository.url.as_deref()) {
        let root = signer.write("repository", &packages, url)?;
        println!("{} (serve it at {url})", workspace::relative(&root));
    }
    Ok(())
}

fn build_all(options: &Options) -> Result<Vec<PathBuf>> {
    let release = Release::build(options.architecture()?, &options.tooling)?;
    let Packages { deb, rpm } = release.packages;
    let all = vec![deb, rpm, release.archive, release.plugin_archive];
    for file in &all {
        let size = fs::metadata(file)
            .with_context(|| format!("could not get the size of {}", file.display()))?
            .len();
        let (megabytes, tenths) = (size / 1_000_000, size / 100_000 % 10);
        println!("{} ({megabytes}.{tenths} MB)", workspace::relative(file));
    }
    Ok(all)
}

/// Makes both packages, and the archive to unpack in `/`.
fn make(programs: &Programs, tooling: &ToolOptions) -> Result<(Packages, PathBuf)> {
    packages::ensure(&["xz-utils"], tooling.install())?;
    if !programs.architecture.is_this_machine() {
        packages::ensure(&["qemu-user"], tooling.install())?;
    }
    let directory = workspace::target_dir("package");
    let _lock = workspace::lock("package")?;
    let tree = Tree::lay_out(
        &directory.join("tree"),
        workspace::root(),
        programs.architecture,
        &programs.binaries,
    )?;
    tree.write(licences::FILE, &programs.licences)?;
    // Before the configuration is there, which an archive must not overwrite.
    let archive = directory.join(tree.name() + ".tar.xz");
    tar(tree.root(), &["etc", "usr"], &archive)?;
    let packages = pack(&tree, Compression::Xz, &directory, tooling)?;
    Ok((packages, archive))
}

/// Makes packages for a test below `target/package/NAME`, of given programs and the scripts and units of the repository
/// at `source`.
pub(crate) fn of_programs(
    name: &str,
    source: &Path,
    binaries: &Binaries,
    tooling: &ToolOptions,
) -> Result<Packages> {
    let directory = workspace::target_dir("package").join(name);
    let _lock = workspace::lock("package")?;
    let architecture = Architecture::of_this_machine()?;
    let tree = Tree::lay_out(&directory.join("tree"), source, architecture, binaries)?;
    pack(&tree, Compression::None, &directory, tooling)
}

fn pack(
    tree: &Tree,
    compression: Compression,
    directory: &Path,
    tooling: &ToolOptions,
) -> Result<Packages> {
    packages::ensure(&["rpm"], tooling.install())?;
    let configuration = tree.source().join(SOURCES).join("agent.yaml");
    tree.copy(&configuration, CONFIGURATION, 0o644)?;
    let profile = tree.source().join(SOURCES).join("ufw");
    // Earlier releases lack it.
    if profile.exists() {
        tree.copy(&profile, "etc/ufw/applications.d/overlay", 0o644)?;
    }
    // The Debian package adds its own files to the tree.
    let rpm = rpm::write(tree, compression, directory)?;
    let deb = deb::write(tree, compression, directory)?;
    Ok(Packages { deb, rpm })
}

/// The text of `template` with the values of its `@NAMES@`. The functions are those of its own release, one folder above it.
fn fill_in(template: &Path, tree: &Tree) -> Result<String> {
    let functions = files::read(&template.with_file_name("../functions.sh"))?;
    Ok(files::read(template)?
        .replace("# @FUNCTIONS@\n", &functions)
        .replace("@VERSION@", tree.version())
        .replace("@ARCHITECTURE@", &tree.architecture().to_string()))
}

/// The time of the last commit, in a format of strftime(3). Packages carry it instead of the time of their build.
fn date(format: &str) -> Result<String> {
    let mut git = Command::new("git");
    git.current_dir(workspace::root())
        .args(["log", "--max-count=1", "--format=@%ct"]);
    // A source archive has no commits.
    let time = process::output(git).unwrap_or_else(|_| "now".to_owned());
    let mut date = Command::new("date");
    date.env("LC_ALL", "C")
        .args(["--utc", "--date", time.trim(), &format!("+{format}")]);
    Ok(process::output(date)?.trim().to_owned())
}

fn tar(root: &Path, names: &[&str], archive: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--xz", "--sort=name", "--owner=0", "--group=0"])
        .env("XZ_OPT", format!("-{XZ_LEVEL} --threads=0"))
        .arg("--file")
        .arg(archive)
        .arg("--directory")
        .arg(root)
        .args(names);
    process::step(&format!("writing {}", workspace::relative(archive)), tar)
}
