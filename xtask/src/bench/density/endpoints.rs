//! Many endpoints of one network on one host.

use std::{net::Ipv4Addr, time::Instant};

use anyhow::{Context, Result, bail};
use overlay_tests::{
    Container, Host, Namespace, StaticConfig, Underlay, Wiring, interrupt,
    neighbours::NeighbourLimit,
    static_config::{Limits, Network, Node},
    traffic::sweep,
};
use serde_json::json;

use super::Run;
use crate::bench::{agent_use::Process, measure::Route, progress::Progress, report::Report};

/// The number of endpoints in the baseline.
const FEW: u32 = 16;

const NETWORK: &str = "dense";

/// A host with many endpoints, and one endpoint on another host.
struct Hosts {
    subject: String,
    members: Vec<(Namespace, Ipv4Addr)>,
    far: Container,
    far_address: Ipv4Addr,
    near_host: Host,
    _far_host: Host,
    _underlay: Underlay,
}

/// Attaches `many` endpoints, pings all of them, and compares with a few.
pub(super) fn show(run: &Run<'_>, many: u32) -> Result<()> {
    let mut report = Report::default();
    let few = Hosts::start(run, FEW, &mut report)?;
    let many = Hosts::start(run, many, &mut report)?;
    let limit = raise_neighbour_limit(many.members.len())?;
    few.ping_all()?;
    many.ping_all()?;
    drop(limit);
    let (both, turns) = ([&few, &many], run.turns());
    turns.compare("", &both.map(Hosts::to_other_host), &mut report)?;
    turns.compare("local-", &both.map(Hosts::to_first), &mut report)?;
    report.print(&[(&many.subject, &few.subject)]);
    Ok(())
}

impl Hosts {
    fn start(run: &Run<'_>, count: u32, report: &mut Report) -> Result<Self> {
        let label = format!("d{count}");
        let underlay = Underlay::build(
            &run.session,
            &label,
            &["a", "b"],
            Wiring::direct().at_full_speed(),
        )?;
        let [a, b] = underlay.machines() else {
            bail!("BUG: expected an underlay with two hosts")
        };
        let nodes = vec![
            Node::on(a).blocks(NETWORK, &["10.2.0.0/17"]),
            Node::on(b).blocks(NETWORK, &["10.2.128.0/24"]),
        ];
        let networks = vec![Network::new(NETWORK, 4096, &["10.2.0.0/16"])];
        let mut limits = Limits::default();
        limits.endpoints = limits.endpoints.max(count + 16);
        let config = StaticConfig::new(nodes, networks).limits(limits);
        let start = |machine| Host::start(&run.session, &label, machine, &config, run.binaries);
        let (near_host, far_host) = (start(a)?, start(b)?);
        let far = Container::new(&run.session, &format!("{label}-far"))?;
        let mut hosts = Self {
            subject: format!("{count} endpoints"),
            members: Vec::new(),
            far_address: far.attach(&far_host, NETWORK, &[])?.need_v4()?,
            far,
            near_host,
            _far_host: far_host,
            _underlay: underlay,
        };
        hosts.attach_all(run, &label, count, report)?;
        Ok(hosts)
    }

    fn attach_all(
        &mut self,
        run: &Run<'_>,
        label: &str,
        count: u32,
        report: &mut Report,
    ) -> Result<()> {
        let subject = &self.subject;
        let mut progress = Progress::new(u64::from(count.div_ceil(256) * 2));
        let mut namespaces = Vec::new();
        for number in 0..count {
            if number % 256 == 0 {
                progress.step(&format!("{subject}: creating namespace {number}"));
            }
            namespaces.push(run.session.bare_namespace(&format!("{label}-{number}"))?);
        }
        for (number, namespace) in namespaces.into_iter().enumerate() {
            if number % 256 == 0 {
                progress.step(&format!("{subject}: attaching endpoint {number}"));
            }
            interrupt::check()?;
            let started = Instant::now();
            let address = attach(&self.near_host, NETWORK, &namespace, &format!("c{number}"))?;
            report.add(
                subject,
                "attach",
                "time",
                "ms",
                started.elapsed().as_secs_f64() * 1e3,
            );
            self.members.push((namespace, address));
        }
        report.add(
            subject,
            "attach",
            "agent_rss",
            "MB",
            Process::agent_of(&self.near_host)?.resident_megabytes()?,
        );
        Ok(())
    }

    /// Pings every endpoint from the first one and from the other host. All must respond.
    fn ping_all(&self) -> Result<()> {
        let addresses: Vec<Ipv4Addr> = self.members.iter().map(|(_, address)| *address).collect();
        let (first, first_address) = self.members.first().context("BUG: no endpoints")?;
        for (from, namespace, source) in [
            ("the same host", first, *first_address),
            ("another host", self.far.namespace(), self.far_address),
        ] {
            let started = Instant::now();
            let silent = sweep(namespace, &addresses)?;
            println!(
                "{} of {} endpoints responded to pings from {from} in {:.2} s",
                addresses.len() - silent.len(),
                addresses.len(),
                started.elapsed().as_secs_f64()
            );
            if let Some(address) = silent.first() {
                let explanation = self
                    .near_host
                    .overlay(&["explain", &source.to_string(), &address.to_string()])
                    .unwrap_or_else(|error| format!("{error:#}"));
                bail!("{address} did not respond; output of `overlay explain`:\n{explanation}");
            }
        }
        Ok(())
    }

    fn to_other_host(&self) -> (&str, Route) {
        self.route_of_last(self.far.namespace(), self.far_address)
    }

    fn to_first(&self) -> (&str, Route) {
        let (first, address) = &self.members[0];
        self.route_of_last(first, *address)
    }

    fn route_of_last(&self, server: &Namespace, address: Ipv4Addr) -> (&str, Route) {
        let route = Route {
            client: self.members[self.members.len() - 1].0.clone(),
            server: server.clone(),
            address: address.into(),
        };
        (&self.subject, route)
    }
}

/// Attaches a namespace through the API, which saves starting a process. Returns its address.
pub(crate) fn attach(
    host: &Host,
    network: &str,
    namespace: &Namespace,
    name: &str,
) -> Result<Ipv4Addr> {
    let request = json!({ "netns": namespace.path(), "network": network, "name": name });
    let response = host.api().post("/endpoints", &request).with_context(|| {
        let log = host.log_tail();
        format!("could not attach {name}; last lines of the agent's log:\n{log}")
    })?;
    ipv4_address(&response)
        .with_context(|| format!("no IPv4 address in the response for {name}: {response}"))
}

/// Two sweeps need two neighbour entries for each endpoint.
fn raise_neighbour_limit(endpoints: usize) -> Result<NeighbourLimit> {
    let entries = 8 * endpoints as u64;
    let limit = NeighbourLimit::raise(entries)?.context(
        "could not raise the size limit of the neighbour table: run this benchmark in the host's initial network \
         namespace",
    )?;
    if limit.before() < entries {
        println!(
            "temporarily raised net.ipv4.neigh.default.gc_thresh3 from {} to {entries}",
            limit.before()
        );
    }
    Ok(limit)
}

/// The address in a response that contains `"ipv4": "10.2.0.2/16"`.
fn ipv4_address(response: &serde_json::Value) -> Option<Ipv4Addr> {
    response["ipv4"].as_str()?.split('/').next()?.parse().ok()
}
