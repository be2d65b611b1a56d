//! The command line's definition, and its conversion to API requests. Doc comments on clap's types are the help text.

mod docker;
mod examples;
mod groups;
pub(super) mod migrate;
pub(super) mod network;
pub(super) mod node;
mod rules;
pub(super) mod service;
pub(super) mod swarm;

use std::{
    ffi::OsString,
    fmt::Display,
    net::IpAddr,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use clap::{
    Arg, ArgGroup, ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    ValueEnum,
    builder::{PossibleValuesParser, TypedValueParser},
    error::ErrorKind,
};
use network::NetworkCommand;
use node::NodeCommand;
use overlay_api::types::{AttachRequest, EndpointOptions, Event};
use overlay_config::{check_name, parse_duration};
use overlay_dns::is_dns_name;
use overlay_model::{MacAddress, SourceCheck, publish};
use rules::{RuleArguments, RuleUpdateArguments};
use service::ServiceCommand;
use strum::{ParseError, VariantNames};
use swarm::SwarmCommand;

use super::{attach_options::InterfaceSpec, filter::Term};

/// Help heading for the options that every command accepts.
const GLOBAL: &str = "Global Options";

const CHANGES: [&str; 4] = ["allow_from", "allow_to", "allow_from_rm", "allow_to_rm"];

const FORMAT: &str = "Output format: table, json, a Go template such as '{{.Name}}', or 'table {{.Name}}\\t{{.IPv4}}'";

/// Connect containers across hosts with VXLAN overlay networks
#[derive(Debug, Parser)]
#[command(name = "overlay", version, arg_required_else_help = true)]
pub(super) struct Arguments {
    /// Directory that contains the agent's socket
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = overlay_api::DEFAULT_RUN_DIR,
        help_heading = GLOBAL
    )]
    pub(super) run_dir: PathBuf,
    #[arg(long, global = true, value_name = "FORMAT", help = FORMAT, help_heading = GLOBAL)]
    pub(super) format: Option<String>,
    #[command(subcommand)]
    pub(super) verb: Verb,
    /// About values that are valid, but probably not meant.
    #[arg(skip)]
    pub(super) warnings: Vec<String>,
}

impl Arguments {
    /// Parses a command line, program name first.
    pub(super) fn read(typed: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let typed: Vec<OsString> = typed.into_iter().collect();
        let matches = groups::grouped(Self::command()).try_get_matches_from(&typed);
        let matches = matches.map_err(|error| docker::explained(error, &typed))?;
        Ok(Self {
            warnings: host_bits(&matches),
            ..Self::from_arg_matches(&matches)?
        })
    }
}

fn host_bits(matches: &ArgMatches) -> Vec<String> {
    if let Some((_, below)) = matches.subcommand() {
        return host_bits(below);
    }
    let options = ["publish", "publish_add"].into_iter();
    let values = options.filter_map(|it| matches.try_get_many::<String>(it).ok()?);
    values
        .flatten()
        .flat_map(|it| publish::host_bits(it))
        .collect()
}

fn time_limit(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a duration, such as 90s or 5m".to_owned())
}

/// Reads a variant of an enum. With a derived `ValueEnum`, the comments of the variants would become help.
fn word<T>() -> impl TypedValueParser<Value = T>
where
    T: VariantNames + FromStr<Err = ParseError> + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(T::VARIANTS).try_map(|word| word.to_ascii_lowercase().parse::<T>())
}

/// `--format` for the commands where Docker also accepts `-f`; it overrides the global option.
fn inspect_format() -> Arg {
    let format = Arg::new("format").short('f').long("format");
    format.value_name("FORMAT").help(FORMAT)
}

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Set up this node of Docker Swarm; on a manager, also form the cluster and check all nodes
    #[command(after_help = examples::SETUP)]
    Setup {
        /// How long to wait until this node works, and on a manager all nodes
        #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = time_limit)]
        timeout: Duration,
    },
    /// Move networks of Docker Swarm to this driver under their own names, with their services and containers
    #[command(after_help = examples::MIGRATE)]
    Migrate(migrate::MigrateArguments),
    /// Diagnose problems with this node and its cluster, and suggest fixes
    #[command(after_help = examples::DOCTOR)]
    Doctor {
        /// Show the findings of every node (only on a manager)
        #[arg(long)]
        all_nodes: bool,
        /// Also show the checks that passed (default if the output is not a terminal)
        #[arg(short, long)]
        all: bool,
    },
    /// Display the status of the cluster and this node
    #[command(after_help = examples::STATUS)]
    Status {
        /// Also show counters and eBPF maps
        #[arg(short, long)]
        all: bool,
    },
    /// Display a live view of the cluster, its traffic and dropped packets
    #[command(after_help = examples::TOP)]
    Top {
        /// Print a single snapshot and exit (default if the output is not a terminal)
        #[arg(long)]
        once: bool,
    },
    /// Show whether a packet would be delivered and, if not, why
    #[command(after_help = examples::EXPLAIN)]
    Explain {
        /// Source: a service, a task (e.g. "web.1"), a container or an IP address
        #[arg(value_name = "SRC")]
        source: String,
        /// Destination name or IP address, with an optional port (e.g. "192.0.2.1:53/udp")
        #[arg(value_name = "DST")]
        destination: String,
        /// Network to use if the source and destination share more than one
        #[arg(long, value_name = "NETWORK")]
        network: Option<String>,
    },
    /// Display a live stream of dropped packets
    #[command(after_help = examples::MONITOR)]
    Monitor {
        /// Filter packets by endpoint, service, network, reason or address (e.g. "network=blue")
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Term<Event>>,
    },
    /// Display packet, drop and DNS counters
    #[command(after_help = examples::STATS)]
    Stats {
        /// Also show the counters that are zero (path counters are always shown if the output is not a terminal)
        #[arg(short, long)]
        all: bool,
    },
    /// List who has connected to whom, on audited networks and wherever a network policy applies
    #[command(after_help = examples::FLOWS)]
    Flows {
        /// Only show the flows of this network
        #[arg(long, value_name = "NETWORK", conflicts_with = "suggest")]
        network: Option<String>,
        /// Print the labels that allow exactly the connections that have passed
        #[arg(long)]
        suggest: bool,
    },
    /// Draw a network with its nodes, endpoints, services and connections (--format svg or dot, default svg)
    #[command(after_help = examples::GRAPH)]
    Graph {
        /// Network name or ID
        #[arg(value_name = "NETWORK")]
        network: String,
    },
    /// Manage networks
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Manage services
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Manage cluster nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage endpoints
    #[command(subcommand)]
    Endpoint(EndpointCommand),
    /// Repair eBPF maps, programs and devices modified by other software
    #[command(alias = "audit")]
    Repair,
    /// Form and manage a cluster
    #[command(subcommand)]
    Swarm(SwarmCommand),
    /// Run a command in a new network namespace attached to one or more networks
    #[command(after_help = examples::RUN)]
    Run(RunArguments),
    /// Attach an existing network namespace to a network
    Attach(AttachArguments),
    /// Detach one or more endpoints
    Detach {
        /// Endpoint names or IDs
        #[arg(required = true, value_name = "ENDPOINT")]
        endpoints: Vec<String>,
        /// Detach only from this network
        #[arg(long, value_name = "NETWORK")]
        network: Option<String>,
        /// Do not wait for task connections to drain
        #[arg(short, long)]
        force: bool,
    },
    /// Generate a shell completion script
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Generate the manual pages
    #[command(hide = true)]
    Manual {
        /// Output directory, which must exist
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
    /// Attach to a network (repeatable); use name=N,alias=B,ip=A,mac-address=M to set aliases and addresses per network
    #[arg(long, required_unless_present = "service", value_name = "NETWORK")]
    pub(super) network: Vec<String>,
    #[command(flatten)]
    pub(super) task: TaskArguments,
    /// Endpoint name [default: "run-" followed by six random hexadecimal digits]
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    #[command(flatten)]
    pub(super) addresses: AddressArguments,
    /// Publish an endpoint port on this node (e.g. "8080:80", "192.0.2.1:53:53/udp", or "80" for any free port)
    #[arg(short, long, value_name = "PORT")]
    pub(super) publish: Vec<String>,
    /// Command to run and its arguments, after --
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(super) struct AttachArguments {
    /// Path to the network namespace (/run/netns/NAME or /proc/PID/ns/net)
    #[arg(long, value_name = "PATH", required_unless_present = "docker")]
    pub(super) netns: Option<PathBuf>,
    /// Attach a running Docker container, and reattach it whenever it starts
    #[arg(long, value_name = "CONTAINER", conflicts_with_all = ["netns", "name"])]
    pub(super) docker: Option<String>,
    /// Network to attach to
    #[arg(long, required_unless_present = "service", value_name = "NETWORK")]
    pub(super) network: Option<String>,
    #[command(flatten)]
    pub(super) task: TaskArguments,
    /// Endpoint name
    #[arg(long, value_name = "NAME", required_unless_present = "docker")]
    pub(super) name: Option<String>,
    #[command(flatten)]
    pub(super) addresses: AddressArguments,
    /// Publish an endpoint port on this node (e.g. "8080:80", "192.0.2.1:53:53/udp", or "80" for any free port)
    #[arg(short, long, value_name = "PORT")]
    pub(super) publish: Vec<String>,
    /// Only display the endpoint ID
    #[arg(short, long)]
    pub(super) quiet: bool,
}

#[derive(Debug, Args)]
pub(super) struct TaskArguments {
    /// Attach as a task of this service (to all of its networks unless --network is set)
    #[arg(long, value_name = "SERVICE")]
    pub(super) service: Option<String>,
    /// Add a DNS alias (repeatable)
    #[arg(long, visible_alias = "network-alias", value_name = "NAME")]
    pub(super) alias: Vec<String>,
    /// Set to "off" to allow any source IP that no other endpoint has (needed for routers, VPNs and floating IPs)
    #[arg(long, value_name = "on|off")]
    pub(super) source_check: Option<SourceCheck>,
    #[command(flatten)]
    pub(super) rules: RuleArguments,
}

#[derive(Debug, Args)]
pub(super) struct AddressArguments {
    /// IPv4 or IPv6 address (at most one of each)
    #[arg(long, visible_alias = "ip6", value_name = "ADDRESS")]
    pub(super) ip: Vec<IpAddr>,
    /// MAC address (e.g. "92:d0:c6:0a:29:33")
    #[arg(long, visible_alias = "mac-address", value_name = "MAC")]
    pub(super) mac: Option<MacAddress>,
}

#[derive(Debug, Subcommand)]
pub(super) enum EndpointCommand {
    /// List endpoints
    #[command(visible_alias = "list")]
    Ls {
        /// Show endpoints on all nodes, with their published ports
        #[arg(short, long)]
        all: bool,
        /// Only display endpoint IDs
        #[arg(short, long)]
        quiet: bool,
        /// Do not truncate the output
        #[arg(long)]
        no_trunc: bool,
    },
    /// Display detailed information on one or more endpoints
    #[command(arg(inspect_format()))]
    Inspect {
        /// Endpoint names, IDs or ID prefixes
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Change the network policy of an endpoint on this node
    #[command(group(ArgGroup::new("change").required(true).multiple(true).args(CHANGES)))]
    Update {
        #[command(flatten)]
        rules: RuleUpdateArguments,
        /// Endpoint name, ID or ID prefix
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// Without a network, the request is for every network of the service. With `--docker`, its namespace and name are
/// empty.
impl TryFrom<AttachArguments> for AttachRequest {
    type Error = clap::Error;

    fn try_from(typed: AttachArguments) -> Result<Self, clap::Error> {
        let verb = &["attach"];
        let interface = match typed.network {
            Some(network) => InterfaceSpec::new(network, typed.addresses),
            None => {
                InterfaceSpec::several(&[], typed.addresses).map(|_none| InterfaceSpec::default())
            }
        };
        let mut interface = interface.map_err(|error| invalid(verb, error))?;
        interface
            .publish(&typed.publish)
            .map_err(|error| invalid(verb, format!("--publish: {error}")))?;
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
            options: EndpointOptions {
                aliases: typed.task.alias,
                ports: interface.ports,
                source_check: typed.task.source_check,
                rules: typed.task.rules.read(verb)?,
            },
            ..Self::default()
        })
    }
}

impl TaskArguments {
    pub(super) fn check(&self, verb: &[&str]) -> Result<(), clap::Error> {
        let mut aliases = self.alias.iter();
        aliases.try_for_each(|alias| checked("--alias", alias, verb))
    }
}

/// Rejects an invalid endpoint name.
pub(super) fn checked(option: &str, name: &str, verb: &[&str]) -> Result<(), clap::Error> {
    check_endpoint_name(name).map_err(|error| invalid(verb, format!("{option}: {error}")))
}

/// Rejects a name that is unsafe or is not a valid DNS name.
pub(super) fn check_endpoint_name(name: &str) -> Result<(), String> {
    check_name(name).map_err(|error| error.to_string())?;
    if is_dns_name(name) {
        return Ok(());
    }
    Err(format!(
        "`{name}` is not a valid DNS name; use at most 63 characters between dots, and no trailing dot"
    ))
}

/// Parses a number in a range. clap's own parser reports the range in Rust's syntax.
fn number<T>(least: T, most: T) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: Copy + Display + FromStr + PartialOrd,
{
    move |text| match text.parse::<T>() {
        Ok(number) if (least..=most).contains(&number) => Ok(number),
        Ok(_) | Err(_) => Err(format!("expected a number from {least} to {most}")),
    }
}

/// The agent has a different working directory.
pub(super) fn absolute(path: &Path, option: &str) -> Result<PathBuf, clap::Error> {
    std::path::absolute(path)
        .map_err(|error| invalid(&[], format!("{option} {}: {error}", path.display())))
}

/// A usage error in clap's format, with the subcommand's usage line.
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
