//! Checks that the links of the manual lead to existing files and headings.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::{files, workspace};

/// The directories with pages.
const DIRECTORIES: [&str; 5] = ["", "docs", "docs/internals", "docs/reference", "tests"];

/// `root` is the repository, or the documentation of a package.
pub(crate) fn check(root: &Path) -> Result<()> {
    let mut broken = Vec::new();
    let directories = DIRECTORIES.map(|directory| root.join(directory));
    for directory in directories.iter().filter(|it| it.exists()) {
        for page in pages(directory)? {
            for link in local_links(&files::read(&page)?).filter(|link| !exists(&page, link)) {
                broken.push(format!("{link} in {}", workspace::relative(&page)));
            }
        }
    }
    ensure!(broken.is_empty(), "broken links: {}", broken.join(", "));
    Ok(())
}

pub(crate) fn pages(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut pages = files::list(directory)?;
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    Ok(pages)
}

fn local_links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
        .filter(|link| !link.contains("://"))
}

fn exists(page: &Path, link: &str) -> bool {
    let (file, wanted) = match link.split_once('#') {
        None => return page.with_file_name(link).exists(),
        Some(("", wanted)) => (page.to_owned(), wanted),
        Some((file, wanted)) => (page.with_file_name(file), wanted),
    };
    files::read(&file).is_ok_and(|text| text.lines().filter_map(anchor).any(|it| it == wanted))
}

/// The anchor of a line that is a heading, as GitHub derives it.
fn anchor(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    Some(anchor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_headings_are_found() {
        let page = workspace::root().join("README.md");
        let text = "[a](#use) [b](#none) ![c](docs/none.svg) [d](examples) [e](https://example.com) \
                    [f](docs/concepts.md#terms) [g](docs/concepts.md#none)";

        let broken: Vec<_> = local_links(text)
            .filter(|link| !exists(&page, link))
            .collect();

        assert_eq!(broken, ["#none", "docs/none.svg", "docs/concepts.md#none"]);
    }
}
