//! Arguments of `overlay service`.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use overlay_api::types::{ServiceCreate, ServiceInfo, ServiceUpdate};
use overlay_model::{
    ClusterService, EndpointMode, HealthCheck, HealthProbe, PortSpec, PublishMode, publish,
};

use super::{
    RuleArguments, RuleUpdateArguments, inspect_format, invalid, number, swarm::duration, word,
};
use crate::{
    filter::Term,
    pair::{self, Pair},
};

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRIES: u32 = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// List services
    #[command(visible_alias = "list")]
    Ls {
        /// Filter by name, id, label or mode (e.g. "mode=vip", "mode=dnsrr")
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Term<ServiceInfo>>,
        /// Only display service IDs
        #[arg(short, long)]
        quiet: bool,
        /// Do not truncate the output
        #[arg(long)]
        no_trunc: bool,
    },
    /// Display detailed information on one or more services
    #[command(arg(inspect_format()))]
    Inspect {
        /// Print the information in a human-friendly format
        #[arg(long)]
        pretty: bool,
        /// Service names, IDs or ID prefixes
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Create a new service (start its tasks with `overlay run --service` or `overlay attach --service`)
    #[command(after_help = super::examples::SERVICE_CREATE)]
    Create(ServiceCreateArguments),
    /// List the tasks of one or more services
    Ps {
        /// Do not truncate the output
        #[arg(long)]
        no_trunc: bool,
        /// Only display task IDs
        #[arg(short, long)]
        quiet: bool,
        /// Service names, IDs or ID prefixes
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Update a service
    #[command(after_help = super::examples::SERVICE_UPDATE)]
    Update(ServiceUpdateArguments),
    /// Remove one or more services and detach their tasks
    #[command(visible_alias = "remove")]
    Rm {
        /// Service names, IDs or ID prefixes
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ServiceCreateArguments {
    /// Service name
    #[arg(long, value_name = "NAME")]
    pub(crate) name: String,
    /// Network to attach tasks to (repeatable) [default: the ingress network]
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network: Vec<String>,
    /// Publish a port on all nodes (repeatable): 8080:80, 53:53/udp, 8000-8010:80-90, 80 for any free port, or
    /// published=8080,target=80,protocol=tcp,mode=ingress|host; restrict clients with 8080:80,from=10.0.0.0/8
    #[arg(short, long, value_name = "PORT")]
    pub(crate) publish: Vec<String>,
    /// Resolve the service name to a virtual IP ("vip") or to the task addresses ("dnsrr")
    #[arg(long, value_name = "MODE", ignore_case = true, default_value = "vip", value_parser = word::<EndpointMode>())]
    pub(crate) endpoint_mode: EndpointMode,
    /// Use this virtual IP (repeatable: one for each network and address family) [default: any free address]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) vip: Vec<IpAddr>,
    /// Prefer the tasks of the client's node ("local"), or keep each client IP with one task ("client", session affinity)
    #[arg(long, value_name = "MODE", ignore_case = true)]
    pub(crate) balance: Option<BalanceArgument>,
    /// Set a service label (repeatable)
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    pub(crate) label: Vec<Pair>,
    /// Set a service option; "dsr" (direct server return) sends replies directly from the task's node to the client
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) opt: Vec<Pair>,
    /// Time to wait for connections to finish when a task stops
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) drain: Duration,
    #[command(flatten)]
    pub(crate) rules: RuleArguments,
    #[command(flatten)]
    pub(crate) health: HealthArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ServiceUpdateArguments {
    /// Add a network (repeatable)
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network_add: Vec<String>,
    /// Remove a network (repeatable)
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network_rm: Vec<String>,
    /// Add a published port, in the format of `create --publish` (repeatable)
    #[arg(long, value_name = "PORT")]
    pub(crate) publish_add: Vec<String>,
    /// Remove a published port by its target port, e.g. "80", "53/udp" or "target=80,mode=host" (repeatable)
    #[arg(long, value_name = "PORT")]
    pub(crate) publish_rm: Vec<String>,
    /// Add or update a service label (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) label_add: Vec<Pair>,
    /// Remove a service label (repeatable)
    #[arg(long, value_name = "NAME")]
    pub(crate) label_rm: Vec<String>,
    /// Resolve the service name to a virtual IP ("vip") or to the task addresses ("dnsrr")
    #[arg(long, value_name = "MODE", ignore_case = true, value_parser = word::<EndpointMode>())]
    pub(crate) endpoint_mode: Option<EndpointMode>,
    /// Replace the fixed virtual IPs (repeatable: one for each network and address family); "auto" releases them
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) vip: Vec<VipArgument>,
    /// Prefer the tasks of the client's node ("local"), or keep each client IP with one task ("client", session affinity)
    #[arg(long, value_name = "MODE", ignore_case = true)]
    pub(crate) balance: Option<BalanceArgument>,
    /// Set a service option ("dsr" or "dsr=false")
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) opt: Vec<Pair>,
    /// Time to wait for connections to finish when a task stops
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) drain: Option<Duration>,
    #[command(flatten)]
    pub(crate) rules: RuleUpdateArguments,
    #[command(flatten)]
    pub(crate) health: HealthArguments,
    /// Disable the health check
    #[arg(long, conflicts_with_all = ["tcp", "http"])]
    pub(crate) no_healthcheck: bool,
    /// Service name, ID or ID prefix
    #[arg(value_name = "SERVICE")]
    pub(crate) service: String,
}

#[derive(Debug, Args)]
pub(crate) struct HealthArguments {
    /// Check health by connecting to this TCP port; only healthy tasks receive new connections
    #[arg(long = "health-tcp", value_name = "PORT", value_parser = number(1, u16::MAX))]
    pub(crate) tcp: Option<u16>,
    /// Check health with an HTTP GET (e.g. "80/healthz"); only tasks that return 200 to 399 receive new connections
    #[arg(long = "health-http", value_name = "PORT/PATH", conflicts_with = "tcp")]
    pub(crate) http: Option<HttpProbe>,
    /// Time between health checks [default: 5s]
    #[arg(long = "health-interval", value_name = "DURATION", value_parser = duration)]
    pub(crate) interval: Option<Duration>,
    /// Maximum time to allow one check to run [default: 3s]
    #[arg(long = "health-timeout", value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// Consecutive failures needed to report unhealthy [default: 3]
    #[arg(long = "health-retries", value_name = "NUMBER", value_parser = number(1, u32::MAX))]
    pub(crate) retries: Option<u32>,
}

/// A port and a path, such as `80/healthz`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct HttpProbe {
    pub(crate) port: u16,
    pub(crate) path: String,
}

impl std::str::FromStr for HttpProbe {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let end = text.find('/').unwrap_or(text.len());
        let (port, path) = text.split_at(end);
        let port = port.parse().ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| {
            format!("invalid HTTP health check `{text}`: expected PORT/PATH, such as 80/healthz")
        })?;
        let path = if path.is_empty() { "/" } else { path };
        Ok(Self {
            port,
            path: path.to_owned(),
        })
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum BalanceArgument {
    Default,
    Local,
    Client,
}

/// A fixed virtual address; `None`: `auto`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VipArgument(Option<IpAddr>);

impl std::str::FromStr for VipArgument {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "auto" {
            return Ok(Self(None));
        }
        let address = text
            .parse()
            .map_err(|_invalid| "expected an IP address or `auto`")?;
        Ok(Self(Some(address)))
    }
}

impl TryFrom<ServiceCreateArguments> for ServiceCreate {
    type Error = clap::Error;

    fn try_from(typed: ServiceCreateArguments) -> Result<Self, clap::Error> {
        let verb = &["service", "create"];
        let vips = Some(typed.vip).filter(|vips| !vips.is_empty());
        Ok(Self {
            name: typed.name,
            networks: typed.network,
            mode: typed.endpoint_mode,
            ports: ports(&typed.publish, verb, "--publish")?,
            drain_s: seconds(typed.drain, verb)?,
            health: health(&typed.health, verb)?,
            labels: pair::by_name(typed.label)
                .into_iter()
                .chain(typed.rules.read(verb)?.labels())
                .collect(),
            options: options(typed.opt, vips.as_deref(), typed.balance, verb)?,
        })
    }
}

impl TryFrom<ServiceUpdateArguments> for ServiceUpdate {
    type Error = clap::Error;

    fn try_from(typed: ServiceUpdateArguments) -> Result<Self, clap::Error> {
        let verb = &["service", "update"];
        let vips = new_vips(&typed.vip, verb)?;
        let nothing = Self {
            name: typed.service,
            ..Self::default()
        };
        let request = Self {
            name: nothing.name.clone(),
            add_networks: typed.network_add,
            remove_networks: typed.network_rm,
            add_ports: ports(&typed.publish_add, verb, "--publish-add")?,
            remove_ports: patterns(&typed.publish_rm, verb)?,
            add_labels: pair::by_name(typed.label_add)
                .into_iter()
                .chain(typed.rules.replaced.read(verb)?.labels())
                .collect(),
            remove_labels: typed
                .label_rm
                .into_iter()
                .chain(typed.rules.removed_labels())
                .collect(),
            mode: typed.endpoint_mode,
            health: health(&typed.health, verb)?,
            no_health: typed.no_healthcheck,
            drain_s: typed.drain.map(|drain| seconds(drain, verb)).transpose()?,
            options: options(typed.opt, vips.as_deref(), typed.balance, verb)?,
        };
        if request == nothing {
            let message = "nothing to update; specify --network-add, --network-rm, --publish-add, --publish-rm or another \
                 option";
            return Err(invalid(verb, message.to_owned()));
        }
        Ok(request)
    }
}

/// The fixed addresses after an update; `None`: they stay.
fn new_vips(typed: &[VipArgument], verb: &[&str]) -> Result<Option<Vec<IpAddr>>, clap::Error> {
    let addresses: Vec<IpAddr> = typed.iter().filter_map(|vip| vip.0).collect();
    if !addresses.is_empty() && addresses.len() < typed.len() {
        let message = "--vip auto cannot be combined with addresses; specify only the addresses that stay fixed";
        return Err(invalid(verb, message.to_owned()));
    }
    Ok((!typed.is_empty()).then_some(addresses))
}

/// The options of `--opt`, and those that have flags of their own.
fn options(
    typed: Vec<Pair>,
    vips: Option<&[IpAddr]>,
    balance: Option<BalanceArgument>,
    verb: &[&str],
) -> Result<BTreeMap<String, String>, clap::Error> {
    let vips = vips.map(|vips| {
        vips.iter()
            .map(IpAddr::to_string)
            .collect::<Vec<_>>()
            .join(",")
    });
    let balance = balance.map(|balance| match balance {
        BalanceArgument::Default => "",
        BalanceArgument::Local => "local",
        BalanceArgument::Client => "client",
    });
    let mut options = pair::by_name(typed);
    for (name, value) in [
        (ClusterService::VIP, vips.as_deref()),
        (ClusterService::BALANCE, balance),
    ] {
        if let Some(value) = value
            && options.insert(name.to_owned(), value.to_owned()).is_some()
        {
            return Err(invalid(
                verb,
                format!("--{name} cannot be combined with --opt {name}"),
            ));
        }
    }
    Ok(options)
}

fn ports(texts: &[String], verb: &[&str], option: &str) -> Result<Vec<PortSpec>, clap::Error> {
    publish::several(texts, PublishMode::Ingress)
        .map_err(|error| invalid(verb, format!("{option}: {error}")))
}

/// Ports to remove; duplicates are allowed.
fn patterns(texts: &[String], verb: &[&str]) -> Result<Vec<PortSpec>, clap::Error> {
    let mut patterns = Vec::new();
    for text in texts {
        let parsed = publish::parse(text, PublishMode::Ingress);
        patterns.extend(parsed.map_err(|error| invalid(verb, format!("--publish-rm: {error}")))?);
    }
    patterns.dedup();
    Ok(patterns)
}

fn health(typed: &HealthArguments, verb: &[&str]) -> Result<Option<HealthCheck>, clap::Error> {
    let probe = match (typed.tcp, &typed.http) {
        (Some(port), _) => HealthProbe::Tcp { port },
        (None, Some(probe)) => HealthProbe::Http {
            port: probe.port,
            path: probe.path.clone(),
        },
        (None, None) => {
            let is_tuned =
                typed.interval.is_some() || typed.timeout.is_some() || typed.retries.is_some();
            if is_tuned {
                let message = "a health check requires --health-tcp or --health-http";
                return Err(invalid(verb, message.to_owned()));
            }
            return Ok(None);
        }
    };
    let milliseconds = |time: Duration, option: &str| {
        u32::try_from(time.as_millis())
            .map_err(|_too_long| invalid(verb, format!("{option}: duration is too long")))
    };
    let interval = typed.interval.unwrap_or(INTERVAL);
    let timeout = typed.timeout.unwrap_or(TIMEOUT);
    Ok(Some(HealthCheck {
        probe,
        interval_ms: milliseconds(interval, "--health-interval")?,
        timeout_ms: milliseconds(timeout, "--health-timeout")?,
        retries: typed.retries.unwrap_or(RETRIES),
    }))
}

fn seconds(time: Duration, verb: &[&str]) -> Result<u32, clap::Error> {
    if time.subsec_nanos() > 0 {
        return Err(invalid(
            verb,
            "--drain must be a whole number of seconds".to_owned(),
        ));
    }
    u32::try_from(time.as_secs())
        .map_err(|_too_long| invalid(verb, "--drain: duration is too long".to_owned()))
}
