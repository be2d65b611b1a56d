//! Builds, tests, demonstrates and benchmarks overlay: `cargo xtask COMMAND`.

#![forbid(unsafe_code)]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a terminal is where this program reports"
)]

mod architecture;
mod archive;
mod bench;
mod build;
mod build_ebpf;
mod check;
mod debian;
mod demo;
mod docker_plugin;
mod files;
mod fuzz;
mod links;
mod package;
mod packages;
mod privileges;
mod process;
mod test;
mod vm;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about, version, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Build `overlay` and `overlay-agent`
    Build(build::Options),
    /// Build a Debian package, an rpm, a tar archive and the plugin, with static binaries
    Package(package::PackageOptions),
    /// Build the managed plugin for Docker's swarm
    DockerPlugin(package::Options),
    /// Build the eBPF object, installing missing tools
    BuildEbpf(build_ebpf::Options),
    /// Check formatting, lints, the eBPF object, documentation and licences
    Check(check::Options),
    /// Run the tests, installing missing tools
    Test(test::Options),
    /// Fuzz the cluster's network ports (ten million inputs by default)
    Fuzz(fuzz::Options),
    /// Run a command on another Linux kernel, in a virtual machine that sees this machine's files
    Vm(vm::Options),
    /// Run a demo on three hosts in network namespaces
    Demo(demo::Options),
    /// Compare overlay's performance with host networking and the kernel's VXLAN
    Bench(bench::Options),
}

fn main() -> ExitCode {
    let result = match Arguments::parse().verb {
        Verb::Build(options) => build::run(&options),
        Verb::Package(options) => package::run(&options),
        Verb::DockerPlugin(options) => docker_plugin::run(&options),
        Verb::BuildEbpf(options) => build_ebpf::run(&options),
        Verb::Check(options) => check::run(&options),
        Verb::Test(options) => return exit_code(test::run(&options)),
        Verb::Fuzz(options) => fuzz::run(&options),
        Verb::Vm(options) => return exit_code(vm::run(&options)),
        Verb::Demo(options) => demo::run(&options),
        Verb::Bench(options) => bench::run(&options),
    };
    exit_code(result.map(|()| ExitCode::SUCCESS))
}

fn exit_code(result: anyhow::Result<ExitCode>) -> ExitCode {
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}
