//! What the distributions' own checkers say. Each fails if it finds an error.

use std::process::Command;

use overlay_tests::process;

use crate::{DEB, RPM, file};

const EXCEPTIONS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../overlay-agent/package/rpm/rpmlint.toml"
);

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn lintian_finds_no_error() {
    let mut lintian = Command::new("lintian");
    lintian
        .args(["--allow-root", "--fail-on=error"])
        .arg(file(DEB));

    process::run(&mut lintian).expect("no error");
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn rpmlint_finds_no_error() {
    let mut rpmlint = Command::new("rpmlint");
    rpmlint.args(["--config", EXCEPTIONS]).arg(file(RPM));

    let report = process::run(&mut rpmlint).expect("no error");

    assert!(report.contains(" 0 errors"), "{report}");
}
