//! One run of traffic between two namespaces.

use std::{
    env,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use overlay_tests::{
    Namespace,
    traffic::{Iperf, TcpResult},
};

use super::{
    applications,
    case::{Metric, Run},
    machine, programs,
};

/// Port of the load server.
pub(crate) const PORT: u16 = 7000;

/// The congestion control of nearly all hosts, and one that paces its packets.
const CUBIC: &str = "cubic";
const BBR: &str = "bbr";

/// Payload of a small datagram, bytes.
const SMALL: u32 = 64;

/// The rates at which costs are measured: bits of TCP, and small datagrams, per second.
const TCP_RATE: u64 = 4_000_000_000;
const UDP_RATE: u32 = 150_000;

/// Two ends that can reach each other.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) client: Namespace,
    pub(crate) server: Namespace,
    pub(crate) address: IpAddr,
}

/// A figure of one run.
pub(crate) type Figure = (Metric, f64);

impl Route {
    /// The same two ends, each pinned to its own processor as if they were two machines: the client to the first one,
    /// the server to the second.
    pub(crate) fn pinned(&self) -> Self {
        Self {
            client: self.client.on_processor(0),
            server: self.server.on_processor(1),
            address: self.address,
        }
    }

    /// Measures a case for `seconds`; `directory` is for the servers' output.
    pub(crate) fn measure(&self, run: Run, seconds: u32, directory: &Path) -> Result<Vec<Figure>> {
        let iperf = self.iperf(seconds, directory);
        match run {
            Run::Tcp1 => throughput(iperf, 1, CUBIC),
            Run::Tcp8 => throughput(iperf, 8, CUBIC),
            Run::Bbr1 => throughput(iperf, 1, BBR),
            Run::Bbr8 => throughput(iperf, 8, BBR),
            Run::Udp64 => Ok(vec![(
                Metric::Kpps,
                iperf.udp(SMALL)?.received_per_second / 1e3,
            )]),
            Run::Cpu => cost_of_tcp(machine::busy_during(|| iperf.tcp_with(1, CUBIC, 0))?),
            Run::CostTcp => cost_of_tcp(machine::used_by(|| iperf.tcp_with(1, CUBIC, TCP_RATE))?),
            Run::CostUdp => cost_of_udp(iperf),
            Run::CostNginx => {
                let (rates, used) =
                    machine::used_by(|| self.measure(Run::NginxKeepAlive, seconds, directory))?;
                let cost = |(_, thousands): Figure| {
                    (
                        Metric::CpuPerRequest,
                        used * 1e3 / (thousands * f64::from(seconds)),
                    )
                };
                Ok(rates.into_iter().map(cost).collect())
            }
            Run::BpfTcp => programs::times_during(|| iperf.tcp_with(1, CUBIC, 0)),
            Run::Nginx => applications::nginx(self, "close", seconds, directory),
            Run::NginxKeepAlive => applications::nginx(self, "keep-alive", seconds, directory),
            Run::Redis => applications::redis(self, seconds, directory),
            Run::BpfUdp => programs::times_during(|| iperf.udp(SMALL)),
        }
    }

    pub(crate) fn iperf<'a>(&'a self, seconds: u32, directory: &'a Path) -> Iperf<'a> {
        Iperf {
            client: &self.client,
            server: &self.server,
            address: self.address,
            seconds,
            directory,
        }
    }
}

pub(super) fn this_program() -> Result<PathBuf> {
    env::current_exe().context("could not find the xtask executable")
}

/// How several streams share two processors is decided at their start, and changes the result by a factor of two. So
/// their run consists of a new start every second.
fn throughput(iperf: Iperf<'_>, streams: u32, congestion: &str) -> Result<Vec<Figure>> {
    let (starts, seconds) = if streams == 1 {
        (1, iperf.seconds)
    } else {
        (iperf.seconds, 1)
    };
    let mut gbps = 0.0;
    for _ in 0..starts {
        let result = Iperf { seconds, ..iperf }.tcp_with(streams, congestion, 0)?;
        gbps += result.bits_per_second / 1e9 / f64::from(starts);
    }
    ensure!(gbps > 0.0, "{} received no data", iperf.address);
    Ok(vec![(Metric::Gbps, gbps)])
}

fn cost_of_tcp((result, busy): (TcpResult, f64)) -> Result<Vec<Figure>> {
    ensure!(result.bytes > 0.0, "the server received no data");
    Ok(vec![(
        Metric::CpuPerGbit,
        busy / (result.bytes * 8.0 / 1e9),
    )])
}

/// With the rate that was reached: a slow machine stays below the one that is asked for.
fn cost_of_udp(iperf: Iperf<'_>) -> Result<Vec<Figure>> {
    let (result, busy) = machine::used_by(|| iperf.udp_at(SMALL, UDP_RATE))?;
    let packets = result.received_per_second * f64::from(iperf.seconds);
    ensure!(packets > 0.0, "{} received no datagrams", iperf.address);
    Ok(vec![
        (Metric::CpuPerPacket, busy * 1e6 / packets),
        (Metric::Kpps, result.received_per_second / 1e3),
    ])
}
