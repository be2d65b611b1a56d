//! The agent of a node.

#![forbid(unsafe_code)]

use std::{
    env,
    ffi::{CStr, OsString},
    io::{self, Write as _},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    pin::pin,
    process::ExitCode,
};

use anyhow::{Context as _, bail};
use clap::{CommandFactory as _, Parser, Subcommand, error::ErrorKind};
use nix::sys::{
    prctl,
    resource::{Resource, setrlimit},
};
use overlay_agent::{
    Extent,
    log::{self, LogFormat},
};
use overlay_cli::write_manual;
use overlay_config::{Cluster, DEFAULT_FILE, Settings};
use overlay_model::chain;
use tokio::{
    runtime,
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

/// Run the overlay agent on this node
///
/// SIGTERM and SIGINT stop the agent. The eBPF programs and maps stay in the kernel, so packets flow. The DNS server runs on, so names resolve.
#[derive(Debug, Parser)]
#[command(name = "overlay-agent", version)]
struct Arguments {
    /// Configuration file [default: /etc/overlay/agent.yaml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate a configuration file and exit, with status 1 if it has errors
    #[arg(
        long,
        value_name = "FILE",
        num_args = 0..=1,
        default_missing_value = DEFAULT_FILE,
        conflicts_with = "config"
    )]
    check: Option<PathBuf>,
    /// Directory for persistent data
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = "/var/lib/overlay"
    )]
    data_dir: PathBuf,
    /// Directory for the socket and the pinned eBPF programs and maps
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = "/run/overlay"
    )]
    run_dir: PathBuf,
    /// Log level: error, warn, info, debug, trace, off, or a filter like info,aya=debug
    #[arg(
        long,
        global = true,
        value_name = "FILTER",
        default_value = "info,openraft=off"
    )]
    log: String,
    /// Log format
    #[arg(long, global = true, value_enum, default_value = "text")]
    log_format: LogFormat,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Install and enable the plugin through which Docker Swarm uses this agent
    EnablePlugin {
        /// Exit with this status if nothing had to be changed; `overlay setup` uses this
        #[arg(long, hide = true, value_name = "STATUS", default_value_t = 0)]
        if_unchanged: u8,
    },
    /// Remove the plugin for Docker Swarm, unless a network uses it
    DisablePlugin,
    /// Remove all endpoints, devices, eBPF programs and files created by the agent
    Uninstall {
        /// Remove the node even if the cluster loses its last manager or its quorum, and delete a manager's log
        #[arg(short, long, conflicts_with = "keep_data")]
        force: bool,
        /// Keep the node's data, so that a new agent rejoins the cluster as the same node
        #[arg(long)]
        keep_data: bool,
    },
    /// Fail if this release cannot take over from the one that runs; the packages run this
    #[command(hide = true)]
    CheckUpgrade,
    /// Answer Docker while the agent cannot start; systemd runs this
    #[command(hide = true)]
    Standby,
    /// Keep the port of ESP in UDP open; the agent starts this
    #[command(hide = true, name = overlay_agent::HOLD_ESP_PORT)]
    HoldEspPort,
    /// Answer Docker while the agent hangs; the agent starts this
    #[command(hide = true, name = overlay_agent::DEPUTY)]
    Deputy,
    /// Answer the DNS queries of containers; the agent starts this
    #[command(hide = true, name = overlay_agent::DNS_SERVER)]
    DnsServer,
    /// Open sockets in containers for the DNS server, which starts this
    #[command(hide = true, name = overlay_agent::DNS_OPENER)]
    DnsOpener,
    /// Write the manual pages
    #[command(hide = true)]
    Manual {
        /// Existing directory
        directory: PathBuf,
    },
}

fn main() -> ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => return wrong_usage(&error),
    };
    let filter = match log::filter(&arguments.log) {
        Ok(filter) => filter,
        Err(error) => {
            let message = format!("--log {}: {error}", arguments.log);
            return wrong_usage(&Arguments::command().error(ErrorKind::ValueValidation, message));
        }
    };
    let format = arguments.log_format;
    log::start(filter, format);
    let done = match &arguments.command {
        &Some(Command::EnablePlugin { if_unchanged }) => {
            match change_plugin(arguments, overlay_agent::enable_plugin) {
                Ok(false) => return if_unchanged.into(),
                changed => changed.map(drop),
            }
        }
        Some(Command::DisablePlugin) => change_plugin(arguments, overlay_agent::disable_plugin),
        Some(Command::Uninstall { force, keep_data }) => {
            let extent = match (force, keep_data) {
                (_, true) => Extent::Kernel,
                (true, false) => Extent::All,
                (false, false) => Extent::Harmless,
            };
            uninstall(&arguments, extent)
        }
        Some(Command::CheckUpgrade) => overlay_agent::check_upgrade(
            arguments.config.as_deref(),
            arguments.data_dir,
            arguments.run_dir,
        ),
        Some(Command::Standby) => overlay_agent::stand_by(
            arguments.config.as_deref(),
            arguments.data_dir,
            arguments.run_dir,
        ),
        Some(Command::HoldEspPort) => run_helper(c"overlay-esp", overlay_agent::hold_esp_port()),
        Some(Command::Deputy) => run_helper(
            c"overlay-deputy",
            overlay_agent::deputise(arguments.data_dir, arguments.run_dir),
        ),
        Some(Command::DnsServer) => become_helper(c"overlay-dns")
            .and_then(|()| overlay_agent::serve_dns(&arguments.run_dir)),
        Some(Command::DnsOpener) => become_helper(c"overlay-opener")
            .and_then(|()| overlay_agent::open_for_dns_server(&arguments.run_dir)),
        Some(Command::Manual { directory }) => write_manual(Arguments::command(), "8", directory)
            .with_context(|| format!("could not write to {}", directory.display())),
        None => match &arguments.check {
            Some(file) => return check(file, format),
            None => daemon(arguments),
        },
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log::fatal(&format!("overlay-agent: {}", chain(&*error)), format);
            ExitCode::FAILURE
        }
    }
}

fn become_helper(name: &CStr) -> anyhow::Result<()> {
    // The kernel's answers about xfrm contain keys.
    prctl::set_dumpable(false)?;
    // Not `overlay-agent`: whoever ends the agent by its name does not mean this process.
    Ok(prctl::set_name(name)?)
}

fn run_helper(
    name: &CStr,
    work: impl Future<Output = Result<(), impl Into<anyhow::Error>>>,
) -> anyhow::Result<()> {
    become_helper(name)?;
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(work).map_err(Into::into)
}

/// Prints clap's message, or help and version. Where standard error is a log, the message has the form of that.
fn wrong_usage(error: &clap::Error) -> ExitCode {
    let typed: Vec<OsString> = env::args_os().collect();
    let is_json = typed.iter().any(|word| word == "--log-format=json")
        || typed
            .windows(2)
            .any(|words| words == ["--log-format", "json"]);
    if !error.use_stderr() || !is_json && !log::is_journal() {
        error.exit();
    }
    let format = if is_json {
        LogFormat::Json
    } else {
        LogFormat::Text
    };
    log::fatal(&error.to_string(), format);
    ExitCode::from(2)
}

/// Checks a configuration file, and reports every error.
fn check(file: &Path, format: LogFormat) -> ExitCode {
    let errors = match Settings::check(file) {
        Ok(settings) => {
            let kind = match settings.cluster {
                Cluster::Static(_) => "a static cluster",
                Cluster::Swarm(_) => "a cluster with managers",
            };
            let line = format!(
                "{} is a valid configuration for {kind} (host {})\n",
                file.display(),
                settings.node
            );
            // If standard output is closed, only the exit status answers.
            drop(io::stdout().lock().write_all(line.as_bytes()));
            return ExitCode::SUCCESS;
        }
        Err(errors) => errors,
    };
    for error in errors {
        log::fatal(&chain(&error), format);
    }
    ExitCode::FAILURE
}

fn daemon(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments {
        config,
        data_dir,
        run_dir,
        ..
    } = arguments;
    disable_core_dumps()?;
    let settings = Settings::load(config.as_deref(), data_dir, run_dir.clone());
    let settings =
        settings.inspect_err(|error| overlay_agent::note_failed_start(&run_dir, error))?;
    require_root()?;
    let runtime = runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = runtime.context("could not start the async runtime")?;
    runtime.block_on(run_until_signalled(settings))
}

/// Disables core dumps: the agent's memory holds keys, which must not end up in a file.
fn disable_core_dumps() -> anyhow::Result<()> {
    prctl::set_dumpable(false).context("could not disable core dumps")?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0).context("could not disable core dumps")
}

/// The first signal asks the agent to stop, the second does not wait for it.
async fn run_until_signalled(settings: Settings) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("could not handle SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("could not handle SIGINT")?;
    // The agent goes on when its terminal is closed.
    let _hangup = signal(SignalKind::hangup()).context("could not handle SIGHUP")?;
    let cancel = CancellationToken::new();
    let mut running = pin!(overlay_agent::run(settings, cancel.clone()));
    tokio::select! {
        ended = &mut running => return ended,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("stopping; eBPF programs and maps stay loaded");
    cancel.cancel();
    tokio::select! {
        ended = running => ended,
        _ = terminate.recv() => bail!("received a second signal; exiting without a clean shutdown"),
        _ = interrupt.recv() => bail!("received a second signal; exiting without a clean shutdown"),
    }
}

fn change_plugin<T>(
    arguments: Arguments,
    change: impl FnOnce(&Settings, &dyn Fn(&str)) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    require_root()?;
    let file = arguments.config.as_deref();
    let settings = Settings::load(file, arguments.data_dir, arguments.run_dir)?;
    // The work goes on if standard output is closed.
    change(&settings, &|step| drop(writeln!(io::stdout(), "{step}")))
}

fn uninstall(arguments: &Arguments, extent: Extent) -> anyhow::Result<()> {
    let Arguments {
        data_dir, run_dir, ..
    } = arguments;
    require_root()?;
    let socket = overlay_api::socket_path(run_dir);
    if UnixStream::connect(&socket).is_ok() {
        let stop = overlay_api::advice::stop_agent(run_dir);
        bail!(
            "an agent is running on {} and would recreate everything; {stop} first",
            socket.display()
        );
    }
    let done = overlay_agent::uninstall(data_dir, run_dir, extent)?;
    let removed = done
        .removed
        .iter()
        .map(|object| format!("removed {object}\n"));
    let kept = done.kept.iter().map(|directory| {
        format!(
            "kept {}: it contains a manager's log, with the cluster's state and keys. Delete it when you no longer need \
             it, or run `overlay-agent uninstall --force`\n",
            directory.display()
        )
    });
    let lines: Vec<String> = removed.chain(kept).collect();
    match io::stdout().lock().write_all(lines.concat().as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(error).context("could not write to standard output")
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn require_root() -> anyhow::Result<()> {
    if nix::unistd::geteuid().is_root() {
        Ok(())
    } else {
        bail!("must run as root to load eBPF programs and create network interfaces; use sudo")
    }
}
