//! The Debian package.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::{
    Compression, SOURCES, XZ_LEVEL, date, fill_in,
    tree::{DOCUMENTATION, Tree},
};
use crate::{process, workspace};

/// Scripts and data for dpkg, with their modes.
const CONTROL: [(&str, u32); 5] = [
    ("conffiles", 0o644),
    ("templates", 0o644),
    ("postinst", 0o755),
    ("prerm", 0o755),
    ("postrm", 0o755),
];

pub(super) fn write(tree: &Tree, compression: Compression, directory: &Path) -> Result<PathBuf> {
    add_documents(tree)?;
    let size = kibibytes(tree.root())?;
    let mut md5sum = Command::new("sh");
    md5sum.current_dir(tree.root()).args([
        "-c",
        "find usr -type f -print0 | LC_ALL=C sort --zero-terminated | xargs --null md5sum",
    ]);
    tree.write("DEBIAN/md5sums", &process::output(md5sum)?)?;
    let sources = tree.source().join(SOURCES).join("debian");
    for (name, mode) in CONTROL {
        let path = format!("DEBIAN/{name}");
        tree.write(&path, &fill_in(&sources.join(name), tree)?)?;
        tree.set_mode(&path, mode)?;
    }
    let control = fill_in(&sources.join("control"), tree)?;
    tree.write("DEBIAN/control", &control.replace("@SIZE@", &size))?;

    let package = directory.join(tree.name() + ".deb");
    let compression = match compression {
        Compression::None => vec!["-Znone".to_owned()],
        Compression::Xz => vec!["-Zxz".to_owned(), format!("-z{XZ_LEVEL}")],
    };
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(compression)
        .args(["--root-owner-group", "--build"])
        .arg(tree.root())
        .arg(&package);
    process::step("writing the Debian package", dpkg)?;
    Ok(package)
}

/// What Debian's policy asks of every package.
fn add_documents(tree: &Tree) -> Result<()> {
    let sources = workspace::root().join(SOURCES).join("debian");
    let changelog = fill_in(&sources.join("changelog"), tree)?;
    let changelog = changelog.replace("@DATE@", &date("%a, %d %b %Y %T %z")?);
    let path = format!("{DOCUMENTATION}/changelog");
    tree.write(&path, &changelog)?;
    tree.compress(&path)?;
    let overrides = "usr/share/lintian/overrides/overlay";
    tree.copy(&sources.join("lintian-overrides"), overrides, 0o644)
}

fn kibibytes(directory: &Path) -> Result<String> {
    let mut du = Command::new("du");
    du.args(["--summarize", "--apparent-size", "--block-size=1024"])
        .arg(directory);
    let printed = process::output(du)?;
    let size = printed.split_whitespace().next();
    Ok(size.unwrap_or_default().to_owned())
}
