//! Runs iperf3 between two namespaces and parses its JSON.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::{
    Namespace, interrupt,
    process::{self, Daemon, tail},
};

/// How long a server may take to listen.
const LISTENING: Duration = Duration::from_secs(5);

/// Where servers listen.
const PORT: u16 = 5201;

/// State of a listening socket in /proc/net/tcp.
const LISTEN: &str = "0A";

#[derive(Clone, Copy, Debug)]
pub struct Iperf<'a> {
    /// Namespace of the client, which sends.
    pub client: &'a Namespace,
    pub server: &'a Namespace,
    pub address: IpAddr,
    /// How long to send, in whole seconds as iperf3 takes them.
    pub seconds: u32,
    /// Directory for the server's output.
    pub directory: &'a Path,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TcpResult {
    /// Received payload, in bits per second.
    pub bits_per_second: f64,
    /// Received payload, in bytes.
    pub bytes: f64,
    /// Segments sent again.
    pub retransmits: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct UdpResult {
    pub received_per_second: f64,
    pub sent_per_second: f64,
}

impl Iperf<'_> {
    pub fn tcp(&self, streams: u32) -> Result<TcpResult> {
        self.tcp_by(&["-P", &streams.to_string()])
    }

    /// [`Iperf::tcp`] with this congestion control, and at most `rate` bits per second in each stream unless that is 0.
    pub fn tcp_with(&self, streams: u32, congestion: &str, rate: u64) -> Result<TcpResult> {
        let (streams, rate) = (streams.to_string(), rate.to_string());
        self.tcp_by(&["-P", &streams, "-C", congestion, "-b", &rate])
    }

    fn tcp_by(&self, options: &[&str]) -> Result<TcpResult> {
        let end = self.end(options)?;
        let received = end
            .sum_received
            .context("iperf3 reported nothing received")?;
        Ok(TcpResult {
            bits_per_second: received.bits_per_second,
            bytes: received.bytes,
            retransmits: end.sum_sent.and_then(|sent| sent.retransmits).unwrap_or(0),
        })
    }

    /// Starts a TCP stream that will be stopped early.
    pub fn stream(&self) -> Result<Stream> {
        let server = self.serve(PORT)?;
        let report = format!("iperf3-{}.json", self.client.name());
        let report = self.directory.join(report);
        // A daemon appends to its log.
        overlay_files::remove(&report)?;
        let mut command = self.client(PORT, &["-i", "0.1"]);
        Ok(Stream {
            client: Daemon::start("iperf3 client", &mut command, &report)?,
            report,
            _server: server,
        })
    }

    /// UDP at full speed, with datagrams of `payload` bytes.
    pub fn udp(&self, payload: u32) -> Result<UdpResult> {
        self.udp_at(payload, 0)
    }

    /// [`Iperf::udp`] with at most `rate` datagrams per second unless that is 0.
    pub fn udp_at(&self, payload: u32, rate: u32) -> Result<UdpResult> {
        let bits = u64::from(rate) * u64::from(payload) * 8;
        let end = self.end(&["-u", "-b", &bits.to_string(), "-l", &payload.to_string()])?;
        let sent = end.sum_sent.context("iperf3 reported nothing sent")?;
        let received = end
            .sum_received
            .context("iperf3 reported nothing received")?;
        let arrived = received.packets - received.lost_packets;
        ensure!(
            received.seconds > 0.0 && sent.seconds > 0.0,
            "iperf3 reported a run of no time"
        );
        Ok(UdpResult {
            received_per_second: arrived / received.seconds,
            sent_per_second: sent.packets / sent.seconds,
        })
    }

    fn end(&self, options: &[&str]) -> Result<End> {
        let report = self.run(PORT, options)?;
        report
            .end
            .with_context(|| format!("{}: no summary", self.what()))
    }

    /// Starts a server for one client and waits until it listens.
    fn serve(&self, port: u16) -> Result<Daemon> {
        let log = self
            .directory
            .join(format!("iperf3-{}.log", self.server.name()));
        let port_text = port.to_string();
        let mut command = self.server.command("iperf3");
        command.args(["-s", "-1", "-p", &port_text]);
        let mut server = Daemon::start("iperf3 server", &mut command, &log)?;
        let mut ended = None;
        let listens = interrupt::wait_until(LISTENING, || {
            ended = server.ended().transpose();
            ended.is_some() || is_listening(server.pid(), port)
        })?;
        if !listens || ended.is_some() {
            bail!(
                "iperf3 does not listen in {}: {}",
                self.server.name(),
                tail(&log, 5)
            );
        }
        Ok(server)
    }

    fn client(&self, port: u16, options: &[&str]) -> Command {
        let address = self.address.to_string();
        let seconds = self.seconds.to_string();
        let mut command = self.client.command("iperf3");
        command.args([
            "-J",
            "-c",
            &address,
            "-p",
            &port.to_string(),
            "-t",
            &seconds,
            "--connect-timeout",
            "3000",
        ]);
        command.args(options);
        command
    }

    fn run(&self, port: u16, options: &[&str]) -> Result<Report> {
        let _server = self.serve(port)?;
        let finished = process::capture(&mut self.client(port, options))?;
        let report: Report = serde_json::from_str(&finished.stdout).with_context(|| {
            format!(
                "{}: {}{}",
                self.what(),
                finished.stdout.trim(),
                finished.stderr.trim()
            )
        })?;
        match report.error {
            Some(error) => bail!("{}: {error}", self.what()),
            None => Ok(report),
        }
    }

    fn what(&self) -> String {
        format!("iperf3 from {} to {}", self.client.name(), self.address)
    }
}

/// A running TCP stream.
#[derive(Debug)]
pub struct Stream {
    client: Daemon,
    report: PathBuf,
    _server: Daemon,
}

impl Stream {
    /// Stops it and returns the payload that the client sent in each tenth of a second, in bytes. Fails if the stream
    /// had ended by itself.
    pub fn stop(mut self) -> Result<Vec<f64>> {
        if let Some(status) = self.client.ended()? {
            bail!(
                "the stream ended by itself ({status}): {}",
                tail(&self.report, 5)
            );
        }
        self.client.interrupt()?;
        let text = fs::read_to_string(&self.report).context("reading iperf3's report")?;
        let report: Report = serde_json::from_str(&text)
            .with_context(|| format!("reading iperf3's report: {}", text.trim()))?;
        let intervals = report.intervals.iter();
        Ok(intervals.map(|interval| interval.sum.bytes).collect())
    }
}

#[derive(Deserialize)]
struct Report {
    error: Option<String>,
    #[serde(default)]
    intervals: Vec<Interval>,
    end: Option<End>,
}

#[derive(Deserialize)]
struct Interval {
    sum: Sum,
}

#[derive(Deserialize)]
struct End {
    sum_sent: Option<Sum>,
    sum_received: Option<Sum>,
}

#[derive(Deserialize)]
struct Sum {
    #[serde(default)]
    seconds: f64,
    #[serde(default)]
    bytes: f64,
    #[serde(default)]
    bits_per_second: f64,
    #[serde(default)]
    packets: f64,
    #[serde(default)]
    lost_packets: f64,
    retransmits: Option<u64>,
}

/// Whether a socket listens on TCP `port` in the network namespace of process `pid`.
pub fn is_listening(pid: u32, port: u16) -> bool {
    let port_suffix = format!(":{port:04X}");
    ["tcp", "tcp6"].iter().any(|table| {
        fs::read_to_string(format!("/proc/{pid}/net/{table}")).is_ok_and(|rows| {
            rows.lines().skip(1).any(|row| {
                let mut columns = row.split_whitespace().skip(1);
                columns
                    .next()
                    .is_some_and(|local| local.ends_with(&port_suffix))
                    && columns.nth(1) == Some(LISTEN)
            })
        })
    })
}
