//! Paths in the repository, locks, and cargo commands.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

/// The repository's top directory.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap_or_else(|| Path::new("."))
}

/// The directory `target/NAME` for files that this program creates itself: `target/bpf-build`, `target/tools`,
/// `target/vm`, …. `CARGO_TARGET_DIR` does not change it, since build scripts look there.
pub(crate) fn target_dir(name: &str) -> PathBuf {
    root().join("target").join(name)
}

/// Locks the files under [`target_dir`] against other runs of this program, until the result is dropped. Prints a message
/// while it waits for one of them.
pub(crate) fn lock(name: &str) -> Result<File> {
    let directory = target_dir(name);
    fs::create_dir_all(&directory)
        .with_context(|| format!("could not create {}", directory.display()))?;
    let path = directory.join("lock");
    let file =
        File::create(&path).with_context(|| format!("could not create {}", path.display()))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            eprintln!(
                "waiting for another `cargo xtask` to release the lock on {}",
                relative(&directory)
            );
            file.lock()
        }
        Err(TryLockError::Error(error)) => Err(error),
        Ok(()) => Ok(()),
    }
    .with_context(|| format!("could not lock {}", path.display()))?;
    Ok(file)
}

/// The directory of cargo's output for this machine.
pub(crate) fn cargo_target() -> PathBuf {
    match env::var_os("CARGO_TARGET_DIR") {
        Some(directory) => root().join(directory),
        None => root().join("target"),
    }
}

/// Prefixes of the variables by which cargo describes a package to its program.
const PACKAGE_VARIABLES: [&str; 2] = ["CARGO_MANIFEST_", "CARGO_PKG_"];

/// The cargo that started this program, run at the repository's top. It does not get the variables that describe this
/// program's package: build scripts that read them would otherwise run again whenever cargo is called directly, and
/// whenever it is called from here.
pub(crate) fn cargo() -> Command {
    like_cargo(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A program that calls cargo, with the directory and the environment of [`cargo`].
pub(crate) fn like_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let is_ours = |name: &str| {
        PACKAGE_VARIABLES
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(is_ours) {
            command.env_remove(name);
        }
    }
    command.current_dir(root());
    command
}

/// `cargo VERB` for the whole workspace. Cargo selects the features of dependencies by the requested packages and by
/// whether their tests are built. Commands for all packages share one build of the dependencies.
pub(crate) fn cargo_for_all(verb: &str) -> Command {
    let mut command = cargo();
    command.args([verb, "--workspace"]);
    command
}

/// `path` relative to the repository's top.
pub(crate) fn relative(path: &Path) -> String {
    path.strip_prefix(root())
        .unwrap_or(path)
        .display()
        .to_string()
}
