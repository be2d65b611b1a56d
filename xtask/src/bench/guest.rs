//! Runs benchmarks that need a stock kernel in a virtual machine. Its clock counts the instructions of its one processor, so a
//! busy or emulating host does not change the figures. They ignore cache misses and locks.

use std::{
    env,
    ffi::OsString,
    path::{self, Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{Binaries, binaries};

use crate::vm;

/// Longer than any sensible number of runs takes.
const TIMEOUT: Duration = Duration::from_hours(2);

/// The environment variable that is set in the virtual machine.
const INSIDE: &str = "OVERLAY_COUNTS_INSTRUCTIONS";

/// Loads what udev and Docker would, then runs a command. Docker's load balancers inherit forwarding from the first network
/// namespace.
const PREPARE: &str = "modprobe -a aesni_intel br_netfilter ip_vs tcp_bbr virtio_net && \
    echo 1 >/proc/sys/net/ipv4/ip_forward && ulimit -n 65536 && exec env \"$@\"";

pub(super) fn is_inside() -> bool {
    env::var_os(INSIDE).is_some()
}

/// Runs this command again under Debian's kernel of this version, with further `variables`. It may write the file `output`.
/// `has_offloads` is about the machine's virtio NICs.
pub(super) fn repeat(
    (kernel, has_offloads): (&str, bool),
    binaries: &Binaries,
    variables: &[(&str, PathBuf)],
    output: Option<&Path>,
) -> Result<()> {
    let directory_of = |file: &Path| {
        let mut path = path::absolute(file)?;
        path.pop();
        path.canonicalize()
            .with_context(|| format!("could not find {}", path.display()))
    };
    let own = [
        (INSIDE, "1".into()),
        (binaries::VARIABLE, directory_of(&binaries.agent)?),
    ];
    let mut command: Vec<OsString> = ["sh", "-c", PREPARE, "sh"].map(OsString::from).into();
    for (name, value) in own.iter().chain(variables) {
        let mut assignment = OsString::from(format!("{name}="));
        assignment.push(value);
        command.push(assignment);
    }
    let this = env::current_exe().context("could not find the xtask executable")?;
    command.push(this.into());
    command.extend(env::args_os().skip(1));
    let shares = output.map(directory_of).transpose()?.into_iter().collect();
    let code = vm::boot(&vm::Guest::new(kernel, command, TIMEOUT).counting(shares, has_offloads)?)?;
    ensure!(code == 0, "the benchmark failed with exit code {code}");
    Ok(())
}
