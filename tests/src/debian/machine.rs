//! A virtual machine with its own kernel and disk, as the first of two hosts. The second runs in namespaces inside it. Both are on
//! a switch that leads nowhere.

use std::{fs::File, net::Ipv4Addr, path::Path, process::Command, thread, time::Duration};

use anyhow::{Context as _, Result, anyhow, ensure};

use super::{JOIN, START};
use crate::{
    Namespace, Session, interrupt,
    process::{self, Daemon, report_failure},
};

const KERNEL_ARGUMENTS: &str = "root=/dev/nvme0n1 rootwait rw console=ttyS0 8250.nr_uarts=1 quiet mitigations=off no_timer_check tsc=reliable \
    cryptomgr.notests net.ifnames=0 systemd.hostname=a ip=192.0.2.1::192.0.2.200:255.255.255.0::eth0:off";

/// Each machine is new, so its key is unknown. All commands share one connection, which ends when the machine has rebooted.
const SSH: &str = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR -o KexAlgorithms=curve25519-sha256 \
    -o ServerAliveInterval=30 -o ServerAliveCountMax=20 -l root";

/// Runs its arguments in the namespaces of the second host.
const ON_SECOND: &str =
    "nsenter --target $(pgrep --parent $(cat /run/second.pid)) --net --mount --pid --uts --ipc";

/// How long a boot may take beside other tests.
const BOOT: Duration = Duration::from_mins(30);

/// It ends when this is dropped.
#[derive(Debug)]
pub struct WholeMachine {
    emulator: Daemon,
    pub switch: Namespace,
    pub session: Session,
}

impl WholeMachine {
    /// `starter` is a script that runs QEMU with its arguments.
    pub fn boot(starter: &Path) -> Result<Self> {
        let session = Session::for_test()?;
        let switch = session.namespace("switch")?;
        switch.ip(&[
            "link add switch up type bridge",
            "address add 192.0.2.200/24 dev switch",
        ])?;
        // With an even share of the processors, it would outlast all other tests.
        let mut qemu = switch.command("nice");
        qemu.args(["--adjustment=-5", "sh"]).arg(starter);
        qemu.args(["-append", KERNEL_ARGUMENTS, "-serial", "file:/dev/stdout"]);
        for place in 0..2 {
            let port = Self::port(place);
            switch.ip(&[
                format!("tuntap add {port} mode tap"),
                format!("link set {port} master switch up"),
            ])?;
            qemu.args([
                "-netdev",
                &format!("tap,id={port},ifname={port},script=no,downscript=no"),
                "-device",
                &format!("virtio-net-pci,netdev={port},mac=52:54:00:00:01:0{place},romfile="),
            ]);
        }
        let log = session.directory().join("console.log");
        let machine = Self {
            emulator: Daemon::start("the machine", &mut qemu, &log)?,
            switch,
            session,
        };
        machine.finish_boot()?;
        Ok(machine)
    }

    pub fn address(place: usize) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, place as u8 + 1)
    }

    /// The switch's interface to a host.
    pub fn port(place: usize) -> String {
        format!("to-{place}")
    }

    fn ssh(&self, command: &str) -> Command {
        let mut ssh = self.switch.command("ssh");
        ssh.args(SSH.split_whitespace());
        ssh.args(["-o", "ControlMaster=auto", "-o", "ControlPersist=yes", "-S"]);
        ssh.arg(self.session.directory().join("ssh"));
        ssh.arg(Self::address(0).to_string()).arg(command);
        ssh
    }

    /// Runs a shell script on a host, as root, until its first failure; returns its standard output.
    pub fn sh(&self, place: usize, script: &str) -> Result<String> {
        let shell = "env DEBIAN_FRONTEND=noninteractive bash -ec \"cd /root; $(cat)\"";
        let command = match place {
            0 => shell.to_owned(),
            _ => format!("{ON_SECOND} sh -c '{JOIN}' sh {shell}"),
        };
        process::feed(&mut self.ssh(&command), script)
            .with_context(|| format!("host {place}: {script}"))
    }

    /// Runs a script until it succeeds, for two minutes of the machine's clock.
    pub fn await_success(&self, place: usize, script: &str) -> Result<()> {
        let script = format!("until {{ {script}; }}; do test $SECONDS -lt 120; sleep 3; done");
        self.sh(place, &script).map(drop)
    }

    /// Copies a file to `/root` of a host.
    pub fn copy(&self, place: usize, file: &Path, name: &str) -> Result<()> {
        let input = File::open(file).with_context(|| format!("open {}", file.display()))?;
        let prefix = if place == 0 { "" } else { ON_SECOND };
        let mut ssh = self.ssh(&format!("{prefix} dd status=none bs=1M of=/root/{name}"));
        let status = ssh.stdin(input).status().context("run ssh")?;
        ensure!(status.success(), "could not copy {name} ({status})");
        Ok(())
    }

    /// The first host shuts down in order, and the second is killed.
    pub fn reboot(&self) -> Result<()> {
        self.sh(
            0,
            "systemd-run --on-active 1s --timer-property AccuracySec=1ms systemctl reboot",
        )?;
        self.finish_boot()
    }

    fn finish_boot(&self) -> Result<()> {
        const STARTED: &str =
            "state=$(systemctl is-system-running --wait) || { systemctl --failed >&2; false; }";
        let is_new = || self.sh(0, "test ! -e /run/second.pid").is_ok();
        ensure!(
            interrupt::wait_until(BOOT, is_new)?,
            "the machine does not boot: {}",
            self.emulator.log_tail(30)
        );
        self.sh(0, STARTED)?;
        self.sh(0, &format!(
            "cat >start.sh <<'SCRIPT'\n{START}SCRIPT\n{}\nsystemctl show --property MainPID --value second >/run/second.pid",
            include_str!("second.sh")
        ))?;
        self.await_success(
            0,
            &format!("{ON_SECOND} test -e /run/systemd/private -a ! -e /run/second.pid"),
        )?;
        self.sh(1, STARTED).map(drop)
    }
}

/// A test that fails shows what the agents and Docker logged.
impl Drop for WholeMachine {
    fn drop(&mut self) {
        const LOGS: &str = "for unit in overlay-agent docker; do journalctl --output=short-precise --lines=40 --unit=$unit; done";
        for place in (0..2).filter(|_| thread::panicking()) {
            let logs = self.sh(place, LOGS).unwrap_or_default();
            report_failure(&format!("journal of host {place}"), &anyhow!(logs));
        }
    }
}
