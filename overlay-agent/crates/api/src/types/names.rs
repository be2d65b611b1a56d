//! The DNS server for containers.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamesStatus {
    pub servers: Vec<NameServer>,
    /// The number of addresses that have a name.
    pub addresses: u64,
    /// Addresses and ports of the resolvers for names outside the cluster.
    pub upstream: Vec<SocketAddr>,
    /// The process ID of the DNS server; `None` until it has taken over from that of the earlier agent, and if it cannot start.
    pub pid: Option<u32>,
    /// How often this agent has replaced a DNS server that had ended or hung.
    #[serde(default)]
    pub restarts: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NameServer {
    pub address: IpAddr,
    /// Why the server is not listening on this address; `None` if it is.
    pub problem: Option<String>,
}

impl NamesStatus {
    /// The addresses on which the server is listening.
    pub fn answering(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let answering = self.servers.iter().filter(|it| it.problem.is_none());
        answering.map(|server| server.address)
    }
}
