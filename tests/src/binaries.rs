//! The paths of the programs under test.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

/// Environment variable: the directory with the `overlay` and `overlay-agent` to test.
pub const VARIABLE: &str = "OVERLAY_BINARIES";

/// Environment variable: the directory with those of an earlier release.
pub const FORMER: &str = "OVERLAY_FORMER_BINARIES";

/// Environment variable: the same for a release from which no running node can be upgraded.
pub const OUTDATED: &str = "OVERLAY_OUTDATED_BINARIES";

/// Cargo's directory for programs with the same profile as this one.
const PROFILE: &str = if cfg!(debug_assertions) {
    "debug"
} else {
    "release"
};

/// The agent and its command line.
#[derive(Clone, Debug)]
pub struct Binaries {
    /// `overlay-agent`.
    pub agent: PathBuf,
    /// `overlay`.
    pub cli: PathBuf,
}

impl Binaries {
    /// The programs in the directory that [`VARIABLE`] names, else those in cargo's target directory with the profile
    /// of this crate: `target/debug` for `cargo test`, `target/release` for `cargo test --release`.
    pub fn find() -> Result<Self> {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let directory = std::env::var_os(VARIABLE).map_or_else(
            || {
                std::env::var_os("CARGO_TARGET_DIR")
                    .map_or(workspace.join("target"), PathBuf::from)
                    .join(PROFILE)
            },
            PathBuf::from,
        );
        Self::within(&directory)
    }

    /// The programs of an earlier release, in the directory that [`FORMER`] names.
    pub fn former() -> Result<Self> {
        Self::named_by(FORMER)
    }

    /// Those in the directory that [`OUTDATED`] names.
    pub fn outdated() -> Result<Self> {
        Self::named_by(OUTDATED)
    }

    fn named_by(variable: &str) -> Result<Self> {
        let directory = std::env::var_os(variable);
        let directory = directory.with_context(|| format!("{variable} is not set"))?;
        Self::within(Path::new(&directory))
    }

    /// The programs in `directory`.
    pub fn within(directory: &Path) -> Result<Self> {
        let found = Self {
            agent: directory.join("overlay-agent"),
            cli: directory.join("overlay"),
        };
        for program in [&found.agent, &found.cli] {
            ensure!(
                program.is_file(),
                "{} not found: run `cargo xtask test` or `cargo xtask demo` to build it",
                program.display()
            );
        }
        Ok(found)
    }
}
