//! `cargo xtask vm`: runs a command under another kernel, in a virtual machine with access to this machine's files.
//! QEMU uses KVM where that works, and emulates the processor elsewhere.

mod accelerator;
mod cpio;
mod disk;
mod initramfs;
mod kernel;
mod qemu;
mod script;
mod tools;
mod version;
mod vmlinux;

use std::{env, ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};

use self::{accelerator::Accelerator, kernel::Kernel, tools::Tools};
pub(crate) use self::{disk::starter, kernel::NEWEST, version::pieces as version_pieces};
use crate::{architecture::Architecture, archive::Archive, workspace};

/// The directory of kernels and tools.
const VM_DIRECTORY: &str = "vm";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Debian kernel version: 5.10, 6.1, 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION")]
    kernel: String,

    /// Architecture. An arm64 machine has a small Debian of its own, and sees only the shared directories
    #[arg(long, value_enum, default_value = "amd64")]
    arch: Architecture,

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

    /// Model of the first network card of each pair, by QEMU's name, with its offloads (default: virtio without offloads)
    #[arg(long, value_name = "MODEL")]
    card: Option<String>,

    /// Add to the kernel's command line, such as `ipv6.disable=1`
    #[arg(long, value_name = "OPTIONS", default_value = "")]
    append: String,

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
    /// Whether each instruction advances its clock by a nanosecond, however long it takes.
    counts_instructions: bool,
    timeout: Duration,
    /// Directories in which changes are kept.
    shares: Vec<PathBuf>,
    card: Option<String>,
    /// Further options of the kernel.
    append: String,
    /// Whether all cards are virtio with offloads, also for tunnels. That takes a newer QEMU.
    has_offloads: bool,
    directory: PathBuf,
    command: Vec<OsString>,
}

impl Guest {
    /// Runs `command` under the kernel of this version, in the repository's top directory.
    pub(crate) fn new(kernel: &str, command: Vec<OsString>, timeout: Duration) -> Self {
        Self {
            architecture: Architecture::Amd64,
            kernel: kernel.to_owned(),
            memory: "2G".to_owned(),
            cpus: 2,
            counts_instructions: false,
            timeout,
            shares: Vec::new(),
            card: None,
            append: String::new(),
            has_offloads: false,
            directory: workspace::root().to_owned(),
            command,
        }
    }

    /// The same in the current directory, on one emulated processor whose clock counts instructions.
    pub(crate) fn counting(self, shares: Vec<PathBuf>, has_offloads: bool) -> Result<Self> {
        Ok(Self {
            memory: "6G".to_owned(),
            cpus: 1,
            counts_instructions: true,
            has_offloads,
            shares,
            directory: env::current_dir().context("could not get the current directory")?,
            ..self
        })
    }
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    boot(&guest(options)?).map(ExitCode::from)
}

/// Boots `guest`, prints the output of its command, and returns the command's exit code.
///
/// # Errors
///
/// When the machine cannot be built or started, when it stops before the command ends, and after the timeout.
pub(crate) fn boot(guest: &Guest) -> Result<u8> {
    let (mut tools, kernel, accelerator) = ready(guest.architecture, &guest.kernel)?;
    if guest.has_offloads {
        let _lock = workspace::lock(VM_DIRECTORY)?;
        tools.use_newer_qemu()?;
    }
    qemu::run(guest, &kernel, &tools, accelerator)
}

/// Downloads the kernel of this version and the tools, unless they are there.
pub(crate) fn fetch(kernel: &str) -> Result<()> {
    ready(Architecture::Amd64, kernel).map(drop)
}

fn ready(architecture: Architecture, version: &str) -> Result<(Tools, Kernel, Accelerator)> {
    ensure!(
        env::consts::ARCH == "x86_64",
        "virtual machines require an x86_64 host, but this host is {}",
        env::consts::ARCH
    );
    let _lock = workspace::lock(VM_DIRECTORY)?;
    let tools = Tools::ready(architecture)?;
    let kernel = Kernel::ready(architecture, version, &tools)?;
    let accelerator = match architecture {
        Architecture::Amd64 => Accelerator::choose(version, &kernel, &tools)?,
        Architecture::Arm64 => Accelerator::Emulator,
    };
    Ok((tools, kernel, accelerator))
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
        architecture: options.arch,
        kernel: options.kernel.clone(),
        memory: options.memory.clone(),
        cpus: options.cpus,
        counts_instructions: false,
        timeout: Duration::from_secs(options.timeout),
        shares: options.share.iter().map(absolute).collect::<Result<_>>()?,
        card: options.card.clone(),
        append: options.append.clone(),
        has_offloads: false,
        directory: env::current_dir().context("could not get the current directory")?,
        command: options.command.clone(),
    })
}

/// The directory of kernels and tools.
fn directory() -> PathBuf {
    workspace::target_dir(VM_DIRECTORY)
}
