//! The files of an installation, laid out as they are on a host.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_tests::Binaries;

use crate::{architecture::Architecture, files, links, process, workspace};

pub(super) const DOCUMENTATION: &str = "usr/share/doc/overlay";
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

/// Like [`COPIED`]. The sources of earlier releases, which the upgrade tests package, may lack them.
const COPIED_IF_PRESENT: [(&str, &str); 5] = [
    ("overlay-agent/package/overlay-standby.service", UNITS),
    (
        "overlay-agent/package/overlay.xml",
        "usr/lib/firewalld/services",
    ),
    (
        "overlay-agent/package/overlay.conf",
        "usr/lib/NetworkManager/conf.d",
    ),
    (
        "overlay-agent/package/10-overlay.network",
        "usr/lib/systemd/network",
    ),
    ("overlay-agent/package/copyright", DOCUMENTATION),
];

/// The files below a directory that stands for `/`.
#[derive(Debug)]
pub(super) struct Tree {
    root: PathBuf,
    /// The repository that the files come from.
    source: PathBuf,
    architecture: Architecture,
    version: String,
}

impl Tree {
    /// Lays out all files but the configuration in `/etc`, which an archive must not overwrite.
    pub(super) fn lay_out(
        root: &Path,
        source: &Path,
        architecture: Architecture,
        binaries: &Binaries,
    ) -> Result<Self> {
        files::remove_directory(root)?;
        let mut agent = command(architecture, &binaries.agent);
        agent.arg("--version");
        let printed = process::output(agent)?;
        let version = printed.split_whitespace().nth(1);
        let tree = Self {
            root: root.to_owned(),
            source: source.to_owned(),
            architecture,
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
        let later = COPIED_IF_PRESENT
            .into_iter()
            .filter(|(file, _)| source == workspace::root() || source.join(file).exists());
        for (file, directory) in COPIED.into_iter().chain(later) {
            tree.copy_into(&source.join(file), directory)?;
        }
        for (shell, path) in COMPLETIONS {
            let mut overlay = command(architecture, &binaries.cli);
            overlay.args(["completions", shell]);
            tree.write(path, &process::output(overlay)?)?;
        }
        // Earlier releases are only packaged for tests.
        if source == workspace::root() {
            tree.write_documentation()?;
        }
        tree.write_manual(binaries)?;
        // The unit may only write to a directory that exists.
        files::create_directory(&root.join("etc/netns"))?;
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

    pub(super) fn architecture(&self) -> Architecture {
        self.architecture
    }

    /// The name of the Debian package and of the archive, without their endings.
    pub(super) fn name(&self) -> String {
        format!("overlay_{}_{}", self.version, self.architecture)
    }

    pub(super) fn copy(&self, source: &Path, path: &str, mode: u32) -> Result<()> {
        files::copy(source, &self.root.join(path))?;
        self.set_mode(path, mode)
    }

    pub(super) fn write(&self, path: &str, text: &str) -> Result<()> {
        files::write(&self.root.join(path), text)?;
        self.set_mode(path, 0o644)
    }

    pub(super) fn set_mode(&self, path: &str, mode: u32) -> Result<()> {
        let target = self.root.join(path);
        fs::set_permissions(&target, fs::Permissions::from_mode(mode))
            .with_context(|| format!("could not set the permissions of {}", target.display()))
    }

    /// Replaces a file, or all files in a directory, by their `.gz`.
    pub(super) fn compress(&self, path: &str) -> Result<()> {
        let mut gzip = Command::new("gzip");
        gzip.args(["--best", "--no-name", "--recursive"])
            .arg(self.root.join(path));
        process::output(gzip).map(drop)
    }

    fn copy_into(&self, source: &Path, directory: &str) -> Result<()> {
        let name = source.file_name().unwrap_or_default().to_string_lossy();
        self.copy(source, &format!("{directory}/{name}"), 0o644)
    }

    /// The files keep the layout of the repository, so that the links between them work.
    fn write_documentation(&self) -> Result<()> {
        for page in links::pages(&self.source)? {
            self.copy_into(&page, DOCUMENTATION)?;
        }
        for directory in ["docs", "docs/internals", "docs/reference", "examples"] {
            let entries = files::list(&self.source.join(directory))?;
            for file in entries.iter().filter(|entry| entry.is_file()) {
                self.copy_into(file, &format!("{DOCUMENTATION}/{directory}"))?;
            }
        }
        // Earlier releases lack it.
        let tests = self.source.join("tests/README.md");
        if tests.exists() {
            self.copy_into(&tests, &format!("{DOCUMENTATION}/tests"))?;
        }
        links::check(&self.root.join(DOCUMENTATION))
    }

    fn write_manual(&self, binaries: &Binaries) -> Result<()> {
        for (program, section) in [(&binaries.cli, "man1"), (&binaries.agent, "man8")] {
            let path = format!("usr/share/man/{section}");
            let directory = self.root.join(&path);
            files::create_directory(&directory)?;
            let mut writing = command(self.architecture, program);
            writing.arg("manual").arg(&directory);
            process::output(writing)?;
            self.compress(&path)?;
        }
        Ok(())
    }
}

/// Runs a static program, with an emulator if it is for other machines.
fn command(architecture: Architecture, program: &Path) -> Command {
    if architecture.is_this_machine() {
        return Command::new(program);
    }
    let mut qemu = Command::new(format!("qemu-{}", architecture.cpu()));
    qemu.arg(program);
    qemu
}
