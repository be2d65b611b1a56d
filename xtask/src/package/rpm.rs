//! The package for rpm.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use super::{Compression, SOURCES, XZ_LEVEL, date, fill_in, tree::Tree};
use crate::{files, process};

const SPEC: &str = "rpm/overlay.spec";

pub(super) fn write(tree: &Tree, compression: Compression, directory: &Path) -> Result<PathBuf> {
    let spec = fill_in(&tree.source().join(SOURCES).join(SPEC), tree)?;
    let scratch = directory.join("rpmbuild");
    let path = scratch.join("overlay.spec");
    files::write(&path, &spec.replace("@DATE@", &date("%a %b %d %Y")?))?;

    let cpu = tree.architecture().cpu();
    let name = format!("overlay-{}-1.{cpu}.rpm", tree.version());
    let payload = match compression {
        Compression::None => "w0.ufdio".to_owned(),
        Compression::Xz => format!("w{XZ_LEVEL}T0.xzdio"),
    };
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.args(["-bb", "--target", cpu]);
    for definition in [
        format!("_topdir {}", scratch.display()),
        format!("_rpmdir {}", directory.display()),
        format!("_build_name_fmt {name}"),
        format!("_binary_payload {payload}"),
    ] {
        rpmbuild.arg("--define").arg(definition);
    }
    rpmbuild.arg(path).env("TREE", tree.root());
    process::step("writing the rpm", rpmbuild)?;
    files::remove_directory(&scratch)?;
    Ok(directory.join(name))
}
