//! The command line as it may be typed, and the requests that it stands for.

mod docker;
pub(super) mod network;
pub(super) mod node;
pub(super) mod service;
pub(super) mod swarm;

use std::{
    ffi::OsString,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use clap::{Arg, Args, CommandFactory as _, Parser, Subcommand, ValueEnum, error::ErrorKind};
use network::NetworkVerb;
use node::NodeVerb;
use overlay_api::types::{AttachRequest, Event};
use overlay_config::check_name;
use overlay_dns::is_dns_name;
use overlay_model::MacAddress;
use service::ServiceVerb;
use swarm::SwarmVerb;

use super::{attach_options::InterfaceSpec, filter::Term};

/// Options of every command stand apart from its own.
const GLOBAL: &str = "Options of every command";

const FORMAT: &str = "Format of the output: table, json, a Go template like '{{.Name}}', or 'table {{.Name}}\\t{{.IPv4}}'";

/// Connect containers on many hosts through VXLAN networks
#[derive(Debug, Parser)]
#[command(name = "overlay", version, arg_required_else_help = true)]
pub(super) struct Arguments {
    /// Run directory of the agent, which has its socket
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = "/run/overlay",
        help_heading = GLOBAL
    )]
    pub(super) run_dir: PathBuf,
    #[arg(long, global = true, value_name = "FORMAT", help = FORMAT, help_heading = GLOBAL)]
    pub(super) format: Option<String>,
    #[command(subcommand)]
    pub(super) verb: Verb,
}

impl Arguments {
    /// Reads a command line, program name first.
    pub(super) fn read(typed: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let typed: Vec<OsString> = typed.into_iter().collect();
        Self::try_parse_from(&typed).map_err(|error| docker::explained(error, &typed))
    }
}

/// `--format` of the commands where Docker also has it as `-f`; it takes the place of the general one.
fn inspect_format() -> Arg {
    let format = Arg::new("format").short('f').long("format");
    format.value_name("FORMAT").help(FORMAT)
}

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Run a command in a new network namespace that is attached to networks
    Run(RunArguments),
    /// Attach an existing network namespace to a network
    Attach(AttachArguments),
    /// Detach one or more endpoints
    Detach {
        /// Names or IDs of endpoints
        #[arg(required = true, value_name = "ENDPOINT")]
        endpoints: Vec<String>,
        /// Detach only from this network
        #[arg(long, value_name = "NETWORK")]
        network: Option<String>,
        /// Do not wait until the connections of tasks have ended
        #[arg(short, long, alias = "now")]
        force: bool,
    },
    /// List and inspect the endpoints of this node
    #[command(subcommand)]
    Endpoint(ListOrInspect),
    /// Manage networks
    #[command(subcommand)]
    Network(NetworkVerb),
    /// Manage services
    #[command(subcommand)]
    Service(ServiceVerb),
    /// Manage the nodes of the swarm
    #[command(subcommand)]
    Node(NodeVerb),
    /// Manage the swarm
    #[command(subcommand)]
    Swarm(SwarmVerb),
    /// Show the status of the cluster and this node
    Status,
    /// Find problems of this node and its cluster, and show how to repair them
    Doctor,
    /// Show counters of packets, dropped packets and DNS queries
    Stats {
        /// Show all counters, also those that are zero
        #[arg(short, long)]
        all: bool,
    },
    /// Watch the cluster, its traffic and dropped packets live
    Top {
        /// Print everything once as text, as is done without a terminal
        #[arg(long)]
        once: bool,
    },
    /// Draw a network with its nodes, endpoints and services, as --format svg (default) or dot
    Graph {
        /// Name or ID of the network
        #[arg(value_name = "NETWORK")]
        network: String,
    },
    /// Print packets as they are dropped
    Monitor {
        /// Filter the packets: endpoint=, service=, network=, reason=, address=
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Term<Event>>,
    },
    /// Show whether a packet would arrive, and what stops it
    Explain {
        /// Name or IP address of the sender
        #[arg(value_name = "SRC")]
        source: String,
        /// Name or IP address of the receiver, also with a port like 192.0.2.1:53/udp
        #[arg(value_name = "DST")]
        destination: String,
        /// Network of the packet, if both are on several networks
        #[arg(long, value_name = "NETWORK")]
        network: Option<String>,
    },
    /// Repair eBPF maps, programs and devices that other programs have changed
    Audit,
    /// Print a script for shell completion
    Completions {
        /// Name of the shell
        shell: Shell,
    },
    /// Write the manual pages
    #[command(hide = true)]
    Manual {
        /// Existing directory
        directory: PathBuf,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
}

#[derive(Debug, Args)]
pub(super) struct RunArguments {
    /// Attach to this network; repeat for more networks. name=N,alias=B,ip=A,mac-address=M also sets its names and
    /// addresses there
    #[arg(long, required_unless_present = "service", value_name = "NETWORK")]
    pub(super) network: Vec<String>,
    #[command(flatten)]
    pub(super) task: TaskArguments,
    /// Name of the endpoint [default: run- and six hexadecimal digits]
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    #[command(flatten)]
    pub(super) addresses: AddressArguments,
    /// Publish a port of the endpoint on this node: 8080:80, 192.0.2.1:53:53/udp, or 80 for any free port
    #[arg(short, long, value_name = "PORT")]
    pub(super) publish: Vec<String>,
    /// Command and its arguments, after --
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(super) struct AttachArguments {
    /// Path of the network namespace: /run/netns/NAME or /proc/PID/ns/net
    #[arg(long, value_name = "PATH", required_unless_present = "docker")]
    pub(super) netns: Option<PathBuf>,
    /// Attach this running container of Docker, and again whenever it starts
    #[arg(long, value_name = "CONTAINER", conflicts_with_all = ["netns", "name"])]
    pub(super) docker: Option<String>,
    /// Attach to this network
    #[arg(long, required_unless_present = "service", value_name = "NETWORK")]
    pub(super) network: Option<String>,
    #[command(flatten)]
    pub(super) task: TaskArguments,
    /// Name of the endpoint
    #[arg(long, value_name = "NAME", required_unless_present = "docker")]
    pub(super) name: Option<String>,
    #[command(flatten)]
    pub(super) addresses: AddressArguments,
    /// Publish a port of the endpoint on this node: 8080:80, 192.0.2.1:53:53/udp, or 80 for any free port
    #[arg(short, long, value_name = "PORT")]
    pub(super) publish: Vec<String>,
    /// Only print the ID
    #[arg(short, long)]
    pub(super) quiet: bool,
}

#[derive(Debug, Args)]
pub(super) struct TaskArguments {
    /// Attach as a task of this service; without --network, to all networks of the service
    #[arg(long, value_name = "SERVICE")]
    pub(super) service: Option<String>,
    /// Additional DNS name; repeat for more
    #[arg(long, visible_alias = "network-alias", value_name = "NAME")]
    pub(super) alias: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct AddressArguments {
    /// IP address of the endpoint; repeat for the other address family
    #[arg(long, visible_alias = "ip6", value_name = "ADDRESS")]
    pub(super) ip: Vec<IpAddr>,
    /// MAC address of the endpoint
    #[arg(long, visible_alias = "mac-address", value_name = "MAC")]
    pub(super) mac: Option<MacAddress>,
}

#[derive(Debug, Subcommand)]
pub(super) enum ListOrInspect {
    /// List endpoints
    #[command(visible_alias = "list")]
    Ls {
        /// List the endpoints of all nodes, with their published ports
        #[arg(short, long)]
        all: bool,
        /// Only print IDs
        #[arg(short, long)]
        quiet: bool,
        /// Do not truncate IDs
        #[arg(long)]
        no_trunc: bool,
    },
    /// Show detailed information on one or more endpoints, as JSON
    #[command(arg(inspect_format()))]
    Inspect {
        /// Names or IDs of endpoints, or the beginnings of IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Without a network it is for every network of the service. A container of Docker's has neither a namespace nor a name in
/// it.
impl TryFrom<AttachArguments> for AttachRequest {
    type Error = clap::Error;

    fn try_from(typed: AttachArguments) -> Result<Self, clap::Error> {
        let verb = &["attach"];
        let interface = match typed.network {
            Some(network) => InterfaceSpec::new(network, typed.addresses),
            None => InterfaceSpec::several(&[], typed.addresses)
                .map(|_none| InterfaceSpec::of_service()),
        };
        let mut interface = interface.map_err(|error| invalid(verb, error))?;
        let published = interface.publish(&typed.publish);
        published.map_err(|error| invalid(verb, format!("--publish: {error}")))?;
        let name = typed.name.unwrap_or_default();
        if typed.docker.is_none() {
            checked("--name", &name, verb)?;
        }
        typed.task.check(verb)?;
        let netns = typed.netns.map(|path| absolute(&path, "--netns"));
        Ok(Self {
            netns: netns.transpose()?.unwrap_or_default(),
            network: interface.network,
            name,
            addresses: interface.addresses,
            mac: interface.mac,
            service: typed.task.service,
            aliases: typed.task.alias,
            ports: interface.ports,
            id: None,
        })
    }
}

impl TaskArguments {
    pub(super) fn check(&self, verb: &[&str]) -> Result<(), clap::Error> {
        let mut aliases = self.alias.iter();
        aliases.try_for_each(|alias| checked("--alias", alias, verb))
    }
}

/// Refuses what cannot name an endpoint.
pub(super) fn checked(option: &str, name: &str, verb: &[&str]) -> Result<(), clap::Error> {
    check_endpoint_name(name).map_err(|error| invalid(verb, format!("{option}: {error}")))
}

/// Refuses an unsafe name, and one for which no DNS query can ask.
pub(super) fn check_endpoint_name(name: &str) -> Result<(), String> {
    check_name(name).map_err(|error| error.to_string())?;
    if is_dns_name(name) {
        return Ok(());
    }
    Err(format!(
        "no resolver can ask for `{name}`; use at most 63 letters between two dots, and no dot at the end"
    ))
}

/// The agent has another working directory.
pub(super) fn absolute(path: &Path, option: &str) -> Result<PathBuf, clap::Error> {
    let found: io::Result<PathBuf> = std::path::absolute(path);
    found.map_err(|error| invalid(&[], format!("{option} {}: {error}", path.display())))
}

/// Wrong usage, in clap's form, with the usage of the verb.
pub(super) fn invalid(verb: &[&str], message: String) -> clap::Error {
    let mut command = Arguments::command();
    command.build();
    let found = verb
        .iter()
        .try_fold(&mut command, |c, name| c.find_subcommand_mut(name));
    match found {
        Some(command) => command.error(ErrorKind::ValueValidation, message),
        None => clap::Error::raw(ErrorKind::ValueValidation, format!("{message}\n")),
    }
}
