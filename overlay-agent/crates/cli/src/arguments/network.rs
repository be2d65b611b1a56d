//! Arguments of `overlay network`.

use std::net::IpAddr;

use clap::{ArgAction, Args, Subcommand, ValueEnum};
use ipnet::IpNet;
use overlay_api::types::{NetworkConnect, NetworkCreate, NetworkInfo};

use super::{AddressArguments, inspect_format, invalid};
use crate::{
    attach_options::InterfaceSpec,
    filter::Term,
    pair::{self, NamedAddress, Pair},
};

#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// List networks
    #[command(visible_alias = "list")]
    Ls {
        /// Filter by name, id, label, driver or scope (e.g. "scope=swarm", "scope=local")
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Term<NetworkInfo>>,
        /// Only display network IDs
        #[arg(short, long)]
        quiet: bool,
        /// Do not truncate the output
        #[arg(long)]
        no_trunc: bool,
    },
    /// Display detailed information on one or more networks
    #[command(arg(inspect_format()))]
    Inspect {
        /// Include containers on all nodes
        #[arg(short, long)]
        verbose: bool,
        /// Network names, IDs or ID prefixes
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
    /// Create a network
    #[command(after_help = super::examples::NETWORK_CREATE)]
    Create(CreateArguments),
    /// Change the network policy or the direct routing of a network
    #[command(after_help = super::examples::NETWORK_UPDATE)]
    Update {
        /// Set the option allow-from, allow-to, policy or direct-routing (repeatable), e.g. "policy=audit"
        #[arg(
            short,
            long,
            value_name = "NAME=VALUE",
            required_unless_present = "opt_rm"
        )]
        opt: Vec<Pair>,
        /// Remove one of these options (repeatable)
        #[arg(long, value_name = "NAME")]
        opt_rm: Vec<String>,
        /// Network name, ID or ID prefix
        #[arg(value_name = "NETWORK")]
        network: String,
    },
    /// Remove one or more networks
    #[command(visible_alias = "remove")]
    Rm {
        /// Do not error if the network does not exist, and do not prompt before removing the ingress network
        #[arg(short, long)]
        force: bool,
        /// Network names, IDs or ID prefixes
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
    /// Remove all unused networks
    Prune {
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
    },
    /// Connect a container on this node to a network
    Connect(ConnectArguments),
    /// Disconnect a container on this node from a network
    Disconnect {
        /// Do not wait for task connections to drain
        #[arg(short, long)]
        force: bool,
        /// Network name or ID
        #[arg(value_name = "NETWORK")]
        network: String,
        /// Name or ID of one of the container's endpoints
        #[arg(value_name = "ENDPOINT")]
        endpoint: String,
    },
}

#[derive(Debug, Args)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "switches of the command line"
)]
pub(crate) struct CreateArguments {
    /// Driver to manage the network
    #[arg(short, long, value_name = "DRIVER", default_value = "overlay")]
    pub(crate) driver: Driver,
    /// Enable manual container attachment
    #[arg(long)]
    pub(crate) attachable: bool,
    /// Create the cluster routing-mesh network (one per cluster)
    #[arg(long)]
    pub(crate) ingress: bool,
    /// Restrict external access to the network
    #[arg(long)]
    pub(crate) internal: bool,
    /// Enable or disable IPv4 address assignment
    #[arg(
        long,
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true", value_parser = overlay_model::typed::switch,
        action = ArgAction::Set
    )]
    pub(crate) ipv4: bool,
    /// Enable or disable IPv6 address assignment
    #[arg(
        long,
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_value_t = false,
        default_missing_value = "true", value_parser = overlay_model::typed::switch,
        action = ArgAction::Set
    )]
    pub(crate) ipv6: bool,
    /// Subnet in CIDR format (one per address family) [default: allocated from the cluster's address pools]
    #[arg(long, value_name = "SUBNET", value_parser = subnet)]
    pub(crate) subnet: Vec<IpNet>,
    /// Allocate container addresses from a sub-range of the subnet
    #[arg(long, value_name = "SUBNET", value_parser = subnet)]
    pub(crate) ip_range: Vec<IpNet>,
    /// IPv4 or IPv6 gateway for the subnet [default: its first address]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) gateway: Vec<IpAddr>,
    /// Reserve an address so that it is not assigned to a container (repeatable)
    #[arg(long, value_name = "NAME=ADDRESS")]
    pub(crate) aux_address: Vec<NamedAddress>,
    /// Set metadata on the network (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) label: Vec<Pair>,
    /// Set a driver option, e.g. "encrypted", "multicast", "direct-routing", "source-check=off" or "com.docker.network.driver.mtu=1400" (repeatable)
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    pub(crate) opt: Vec<Pair>,
    /// Network name
    #[arg(value_name = "NETWORK")]
    pub(crate) name: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Driver {
    Overlay,
}

#[derive(Debug, Args)]
pub(crate) struct ConnectArguments {
    #[command(flatten)]
    addresses: AddressArguments,
    /// Network name or ID
    #[arg(value_name = "NETWORK")]
    network: String,
    /// Name or ID of one of the container's endpoints
    #[arg(value_name = "ENDPOINT")]
    endpoint: String,
}

impl NetworkCommand {
    /// The warning for the confirmation prompt, if the command needs one.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        match self {
            Self::Prune { force: false } => {
                Some("This will remove all custom networks not used by at least one container.")
            }
            Self::Rm {
                force: false,
                networks,
            } if networks.iter().any(|name| name == "ingress") => Some(
                "Before removing the routing-mesh network, make sure that no node runs an older agent. Published \
                 ports will stop working on all nodes until you create another ingress network (`overlay network \
                 create --ingress`).",
            ),
            Self::Ls { .. }
            | Self::Inspect { .. }
            | Self::Create(_)
            | Self::Update { .. }
            | Self::Rm { .. }
            | Self::Prune { .. }
            | Self::Connect(_)
            | Self::Disconnect { .. } => None,
        }
    }
}

impl From<CreateArguments> for NetworkCreate {
    fn from(typed: CreateArguments) -> Self {
        let Driver::Overlay = typed.driver;
        let reserved = typed.aux_address.into_iter();
        Self {
            name: typed.name,
            subnets: typed.subnet,
            ranges: typed.ip_range,
            gateways: typed.gateway,
            reserved: reserved.map(|one| (one.name, one.address)).collect(),
            ipv4: typed.ipv4,
            ipv6: typed.ipv6,
            attachable: typed.attachable,
            ingress: typed.ingress,
            internal: typed.internal,
            labels: pair::by_name(typed.label),
            options: pair::by_name(typed.opt),
        }
    }
}

impl TryFrom<ConnectArguments> for NetworkConnect {
    type Error = clap::Error;

    fn try_from(typed: ConnectArguments) -> Result<Self, clap::Error> {
        let interface = InterfaceSpec::new(typed.network, typed.addresses);
        let interface = interface.map_err(|error| invalid(&["network", "connect"], error))?;
        Ok(Self {
            network: interface.network,
            endpoint: typed.endpoint,
            addresses: interface.addresses,
            mac: interface.mac,
        })
    }
}

fn subnet(text: &str) -> Result<IpNet, &'static str> {
    text.parse()
        .map_err(|_syntax| "expected a subnet in CIDR format, such as 10.5.0.0/24")
}
