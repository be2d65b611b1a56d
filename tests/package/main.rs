//! The Debian package, the rpm and the archive. `cargo xtask test package` makes them and the hosts' files, and runs
//! this.

#![forbid(unsafe_code)]

mod contents;
mod hosts;
mod lints;

use std::{env, path::PathBuf};

/// Environment variables that name the files.
const DEB: &str = "OVERLAY_PACKAGE";
const RPM: &str = "OVERLAY_RPM";

fn file(variable: &str) -> PathBuf {
    env::var_os(variable).expect(variable).into()
}
