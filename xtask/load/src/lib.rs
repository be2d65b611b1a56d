//! `cargo xtask bench load`: the traffic that the bench starts inside namespaces. This is a separate crate so that it is
//! always optimised.
//!
//! Each flow of `client` sends a request, waits for the response, and repeats. Flows run in parallel, each with its own
//! thread and its own port (UDP) or connection (TCP).

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "the bench reads it there")]

mod client;
mod latency;
mod server;
mod slices;
mod turns;

use std::net::IpAddr;

use anyhow::Result;

pub use self::{client::Outcome, server::READY, slices::Traffic};

/// Bytes of a request, and of its response.
const MESSAGE: usize = 64;

/// Bytes of a request of [`Protocol::Bulk`].
const BULK: usize = 2 << 20;

/// Length of the number at the beginning of a message.
const NUMBER: usize = 8;

#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(subcommand)]
    role: Role,
}

#[derive(Debug, clap::Subcommand)]
enum Role {
    /// Respond to requests until killed
    Server(Server),
    /// Send requests and print the results as JSON
    Client(client::Options),
    /// Send requests to two addresses alternately and print both rates as JSON
    Turns(turns::Options),
    /// Be both ends of several networks, which take turns, and print a figure for each as JSON
    Slices(slices::Options),
}

#[derive(Debug, clap::Args)]
struct Server {
    #[arg(value_enum)]
    protocol: Protocol,
    /// Server address
    address: IpAddr,
    /// Server port; UDP uses one port per flow, starting at this one
    port: u16,
    /// Number of parallel flows
    #[arg(long, default_value_t = 1)]
    flows: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Protocol {
    /// One datagram each way
    Udp,
    /// One segment each way, with `TCP_NODELAY`
    Tcp,
    /// Like `tcp`, with a new connection for each request
    Connect,
    /// A request of 2 MiB and a response of one segment
    Bulk,
}

impl Protocol {
    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Connect => "connect",
            Self::Bulk => "bulk",
        }
    }
}

pub fn run(options: &Options) -> Result<()> {
    match &options.role {
        Role::Server(server) => server::run(server),
        Role::Client(options) => client::run(options),
        Role::Turns(options) => turns::run(options),
        Role::Slices(options) => slices::run(options),
    }
}
