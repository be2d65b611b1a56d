//! The licences of others' code in the programs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::{build::Musl, files, process, workspace};

/// Where they are installed.
pub(super) const FILE: &str = "usr/share/doc/overlay/third-party-licenses.txt";

/// How the names of a crate's files with licences begin, in upper case.
const NAMES: [&str; 6] = [
    "LICENSE",
    "LICENCE",
    "COPYING",
    "COPYRIGHT",
    "NOTICE",
    "UNLICENSE",
];

/// It is not among the crates that cargo lists.
const STANDARD_LIBRARY: &str =
    "Rust's standard library: MIT OR Apache-2.0, by the Rust Project Developers";

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
}

#[derive(Deserialize)]
struct Crate {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    repository: Option<String>,
    manifest_path: PathBuf,
    /// `None` for our own crates.
    source: Option<String>,
}

impl Crate {
    /// As `cargo tree` prints it.
    fn title(&self) -> String {
        format!("{} v{}", self.name, self.version)
    }

    fn summary(&self) -> String {
        let license = self.license.as_deref().unwrap_or("see its text below");
        let mut summary = format!("{}: {license}", self.title());
        if !self.authors.is_empty() {
            summary = format!("{summary}, by {}", self.authors.join(", "));
        }
        // The MPL requires it (section 3.2).
        if let Some(repository) = &self.repository {
            summary = format!("{summary}; source code: {repository}");
        }
        summary
    }
}

/// A list of all libraries with their licences, then each different text once.
pub(super) fn of_programs(musl: &Musl) -> Result<String> {
    let mut summaries = vec![STANDARD_LIBRARY.to_owned()];
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, file) in musl.licences() {
        summaries.push(format!("{name}: see its text below"));
        let users = texts.entry(files::read(&file)?).or_default();
        users.insert(name.to_owned());
    }
    for library in linked()? {
        summaries.push(library.summary());
        let directory = library.manifest_path.parent().unwrap_or(Path::new("."));
        for file in licence_files(directory)? {
            let users = texts.entry(files::read(&file)?).or_default();
            users.insert(library.title());
        }
    }
    let mut all = format!(
        "overlay and overlay-agent contain these libraries:\n\n{}\n",
        summaries.join("\n")
    );
    for (text, users) in texts {
        let users = Vec::from_iter(users).join("\n");
        let rule = "=".repeat(79);
        write!(all, "\n{rule}\n{users}\n{rule}\n\n{}\n", text.trim_end())?;
    }
    Ok(all)
}

/// Others' crates in the agent, the command line and the eBPF programs.
fn linked() -> Result<Vec<Crate>> {
    let mut tree = workspace::cargo();
    tree.args(["tree", "--package=overlay-agent", "--package=overlay-ebpf"])
        .args(["--edges=normal,no-proc-macro", "--prefix=none"])
        .args(["--target=x86_64-unknown-linux-musl"])
        .args(["--target=aarch64-unknown-linux-musl"])
        .args(["--target=bpfel-unknown-none"]);
    let tree = process::output(tree)?;
    let titles: BTreeSet<&str> = tree
        .lines()
        .map(|line| line.trim_end_matches(" (*)"))
        .collect();

    let mut metadata = workspace::cargo();
    metadata.args(["metadata", "--format-version=1"]);
    let Metadata { mut packages } = serde_json::from_str(&process::output(metadata)?)
        .context("could not parse the output of `cargo metadata`")?;
    packages.retain(|found| found.source.is_some() && titles.contains(found.title().as_str()));
    Ok(packages)
}

fn licence_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for path in files::list(directory)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let name = name.to_uppercase();
        if !NAMES.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        if path.is_dir() {
            found.extend(files::list(&path)?);
        } else {
            found.push(path);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_linked_crates_are_listed_with_their_texts() {
        let linked = linked().expect("crates");

        let named = |name: &str| linked.iter().find(|found| found.name == name);
        for name in ["aya", "aya-ebpf", "tokio"] {
            assert!(named(name).is_some(), "{name}");
        }
        for name in ["overlay-model", "proptest", "serde_derive"] {
            assert!(named(name).is_none(), "{name}");
        }
        let foca = named("foca").expect("foca").summary();
        assert!(foca.contains("; source code: https://"), "{foca}");
        let ring = named("ring").expect("ring").manifest_path.parent();
        let texts = licence_files(ring.expect("a directory")).expect("files");
        assert!(texts.iter().any(|file| file.ends_with("LICENSE-BoringSSL")));
    }
}
