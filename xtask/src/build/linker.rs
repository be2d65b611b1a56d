//! bpf-linker, which turns LLVM bitcode into an eBPF object.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail};

use crate::{
    packages::{self, Install},
    process, workspace,
};

/// The major version of the linker's LLVM, which cannot read newer bitcode.
pub(super) const LLVM: u32 = 22;

const VERSION: &str = "0.13.0";
const PACKAGES: [&str; 1] = ["llvm-22-dev"];

/// The linker and its version.
pub(super) fn name() -> String {
    format!("bpf-linker {VERSION}")
}

/// Returns the linker's path, and builds the linker if necessary.
pub(super) fn linker(install: Install) -> Result<PathBuf> {
    let tools = workspace::target_dir("tools");
    let path = tools.join("bin/bpf-linker");
    if has_version(&path) {
        return Ok(path);
    }
    eprintln!(
        "bpf-linker {VERSION} (LLVM {LLVM}) not found in {}",
        workspace::relative(&tools)
    );
    if install == Install::Forbidden {
        bail!(
            "bpf-linker {VERSION} not found in {}: run `cargo xtask build-ebpf` to build it (this also installs {})",
            workspace::relative(&tools),
            PACKAGES.join(" ")
        );
    }
    build()?;
    if !has_version(&path) {
        bail!(
            "{} was built, but does not report version {VERSION}",
            path.display()
        );
    }
    Ok(path)
}

fn has_version(path: &Path) -> bool {
    let mut command = Command::new(path);
    command.arg("--version").env_remove("LD_LIBRARY_PATH");
    process::output(command).is_ok_and(|version| version.trim().ends_with(VERSION))
}

fn build() -> Result<()> {
    let llvm = llvm()?;
    super::install_tool("bpf-linker", VERSION, |cargo| {
        cargo
            .args(["--no-default-features", "--features"])
            .arg(format!("llvm-{LLVM}"))
            .env("LLVM_PREFIX", &llvm)
            .env(format!("LLVM_SYS_{LLVM}1_PREFIX"), &llvm);
    })
}

/// The directory of LLVM's libraries and headers.
fn llvm() -> Result<PathBuf> {
    let is_there = |prefix: &PathBuf| prefix.join("bin/llvm-config").exists();
    let chosen = env::var_os("LLVM_PREFIX").map(PathBuf::from);
    if let Some(prefix) = chosen.filter(is_there) {
        return Ok(prefix);
    }
    packages::ensure(&PACKAGES, Install::Allowed)?;
    let prefix = PathBuf::from(format!("/usr/lib/llvm-{LLVM}"));
    if !is_there(&prefix) {
        bail!(
            "{} is installed, but {} has no bin/llvm-config",
            PACKAGES.join(" "),
            prefix.display()
        );
    }
    Ok(prefix)
}
