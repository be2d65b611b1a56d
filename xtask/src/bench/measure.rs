//! One run of traffic between two namespaces.

use std::{
    env, fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use overlay_load::{Outcome, Protocol, READY};
use overlay_tests::{
    Namespace, interrupt,
    process::{self, Daemon, tail},
    traffic::{Iperf, TcpResult},
};
use serde::de::DeserializeOwned;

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

/// How long the load server may take to listen.
const LISTENING: Duration = Duration::from_secs(5);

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
        let round_trips = |protocol, flows| {
            let outcome = self.load(protocol, flows, seconds, directory)?;
            Ok(figures(&outcome))
        };
        match run {
            Run::Tcp1 => throughput(iperf, 1, CUBIC),
            Run::Tcp8 => throughput(iperf, 8, CUBIC),
            Run::Bbr1 => throughput(iperf, 1, BBR),
            Run::Bbr8 => throughput(iperf, 8, BBR),
            Run::Udp64 => Ok(vec![(
                Metric::Kpps,
                iperf.udp(SMALL)?.received_per_second / 1e3,
            )]),
            Run::RrUdp => round_trips(Protocol::Udp, 1),
            Run::RrUdp32 => round_trips(Protocol::Udp, 32),
            Run::RrTcp => round_trips(Protocol::Tcp, 1),
            Run::Cpu => cost_of_tcp(machine::busy_during(|| iperf.tcp_with(1, CUBIC, 0))?),
            Run::CostTcp => cost_of_tcp(machine::used_by(|| iperf.tcp_with(1, CUBIC, TCP_RATE))?),
            Run::CostUdp => cost_of_udp(iperf),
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

    /// Requests and responses by this program's own `bench load`.
    pub(crate) fn load(
        &self,
        protocol: Protocol,
        flows: u16,
        seconds: u32,
        directory: &Path,
    ) -> Result<Outcome> {
        self.load_through(self.address, protocol, flows, seconds, directory)
    }

    /// [`Route::load`] with a server that listens on another address than the client uses.
    pub(crate) fn load_through(
        &self,
        listens: IpAddr,
        protocol: Protocol,
        flows: u16,
        seconds: u32,
        directory: &Path,
    ) -> Result<Outcome> {
        let (flows, address) = (flows.to_string(), self.address.to_string());
        let _server = self.serve(listens, protocol, &flows, directory)?;
        let port = PORT.to_string();
        let asked = [protocol.name(), &address, &port, "--flows", &flows];
        self.load_from("client", &asked, seconds)
    }

    /// Alternates between this address and another one of the server; returns the round trips per second of each.
    pub(crate) fn load_alternately(
        &self,
        other: IpAddr,
        protocol: Protocol,
        seconds: u32,
        directory: &Path,
    ) -> Result<[f64; 2]> {
        let _server = self.serve(Ipv4Addr::UNSPECIFIED.into(), protocol, "1", directory)?;
        let (one, other) = (self.address.to_string(), other.to_string());
        let asked = [protocol.name(), &one, &other, &PORT.to_string()];
        self.load_from("turns", &asked, seconds)
    }

    fn serve(
        &self,
        listens: IpAddr,
        protocol: Protocol,
        flows: &str,
        directory: &Path,
    ) -> Result<Daemon> {
        let log = directory.join(format!("load-{}.log", self.server.name()));
        // The message of an earlier run must not count for this one.
        fs::write(&log, "").with_context(|| format!("could not truncate {}", log.display()))?;
        let mut server = self.server.command(&this_program()?);
        server.args(["bench", "load", "server", protocol.name()]);
        server.args([&listens.to_string(), &PORT.to_string(), "--flows", flows]);
        let server = Daemon::start("load server", &mut server, &log)?;
        let ready = interrupt::wait_until(LISTENING, || server.log_tail(1) == READY)?;
        ensure!(
            ready,
            "the load server in {} did not start listening: {}",
            self.server.name(),
            tail(&log, 5)
        );
        Ok(server)
    }

    fn load_from<T: DeserializeOwned>(
        &self,
        role: &str,
        asked: &[&str],
        seconds: u32,
    ) -> Result<T> {
        let mut client = self.client.command(&this_program()?);
        client.args(["bench", "load", role]).args(asked);
        client.args(["--seconds", &seconds.to_string()]);
        let printed = process::run(&mut client)?;
        serde_json::from_str(&printed)
            .with_context(|| format!("could not parse the load client's output {printed:?}"))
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

fn figures(outcome: &Outcome) -> Vec<Figure> {
    vec![
        (Metric::P50, outcome.p50_us),
        (Metric::P99, outcome.p99_us),
        (Metric::Rate, outcome.rt_per_s),
    ]
}
