//! Runs benchmarks that need a stock kernel in a virtual machine. Its CPU may be emulated, so only ratios are meaningful.

use std::{env, ffi::OsString, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{Binaries, binaries};

use super::sampling::Sampling;
use crate::vm;

/// Longer than any sensible number of runs takes.
const TIMEOUT: Duration = Duration::from_hours(2);

/// Loads kernel modules, then runs a command.
const PREPARED: &str = r#"modprobe -a $0 && exec "$@""#;

/// Runs `cargo xtask bench` with these arguments under Debian's kernel of this version, after loading `modules`.
pub(super) fn measure(
    (kernel, modules): (&str, &[&str]),
    binaries: &Binaries,
    arguments: &[&str],
    sampling: Sampling,
) -> Result<()> {
    let programs = binaries
        .agent
        .parent()
        .context("the agent's path has no parent directory")?;
    let programs = programs
        .canonicalize()
        .with_context(|| format!("could not find {}", programs.display()))?;
    let mut variable = OsString::from(format!("{}=", binaries::VARIABLE));
    variable.push(programs);
    let this = env::current_exe().context("could not find the xtask executable")?;

    let mut command: Vec<OsString> = ["sh", "-c", PREPARED, &modules.join(" "), "env"]
        .map(OsString::from)
        .into();
    command.extend([variable, this.into_os_string()]);
    command.extend(["bench"].iter().chain(arguments).map(OsString::from));
    for (option, value) in [
        ("--rounds", sampling.rounds),
        ("--seconds", sampling.seconds),
        ("--idle-timeout", sampling.idle_timeout),
    ] {
        command.extend([option.into(), value.to_string().into()]);
    }
    command.push("--no-install".into());
    let guest = vm::Guest::new(kernel, command, TIMEOUT);
    let code = vm::boot(&guest)?;
    ensure!(code == 0, "the benchmark failed with exit code {code}");
    Ok(())
}
