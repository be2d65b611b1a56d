//! `cargo xtask test`: runs the test suites, and installs everything they need except Rust.

mod conda;
mod guests;
mod nextest;
mod nightly;
mod programs;
mod quick;
mod record;
mod report;
mod run;
mod selection;
mod suite;
mod summary;
mod upgrade;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Result, ensure};

use self::{
    suite::{Extent, Stacks, Suite},
    summary::{Phase, Summary},
};
use crate::{build::ToolOptions, debian};

#[derive(clap::Args, Clone)]
pub(crate) struct Options {
    /// Test suite to run (default: the quick run, with all of unit and program, and a test of every feature)
    #[arg(value_enum)]
    which: Option<Which>,

    /// The release gate: builds the packages, and runs all suites but arm64, cards and stacks. With a suite, only that phase of it
    #[arg(long, alias = "all", overrides_with = "full")]
    full: bool,

    /// What the gate leaves out: generated days, new seeds, older releases and further kernels (many hours)
    #[arg(long, conflicts_with_all = ["full", "kernel", "record", "from"])]
    nightly: bool,

    /// For `vm`, `arm64` and `cards`: test only this kernel, such as `6.12` or `newest`. For `engines` and `stacks`: test only Docker's
    /// swarm, in a virtual machine with this kernel
    #[arg(long, value_name = "VERSION", value_parser = kernel)]
    kernel: Option<&'static str>,

    /// For `vm`: instead of testing, update the verifier's results in tests/vm/kernels.json and the table in
    /// docs/reference/kernels.md
    #[arg(long)]
    record: bool,

    /// For `engines` and `stacks`: the release of Debian whose Docker is tested: sid (or 28), trixie (26) or bookworm (20)
    #[arg(long, value_name = "RELEASE", value_parser = debian::release, default_value = debian::DEFAULT_RELEASE)]
    docker: &'static str,

    /// Test the Docker in this folder: its programs, such as dockerd, containerd and runc, replace Debian's
    #[arg(long, value_name = "FOLDER", value_parser = debian::docker_programs)]
    docker_programs: Option<PathBuf>,

    /// For `upgrade` and `package`: the release to upgrade from
    #[arg(long, value_name = "COMMIT", default_value = upgrade::LATEST)]
    from: String,

    /// Run only tests whose names contain this string
    #[arg(long)]
    filter: Option<String>,

    #[command(flatten)]
    tooling: ToolOptions,
}

impl Options {
    fn extent(&self) -> Extent {
        if self.which.is_some() && !self.full {
            Extent::Suites
        } else if self.full || self.filter.is_some() {
            Extent::Full
        } else {
            Extent::Quick
        }
    }

    /// The name of a suite's phase, and the arguments that repeat it.
    fn phase(&self, suite: Suite) -> (String, String) {
        let name =
            if matches!(suite, Suite::Upgrade | Suite::Package) && self.from != upgrade::LATEST {
                format!("{suite} --from {}", self.from)
            } else {
                suite.to_string()
            };
        let arguments = format!("{name}{}", if self.full { " --full" } else { "" });
        (name, arguments)
    }
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Which {
    /// Unit tests; some of them only as root
    Unit,
    /// Every eBPF program, with single packets
    Program,
    /// Agents on hosts in network namespaces
    Netns,
    /// Services on hosts in network namespaces
    Services,
    /// A rolling upgrade of a swarm from an earlier release
    Upgrade,
    /// The Debian package and the rpm on hosts with systemd
    Package,
    /// Real fail2ban, ufw and firewalld on a host with Docker
    Firewalls,
    /// A real database, nginx, a registry and log drivers between hosts and tasks, on both drivers
    Apps,
    /// The package for arm64 in virtual machines with Linux 6.1 and 6.12
    Arm64,
    /// A node with emulated network cards and their real drivers, on Linux 6.12
    Cards,
    /// Containers of real Docker engines on hosts with systemd
    Engines,
    /// Written and generated stacks with Docker's overlay driver and with ours, compared (hours)
    Stacks,
    /// All supported Debian kernels and an unsupported one, in virtual machines
    Vm,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let mut summary = Summary::begin();
    if options.nightly {
        run_nightly(options, &mut summary)?;
    } else {
        run::run(options, suites(options)?, &[], &mut summary)?;
    }
    ensure!(
        summary.has_tests(),
        "no test matches; check the suite and the filter"
    );
    if options.extent() == Extent::Quick && !options.nightly {
        println!(
            "left out: the upgrade, the real packages, and most tests of netns, services, engines and vm (add --full)"
        );
    } else if options.full {
        println!(
            "left out: generated days, new seeds, older releases and further kernels (use --nightly)"
        );
    }
    print!("{summary}");
    Ok(summary.status().into())
}

/// A run that cannot be prepared does not keep the later ones from running.
fn run_nightly(options: &Options, summary: &mut Summary) -> Result<()> {
    let seeds = nightly::new_seeds();
    for options in nightly::runs(options) {
        let suites = suites(&options)?;
        if let Err(error) = run::run(&options, suites.clone(), &seeds, summary) {
            eprintln!("error: {error:#}");
            for suite in suites {
                let (name, arguments) = options.phase(suite);
                summary.add(Phase::failed(name, arguments));
            }
        }
    }
    for (variable, seed) in seeds {
        println!("to repeat a generated test, set {variable}={seed}");
    }
    Ok(())
}

fn suites(options: &Options) -> Result<Vec<Suite>> {
    ensure!(
        options.which == Some(Which::Vm) || !options.record,
        "--record can only be used with `cargo xtask test vm`"
    );
    ensure!(
        matches!(
            options.which,
            Some(Which::Vm | Which::Arm64 | Which::Cards | Which::Engines | Which::Stacks)
        ) || options.kernel.is_none(),
        "--kernel can only be used with the suites `vm`, `arm64`, `cards`, `engines` and `stacks`"
    );
    let vms = |kernels: &[&'static str]| kernels.iter().copied().map(Suite::Vm).collect::<Vec<_>>();
    Ok(match options.which {
        Some(Which::Unit) => vec![Suite::Unit],
        Some(Which::Program) => vec![Suite::Program],
        Some(Which::Netns) => vec![Suite::Netns],
        Some(Which::Services) => vec![Suite::Services],
        Some(Which::Upgrade) => vec![Suite::Upgrade],
        Some(Which::Firewalls) => vec![Suite::Firewalls],
        Some(Which::Apps) => vec![Suite::Apps],
        Some(Which::Package) => vec![Suite::Package],
        Some(Which::Arm64) => match options.kernel {
            Some(kernel) => vec![Suite::Arm64(kernel)],
            None => suite::DEFAULT_KERNELS.map(Suite::Arm64).to_vec(),
        },
        Some(Which::Cards) => vec![Suite::Cards(options.kernel.unwrap_or("6.12"))],
        Some(Which::Engines) => vec![match options.kernel {
            Some(kernel) => Suite::DockerSwarm(options.docker, kernel, Stacks::Usual),
            None => Suite::Engines(options.docker),
        }],
        Some(Which::Stacks) => vec![match options.kernel {
            Some(kernel) => Suite::DockerSwarm(options.docker, kernel, Stacks::Many),
            None => Suite::Stacks(options.docker),
        }],
        Some(Which::Vm) => match options.kernel {
            Some(kernel) => vms(&[kernel]),
            None if options.full => vms(&suite::DEFAULT_KERNELS),
            None => vms(&suite::KERNELS),
        },
        None => {
            let engines = Suite::Engines(options.docker);
            let mut suites = vec![Suite::Unit, Suite::Program, engines, Suite::Netns];
            suites.extend((options.extent() == Extent::Full).then_some(Suite::Services));
            if options.full {
                suites.extend([
                    Suite::Upgrade,
                    Suite::Package,
                    Suite::Firewalls,
                    Suite::Apps,
                ]);
            }
            suites.extend(vms(&suite::DEFAULT_KERNELS));
            suites
        }
    })
}

/// A kernel of [`suite::KERNELS`] by its version.
fn kernel(version: &str) -> Result<&'static str, String> {
    let known = suite::KERNELS.into_iter().find(|known| *known == version);
    known.ok_or_else(|| format!("expected one of {}", suite::KERNELS.join(", ")))
}
