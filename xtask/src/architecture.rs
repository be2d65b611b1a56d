//! The kinds of machines for which there are packages.

use std::{env::consts::ARCH, fmt, process::Command};

use anyhow::{Result, bail};

use crate::packages::{self, Install};

/// Displayed with Debian's name.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Architecture {
    #[value(alias = "x86_64")]
    Amd64,
    #[value(alias = "aarch64")]
    Arm64,
}

impl Architecture {
    pub(crate) fn of_this_machine() -> Result<Self> {
        match ARCH {
            "x86_64" => Ok(Self::Amd64),
            "aarch64" => Ok(Self::Arm64),
            other => bail!("unsupported architecture {other}: use an x86_64 or aarch64 machine"),
        }
    }

    pub(crate) fn is_this_machine(self) -> bool {
        self.cpu() == ARCH
    }

    /// The name that the kernel, Rust, QEMU and rpm use.
    pub(crate) fn cpu(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The prefix of compilers, and the directory of Debian's libraries.
    pub(crate) fn gnu(self) -> String {
        format!("{}-linux-gnu", self.cpu())
    }

    /// `gcc`, `ar` or another program of the C toolchain.
    pub(crate) fn tool(self, name: &str) -> Command {
        Command::new(format!("{}-{name}", self.gnu()))
    }

    pub(crate) fn ensure_toolchain(self, install: Install) -> Result<()> {
        if packages::is_on_path(self.tool("gcc").get_program()) {
            return Ok(());
        }
        let package = format!("gcc-{}", self.gnu().replace('_', "-"));
        packages::ensure(&[&package], install)
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        })
    }
}
