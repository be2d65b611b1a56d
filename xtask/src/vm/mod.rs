//! `cargo xtask vm`: runs a command under another kernel, in a virtual machine with access to this machine's files.
//! QEMU emulates the processor, so it works without KVM.

mod cpio;
mod initramfs;
mod kernel;
mod qemu;
mod script;
mod tools;
mod version;
mod vmlinux;

use std::{env, ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};

use self::{kernel::Kernel, tools::Tools};
pub(crate) use self::{kernel::NEWEST, version::pieces as version_pieces};
use crate::{architecture::Architecture, archive::Archive, workspace};

/// The directory of kernels and tools.
const VM_DIRECTORY: &str = "vm";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Debian kernel version: 5.10, 6.1, 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION")]
    kernel: String,

    /// Memory size, in QEMU's format (such as 2G)
    #[arg(long, default_value = "2G")]
    memory: String,

    /// Number of CPUs
    #[arg(long, default_value_t = 2)]
    cpus: u32,

    /// Stop the virtual machine after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,

    /// Directory to share read-write; changes to other files are discarded
    #[arg(long, value_name = "DIR")]
    share: Vec<PathBuf>,

    /// Download the latest kernel and tools instead of using cached ones
    #[arg(long)]
    update: bool,

    /// Command to run, as root in the current directory
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// A virtual machine and its command.
#[derive(Debug)]
pub(crate) struct Guest {
    architecture: Architecture,
    kernel: String,
    memory: String,
    cpus: u32,
    timeout: Duration,
    shares: Vec<PathBuf>,
    directory: PathBuf,
    command: Vec<OsString>,
}

impl Guest {
    /// Runs `command` under the kernel of this version, in the repository's top directory.
    pub(crate) fn new(kernel: &str, command: Vec<OsString>) -> Self {
        Self {
            architecture: Architecture::Amd64,
            kernel: kernel.to_owned(),
            memory: "2G".to_owned(),
            cpus: 2,
            timeout: Duration::from_mins(20),
            shares: Vec::new(),
            directory: workspace::root().to_owned(),
            command,
        }
    }

    /// Makes it an arm64 machine. It has a small Debian of its own, and of this machine's files only those it shares.
    pub(crate) fn on_arm64(self) -> Self {
        Self {
            architecture: Architecture::Arm64,
            ..self
        }
    }

    /// Adds a directory in which changes are kept.
    pub(crate) fn sharing(mut self, directory: PathBuf) -> Self {
        self.shares.push(directory);
        self
    }

    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets another size of the memory, as QEMU writes sizes.
    pub(crate) fn with_memory(mut self, memory: &str) -> Self {
        memory.clone_into(&mut self.memory);
        self
    }

    pub(crate) fn in_directory(self, directory: PathBuf) -> Self {
        Self { directory, ..self }
    }
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let code = boot(&guest(options)?, &mut |_| {})?;
    Ok(ExitCode::from(code))
}

/// Boots `guest`, prints the output of its command, calls `on_line` with each line of it, and returns the command's
/// exit code.
///
/// # Errors
///
/// When the machine cannot be built or started, when it stops before the command ends, and after the timeout.
pub(crate) fn boot(guest: &Guest, on_line: &mut dyn FnMut(&str)) -> Result<u8> {
    ensure!(
        env::consts::ARCH == "x86_64",
        "virtual machines require an x86_64 host, but this host is {}",
        env::consts::ARCH
    );
    let (tools, kernel) = ready(guest.architecture, &guest.kernel)?;
    qemu::run(guest, &kernel, &tools, on_line)
}

/// Downloads the kernel of this version and the tools, unless they are there.
pub(crate) fn fetch(kernel: &str) -> Result<()> {
    ready(Architecture::Amd64, kernel).map(drop)
}

fn ready(architecture: Architecture, kernel: &str) -> Result<(Tools, Kernel)> {
    let _lock = workspace::lock(VM_DIRECTORY)?;
    let tools = Tools::ready(architecture)?;
    let kernel = Kernel::ready(architecture, kernel, &tools)?;
    Ok((tools, kernel))
}

fn guest(options: &Options) -> Result<Guest> {
    if options.update {
        let _lock = workspace::lock(VM_DIRECTORY)?;
        Archive::of(Architecture::Amd64).forget()?;
        Tools::forget()?;
        Kernel::forget(&options.kernel)?;
    }
    let absolute = |path: &PathBuf| {
        path.canonicalize()
            .with_context(|| format!("could not find the shared directory {}", path.display()))
    };
    Ok(Guest {
        architecture: Architecture::Amd64,
        kernel: options.kernel.clone(),
        memory: options.memory.clone(),
        cpus: options.cpus,
        timeout: Duration::from_secs(options.timeout),
        shares: options.share.iter().map(absolute).collect::<Result<_>>()?,
        directory: env::current_dir().context("could not get the current directory")?,
        command: options.command.clone(),
    })
}

/// The directory of kernels and tools.
fn directory() -> PathBuf {
    workspace::target_dir(VM_DIRECTORY)
}
