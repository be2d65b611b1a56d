//! A million endpoints on other hosts.

use std::{
    fs::File,
    io::{BufWriter, Write},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use overlay_tests::{
    Container, Host, StaticConfig, Underlay, Wiring,
    static_config::{Limits, Network, Node},
};
use serde_json::Value;

use super::Run;
use crate::bench::{agent_use::Process, measure::Route, report::Report};

/// The number of endpoints in the baseline.
const FEW: u32 = 10;

/// How long an agent may take to start with so many routes.
const START_TIMEOUT: Duration = Duration::from_mins(2);

/// Number of nodes with the endpoints, which exist only in the configuration.
const NODES: u8 = 100;

/// The first of their addresses; those of the two real hosts are lower.
const FIRST: u32 = u32::from_be_bytes([10, 16, 0, 0]);

/// The container on the other host. It has a single-address entry like the others, so that packets to it need the
/// same lookup.
const FAR: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 9);

/// Two hosts, one of which knows very many endpoints.
struct Hosts {
    subject: String,
    near: Container,
    far: Container,
    _both: [Host; 2],
    _underlay: Underlay,
}

/// Adds `many` remote endpoints and compares with a few.
pub(super) fn show(run: &Run<'_>, many: u32) -> Result<()> {
    let mut report = Report::default();
    let few = Hosts::start(run, FEW, &mut report)?;
    let many = Hosts::start(run, many, &mut report)?;
    run.turns()
        .compare("", &[few.route(), many.route()], &mut report)?;
    report.print(&[(&many.subject, &few.subject)]);
    Ok(())
}

impl Hosts {
    fn start(run: &Run<'_>, count: u32, report: &mut Report) -> Result<Self> {
        let (session, binaries) = (&run.session, run.binaries);
        let subject = format!("{count} remote endpoints");
        let label = format!("r{count}");
        eprintln!("starting two hosts, one of them with {subject} …");
        let underlay = Underlay::build(
            session,
            &label,
            &["a", "b"],
            Wiring::direct().at_full_speed(),
        )?;
        let [a, b] = underlay.machines() else {
            bail!("BUG: expected an underlay with two hosts")
        };
        let real = vec![
            Node::on(a).blocks("wide", &["10.0.0.0/24"]),
            Node::on(b)
                .blocks("wide", &["10.0.1.0/24"])
                .endpoint("wide", FAR.into(), None),
        ];
        let mut all = real.clone();
        all.extend(generate_nodes(session.directory(), &label, count - 1)?);
        let networks = vec![Network::new("wide", 4096, &["10.0.0.0/8"])];
        let defaults = Limits::default();
        let limits = Limits {
            routes: defaults.routes.max(count + count / 8),
            ..defaults
        };
        let config = StaticConfig::new(all, networks.clone()).limits(limits);

        let mut host_a = Host::prepare(session, &label, a, &config, binaries)?;
        host_a.ready_within(START_TIMEOUT);
        let started = Instant::now();
        host_a.start_agent()?;
        let ready = started.elapsed();
        let host_b = Host::start(
            session,
            &label,
            b,
            &StaticConfig::new(real, networks),
            binaries,
        )?;

        let near = Container::new(session, &format!("{label}-near"))?;
        let far = Container::new(session, &format!("{label}-far"))?;
        near.attach(&host_a, "wide", &[])?;
        far.attach(&host_b, "wide", &["--ip", &FAR.to_string()])?;
        let status = host_a.status()?;
        add_status(&subject, &status, count, report)?;
        report.add(&subject, "start", "ready", "ms", ready.as_secs_f64() * 1e3);
        report.add(
            &subject,
            "start",
            "agent_rss",
            "MB",
            Process::agent_of(&host_a)?.resident_megabytes()?,
        );
        Ok(Self {
            subject,
            near,
            far,
            _both: [host_a, host_b],
            _underlay: underlay,
        })
    }

    fn route(&self) -> (&str, Route) {
        let route = Route {
            client: self.near.namespace().clone(),
            server: self.far.namespace().clone(),
            address: FAR.into(),
        };
        (&self.subject, route)
    }
}

/// Nodes with `count` single addresses among them, each with its own file.
fn generate_nodes(directory: &Path, label: &str, count: u32) -> Result<Vec<Node>> {
    let mut nodes = Vec::new();
    let mut next = 0;
    for number in 0..NODES {
        let share =
            count / u32::from(NODES) + u32::from(u32::from(number) < count % u32::from(NODES));
        let path = directory.join(format!("{label}-endpoints-{number}"));
        write_entries(&path, next..next + share)
            .with_context(|| format!("could not write {}", path.display()))?;
        next += share;
        let address = Ipv4Addr::new(192, 0, 2, 100 + number);
        nodes.push(Node::new(&format!("imagined{number}"), address.into()).endpoints_from(&path));
    }
    Ok(nodes)
}

fn write_entries(path: &Path, entries: std::ops::Range<u32>) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for entry in entries {
        writeln!(file, "wide {}", IpAddr::from(Ipv4Addr::from(FIRST + entry)))?;
    }
    Ok(file.flush()?)
}

fn add_status(subject: &str, status: &Value, expected: u32, report: &mut Report) -> Result<()> {
    let number = |key: &str| {
        status
            .get(key)
            .and_then(Value::as_f64)
            .with_context(|| format!("`overlay status` has no field {key}: {status}"))
    };
    let routes = number("routes")?;
    if (routes - f64::from(expected)).abs() > 0.5 {
        bail!("the agent has {routes} exact routes instead of {expected}");
    }
    report.add(
        subject,
        "start",
        "maps_written",
        "ms",
        number("programmed_ms")?,
    );
    let maps = status
        .get("maps")
        .and_then(Value::as_array)
        .context("`overlay status` lists no maps")?;
    let bytes: Option<f64> = maps
        .iter()
        .map(|map| map.get("bytes").and_then(Value::as_f64))
        .sum();
    let bytes = bytes.context("`overlay status` lists a map without its size")?;
    report.add(subject, "start", "map_memory", "MB", bytes / 1e6);
    Ok(())
}
