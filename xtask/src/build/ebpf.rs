//! Builds the eBPF object. It is committed with a record of its sources and tools, so that only changes to the programs
//! require an eBPF compiler.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{
    ToolOptions,
    compiler::{Compiler, OF_OBJECT, Purpose, compiler},
    linker::{self, linker},
    stack,
};
use crate::{files, packages::Install, process, workspace};

const TARGET: &str = "bpfel-unknown-none";

const LOCK: &str = "bpf";

/// Path of the object in the repository. The agent embeds it.
const OBJECT: &str = "overlay-agent/crates/datapath/bpf/overlay.o";

/// Path of the note of its origin.
const ORIGIN: &str = "overlay-agent/crates/datapath/bpf/overlay.json";

const SOURCES: [&str; 4] = [
    "overlay-common/Cargo.toml",
    "overlay-common/src",
    "overlay-ebpf/Cargo.toml",
    "overlay-ebpf/src",
];

/// The beginnings of the names of the packages whose versions change the object.
const PACKAGES: [&str; 3] = ["aya-ebpf", "overlay-ebpf", "zerocopy"];

const FLAGS: [&str; 5] = [
    "--cfg",
    // Selects the registers that kprobes read. There are no kprobes here, so the object is the same for all machines.
    "bpf_target_arch=\"x86_64\"",
    "-Cdebuginfo=2",
    // Packet headers are not aligned; without this, every load from them is split into single bytes.
    "-Ctarget-feature=+allows-misaligned-mem-access",
    // Otherwise headers are copied byte by byte, and cleared by a loop.
    "-Clink-arg=--disable-expand-memcpy-in-order",
];

/// The origin of an object. The same origin results in the same bytes.
#[derive(Debug, Deserialize, Eq, PartialEq, Serialize)]
struct Origin {
    /// The result of [`digest`], in hexadecimal digits.
    sources: String,
    compiler: String,
    linker: String,
    /// SHA-256 of the object.
    object: String,
}

/// Builds the object if its sources have changed.
///
/// # Errors
///
/// When a tool is missing and may not or cannot be installed, and when the build fails.
pub(crate) fn ebpf(tooling: &ToolOptions) -> Result<()> {
    let recorded = recorded();
    let sources = digest()?;
    if recorded.is_ok_and(|recorded| recorded.sources == sources) {
        return Ok(());
    }
    eprintln!("the eBPF sources have changed since {OBJECT} was built");
    make_ebpf(tooling)
}

/// Builds the object in any case. The file is written only if its content changes, so that cargo does not rebuild the
/// agent for nothing.
///
/// # Errors
///
/// As [`ebpf`].
pub(crate) fn make_ebpf(tooling: &ToolOptions) -> Result<()> {
    let _lock = workspace::lock(LOCK)?;
    let (origin, built) = build(tooling, &[])?;
    let note = serde_json::to_string_pretty(&origin).context("could not encode JSON")? + "\n";
    let outcome = write_if_changed(&built, &workspace::root().join(OBJECT))?;
    write_if_changed(note.as_bytes(), &workspace::root().join(ORIGIN))?;
    eprintln!("{OBJECT} {outcome}");
    Ok(())
}

/// Builds an object that logs the fate of each packet, and returns its path. The committed one stays.
pub(crate) fn logging_ebpf(tooling: &ToolOptions) -> Result<PathBuf> {
    let _lock = workspace::lock(LOCK)?;
    let path = workspace::target_dir(LOCK).join("overlay-log.o");
    write_if_changed(&build(tooling, &["--features=log"])?.1, &path)?;
    Ok(path)
}

/// Checks that neither the committed object nor its sources have changed since it was built, and that it keeps its budget
/// of stack. That needs no tools.
pub(crate) fn check_ebpf() -> Result<()> {
    let recorded = recorded()?;
    let object = workspace::root().join(OBJECT);
    let object =
        fs::read(&object).with_context(|| format!("could not read {}", object.display()))?;
    ensure!(
        recorded.sources == digest()? && recorded.object == hexadecimal(&Sha256::digest(&object)),
        "{OBJECT} is out of date: run `cargo xtask build-ebpf`, and commit {OBJECT} and {ORIGIN}"
    );
    eprintln!(
        "the eBPF programs take up to {} of 512 bytes of stack",
        stack::check(&object)?
    );
    if recorded.compiler != OF_OBJECT {
        eprintln!(
            "warning: {OBJECT} was built with {}, but a release needs {OF_OBJECT}",
            recorded.compiler
        );
    }
    Ok(())
}

/// Checks that a fresh build gives the committed object. With another compiler than the object's, it only checks that the build
/// succeeds, and returns false.
pub(crate) fn compare_ebpf(tooling: &ToolOptions) -> Result<bool> {
    let _lock = workspace::lock(LOCK)?;
    let recorded = recorded()?;
    let (origin, _) = build(tooling, &[])?;
    if recorded.compiler != origin.compiler {
        eprintln!(
            "{OBJECT} was built with {}, but this machine has {}",
            recorded.compiler, origin.compiler
        );
        return Ok(false);
    }
    ensure!(
        recorded == origin,
        "{OBJECT} differs from a fresh build: run `cargo xtask build-ebpf`, and commit the result"
    );
    Ok(true)
}

/// Fails unless the committed object is what [`OF_OBJECT`] makes of the sources.
pub(crate) fn verify_ebpf(tooling: &ToolOptions) -> Result<()> {
    check_ebpf()?;
    ensure!(
        recorded()?.compiler == OF_OBJECT && compare_ebpf(tooling)?,
        "could not compare {OBJECT} with its sources: build and verify it with {OF_OBJECT}"
    );
    eprintln!("{OBJECT} matches its sources");
    Ok(())
}

/// Builds the object, and returns it with its origin.
fn build(tooling: &ToolOptions, options: &[&str]) -> Result<(Origin, Vec<u8>)> {
    let tools = Tools::ready(tooling.install())?;
    let sources = digest()?;
    let mut cargo = tools.cargo("build");
    cargo.args(options);
    if tooling.offline {
        cargo.arg("--offline");
    }
    process::run(
        &format!("building the eBPF object with {}", tools.compiler),
        cargo,
    )?;
    let built = target_directory().join(TARGET).join("ebpf/overlay-ebpf");
    let built = fs::read(&built).with_context(|| format!("could not read {}", built.display()))?;
    let origin = Origin {
        sources,
        compiler: tools.compiler.name(),
        linker: linker::name(),
        object: hexadecimal(&Sha256::digest(&built)),
    };
    Ok((origin, built))
}

fn recorded() -> Result<Origin> {
    let path = workspace::root().join(ORIGIN);
    let text =
        fs::read_to_string(&path).with_context(|| format!("could not read {}", path.display()))?;
    serde_json::from_str(&text).with_context(|| format!("could not parse {}", path.display()))
}

/// SHA-256 of all sources with their names, the flags, the profile, and the versions of [`PACKAGES`].
fn digest() -> Result<String> {
    let mut files = Vec::new();
    for source in SOURCES {
        list(&workspace::root().join(source), &mut files)?;
    }
    files.sort();
    let mut digest = Sha256::new();
    for file in files {
        let content =
            fs::read(&file).with_context(|| format!("could not read {}", file.display()))?;
        let name = workspace::relative(&file);
        for part in [name.as_bytes(), &content] {
            digest.update(part.len().to_le_bytes());
            digest.update(part);
        }
    }
    digest.update(FLAGS.concat());
    let manifest = files::read(&workspace::root().join("Cargo.toml"))?;
    for table in manifest
        .split("\n[")
        .filter(|it| it.starts_with("profile.ebpf"))
    {
        digest.update(table);
    }
    let lock = files::read(&workspace::root().join("Cargo.lock"))?;
    for entry in lock.split("[[package]]\nname = \"") {
        if PACKAGES.iter().any(|name| entry.starts_with(name)) {
            // Its name and its version.
            entry.lines().take(2).for_each(|line| digest.update(line));
        }
    }
    Ok(hexadecimal(&digest.finalize()))
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<_>>().concat()
}

/// Adds a file, or all files below a directory except those of editors.
fn list(path: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    if !path.is_dir() {
        if path
            .extension()
            .is_some_and(|kind| kind == "rs" || kind == "toml")
        {
            files.push(path.to_owned());
        }
        return Ok(());
    }
    let entries =
        fs::read_dir(path).with_context(|| format!("could not list {}", path.display()))?;
    for entry in entries {
        let entry = entry.with_context(|| format!("could not list {}", path.display()))?;
        list(&entry.path(), files)?;
    }
    Ok(())
}

pub(crate) fn lint_ebpf(tooling: &ToolOptions) -> Result<()> {
    let _lock = workspace::lock(LOCK)?;
    let tools = Tools::ready(tooling.install())?;
    let mut clippy = tools.clippy(tooling.install())?;
    clippy.args(["--all-features", "--", "--deny=warnings"]);
    process::run("running clippy on the eBPF programs", clippy)
}

/// The tools to compile and link for eBPF.
#[derive(Debug)]
struct Tools {
    compiler: Compiler,
    linker: PathBuf,
}

impl Tools {
    /// Finds the tools and installs missing ones. If that is not allowed, the error names all missing tools.
    fn ready(install: Install) -> Result<Self> {
        let compiler = match (compiler(Purpose::Ebpf, install), install) {
            (Ok(compiler), _) => compiler,
            (Err(error), Install::Allowed) => return Err(error),
            (Err(first), Install::Forbidden) => match linker(install) {
                Ok(_) => return Err(first),
                Err(second) => bail!("{first:#}; and {second:#}"),
            },
        };
        let linker = linker(install)?;
        Ok(Self { compiler, linker })
    }

    /// `cargo VERB` for the eBPF programs.
    fn cargo(&self, verb: &str) -> Command {
        let mut cargo = self.compiler.cargo();
        cargo.arg(verb);
        self.add_target(&mut cargo);
        cargo
    }

    /// The compiler's clippy for the eBPF programs.
    fn clippy(&self, install: Install) -> Result<Command> {
        let mut clippy = self.compiler.clippy(install)?;
        self.add_target(&mut clippy);
        Ok(clippy)
    }

    fn add_target(&self, cargo: &mut Command) {
        let linker = format!("-Clinker={}", self.linker.display());
        let flags = [&FLAGS[..], &[&linker]].concat();
        cargo
            .args(["--profile=ebpf", "-Zbuild-std=core", "--target", TARGET])
            .args(["--package", "overlay-ebpf", "--bin", "overlay-ebpf"])
            .arg("--target-dir")
            .arg(target_directory())
            .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    }
}

/// Separate from that of the host's crates, which another compiler builds.
fn target_directory() -> PathBuf {
    workspace::target_dir("bpf-build")
}

/// Writes the content to a file if it differs, and returns what happened.
fn write_if_changed(content: &[u8], path: &Path) -> Result<String> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok("is up to date".to_owned());
    }
    let fresh = path.with_extension("new");
    fs::write(&fresh, content).with_context(|| format!("could not write {}", fresh.display()))?;
    fs::rename(&fresh, path).with_context(|| format!("could not write {}", path.display()))?;
    Ok(format!(
        "was updated ({} KiB)",
        content.len().div_ceil(1024)
    ))
}
