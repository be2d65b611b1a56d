//! Runs a subcommand: sends its requests to the agent and formats the replies.

mod backup;
mod each;
mod endpoint;
mod flows;
mod migrate;
mod monitor;
mod network;
mod node;
mod service;
mod setup;
mod swarm;

use std::process::ExitCode;

use anyhow::Context as _;
use clap::CommandFactory as _;
use overlay_api::{
    Client, ClientError,
    types::{
        Audit, Check, CheckVerdict, Diagnose, EndpointUpdate, Explain, GetStats, GetStatus,
        ListAllEndpoints, ListEndpoints,
    },
};

use super::{
    arguments::{Arguments, EndpointCommand, Verb, invalid},
    completion::completions,
    filter::{self, Filtered, Term},
    format::Format,
    graph::graph,
    manual::write_manual,
    output::{self, OutputError},
    run::run,
    top::top,
};

#[derive(Debug, Default)]
pub(super) struct Answer {
    /// For standard output.
    pub(super) text: String,
    /// For standard error; they do not affect the exit status.
    pub(super) warnings: Vec<String>,
    /// Partial failures, for standard error.
    pub(super) problems: Vec<String>,
    /// The exit status, unless there are problems.
    pub(super) code: ExitCode,
}

impl From<String> for Answer {
    fn from(text: String) -> Self {
        Self {
            text,
            ..Self::default()
        }
    }
}

/// How much of a list to print.
#[derive(Clone, Copy, Debug)]
struct List {
    /// Print only IDs.
    quiet: bool,
    /// Do not truncate IDs.
    no_trunc: bool,
}

/// Where standard output goes. Scripts read pipes, so those keep their keys and columns; only a terminal gets clearer forms.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stdout {
    Terminal { columns: usize },
    Pipe,
}

impl Stdout {
    fn columns(self) -> usize {
        match self {
            Self::Terminal { columns: 0 } | Self::Pipe => usize::MAX,
            Self::Terminal { columns } => columns,
        }
    }
}

/// Runs a subcommand; `format` is the value of `--format`.
pub(super) async fn answer(
    client: &Client,
    verb: Verb,
    format: Option<&str>,
    stdout: Stdout,
) -> anyhow::Result<Answer> {
    // `graph` has its own formats.
    let (drawing, format) = if matches!(verb, Verb::Graph { .. }) {
        (format, None)
    } else {
        (None, format)
    };
    let format = format.map(Format::parse).transpose();
    let format = format.map_err(|error| invalid(&[], format!("--format: {error}")))?;
    let inspecting = format.clone().unwrap_or(Format::Json);
    let format = format.unwrap_or(Format::Table);
    Ok(match verb {
        Verb::Setup { timeout } => setup::setup(client, timeout, &format, stdout.columns()).await?,
        Verb::Migrate(typed) => migrate::migrate(client, typed, &format).await?,
        Verb::Run(typed) => Answer {
            code: run(client, typed.try_into()?).await?,
            ..Answer::default()
        },
        Verb::Attach(typed) => endpoint::attach(client, typed, &format).await?,
        Verb::Detach {
            endpoints,
            network,
            force,
        } => endpoint::detach(client, endpoints, network, force, &format).await?,
        Verb::Endpoint(verb) => endpoints(client, verb, &format, &inspecting).await?,
        Verb::Network(verb) => network::network(client, verb, &format, &inspecting, stdout).await?,
        Verb::Service(verb) => service::service(client, verb, &format, &inspecting, stdout).await?,
        Verb::Node(verb) => node::node(client, verb, &format, &inspecting, stdout).await?,
        Verb::Swarm(verb) => swarm::swarm(client, verb, &format).await?,
        Verb::Status { all } => {
            let status = client.send(GetStatus { verbose: true }).await?;
            let text = if all {
                output::status
            } else {
                output::short_status
            };
            output::document(&status, &format, text)?.into()
        }
        Verb::Doctor { all_nodes, all } => {
            let text = match stdout {
                Stdout::Pipe => output::checks,
                Stdout::Terminal { .. } if all => output::titled_checks,
                Stdout::Terminal { .. } => output::findings,
            };
            doctor(client, all_nodes, &format, |it| text(it, stdout.columns())).await?
        }
        Verb::Stats { all } => {
            let mut stats = client.send(GetStats {}).await?;
            if stdout != Stdout::Pipe && !all && matches!(format, Format::Table) {
                stats.walks.retain(|path| path.packets > 0);
            }
            output::document(&stats, &format, |stats| output::stats(stats, all))?.into()
        }
        Verb::Top { once } => top(client, once, &format).await?.into(),
        Verb::Graph { network } => graph(client, network, drawing).await?,
        Verb::Monitor { filter } => monitor::monitor(client, &filter, &format).await?,
        Verb::Explain {
            source,
            destination,
            network,
        } => {
            let request = Explain {
                source,
                destination,
                network,
            };
            let explanation = client.send(request).await?;
            Answer {
                text: output::document(&explanation, &format, output::explanation)?,
                code: code(explanation.arrives),
                ..Answer::default()
            }
        }
        Verb::Flows { network, suggest } => {
            flows::flows(client, network, suggest, &format, stdout).await?
        }
        Verb::Repair => {
            let report = client.send(Audit {}).await?;
            output::document(&report, &format, output::audit)?.into()
        }
        Verb::Completions { shell } => completions(shell)?.into(),
        Verb::Manual { directory } => {
            write_manual(Arguments::command(), "1", &directory)
                .with_context(|| format!("could not write to {}", directory.display()))?;
            Answer::default()
        }
    })
}

async fn endpoints(
    client: &Client,
    verb: EndpointCommand,
    format: &Format,
    inspecting: &Format,
) -> anyhow::Result<Answer> {
    Ok(match verb {
        EndpointCommand::Ls {
            all,
            quiet,
            no_trunc,
        } => {
            let list = List { quiet, no_trunc };
            if all {
                let endpoints = client.send(ListAllEndpoints {}).await?;
                listed(&endpoints, list, format)?.into()
            } else {
                let endpoints = client.send(ListEndpoints::default()).await?;
                listed(&endpoints, list, format)?.into()
            }
        }
        EndpointCommand::Inspect { names } => endpoint::inspect(client, &names, inspecting).await?,
        EndpointCommand::Update { rules, name } => {
            let request = EndpointUpdate {
                name: name.clone(),
                rules: rules.replaced.read(&["endpoint", "update"])?,
                remove_allow_from: rules.allow_from_rm,
                remove_allow_to: rules.allow_to_rm,
            };
            let updated = client.send(request).await?;
            output::list(&updated, format, |_| format!("{name}\n"))?.into()
        }
    })
}

fn code(is_good: bool) -> ExitCode {
    if is_good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn listed<R: output::Row>(rows: &[R], list: List, format: &Format) -> Result<String, OutputError> {
    if list.quiet {
        Ok(output::handles(rows, list.no_trunc))
    } else {
        output::rows(rows, format, list.no_trunc)
    }
}

/// Prints the rows that match `--filter`.
fn filtered<R: output::Row + Filtered>(
    mut rows: Vec<R>,
    filter: &[Term<R>],
    list: List,
    format: &Format,
    stdout: Stdout,
) -> Result<String, OutputError> {
    rows.retain(|row| filter::keeps(filter, row));
    if stdout != Stdout::Pipe && matches!(format, Format::Table) && !list.quiet {
        return Ok(output::for_terminal(&rows, list.no_trunc));
    }
    listed(&rows, list, format)
}

/// Docker's routing mesh comes behind the agent's rules, which stay while the agent is down.
const LEFT_PORTS: &str = "Until then, it keeps the ports that it has published, also those of removed services. To leave all of them to Docker, \
                          run `nft flush chain ip overlay published; nft flush chain ip overlay claimed; nft flush chain ip6 overlay published`";

/// An agent that is not running is reported as a failed check.
async fn doctor(
    client: &Client,
    all_nodes: bool,
    format: &Format,
    text: impl FnOnce(&[Check]) -> String,
) -> anyhow::Result<Answer> {
    let checks = match client.send(Diagnose { all_nodes }).await {
        Ok(checks) => checks,
        Err(error @ ClientError::NotRunning { .. }) => vec![Check {
            remedy: error.help().map(|start| format!("{start}. {LEFT_PORTS}")),
            ..Check::new(CheckVerdict::Fail, "agent", error.to_string())
        }],
        Err(error) => return Err(error.into()),
    };
    Ok(Answer {
        text: output::list(&checks, format, text)?,
        code: code(
            checks
                .iter()
                .all(|check| check.verdict != CheckVerdict::Fail),
        ),
        ..Answer::default()
    })
}
