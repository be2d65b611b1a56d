//! The files of Docker's classic store after the import of an image. Hosts copy them, because an import costs seconds of processor time.

use std::{
    fs::{self, File},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::process;

/// Below Docker's data directory.
const PARTS: [&str; 2] = ["image", "overlay2"];

pub(super) struct Imported(PathBuf);

impl Imported {
    /// `change` is the argument of `docker import --change`.
    pub(super) fn of(archive: &Path, change: &str) -> Result<Self> {
        let file = fs::metadata(archive).with_context(|| format!("find {}", archive.display()))?;
        let mut hasher = DefaultHasher::new();
        (file.len(), change).hash(&mut hasher);
        let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/debian/imported");
        Ok(Self(all.join(format!("{:x}", hasher.finish()))))
    }

    /// Fills the data directory of a Docker that has never run. Returns whether it could.
    pub(super) fn restore(&self, data: &Path) -> Result<bool> {
        if !self.0.exists() || data.join(PARTS[0]).exists() {
            return Ok(false);
        }
        copy(&self.0, data).map(|()| true)
    }

    /// Of several hosts that do this at once, one succeeds.
    pub(super) fn keep(&self, data: &Path) -> Result<()> {
        let fresh = self.0.with_extension("new");
        fs::create_dir_all(self.0.parent().context("no directory")?)?;
        let lock = File::create(self.0.with_extension("lock"))?;
        if lock.try_lock().is_err() || self.0.exists() {
            return Ok(());
        }
        if fresh.exists() {
            fs::remove_dir_all(&fresh)?;
        }
        fs::create_dir(&fresh)?;
        copy(data, &fresh)?;
        fs::rename(&fresh, &self.0).with_context(|| format!("make {}", self.0.display()))
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut cp = Command::new("cp");
    cp.arg("--archive").args(PARTS.map(|it| from.join(it)));
    process::run(cp.arg(to)).map(drop)
}
