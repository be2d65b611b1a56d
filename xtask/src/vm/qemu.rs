//! A running virtual machine.

use std::{
    ffi::OsString,
    fs,
    io::{self, Read, Write as _},
    path::{Path, PathBuf},
    process::{ChildStdout, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    thread,
    time::Instant,
};

use anyhow::{Context as _, Result, bail};

use super::{Accelerator, Guest, directory, kernel::Kernel, script, tools::Tools};
use crate::{architecture::Architecture, files};

/// They make the kernel start faster.
const KERNEL_ARGUMENTS: &str =
    "quiet panic=-1 mitigations=off nokaslr no_timer_check tsc=reliable cryptomgr.notests";

const AMD64: &str = "-machine pc -device isa-debug-exit,iobase=0xf4,iosize=4";

const KVM: &str = "-accel kvm -cpu host";

const EMULATOR: &str = "-accel tcg,thread=multi,tb-size=512";

/// An instruction takes 2⁰ ns. Each step of a string instruction would count as one, so `memset` must not use them (`fsrs`).
const COUNTING: &str = "-accel tcg,tb-size=512 -icount shift=0 -cpu max,-la57,-erms,-fsrm,-fsrs";

/// The emulator copies strings byte by byte, so the guest must not take that for fast (`erms`, `fsrm`).
const EMULATED_AMD64: &str = "-cpu max,-la57,-erms,-fsrm";

/// The processor of a Raspberry Pi 4, which has none of the later additions to the instruction set.
const ARM64: &str = "-machine virt -cpu cortex-a72";

/// Prefix of the names of directories for guests. The id of the process that created it follows, then the kernel's
/// version.
const PREFIX: &str = "guest-";

/// Pairs of connected network cards: the name of each end of the connection, and the card's Ethernet address, by which
/// `tests/src/cards.rs` finds it.
const CARDS: [[(&str, &str); 2]; 2] = [
    [
        ("near0", "52:54:00:00:00:01"),
        ("far0", "52:54:00:00:00:02"),
    ],
    [
        ("near1", "52:54:00:00:00:03"),
        ("far1", "52:54:00:00:00:04"),
    ],
];

const VIRTIO: &str = "virtio-net-pci";

/// It offloads tunnels for sending only: without vhost, a guest loses the merged tunnel packets that it receives.
const OFFLOADING: &str = "virtio-net-pci,guest_tunnel=off,guest_tunnel_csum=off";

/// Connects the tap devices of each pair, in a network namespace that has nothing else, and runs its arguments.
const CABLES: &str = "
    sysctl -qew net.ipv6.conf.default.disable_ipv6=1 net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0
    for pair in 0 1; do
        ip link add cable$pair up type bridge mcast_snooping 0 ageing_time 0
        for end in near$pair far$pair; do
            ip tuntap add $end mode tap
            ip link set $end mtu 9000 txqueuelen 10000 master cable$pair up
        done
    done
    exec \"$@\"";

/// How much of the kernel's log an error shows.
const LOG_LINES: usize = 30;

/// Boots `guest`, prints its command's output, and returns the command's exit code.
pub(super) fn run(
    guest: &Guest,
    kernel: &Kernel,
    tools: &Tools,
    accelerator: Accelerator,
) -> Result<u8> {
    let exchange = Exchange::new(guest)?;
    let boot = || {
        let qemu = command(guest, kernel, tools, accelerator, &exchange);
        run_once(qemu, guest, &exchange)
    };
    let deadline = Instant::now() + guest.timeout;
    let mut code = boot();
    // Now and then, an emulated processor runs code or uses a device's address that another one is just changing. That
    // crashes the kernel, or QEMU.
    if let Err(error) = &code
        && !exchange.has_begun()
        && Instant::now() < deadline
    {
        eprintln!("{error:#}\nthe command had not begun; booting again");
        code = boot();
    }
    let code = code?;
    exchange.remove()?;
    Ok(code)
}

fn run_once(mut qemu: Command, guest: &Guest, exchange: &Exchange) -> Result<u8> {
    let mut child = qemu
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("could not start QEMU")?;
    let output = child
        .stdout
        .take()
        .context("could not read QEMU's output")?;
    let (sender, chunks) = mpsc::sync_channel(16);
    let reader = thread::spawn(move || read(output, &sender));

    let passed_on = forward(&chunks, Instant::now() + guest.timeout);
    if !matches!(passed_on, Ok(true)) {
        child.kill().context("could not stop QEMU")?;
    }
    let status = child.wait().context("could not wait for QEMU")?;
    drop(chunks);
    if reader.join().is_err() {
        bail!("BUG: the thread that reads QEMU's output panicked");
    }
    if !passed_on? {
        let seconds = guest.timeout.as_secs();
        bail!(
            "the command timed out after {seconds} s; {}",
            exchange.log()
        );
    }
    let Some(code) = exchange.code()? else {
        bail!(
            "the virtual machine stopped before the command finished (QEMU: {status}); {}",
            exchange.log()
        );
    };
    Ok(code)
}

/// A directory to exchange files with the guest. After a failure, the next guest removes it.
struct Exchange(PathBuf);

impl Exchange {
    fn new(guest: &Guest) -> Result<Self> {
        Self::sweep()?;
        let name = format!("{PREFIX}{}-{}", std::process::id(), guest.kernel);
        let path = directory().join(name);
        fs::create_dir_all(&path)
            .with_context(|| format!("could not create {}", path.display()))?;
        let script = path.join("script");
        fs::write(&script, script::script(guest))
            .with_context(|| format!("could not write {}", script.display()))?;
        Ok(Self(path))
    }

    /// Removes the directories of machines that ended with a failure.
    fn sweep() -> Result<()> {
        let home = directory();
        let entries =
            fs::read_dir(&home).with_context(|| format!("could not list {}", home.display()))?;
        for entry in entries {
            let path = entry
                .with_context(|| format!("could not list {}", home.display()))?
                .path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let owner = name.strip_prefix(PREFIX);
            let owner = owner.and_then(|owner| owner.split('-').next());
            if owner.is_some_and(|owner| !Path::new("/proc").join(owner).exists()) {
                files::remove_directory(&path)?;
            }
        }
        Ok(())
    }

    fn console(&self) -> PathBuf {
        self.0.join("console")
    }

    /// The exit code of the command, if it ended.
    fn code(&self) -> Result<Option<u8>> {
        let path = self.0.join("status");
        if !path.exists() {
            return Ok(None);
        }
        let status = fs::read_to_string(&path)
            .with_context(|| format!("could not read {}", path.display()))?;
        let code = status.trim().parse();
        code.map(Some)
            .with_context(|| format!("invalid exit code in {}", path.display()))
    }

    /// Whether the guest has started its command.
    fn has_begun(&self) -> bool {
        self.0.join("begun").exists()
    }

    /// The last lines of the kernel's log.
    fn log(&self) -> String {
        // Without a log there is nothing to show.
        let log = fs::read(self.console()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().map(str::trim_end).collect();
        let end = &lines[lines.len().saturating_sub(LOG_LINES)..];
        format!("last lines of the kernel log:\n{}", end.join("\n"))
    }

    fn remove(self) -> Result<()> {
        files::remove_directory(&self.0)
    }
}

fn command(
    guest: &Guest,
    kernel: &Kernel,
    tools: &Tools,
    accelerator: Accelerator,
    exchange: &Exchange,
) -> Command {
    let (machine, console): (&[&str], _) = match (guest.architecture, accelerator) {
        (Architecture::Amd64, _) if guest.counts_instructions => (&[AMD64, COUNTING], "ttyS0"),
        (Architecture::Amd64, Accelerator::Kvm) => (&[AMD64, KVM], "ttyS0"),
        // A busy host then uses up none of the guest's time limits. Several processors could only count by taking turns.
        (Architecture::Amd64, Accelerator::Emulator) if guest.cpus == 1 && guest.card.is_none() => {
            (&[AMD64, COUNTING], "ttyS0")
        }
        (Architecture::Amd64, Accelerator::Emulator) => {
            (&[AMD64, EMULATOR, EMULATED_AMD64], "ttyS0")
        }
        (Architecture::Arm64, _) => (&[ARM64, EMULATOR], "ttyAMA0"),
    };
    // The machine ends with this program, however that ends.
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]);
    if guest.card.is_some() || guest.has_offloads {
        command.args(["unshare", "--net", "sh", "-ec", CABLES, "sh"]);
    }
    tools.add_qemu(&mut command, guest.architecture);
    command
        .args(["-nodefaults", "-no-reboot", "-display", "none"])
        .args(machine.iter().flat_map(|options| options.split(' ')))
        .args(["-smp", &guest.cpus.to_string()])
        .args(["-m", &guest.memory])
        .arg("-kernel")
        .arg(kernel.vmlinux())
        .arg("-initrd")
        .arg(kernel.initramfs())
        .arg("-append")
        .arg(format!(
            "console={console} {KERNEL_ARGUMENTS} {}",
            guest.append
        ))
        .arg("-chardev")
        .arg(value("file,id=console,path=", &exchange.console(), ""))
        .args(["-serial", "chardev:console"])
        .args(["-chardev", "stdio,id=output,signal=on"])
        .args(["-serial", "chardev:output"]);
    // QEMU connects the cards by Unix sockets, whose paths have to be short.
    command.current_dir(&exchange.0);
    for [near, far] in CARDS {
        if guest.has_offloads {
            add_tapped_card(&mut command, near, OFFLOADING, true);
            add_tapped_card(&mut command, far, OFFLOADING, true);
        } else if let Some(model) = &guest.card {
            add_tapped_card(&mut command, near, model, model == VIRTIO);
            add_tapped_card(&mut command, far, VIRTIO, false);
        } else {
            add_card(&mut command, near, far.0);
            add_card(&mut command, far, near.0);
        }
    }
    add_share(&mut command, "host", tools.system(), Access::Read);
    add_share(&mut command, "kernel", &kernel.root(), Access::Read);
    add_share(&mut command, "tools", tools.root(), Access::Read);
    add_share(&mut command, "guest", &exchange.0, Access::Write);
    for (number, share) in guest.shares.iter().enumerate() {
        add_share(&mut command, &script::tag(number), share, Access::Write);
    }
    command
}

/// The options of a machine with one processor, which boots the file `kernel` of a directory, with these files as `/dev/nvme0n1` and
/// `/dev/vda`. Debian's kernel for clouds reads the first without an initramfs.
pub(super) fn add_disks(
    command: &mut Command,
    accelerator: Accelerator,
    directory: &Path,
    disks: [&str; 2],
) {
    let processor = match accelerator {
        Accelerator::Kvm => KVM.to_owned(),
        // Large vector registers are costly to emulate.
        Accelerator::Emulator => format!("{COUNTING},-xsave,-avx,-avx2,-pku"),
    };
    command
        .args(["-nodefaults", "-display", "none", "-m", "4G"])
        .args(processor.split(' '))
        .args(["-device", "virtio-rng-pci", "-kernel"])
        .arg(directory.join("kernel"));
    for (disk, device) in disks.into_iter().zip(["nvme,serial=1", "virtio-blk-pci"]) {
        let options = format!("if=none,id={disk},format=raw,snapshot=on,file=");
        command
            .arg("-drive")
            .arg(value(&options, &directory.join(disk), ""))
            .args(["-device", &format!("{device},drive={disk}")]);
    }
}

fn add_card(command: &mut Command, (end, mac): (&str, &str), other: &str) {
    command
        .arg("-netdev")
        .arg(format!(
            "dgram,id={end},local.type=unix,local.path={end},remote.type=unix,remote.path={other}"
        ))
        .arg("-device")
        .arg(format!("{VIRTIO},netdev={end},mac={mac},romfile="));
}

/// QEMU emulates the offloads of other cards. Those of virtio are the work of this machine's kernel, behind a tap device.
fn add_tapped_card(command: &mut Command, (end, mac): (&str, &str), model: &str, offloads: bool) {
    let offloads = if offloads { "on" } else { "off" };
    command
        .arg("-netdev")
        .arg(format!(
            "tap,id={end},ifname={end},script=no,downscript=no,vnet_hdr={offloads}"
        ))
        .arg("-device")
        .arg(format!("{model},netdev={end},mac={mac},romfile="));
}

#[derive(Clone, Copy)]
enum Access {
    Read,
    Write,
}

fn add_share(command: &mut Command, tag: &str, directory: &Path, access: Access) {
    let readonly = match access {
        Access::Read => ",readonly=on",
        Access::Write => "",
    };
    let options = format!(",security_model=none,multidevs=remap{readonly}");
    command
        .arg("-fsdev")
        .arg(value(&format!("local,id={tag},path="), directory, &options))
        .arg("-device")
        .arg(format!("virtio-9p-pci,fsdev={tag},mount_tag={tag}"));
}

/// A value of a QEMU option that contains a path. Commas in the path are doubled.
fn value(before: &str, path: &Path, after: &str) -> OsString {
    let mut value = OsString::from(before);
    let mut parts = path.as_os_str().to_string_lossy().into_owned();
    parts = parts.replace(',', ",,");
    value.push(parts);
    value.push(after);
    value
}

fn read(mut output: ChildStdout, chunks: &SyncSender<Vec<u8>>) {
    let mut buffer = [0; 4096];
    // The end of the output and that of the machine look the same to the receiver.
    while let Ok(length @ 1..) = output.read(&mut buffer) {
        if chunks.send(buffer[..length].to_vec()).is_err() {
            return;
        }
    }
}

/// Prints the output and returns whether it ended in time.
fn forward(chunks: &Receiver<Vec<u8>>, deadline: Instant) -> Result<bool> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let chunk = match chunks.recv_timeout(left) {
            Ok(chunk) => chunk,
            Err(error) => return Ok(error == RecvTimeoutError::Disconnected),
        };
        let mut stdout = io::stdout().lock();
        let written = stdout.write_all(&chunk).and_then(|()| stdout.flush());
        written.context("could not write the command's output")?;
    }
}
