//! Arguments of `overlay swarm`.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand};
use ipnet::IpNet;
use overlay_api::types::{
    AddressError, Addresses, HostAddress, HostPort, JoinToken, SwarmInit, SwarmJoin, SwarmUpdate,
    parse_port,
};
use overlay_config::parse_duration;
use overlay_model::{Availability, Role};

use super::{invalid, number, word};
use crate::secret_input::first_line;

/// The default manager port.
const PORT: u16 = 2377;

#[derive(Debug, Subcommand)]
pub(crate) enum SwarmCommand {
    /// Initialize a cluster with this node as its first manager
    Init(InitArguments),
    /// Back up the cluster state, for recovery if all managers are lost
    Backup {
        /// Back up this manager's state even if the cluster has no leader
        #[arg(short, long)]
        force: bool,
        /// Overwrite the file if it exists
        #[arg(long)]
        replace: bool,
        /// Output file, or "-" for standard output; the backup contains secrets
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Join a cluster as a worker or manager, depending on the token
    Join(JoinArguments),
    /// Change this node's addresses without interrupting its containers
    Relocate {
        #[command(flatten)]
        node: NodeAddressArguments,
        /// Manager address to use if this node cannot reach any known manager (repeatable)
        #[arg(long, value_name = "HOST:PORT", value_parser = remote)]
        manager: Vec<String>,
    },
    /// Leave the cluster
    Leave {
        /// Force this node to leave, even if the cluster loses its last manager or its quorum
        #[arg(short, long)]
        force: bool,
    },
    /// Display or rotate a join token
    JoinToken {
        /// Role that the token grants
        #[arg(value_parser = word::<Role>())]
        role: Role,
        /// Rotate the join token, invalidating the old one
        #[arg(long)]
        rotate: bool,
        /// Only display the token
        #[arg(short, long)]
        quiet: bool,
    },
    /// Display or rotate the root CA
    Ca {
        /// Rotate the root CA and all node certificates
        #[arg(long)]
        rotate: bool,
    },
    /// Display key generations or rotate the keys for gossip and encrypted networks (keys are never displayed)
    Keys {
        /// Rotate the keys
        #[arg(long)]
        rotate: bool,
    },
    /// Unlock this manager after a restart, reading the key from the terminal or standard input
    Unlock,
    /// Display or rotate the unlock key
    UnlockKey {
        /// Rotate the unlock key
        #[arg(long)]
        rotate: bool,
        /// Only display the key
        #[arg(short, long)]
        quiet: bool,
    },
    /// Update the cluster
    #[command(arg_required_else_help = true)]
    Update(SwarmUpdateArguments),
}

#[derive(Debug, Args)]
#[expect(
    clippy::struct_field_names,
    reason = "the options are named after them, as Docker's"
)]
pub(crate) struct NodeAddressArguments {
    /// Address advertised to other nodes
    #[arg(long, value_name = "ADDRESS|INTERFACE[:PORT]")]
    pub(crate) advertise_addr: Option<HostPort>,
    /// Listen address; the port applies to managers [default: 0.0.0.0:2377]
    #[arg(long, value_name = "ADDRESS|INTERFACE[:PORT]")]
    pub(crate) listen_addr: Option<HostPort>,
    /// Address or interface to use for data path (VXLAN) traffic [default: the advertised address]
    #[arg(long, value_name = "ADDRESS|INTERFACE")]
    pub(crate) data_path_addr: Option<HostAddress>,
}

#[derive(Debug, Args)]
pub(crate) struct MembershipArguments {
    #[command(flatten)]
    pub(crate) node: NodeAddressArguments,
    /// Availability of the node ("pause" rejects new containers; "drain" also stops new connections to its tasks)
    #[arg(long, value_name = "AVAILABILITY", default_value = "active", value_parser = word::<Availability>())]
    pub(crate) availability: Availability,
}

#[derive(Debug, Args)]
pub(crate) struct InitArguments {
    #[command(flatten)]
    pub(crate) addresses: MembershipArguments,
    /// UDP port to use for data path (VXLAN) traffic, 1024 to 49151 [default: 4789]
    #[arg(long, value_name = "PORT", value_parser = number::<u16>(1024, 49151))]
    pub(crate) data_path_port: Option<u16>,
    /// UDP and TCP port to use for gossip on this node [default: 7946]
    #[arg(long, value_name = "PORT", value_parser = number(1, u16::MAX))]
    pub(crate) gossip_port: Option<u16>,
    /// Default address pool in CIDR format (repeatable) [default: 10.0.0.0/8 and a unique local /48]
    #[arg(long, value_name = "SUBNET")]
    pub(crate) default_addr_pool: Vec<IpNet>,
    /// Default address pool subnet mask length [default: 24 for IPv4, 64 for IPv6]
    #[arg(long, value_name = "LENGTH", value_parser = number::<u8>(1, 126))]
    pub(crate) default_addr_pool_mask_length: Option<u8>,
    /// Enable manager autolocking (encrypts manager state and requires an unlock key after a restart)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = overlay_model::typed::switch, conflicts_with_all = ["force_new_cluster", "restore"])]
    pub(crate) autolock: Option<bool>,
    /// Force create a new cluster from the current state, with this node as its only manager (after losing quorum)
    #[arg(long)]
    pub(crate) force_new_cluster: bool,
    /// Restore a cluster that has lost all managers from a backup file, or "-" for standard input; repeat to add a
    /// worker's sealed backup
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
    /// Token from `overlay swarm join-token`; use "-" to read it from standard input and keep it out of the process
    /// list
    #[arg(long, value_name = "TOKEN", value_parser = token)]
    pub(crate) token: JoinToken,
    #[command(flatten)]
    pub(crate) addresses: MembershipArguments,
    /// UDP and TCP port to use for gossip on this node [default: 7946]
    #[arg(long, value_name = "PORT", value_parser = number(1, u16::MAX))]
    pub(crate) gossip_port: Option<u16>,
    /// Manager address (the port defaults to 2377)
    #[arg(value_name = "HOST:PORT", value_parser = remote)]
    pub(crate) remote: String,
}

#[derive(Debug, Args)]
pub(crate) struct SwarmUpdateArguments {
    /// Validity period for node certificates (e.g. "2160h")
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    cert_expiry: Option<Duration>,
    /// Rotation interval for the keys for gossip and encrypted networks (e.g. "12h")
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    key_rotation: Option<Duration>,
    /// Maximum number of networks each worker can create through Docker (0 allows none) [default: 64]
    #[arg(long, value_name = "COUNT", value_parser = number(0, u32::MAX))]
    worker_networks: Option<u32>,
    /// Enable or disable manager autolocking (encrypts manager state and requires an unlock key after a restart)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = overlay_model::typed::switch)]
    autolock: Option<bool>,
    /// Let nodes, roles and availability follow Docker Swarm from now on (run on a manager of both)
    #[arg(long)]
    follow_docker: bool,
}

impl From<NodeAddressArguments> for Addresses {
    fn from(typed: NodeAddressArguments) -> Self {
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
            addresses: typed.addresses.node.into(),
            data_path_port: typed.data_path_port,
            gossip_port: typed.gossip_port,
            address_pools: typed.default_addr_pool,
            pool_mask_length: typed.default_addr_pool_mask_length,
            force_new_cluster: typed.force_new_cluster,
            autolock: typed.autolock.unwrap_or_default(),
            availability: typed.addresses.availability,
        }
    }
}

impl From<JoinArguments> for SwarmJoin {
    fn from(typed: JoinArguments) -> Self {
        Self {
            token: typed.token,
            remote: typed.remote,
            addresses: typed.addresses.node.into(),
            gossip_port: typed.gossip_port,
            availability: typed.addresses.availability,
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
            follow_docker: typed.follow_docker,
            autolock: typed.autolock,
        })
    }
}

/// The duration in whole seconds; fails if it is below the minimum.
fn at_least(
    option: &str,
    duration: Option<Duration>,
    least_s: u64,
) -> Result<Option<u64>, clap::Error> {
    let seconds = duration.map(|duration| duration.as_secs());
    match seconds {
        Some(seconds) if seconds < least_s => {
            let message = format!("{option} must be at least {least_s}s");
            Err(invalid(&["swarm", "update"], message))
        }
        Some(_) | None => Ok(seconds),
    }
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a duration such as 90m, 12h or 1h30m".to_owned())
}

/// The token itself or, for `-`, the first line of standard input.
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
