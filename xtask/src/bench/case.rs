//! The benchmark cases and their metrics.

use std::{fmt, str::FromStr};

use clap::ValueEnum as _;
use overlay_load::Traffic;

/// The location of the two ends of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Location {
    /// Containers on two hosts.
    Remote,
    /// Containers on one host.
    Local,
    /// A container, and a server outside.
    Out,
    /// A client outside, and a container behind a published port.
    In,
    /// The same, with the container on another node than the port.
    Mesh,
    /// Two hosts that have containers.
    Own,
    /// Many containers on each of two hosts, all of which talk to all of the other host.
    Dense,
}

impl Location {
    /// Each with the prefix of its cases.
    const ALL: [(Self, &str); 7] = [
        (Self::Remote, ""),
        (Self::Local, "local-"),
        (Self::Out, "out-"),
        (Self::In, "in-"),
        (Self::Mesh, "mesh-"),
        (Self::Own, "own-"),
        (Self::Dense, "dense-"),
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// All subjects take turns in short slices.
    Sliced(Traffic),
    /// One subject after the other.
    Whole(Run),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Run {
    /// Throughput of one TCP stream with CUBIC.
    Tcp1,
    /// Throughput of eight TCP streams with CUBIC.
    Tcp8,
    /// Throughput of one TCP stream with BBR.
    Bbr1,
    /// Throughput of eight TCP streams with BBR.
    Bbr8,
    /// Small datagrams received.
    Udp64,
    /// Processor time for the data of one TCP stream.
    Cpu,
    /// Processor time for TCP at a fixed rate.
    CostTcp,
    /// Processor time for small datagrams at a fixed rate.
    CostUdp,
    /// Processor time for a request to nginx on an open connection, with that of both programs.
    CostNginx,
    /// Time of each eBPF program for a TCP aggregate or its answer.
    BpfTcp,
    /// Time of each eBPF program for a small datagram.
    BpfUdp,
    /// Requests to nginx, each on a connection of its own.
    Nginx,
    /// The same on connections that stay open.
    NginxKeepAlive,
    /// GET requests to redis.
    Redis,
}

/// A case by its name, such as `tcp-1` or `local-round-trip`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Case {
    pub(crate) location: Location,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Metric {
    Gbps,
    Kpps,
    Connections,
    Requests,
    P50,
    CpuPerGbit,
    CpuPerPacket,
    CpuPerRequest,
    FromContainer,
    FromUnderlay,
}

/// In the order of reports.
const RUNS: [Run; 14] = [
    Run::Tcp1,
    Run::Tcp8,
    Run::Bbr1,
    Run::Bbr8,
    Run::Udp64,
    Run::Cpu,
    Run::CostTcp,
    Run::CostUdp,
    Run::CostNginx,
    Run::BpfTcp,
    Run::BpfUdp,
    Run::Nginx,
    Run::NginxKeepAlive,
    Run::Redis,
];

impl Run {
    fn name(self) -> &'static str {
        match self {
            Self::Tcp1 => "tcp-1",
            Self::Tcp8 => "tcp-8",
            Self::Bbr1 => "bbr-1",
            Self::Bbr8 => "bbr-8",
            Self::Udp64 => "udp-64",
            Self::Cpu => "cpu",
            Self::CostTcp => "cost-tcp",
            Self::CostUdp => "cost-udp",
            Self::CostNginx => "cost-nginx",
            Self::BpfTcp => "bpf-tcp",
            Self::BpfUdp => "bpf-udp",
            Self::Nginx => "nginx",
            Self::NginxKeepAlive => "nginx-keep-alive",
            Self::Redis => "redis",
        }
    }

    /// The Debian packages that it needs besides the usual ones.
    pub(crate) fn packages(self) -> &'static [&'static str] {
        if matches!(self, Self::Nginx | Self::NginxKeepAlive | Self::CostNginx) {
            &["nginx", "wrk"]
        } else if matches!(self, Self::Redis) {
            &["redis-server", "redis-tools"]
        } else {
            &[]
        }
    }

    /// Whether it is processor time, which idle loops would change.
    pub(crate) fn is_processor_time(self) -> bool {
        matches!(
            self,
            Self::Cpu | Self::CostTcp | Self::CostUdp | Self::CostNginx
        )
    }
}

impl Case {
    /// Its traffic and its location, for readers who do not know the names of the cases.
    pub(super) fn in_words(self) -> (&'static str, &'static str) {
        let what = match self.kind {
            Kind::Sliced(Traffic::Packets) => "small packets",
            Kind::Sliced(Traffic::Flows) => "small packets in 10 000 flows",
            Kind::Sliced(Traffic::Stream128k) => "one TCP stream",
            Kind::Sliced(Traffic::Stream1m) => "one TCP stream, writes of 1 MiB",
            Kind::Sliced(Traffic::Connections) => "new connections",
            Kind::Sliced(Traffic::Requests) => "small requests",
            Kind::Whole(Run::Tcp1) => "iperf3",
            Kind::Whole(Run::Nginx) => "nginx, short connections",
            Kind::Whole(Run::NginxKeepAlive) => "nginx, keep-alive",
            Kind::Sliced(traffic) => traffic.name(),
            Kind::Whole(run) => run.name(),
        };
        let place = match self.location {
            Location::Remote => "between hosts",
            Location::Local => "on one host",
            Location::Out if self.kind == Kind::Sliced(Traffic::Download) => "from the outside",
            Location::Out => "to the outside",
            Location::In => "at a published port",
            Location::Mesh => "through the routing mesh",
            Location::Own => "of the host itself",
            Location::Dense => "between 5184 pairs of containers",
        };
        (what, place)
    }

    /// Every case, those across hosts first.
    pub(crate) fn all() -> Vec<Self> {
        let at = |(location, _)| {
            let sliced = Traffic::value_variants().iter().copied().map(Kind::Sliced);
            // The port of iperf3 is not published.
            let runs = RUNS
                .into_iter()
                .filter(move |_| !matches!(location, Location::In | Location::Mesh));
            sliced
                .chain(runs.map(Kind::Whole))
                .map(move |kind| Self { location, kind })
        };
        let exists = |case: &Self| {
            case.location != Location::Dense || case.kind == Kind::Sliced(Traffic::Packets)
        };
        let all = Location::ALL.into_iter().flat_map(at);
        all.filter(exists).collect()
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Location::ALL
            .into_iter()
            .find(|(location, _)| *location == self.location);
        let name = match self.kind {
            Kind::Sliced(traffic) => traffic.name(),
            Kind::Whole(run) => run.name(),
        };
        write!(
            formatter,
            "{}{name}",
            found.map_or("", |(_, prefix)| prefix)
        )
    }
}

impl FromStr for Case {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::all();
        known
            .iter()
            .copied()
            .find(|case| case.to_string() == text)
            .ok_or_else(|| {
                let names: Vec<String> = known.iter().map(Self::to_string).collect();
                format!("unknown case; expected one of {}", names.join(", "))
            })
    }
}

impl Metric {
    pub(crate) fn of(traffic: Traffic) -> Self {
        match traffic {
            Traffic::Packets | Traffic::Flows => Self::Kpps,
            Traffic::RoundTrip => Self::P50,
            Traffic::Stream64k | Traffic::Stream128k | Traffic::Stream1m | Traffic::Download => {
                Self::Gbps
            }
            Traffic::Connections | Traffic::Files => Self::Connections,
            Traffic::Requests | Traffic::Pool | Traffic::Requests64k | Traffic::BusyPool => {
                Self::Requests
            }
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gbps => "gbps",
            Self::Kpps => "kpps",
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::P50 => "p50_us",
            Self::CpuPerGbit => "cpu_s_per_gbit",
            Self::CpuPerPacket => "cpu_us_per_packet",
            Self::CpuPerRequest => "cpu_us_per_request",
            Self::FromContainer => "from_container_ns",
            Self::FromUnderlay => "from_underlay_ns",
        }
    }

    /// The report treats units that end in `/s` as rates, for which more is better.
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Self::Gbps => "Gbit/s",
            Self::Kpps | Self::Connections | Self::Requests => "1000/s",
            Self::P50 | Self::CpuPerPacket | Self::CpuPerRequest => "us",
            Self::FromContainer | Self::FromUnderlay => "ns",
            Self::CpuPerGbit => "s/Gbit",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_is_found_by_its_name() {
        for case in Case::all() {
            assert_eq!(case.to_string().parse(), Ok(case));
        }
    }

    #[test]
    fn an_unknown_case_names_the_known_ones() {
        let error = "tcp-2".parse::<Case>().expect_err("unknown");

        assert!(error.contains("local-round-trip"), "{error}");
    }
}
