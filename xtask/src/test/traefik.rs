//! The real Traefik, for the test of the proxy's guide. Debian has no package of it.

use std::{path::PathBuf, process::Command};

use anyhow::{Result, ensure};

use crate::{
    files,
    packages::{self, Install},
    process, workspace,
};

pub(super) const VARIABLE: &str = "OVERLAY_TRAEFIK";

/// The release that `examples/proxy.yaml` names.
const PACKAGE: &str = "traefik=3.7";

/// The program that the environment names, or else that of conda-forge.
pub(super) fn program(install: Install) -> Result<PathBuf> {
    if let Some(named) = std::env::var_os(VARIABLE) {
        return Ok(named.into());
    }
    let directory = workspace::target_dir("tools").join("traefik");
    files::make_once(&directory, |fresh| {
        ensure!(
            install == Install::Allowed && packages::is_on_path("micromamba"),
            "Traefik not found: set {VARIABLE} to the path of the program, or install micromamba and run this command \
             without --no-install and --offline"
        );
        let mut micromamba = Command::new("micromamba");
        micromamba
            .args([
                "create",
                "--yes",
                "--channel=conda-forge",
                PACKAGE,
                "--prefix",
            ])
            .arg(fresh);
        process::step("downloading Traefik", micromamba)
    })?;
    Ok(directory.join("bin/traefik"))
}
