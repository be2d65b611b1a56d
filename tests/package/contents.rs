//! The files in the packages.

use std::{collections::BTreeSet, process::Command};

use overlay_tests::process;

use crate::{DEB, RPM, file};

/// The mode and the path of each file that `script` lists of a package, without directories.
fn files(script: &str, package: &str) -> BTreeSet<String> {
    let mut shell = Command::new("bash");
    shell
        .args(["-o", "pipefail", "-c", script])
        .arg(file(package));
    let listed = process::run(&mut shell).expect("a list");
    let files = listed.lines().filter(|line| !line.starts_with('d'));
    files.map(str::to_owned).collect()
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn both_packages_have_the_same_files() {
    let deb = files(
        r#"dpkg-deb --contents "$0" | awk '{print $1, substr($6, 2)}'"#,
        DEB,
    );
    let rpm = files(
        r#"rpm --query --queryformat '[%{FILEMODES:perms} %{FILENAMES}\n]' --package "$0""#,
        RPM,
    );

    assert!(deb.contains("-rwxr-xr-x /usr/bin/overlay-agent"), "{deb:?}");
    assert_eq!(
        deb.difference(&rpm).collect::<Vec<_>>(),
        [
            "-rw-r--r-- /usr/share/doc/overlay/changelog.gz",
            "-rw-r--r-- /usr/share/lintian/overrides/overlay"
        ]
    );
    // The script of either package writes it.
    assert_eq!(
        rpm.difference(&deb).collect::<Vec<_>>(),
        ["-rw-r--r-- /etc/udev/rules.d/80-overlay-esp.rules"]
    );
}
