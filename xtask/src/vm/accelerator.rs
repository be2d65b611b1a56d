//! Finds out whether KVM works. Nested virtual machines may have `/dev/kvm`, and yet boot no kernel with it.

use std::{fs::File, path::Path, time::Duration};

use anyhow::Result;

use super::{Guest, directory, kernel::Kernel, qemu, tools::Tools};
use crate::files;

/// A boot with KVM takes about two seconds, and an emulated one six.
const TRIAL: Duration = Duration::from_secs(10);

/// Changes when this machine starts.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accelerator {
    Kvm,
    Emulator,
}

impl Accelerator {
    /// Tries a boot with KVM, once after each start of this machine.
    pub(super) fn choose(version: &str, kernel: &Kernel, tools: &Tools) -> Result<Self> {
        if File::options()
            .read(true)
            .write(true)
            .open("/dev/kvm")
            .is_err()
        {
            return Ok(Self::Emulator);
        }
        let boot = files::read(Path::new(BOOT_ID))?;
        let record = directory().join("accelerator");
        let entry = |accelerator: Self| format!("{accelerator:?} {boot}");
        let recorded = files::read(&record).unwrap_or_default();
        if let Some(known) = [Self::Kvm, Self::Emulator]
            .into_iter()
            .find(|it| entry(*it) == recorded)
        {
            return Ok(known);
        }
        eprintln!("trying to boot Linux {version} with KVM");
        let chosen = if let Ok(0) = qemu::run(
            &Guest::new(version, vec!["true".into()], TRIAL),
            kernel,
            tools,
            Self::Kvm,
        ) {
            eprintln!("virtual machines use KVM");
            Self::Kvm
        } else {
            eprintln!("KVM does not work here, so virtual machines are emulated");
            Self::Emulator
        };
        files::write(&record, &entry(chosen))?;
        Ok(chosen)
    }
}
