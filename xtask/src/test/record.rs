//! The verifier's results on each kernel, saved in tests/vm/kernels.json and shown as a table in docs/reference/kernels.md. The
//! tests in the virtual machines write them.

use std::{collections::BTreeMap, fmt::Write as _, path::PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::{
    files::{self, read, write},
    vm, workspace,
};

/// The table is between these lines of the page.
const BEGIN: &str = "<!-- made by `cargo xtask test vm --record` -->\n";
const END: &str = "<!-- end of what it makes -->\n";

#[derive(Debug, Deserialize, Serialize)]
struct Kernel {
    release: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    attach: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lacks: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    instructions: BTreeMap<String, u32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    branches: BTreeMap<String, usize>,
}

/// All kernels, by the first two numbers of their versions.
#[derive(Debug)]
pub(super) struct Records {
    kernels: BTreeMap<String, Kernel>,
}

impl Records {
    /// The directory in which the tests write a file for each kernel.
    pub(super) fn directory() -> PathBuf {
        workspace::target_dir("vm").join("record")
    }

    /// Adds what the tests have written to the records of earlier runs.
    pub(super) fn update() -> Result<()> {
        let mut kernels = parse(&read(&file())?)?;
        for path in files::list(&Self::directory())? {
            let kernel: Kernel = serde_json::from_str(&read(&path)?)
                .with_context(|| format!("could not parse {}", path.display()))?;
            let mut numbers = kernel.release.splitn(3, '.');
            let numbers = numbers.next().zip(numbers.next());
            let (major, minor) =
                numbers.with_context(|| format!("invalid kernel release `{}`", kernel.release))?;
            kernels.insert(format!("{major}.{minor}"), kernel);
        }
        Self { kernels }.write()
    }

    /// Writes the file and the table in the page.
    fn write(&self) -> Result<()> {
        let mut text =
            serde_json::to_string_pretty(&self.kernels).context("could not encode JSON")?;
        text.push('\n');
        write(&file(), &text)?;
        let page = workspace::root().join("docs/reference/kernels.md");
        let with_table = replaced(&read(&page)?, &table(&self.kernels))
            .with_context(|| format!("could not find the table in {}", page.display()))?;
        write(&page, &with_table)
    }
}

fn file() -> PathBuf {
    workspace::root().join("tests/vm/kernels.json")
}

fn parse(text: &str) -> Result<BTreeMap<String, Kernel>> {
    serde_json::from_str(text).with_context(|| format!("could not read {}", file().display()))
}

/// The page with another table.
fn replaced(page: &str, table: &str) -> Result<String> {
    let (before, rest) = page
        .split_once(BEGIN)
        .context("the start marker is missing")?;
    let (_, after) = rest.split_once(END).context("the end marker is missing")?;
    Ok(format!("{before}{BEGIN}{table}{END}{after}"))
}

/// The kernels, the newest first.
fn table(kernels: &BTreeMap<String, Kernel>) -> String {
    let mut table = "| kernel, in a VM | attaches by | lacks | programs | instructions verified | the most in one |\n\
                     |---|---|---|---|---|---|\n"
        .to_owned();
    let mut kernels: Vec<&Kernel> = kernels.values().collect();
    kernels.sort_by_key(|kernel| vm::version_pieces(&kernel.release));
    for kernel in kernels.into_iter().rev() {
        // Writing to a string never fails.
        let _infallible = writeln!(table, "| {} |", row(kernel));
    }
    table
}

fn row(kernel: &Kernel) -> String {
    let release = &kernel.release;
    if let Some(reason) = &kernel.refused {
        return format!("{release} | refused: “{reason}” | – | – | – | –");
    }
    let attach = match kernel.attach.as_str() {
        "tcx" => "TCX links",
        "clsact" => "clsact filters",
        other => other,
    };
    let lacks = if kernel.lacks.is_empty() {
        "–".to_owned()
    } else {
        kernel.lacks.join(", ")
    };
    let sum: u32 = kernel.instructions.values().sum();
    let most = kernel.instructions.iter().max_by_key(|(_, count)| **count);
    let most = most.map_or(String::new(), |(name, count)| format!("{count} (`{name}`)"));
    let programs = kernel.instructions.len();
    format!("{release} | {attach} | {lacks} | {programs} | {sum} | {most}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_shows_what_is_recorded() {
        let page = include_str!("../../../docs/reference/kernels.md");
        let kernels = parse(include_str!("../../../tests/vm/kernels.json")).expect("records");

        let made = replaced(page, &table(&kernels)).expect("a table");

        assert_eq!(made, page, "`cargo xtask test vm --record` makes it");
    }

    #[test]
    fn a_kernel_is_one_row() {
        let kernel = |instructions: &[(&str, u32)], refused: Option<&str>| Kernel {
            release: "6.1.0-56-amd64".to_owned(),
            refused: refused.map(str::to_owned),
            attach: "clsact".to_owned(),
            lacks: Vec::new(),
            branches: BTreeMap::new(),
            instructions: instructions
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect(),
        };

        let row = row(&kernel(&[("a", 5), ("b", 7)], None));
        let refused = super::row(&kernel(&[], Some("lacks it")));

        assert_eq!(
            row,
            "6.1.0-56-amd64 | clsact filters | – | 2 | 12 | 7 (`b`)"
        );
        assert_eq!(
            refused,
            "6.1.0-56-amd64 | refused: “lacks it” | – | – | – | –"
        );
    }
}
