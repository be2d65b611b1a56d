//! Real servers from conda-forge, for the tests of the examples.

use std::{path::PathBuf, process::Command};

use anyhow::{Result, ensure};

use crate::{
    files,
    packages::{self, Install},
    process, workspace,
};

/// The environment variable, the name and the release of each. The examples name the same releases.
pub(super) const PROGRAMS: [[&str; 3]; 2] = [
    ["OVERLAY_TRAEFIK", "traefik", "3.7"],
    ["OVERLAY_ETCD", "etcd", "3.4.16"],
];

/// The program that the environment names, or else that of conda-forge.
pub(super) fn program([variable, name, release]: [&str; 3], install: Install) -> Result<PathBuf> {
    if let Some(named) = std::env::var_os(variable) {
        return Ok(named.into());
    }
    let directory = workspace::target_dir("tools").join(name);
    files::make_once(&directory, |fresh| {
        ensure!(
            install == Install::Allowed && packages::is_on_path("micromamba"),
            "{name} not found: set {variable} to the path of the program, or install micromamba and run this command \
             without --no-install and --offline"
        );
        let mut micromamba = Command::new("micromamba");
        micromamba
            .args([
                "create",
                "--yes",
                "--channel=conda-forge",
                &format!("{name}={release}"),
                "--prefix",
            ])
            .arg(fresh);
        process::step(&format!("downloading {name}"), micromamba)
    })?;
    Ok(directory.join("bin").join(name))
}
