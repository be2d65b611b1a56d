//! `cargo xtask bench load`: both ends of several networks, which take turns in short slices of time, so that changes of the
//! machine's speed affect all alike. This is a separate crate so that it is always optimised.

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "the bench reads it there")]

mod ends;
mod traffic;

use std::{fs::File, net::SocketAddr, str::FromStr, thread, time::Duration};

use anyhow::{Context as _, Result, bail};
use nix::{
    sched::{CloneFlags, setns},
    sys::resource::{Resource, getrlimit, setrlimit},
};

use self::{ends::Ends, traffic::Sockets};

/// The pause after a slice is this part of it. Without one, the kernel would throttle real-time threads.
const PAUSE: u32 = 10;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, clap::ValueEnum)]
pub enum Traffic {
    /// Datagrams of 64 bytes received, 1000/s
    Packets,
    /// The same from 10 000 source ports
    Flows,
    /// UDP request and response, median microseconds
    RoundTrip,
    /// One CUBIC stream in writes of 64 KiB, Gbit/s
    Stream64k,
    /// The same with iperf3's 128 KiB
    Stream128k,
    /// The same with 1 MiB
    Stream1m,
    /// The same with 128 KiB, from the server to the client
    Download,
    /// TCP connections with one request each, 1000/s
    Connections,
    /// Requests on one TCP connection, 1000/s
    Requests,
    /// Requests on 900 open TCP connections in turn, 1000/s
    Pool,
    /// Requests and responses of 64 KiB on one TCP connection, 1000/s
    Requests64k,
    /// The same on 1000 open TCP connections in turn
    BusyPool,
    /// TCP connections that end after a response of 640 KiB, 1000/s
    Files,
}

impl Traffic {
    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Packets => "packets",
            Self::Flows => "flows",
            Self::RoundTrip => "round-trip",
            Self::Stream64k => "stream64k",
            Self::Stream128k => "stream128k",
            Self::Stream1m => "stream1m",
            Self::Download => "download",
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::Pool => "pool",
            Self::Requests64k => "requests64k",
            Self::BusyPool => "busy-pool",
            Self::Files => "files",
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Options {
    #[arg(value_enum)]
    traffic: Traffic,
    /// For each network, the files of two network namespaces, and the server's address as the client knows it. Packets
    /// may have several, joined by `+`: then each client sends to each server
    #[arg(value_name = "CLIENT,SERVER,ADDRESS:PORT", required = true)]
    networks: Vec<String>,
    /// Number of slices for each network
    #[arg(long)]
    slices: u32,
    /// Length of a slice
    #[arg(long)]
    milliseconds: u64,
    /// Run the sender on CPU 0 and the receiver on CPU 1
    #[arg(long)]
    pinned: bool,
}

#[derive(Clone, Debug)]
struct Way {
    client: String,
    server: String,
    to: SocketAddr,
}

impl FromStr for Way {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let [client, server, to] = text.split(',').collect::<Vec<_>>()[..] else {
            bail!("expected CLIENT,SERVER,ADDRESS:PORT");
        };
        Ok(Self {
            client: client.to_owned(),
            server: server.to_owned(),
            to: to.parse()?,
        })
    }
}

/// Prints the mean of each network's slices.
pub fn run(options: &Options) -> Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let ends = Ends::new(options.pinned)?;
    let length = Duration::from_millis(options.milliseconds);
    let mut networks = Vec::new();
    for network in &options.networks {
        let ways = network.split('+').map(str::parse);
        let ways: Vec<Way> = ways.collect::<Result<_>>()?;
        let way = ways[0].clone();
        let sockets = Sockets::open(options.traffic, &ways).with_context(|| format!("{way:?}"))?;
        networks.push((way, sockets));
    }
    let mut means = vec![0.0; networks.len()];
    let mut order: Vec<usize> = (0..networks.len()).collect();
    // The first slice resolves neighbours.
    for slice in 0..=options.slices {
        for &place in &order {
            let (way, sockets) = &mut networks[place];
            let figure = sockets
                .measure(ends, length)
                .with_context(|| format!("{way:?}"))?;
            if slice > 0 {
                means[place] += figure / f64::from(options.slices);
            }
            thread::sleep(length / PAUSE);
        }
        order.reverse();
    }
    println!(
        "{}",
        serde_json::to_string(&means).context("could not write the result")?
    );
    Ok(())
}

/// Moves the calling thread into a network namespace.
fn enter(namespace: &str) -> Result<()> {
    let file = File::open(namespace).with_context(|| format!("could not open {namespace}"))?;
    setns(file, CloneFlags::CLONE_NEWNET).with_context(|| format!("could not enter {namespace}"))
}
