//! The files of an installation, laid out as they are on a host.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_tests::Binaries;

use crate::{process, workspace};

/// Where the parts of the packages are in the repository.
pub(super) const SOURCES: &str = "overlay-agent/package";

const DOCUMENTATION: &str = "usr/share/doc/overlay";
const UNITS: &str = "usr/lib/systemd/system";

/// Completion scripts by shell.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/overlay"),
    ("fish", "usr/share/fish/vendor_completions.d/overlay.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_overlay"),
];

/// Files that are copied as they are, with the directories that they go to.
const COPIED: [(&str, &str); 7] = [
    ("overlay-agent/package/overlay-agent.service", UNITS),
    ("overlay-agent/package/overlay-docker.socket", UNITS),
    ("overlay-agent/package/run-overlay-bpf.mount", UNITS),
    ("overlay-agent/package/agent.yaml", DOCUMENTATION),
    ("LICENSE-APACHE", DOCUMENTATION),
    ("LICENSE-GPL2", DOCUMENTATION),
    ("LICENSE-MIT", DOCUMENTATION),
];

/// Like [`COPIED`], for the files that keep network managers off the agent's devices. The sources
/// of earlier releases, which the upgrade tests package, lack them.
const UNMANAGED: [(&str, &str); 2] = [
    (
        "overlay-agent/package/overlay.conf",
        "usr/lib/NetworkManager/conf.d",
    ),
    (
        "overlay-agent/package/10-overlay.network",
        "usr/lib/systemd/network",
    ),
];

/// The files below a directory that stands for `/`.
#[derive(Debug)]
pub(super) struct Tree {
    root: PathBuf,
    /// The repository that the files come from.
    source: PathBuf,
    version: String,
}

impl Tree {
    /// Lays out all files but the configuration in `/etc`, which an archive must not overwrite.
    pub(super) fn lay_out(root: &Path, source: &Path, binaries: &Binaries) -> Result<Self> {
        if root.exists() {
            fs::remove_dir_all(root)
                .with_context(|| format!("could not remove {}", root.display()))?;
        }
        let mut agent = Command::new(&binaries.agent);
        agent.arg("--version");
        let printed = process::output(agent)?;
        let version = printed.split_whitespace().nth(1);
        let tree = Self {
            root: root.to_owned(),
            source: source.to_owned(),
            version: version
                .context("could not get the agent's version")?
                .to_owned(),
        };
        for (program, name) in [
            (&binaries.cli, "overlay"),
            (&binaries.agent, "overlay-agent"),
        ] {
            tree.copy(program, &format!("usr/bin/{name}"), 0o755)?;
        }
        let unmanaged = UNMANAGED
            .into_iter()
            .filter(|(file, _)| source.join(file).exists());
        for (source, directory) in COPIED.into_iter().chain(unmanaged) {
            let source = tree.source.join(source);
            let name = source.file_name().unwrap_or_default().to_string_lossy();
            tree.copy(&source, &format!("{directory}/{name}"), 0o644)?;
        }
        for (shell, path) in COMPLETIONS {
            let mut overlay = Command::new(&binaries.cli);
            overlay.args(["completions", shell]);
            tree.write(path, &process::output(overlay)?)?;
        }
        tree.write_licences()?;
        tree.write_documentation()?;
        tree.write_manual(binaries)?;
        // The unit may only write to a directory that exists.
        tree.directory("etc/netns")?;
        Ok(tree)
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn source(&self) -> &Path {
        &self.source
    }

    pub(super) fn version(&self) -> &str {
        &self.version
    }

    pub(super) fn copy(&self, source: &Path, path: &str, mode: u32) -> Result<()> {
        let target = self.place(path)?;
        fs::copy(source, &target).with_context(|| {
            format!(
                "could not copy {} to {}",
                source.display(),
                target.display()
            )
        })?;
        fs::set_permissions(&target, fs::Permissions::from_mode(mode))
            .with_context(|| format!("could not set the permissions of {}", target.display()))
    }

    pub(super) fn write(&self, path: &str, text: &str) -> Result<()> {
        let target = self.place(path)?;
        fs::write(&target, text).with_context(|| format!("could not write {}", target.display()))
    }

    fn place(&self, path: &str) -> Result<PathBuf> {
        if let Some((directory, _name)) = path.rsplit_once('/') {
            self.directory(directory)?;
        }
        Ok(self.root.join(path))
    }

    fn directory(&self, path: &str) -> Result<PathBuf> {
        let directory = self.root.join(path);
        fs::create_dir_all(&directory)
            .with_context(|| format!("could not create {}", directory.display()))?;
        Ok(directory)
    }

    /// The licences of the crates that the programs contain.
    fn write_licences(&self) -> Result<()> {
        let mut cargo = workspace::cargo();
        cargo.args([
            "tree",
            "--package=overlay-agent",
            "--edges=normal",
            "--prefix=none",
        ]);
        cargo.args(["--no-dedupe", "--format={p}: {l} ({r})"]);
        let listed = process::output(cargo)?;
        let outside = listed.lines().filter(|line| !line.contains("(/"));
        let mut crates: Vec<&str> = outside.collect();
        crates.sort_unstable();
        crates.dedup();
        self.write(
            &format!("{DOCUMENTATION}/crates.txt"),
            &(crates.join("\n") + "\n"),
        )
    }

    fn write_documentation(&self) -> Result<()> {
        let pages = self.source.join("docs");
        let listed =
            fs::read_dir(&pages).with_context(|| format!("could not list {}", pages.display()))?;
        for page in listed {
            let page = page
                .with_context(|| format!("could not list {}", pages.display()))?
                .path();
            if page.extension().is_some_and(|extension| extension == "md") {
                let name = page.file_name().unwrap_or_default().to_string_lossy();
                self.copy(&page, &format!("{DOCUMENTATION}/{name}"), 0o644)?;
            }
        }
        Ok(())
    }

    fn write_manual(&self, binaries: &Binaries) -> Result<()> {
        for (program, section) in [(&binaries.cli, "man1"), (&binaries.agent, "man8")] {
            let directory = self.directory(&format!("usr/share/man/{section}"))?;
            let mut writing = Command::new(program);
            writing.arg("manual").arg(&directory);
            process::output(writing)?;
            let mut gzip = Command::new("gzip");
            gzip.args(["--best", "--no-name", "--recursive"])
                .arg(&directory);
            process::output(gzip)?;
        }
        Ok(())
    }
}
