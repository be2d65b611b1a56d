//! A machine that boots a Debian from a disk, with its own kernel and systemd. A test starts it.

use std::{
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::{VM_DIRECTORY, directory, qemu, ready, script};
use crate::{architecture::Architecture, files, process, workspace};

const DISKS: [&str; 2] = ["root", "second"];

/// Makes a disk of each tree, and returns a shell script that runs QEMU with them and with the script's arguments. The first has the
/// kernel. Changes to the disks outlast a reboot, and end with QEMU. `trial` is the kernel with which KVM is tried.
pub(crate) fn starter(trees: [&Path; 2], trial: &str) -> Result<PathBuf> {
    let (tools, _, accelerator) = ready(Architecture::Amd64, trial)?;
    let _lock = workspace::lock(VM_DIRECTORY)?;
    let home = directory().join("machine");
    files::make_once(&home, |fresh| {
        files::copy(&trees[0].join("vmlinuz"), &fresh.join("kernel"))?;
        for (tree, disk) in trees.into_iter().zip(DISKS) {
            let mut mke2fs = Command::new("mke2fs");
            mke2fs.args(["-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-d"]);
            mke2fs.arg(tree).arg(fresh.join(disk)).arg("4G");
            process::step(&format!("writing the disk {disk} of a machine"), mke2fs)?;
        }
        Ok(())
    })?;

    let mut qemu = Command::new("env");
    tools.add_qemu(&mut qemu, Architecture::Amd64);
    qemu::add_disks(&mut qemu, accelerator, &home, DISKS);
    let variables: Vec<OsString> = qemu
        .get_envs()
        .filter_map(|(name, value)| Some([name, value?].join("=".as_ref())))
        .collect();
    let mut words: Vec<&OsStr> = vec!["exec".as_ref(), qemu.get_program()];
    words.extend(variables.iter().map(OsString::as_os_str));
    words.extend(qemu.get_args());

    let path = home.join("start.sh");
    fs::write(&path, script::passing_arguments(&words))
        .with_context(|| format!("could not write {}", path.display()))?;
    Ok(path)
}
