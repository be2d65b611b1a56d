//! `overlay swarm …` as it may be typed.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand, ValueEnum};
use ipnet::IpNet;
use overlay_api::types::{
    AddressError, Addresses, HostAddress, HostPort, JoinToken, SwarmInit, SwarmJoin, SwarmUpdate,
    parse_port,
};
use overlay_config::parse_duration;
use overlay_model::{Availability, Role};

use super::invalid;
use crate::secret_input::first_line;

/// Where managers listen when nobody says otherwise.
const PORT: u16 = 2377;

#[derive(Debug, Subcommand)]
pub(crate) enum SwarmVerb {
    /// Initialize a swarm, with this node as its first manager
    Init(InitArguments),
    /// Back up the state of the swarm, to restore it after all managers are lost
    Backup {
        /// Write the state of this manager even if the managers have no leader
        #[arg(short, long)]
        force: bool,
        /// Replace an existing file
        #[arg(long)]
        replace: bool,
        /// File to write, which is secret; - is standard output
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Join a swarm as a worker or manager, depending on the token
    Join(JoinArguments),
    /// Change the addresses of this node; its containers keep running
    Relocate {
        #[command(flatten)]
        place: PlaceArguments,
        /// Address of a manager, if this node does not find any; repeat for more
        #[arg(long, value_name = "HOST:PORT", value_parser = remote)]
        manager: Vec<String>,
    },
    /// Leave the swarm
    Leave {
        /// Leave even if the swarm loses its last manager or its quorum
        #[arg(short, long)]
        force: bool,
    },
    /// Show the command and token with which nodes join the swarm
    JoinToken {
        /// Role of the joining nodes
        role: RoleArgument,
        /// Replace the token; the old one becomes invalid
        #[arg(long)]
        rotate: bool,
        /// Only print the token
        #[arg(short, long)]
        quiet: bool,
    },
    /// Show or replace the root CA certificate of the swarm
    Ca {
        /// Replace the root CA and the certificates of all nodes
        #[arg(long)]
        rotate: bool,
    },
    /// Show or rotate the generations of the keys for gossip and encrypted networks; keys are never shown
    Keys {
        /// Rotate the keys
        #[arg(long)]
        rotate: bool,
    },
    /// Unlock this manager after a restart; the key is read from the terminal or from standard input
    Unlock,
    /// Show or replace the key that unlocks managers
    UnlockKey {
        /// Replace the key
        #[arg(long)]
        rotate: bool,
        /// Only print the key
        #[arg(short, long)]
        quiet: bool,
    },
    /// Update the settings of the swarm
    #[command(arg_required_else_help = true)]
    Update(SwarmUpdateArguments),
}

#[derive(Debug, Args)]
#[expect(
    clippy::struct_field_names,
    reason = "the options are named after them, as Docker's"
)]
pub(crate) struct PlaceArguments {
    /// Address at which other nodes reach this one
    #[arg(long, value_name = "ADDRESS|INTERFACE[:PORT]")]
    pub(crate) advertise_addr: Option<HostPort>,
    /// Address on which this node listens; the port is for managers [default: 0.0.0.0:2377]
    #[arg(long, value_name = "ADDRESS|INTERFACE[:PORT]")]
    pub(crate) listen_addr: Option<HostPort>,
    /// Address for packets between containers (VXLAN) [default: the advertised address]
    #[arg(long, value_name = "ADDRESS|INTERFACE")]
    pub(crate) data_path_addr: Option<HostAddress>,
}

#[derive(Debug, Args)]
pub(crate) struct AddressesArguments {
    #[command(flatten)]
    pub(crate) place: PlaceArguments,
    /// Availability of this node; pause: no new containers, drain: also no new connections to its tasks
    #[arg(long, value_name = "AVAILABILITY", default_value = "active")]
    pub(crate) availability: AvailabilityArgument,
}

#[derive(Debug, Args)]
pub(crate) struct InitArguments {
    #[command(flatten)]
    pub(crate) addresses: AddressesArguments,
    /// UDP port for packets between containers (VXLAN), 1024 to 49151 [default: 4789]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=49151))]
    pub(crate) data_path_port: Option<u16>,
    /// UDP and TCP port of this node for gossip [default: 7946]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) gossip_port: Option<u16>,
    /// Address pool for the subnets of networks; repeat for more [default: 10.0.0.0/8 and a unique local /48]
    #[arg(long, value_name = "SUBNET")]
    pub(crate) default_addr_pool: Vec<IpNet>,
    /// Prefix length of the subnets from these pools [default: 24, and 64 for IPv6]
    #[arg(long, value_name = "LENGTH", value_parser = clap::value_parser!(u8).range(1..=126))]
    pub(crate) default_addr_pool_mask_length: Option<u8>,
    /// Encrypt the files of managers, which then need an unlock key after a restart
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", conflicts_with_all = ["force_new_cluster", "restore"])]
    pub(crate) autolock: Option<bool>,
    /// Make this manager the only one, after a majority of the managers is lost
    #[arg(long)]
    pub(crate) force_new_cluster: bool,
    /// Restore a swarm that has lost all managers, from this backup or with - from standard input; repeat to add the
    /// sealed backup of a worker
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = [
            "force_new_cluster", "data_path_port", "default_addr_pool", "default_addr_pool_mask_length",
        ]
    )]
    pub(crate) restore: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    /// Token from `overlay swarm join-token`; - reads it from standard input, so that ps does not show it
    #[arg(long, value_name = "TOKEN", value_parser = token)]
    pub(crate) token: JoinToken,
    #[command(flatten)]
    pub(crate) addresses: AddressesArguments,
    /// UDP and TCP port of this node for gossip [default: 7946]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) gossip_port: Option<u16>,
    /// Address of a manager; the default port is 2377
    #[arg(value_name = "HOST:PORT", value_parser = remote)]
    pub(crate) remote: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RoleArgument {
    Worker,
    Manager,
}

impl From<RoleArgument> for Role {
    fn from(role: RoleArgument) -> Self {
        match role {
            RoleArgument::Worker => Self::Worker,
            RoleArgument::Manager => Self::Manager,
        }
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum AvailabilityArgument {
    Active,
    Pause,
    Drain,
}

impl From<AvailabilityArgument> for Availability {
    fn from(availability: AvailabilityArgument) -> Self {
        match availability {
            AvailabilityArgument::Active => Self::Active,
            AvailabilityArgument::Pause => Self::Pause,
            AvailabilityArgument::Drain => Self::Drain,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SwarmUpdateArguments {
    /// Validity period of node certificates, like 2160h
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    cert_expiry: Option<Duration>,
    /// Time between two rotations of the keys for gossip and encrypted networks, like 12h
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    key_rotation: Option<Duration>,
    /// Number of networks that each worker may create through Docker; 0 forbids it [default: 64]
    #[arg(long, value_name = "COUNT")]
    worker_networks: Option<u32>,
    /// Encrypt the files of managers, which then need an unlock key after a restart
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    autolock: Option<bool>,
}

impl From<PlaceArguments> for Addresses {
    fn from(typed: PlaceArguments) -> Self {
        Self {
            advertise: typed.advertise_addr,
            listen: typed.listen_addr,
            data_path: typed.data_path_addr,
        }
    }
}

impl From<InitArguments> for SwarmInit {
    fn from(typed: InitArguments) -> Self {
        Self {
            addresses: typed.addresses.place.into(),
            data_path_port: typed.data_path_port,
            gossip_port: typed.gossip_port,
            address_pools: typed.default_addr_pool,
            pool_mask_length: typed.default_addr_pool_mask_length,
            force_new_cluster: typed.force_new_cluster,
            autolock: typed.autolock.unwrap_or_default(),
            availability: typed.addresses.availability.into(),
        }
    }
}

impl From<JoinArguments> for SwarmJoin {
    fn from(typed: JoinArguments) -> Self {
        Self {
            token: typed.token,
            remote: typed.remote,
            addresses: typed.addresses.place.into(),
            gossip_port: typed.gossip_port,
            availability: typed.addresses.availability.into(),
        }
    }
}

impl TryFrom<SwarmUpdateArguments> for SwarmUpdate {
    type Error = clap::Error;

    fn try_from(typed: SwarmUpdateArguments) -> Result<Self, clap::Error> {
        let (expiry, rotation) = (typed.cert_expiry, typed.key_rotation);
        Ok(Self {
            cert_expiry_s: at_least("--cert-expiry", expiry, Self::LEAST_CERT_EXPIRY_S)?,
            key_rotation_s: at_least("--key-rotation", rotation, Self::LEAST_KEY_ROTATION_S)?,
            worker_networks: typed.worker_networks,
            autolock: typed.autolock,
        })
    }
}

/// Whole seconds, or a refusal.
fn at_least(
    option: &str,
    duration: Option<Duration>,
    least_s: u64,
) -> Result<Option<u64>, clap::Error> {
    let seconds = duration.map(|duration| duration.as_secs());
    match seconds {
        Some(seconds) if seconds < least_s => {
            let message = format!("{option} is too short; give {least_s}s or more");
            Err(invalid(&["swarm", "update"], message))
        }
        Some(_) | None => Ok(seconds),
    }
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let read = parse_duration(text);
    read.ok_or_else(|| "this is no duration; write one like 90m, 12h or 1h30m".to_owned())
}

/// A token as it is typed, or for `-` the first line of standard input.
fn token(text: &str) -> Result<JoinToken, String> {
    if text == "-" {
        first_line(io::stdin().lock(), "token").map(JoinToken::new)
    } else {
        Ok(JoinToken::new(text.to_owned()))
    }
}

/// A manager's address or host name, with its port.
fn remote(text: &str) -> Result<String, AddressError> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(address, PORT).to_string());
    }
    if let Ok(socket) = text.parse::<SocketAddr>()
        && socket.port() != 0
    {
        return Ok(socket.to_string());
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, parse_port(port)?),
        None => (text, PORT),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    if host.is_empty() || !host.chars().all(is_plain) {
        return Err(AddressError::Remote {
            text: text.to_owned(),
        });
    }
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_get_their_port() {
        for (text, with_port) in [
            ("192.0.2.1", "192.0.2.1:2377"),
            ("192.0.2.1:9", "192.0.2.1:9"),
            ("2001:db8::1", "[2001:db8::1]:2377"),
            ("[2001:db8::1]:9", "[2001:db8::1]:9"),
            ("manager.example", "manager.example:2377"),
            ("manager:9", "manager:9"),
        ] {
            assert_eq!(remote(text).as_deref(), Ok(with_port));
        }
    }

    #[test]
    fn what_names_no_manager_is_refused() {
        for text in [
            "",
            ":2377",
            "a:",
            "a:0",
            "a:b",
            "a b",
            "http://a",
            "[::1]",
            "1.2.3.4:0",
        ] {
            assert!(remote(text).is_err(), "{text}");
        }
    }
}
