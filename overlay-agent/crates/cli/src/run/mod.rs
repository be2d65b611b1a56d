//! `overlay run`: runs a command in its own network namespace, which is attached to networks for the command's
//! lifetime.
//!
//! Everything happens on the one thread of the process, because `unshare` changes only the thread
//! that calls it and a child inherits from the thread that spawns it.

mod child;
mod endpoints;
mod etc;
mod files;
pub(super) mod guard;
mod signals;
#[cfg(test)]
mod tests;
mod view;

use std::{ffi::OsString, pin::pin, process::ExitCode};

use anyhow::{Context as _, bail};
use endpoints::Endpoints;
use guard::Guard;
use nix::{
    sched,
    sched::CloneFlags,
    sys::signal::{Signal, raise},
    unistd,
};
use overlay_api::{Client, types::ListNetworks};
use overlay_model::{PortSpec, SourceCheck, policy::Rules};
use signals::Signals;
use view::View;

use super::{
    arguments::{RunArguments, checked, invalid},
    attach_options::InterfaceSpec,
    failure::warn,
    resolver,
};

/// A command with interfaces of its own.
#[derive(Debug)]
pub(super) struct Run {
    /// Empty: the service's networks.
    pub(super) interfaces: Vec<InterfaceSpec>,
    /// The service of which it is a task.
    pub(super) service: Option<String>,
    /// Additional DNS names.
    pub(super) aliases: Vec<String>,
    /// Ports published on this node, if the service's networks are used.
    pub(super) ports: Vec<PortSpec>,
    pub(super) source_check: Option<SourceCheck>,
    pub(super) rules: Rules,
    /// `None`: generate one.
    pub(super) name: Option<String>,
    pub(super) program: OsString,
    pub(super) arguments: Vec<OsString>,
}

impl TryFrom<RunArguments> for Run {
    type Error = clap::Error;

    fn try_from(typed: RunArguments) -> Result<Self, clap::Error> {
        let verb = &["run"];
        let interfaces = InterfaceSpec::several(&typed.network, typed.addresses);
        let mut interfaces = interfaces.map_err(|error| invalid(verb, error))?;
        let mut of_service = InterfaceSpec::default();
        // The first network provides outside access.
        let first = interfaces.first_mut().unwrap_or(&mut of_service);
        first
            .publish(&typed.publish)
            .map_err(|error| invalid(verb, format!("--publish: {error}")))?;
        typed.task.check(verb)?;
        if let Some(name) = &typed.name {
            checked("--name", name, verb)?;
        }
        let mut words = typed.command.into_iter();
        let missing = || invalid(verb, "missing command; specify it after --".to_owned());
        Ok(Self {
            interfaces,
            service: typed.task.service,
            aliases: typed.task.alias,
            ports: of_service.ports,
            source_check: typed.task.source_check,
            rules: typed.task.rules.read(verb)?,
            name: typed.name,
            program: words.next().ok_or_else(missing)?,
            arguments: words.collect(),
        })
    }
}

/// Runs the command and returns its status. The endpoints are always detached afterwards. If this process is killed,
/// the command and its descendants are killed too.
pub(super) async fn run(client: &Client, run: Run) -> anyhow::Result<ExitCode> {
    if !unistd::geteuid().is_root() {
        bail!("`overlay run` must run as root to create a network namespace; use sudo");
    }
    // Only checks that the agent responds.
    client.send(ListNetworks {}).await?;
    let name = match &run.name {
        Some(name) => name.clone(),
        None => random_name()?,
    };
    // From here on, a signal must not terminate this process before the endpoints are detached.
    let mut signals = Signals::listen().context("could not install signal handlers")?;
    let mut guard = Guard::start().context("could not start the guard process")?;
    sched::unshare(CloneFlags::CLONE_NEWNET).context("could not create a network namespace")?;
    guard.protect();
    let mut endpoints = Endpoints::new(client, name);
    let outcome = match endpoints.attach(&run).await {
        Ok(()) => start(&run, &endpoints, &mut signals).await,
        Err(error) => Err(error),
    };
    endpoints.detach().await;
    guard.dismiss();
    outcome
}

async fn start(
    run: &Run,
    endpoints: &Endpoints<'_>,
    signals: &mut Signals,
) -> anyhow::Result<ExitCode> {
    let servers = resolver::servers(endpoints.client(), &endpoints.addresses()).await;
    let view = View::new(&endpoints.hosts(), &servers)?;
    tokio::select! {
        ended = supervise(run, endpoints, signals) => ended,
        never = view.keep_in_sync() => match never {},
    }
}

async fn supervise(
    run: &Run,
    endpoints: &Endpoints<'_>,
    signals: &mut Signals,
) -> anyhow::Result<ExitCode> {
    let drain = endpoints.drain(run.service.is_some());
    let command = child::supervise(&run.program, &run.arguments, signals, drain);
    let mut command = pin!(command);
    if let Some(service) = &run.service {
        tokio::select! {
            ended = &mut command => return ended,
            () = endpoints.removed() => {
                warn(&format!("service {service} was removed; stopping this task"));
                // As Docker does; the signal is forwarded like any other.
                raise(Signal::SIGTERM).context("could not stop the command")?;
            }
        }
    }
    command.await
}

/// `run-` and six hexadecimal digits.
fn random_name() -> anyhow::Result<String> {
    let uuid = std::fs::read_to_string("/proc/sys/kernel/random/uuid")
        .context("could not read /proc/sys/kernel/random/uuid")?;
    let digits: String = uuid.chars().take(6).collect();
    Ok(format!("run-{digits}"))
}
