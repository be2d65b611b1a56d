//! Hosts that form a cluster by `swarm init` and `swarm join`, as a user would do it.

use std::{
    collections::BTreeSet,
    io::{Write as _, stderr},
    net::{IpAddr, SocketAddr},
    ops::Index,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{
    Binaries, Container, Host, Session, Underlay, Wiring, container::Attached, interrupt,
    traffic::ping,
};

/// How long the cluster may take to agree on a change.
pub const AGREED: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Worker,
    Manager,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

/// Hosts on one underlay, each with an agent. If the thread panics, the drop prints the agents' states and logs.
#[derive(Debug)]
pub struct Swarm {
    hosts: Vec<Host>,
    underlay: Underlay,
    session: Session,
}

impl Swarm {
    /// Starts an agent on each host, without a cluster.
    pub fn apart(names: &[&str]) -> Result<Self> {
        Self::apart_on(Wiring::default(), names)
    }

    /// [`Swarm::apart`] on an underlay with this wiring.
    pub fn apart_on(wiring: Wiring, names: &[&str]) -> Result<Self> {
        Self::apart_in(Session::for_test()?, wiring, names, &Binaries::find()?, "")
    }

    /// [`Swarm::apart_on`] with given programs and further lines of configuration, in a given session.
    pub fn apart_in(
        session: Session,
        wiring: Wiring,
        names: &[&str],
        binaries: &Binaries,
        lines: &str,
    ) -> Result<Self> {
        let mut swarm = Self::prepare(session, wiring, names, binaries, lines)?;
        Host::start_agents(&mut swarm.hosts)?;
        Ok(swarm)
    }

    fn prepare(
        session: Session,
        wiring: Wiring,
        names: &[&str],
        binaries: &Binaries,
        lines: &str,
    ) -> Result<Self> {
        let underlay = Underlay::build(&session, "u", names, wiring)?;
        let host = |machine| Host::of_swarm(&session, "host", machine, binaries, lines);
        let hosts = underlay
            .machines()
            .iter()
            .map(host)
            .collect::<Result<_>>()?;
        Ok(Self {
            hosts,
            underlay,
            session,
        })
    }

    /// The first host creates the cluster, and the others join: `managers` of them are managers, the rest workers.
    pub fn start(names: &[&str], managers: usize) -> Result<Self> {
        let swarm = Self::start_on(Wiring::default(), names, managers)?;
        if managers > 1 {
            swarm.await_votes()?;
        }
        Ok(swarm)
    }

    /// [`Swarm::start`] on an underlay with this wiring.
    pub fn start_on(wiring: Wiring, names: &[&str], managers: usize) -> Result<Self> {
        Self::apart_on(wiring, names)?.joined(managers)
    }

    /// [`Swarm::start`] with given programs and wiring, in a given session.
    pub fn in_session(
        session: Session,
        wiring: Wiring,
        names: &[&str],
        managers: usize,
        binaries: &Binaries,
    ) -> Result<Self> {
        Self::configured(session, wiring, names, managers, binaries, "")
    }

    /// [`Swarm::in_session`] with further lines in every agent's configuration.
    pub fn configured(
        session: Session,
        wiring: Wiring,
        names: &[&str],
        managers: usize,
        binaries: &Binaries,
        lines: &str,
    ) -> Result<Self> {
        Self::apart_in(session, wiring, names, binaries, lines)?.joined(managers)
    }

    /// The first `members` hosts form a cluster with one manager. The others stay outside, and their agents are not
    /// started. `lines` are added to every agent's configuration.
    pub fn with(wiring: Wiring, names: &[&str], members: usize, lines: &str) -> Result<Self> {
        Self::besides(
            Session::for_test()?,
            wiring,
            names,
            members,
            &Binaries::find()?,
            lines,
        )
    }

    /// [`Swarm::with`] with given programs, in a given session.
    pub fn besides(
        session: Session,
        wiring: Wiring,
        names: &[&str],
        members: usize,
        binaries: &Binaries,
        lines: &str,
    ) -> Result<Self> {
        let mut swarm = Self::prepare(session, wiring, names, binaries, lines)?;
        Host::start_agents(&mut swarm.hosts[..members])?;
        swarm.init(0)?;
        for place in 1..members {
            swarm.join(place, Role::Worker)?;
        }
        swarm.await_members(members)?;
        Ok(swarm)
    }

    fn joined(self, managers: usize) -> Result<Self> {
        self.init(0)?;
        for place in 1..self.hosts.len() {
            let role = if place < managers {
                Role::Manager
            } else {
                Role::Worker
            };
            self.join(place, role)?;
        }
        self.await_members(self.hosts.len())?;
        Ok(self)
    }

    /// Creates a cluster of one host.
    pub fn init(&self, place: usize) -> Result<String> {
        let address = self.hosts[place].machine().address().to_string();
        self.hosts[place].overlay(&["swarm", "init", "--advertise-addr", &address])
    }

    /// Joins a host to the cluster of the first one.
    pub fn join(&self, place: usize, role: Role) -> Result<String> {
        let token = self.token(role)?;
        let host = &self.hosts[place];
        let own = host.machine().address().to_string();
        let manager = SocketAddr::new(self.hosts[0].machine().address(), 2377).to_string();
        host.overlay(&[
            "swarm",
            "join",
            "--token",
            &token,
            "--advertise-addr",
            &own,
            &manager,
        ])
    }

    /// The join token for a role, from the first host.
    pub fn token(&self, role: Role) -> Result<String> {
        let printed = self.hosts[0].overlay(&["swarm", "join-token", "--quiet", role.name()])?;
        Ok(printed.trim().to_owned())
    }

    /// Waits until every agent lists all nodes as alive.
    pub fn await_members(&self, count: usize) -> Result<()> {
        for host in &self.hosts[..count] {
            let others = count as u64 - 1;
            let know = || {
                host.status().is_ok_and(|status| {
                    let gossip = &status["cluster"]["gossip"];
                    gossip["alive"] == others && gossip["failed"] == 0
                })
            };
            ensure!(
                interrupt::wait_until(AGREED, know)?,
                "host {} does not know {others} others: {}; its agent's log ends:\n{}",
                host.name(),
                host.status()?["cluster"],
                host.log_tail()
            );
        }
        Ok(())
    }

    /// Waits until the votes of all managers count. Before that, the swarm does not survive the loss of the first.
    fn await_votes(&self) -> Result<()> {
        let all_count = || {
            let report = self.hosts[0].cli(&["doctor"]).output();
            report.is_ok_and(|report| {
                let report = String::from_utf8_lossy(&report.stdout);
                let pending = ["cannot vote yet", "promoted to manager"];
                !pending.iter().any(|phrase| report.contains(phrase))
            })
        };
        ensure!(
            interrupt::wait_until(AGREED, all_count)?,
            "a manager has no vote; the first one's log ends:\n{}",
            self.hosts[0].log_tail()
        );
        Ok(())
    }

    /// Creates an attachable network from the first host.
    pub fn network(&self, name: &str, options: &[&str]) -> Result<()> {
        let mut arguments = vec!["network", "create", "--attachable"];
        arguments.extend(options);
        let needs_tunnel = options
            .iter()
            .any(|it| it.contains("encrypted") || it.contains("ingress"));
        if crate::lanes::is_everywhere() && !needs_tunnel {
            arguments.push("--opt=direct-routing");
        }
        arguments.push(name);
        self.hosts[0].overlay(&arguments).map(drop)
    }

    /// The names of the networks that `network ls` shows on a host.
    pub fn networks(&self, place: usize) -> Result<BTreeSet<String>> {
        let listed = self.hosts[place].overlay_json(&["network", "ls"])?;
        let networks = listed.as_array().context("no list of networks")?.iter();
        networks
            .map(|network| Ok(text(network, &["name"])?.to_owned()))
            .collect()
    }

    /// Creates a container and attaches it.
    pub fn guest(&self, place: usize, network: &str, name: &str) -> Result<(Container, Attached)> {
        self.guest_with(place, network, name, &[])
    }

    /// The same with further options of `attach`.
    pub fn guest_with(
        &self,
        place: usize,
        network: &str,
        name: &str,
        options: &[&str],
    ) -> Result<(Container, Attached)> {
        let container = Container::new(&self.session, name)?;
        let eth0 = container.attach(&self.hosts[place], network, options)?;
        Ok((container, eth0))
    }

    /// The hosts, in the order of their names.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// One of them, to start and stop its agent.
    pub fn host_mut(&mut self, place: usize) -> &mut Host {
        &mut self.hosts[place]
    }

    pub fn session(&self) -> &Session {
        &self.session
    }

    pub fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    pub fn underlay(&self) -> &Underlay {
        &self.underlay
    }

    /// Index of the leader's host; `None` while `asked` knows none.
    pub fn leader(&self, asked: usize) -> Option<usize> {
        let nodes = self.hosts[asked].overlay_json(&["node", "ls"]).ok()?;
        let leads = |node: &&Value| node["manager_status"]["leader"] == true;
        let leader = nodes.as_array()?.iter().find(leads)?;
        let hostname = leader["description"]["hostname"].as_str()?;
        self.hosts.iter().position(|host| host.name() == hostname)
    }
}

impl Index<usize> for Swarm {
    type Output = Host;

    fn index(&self, place: usize) -> &Host {
        &self.hosts[place]
    }
}

/// Waits until `from` gets a reply from `to`; returns the time until then.
pub fn await_reply(from: &Container, to: IpAddr, limit: Duration) -> Result<Duration> {
    let begun = std::time::Instant::now();
    let replied = interrupt::poll_until(limit, || {
        ping(from.namespace(), to, 1).is_ok_and(crate::traffic::PingCount::is_complete)
    })?;
    ensure!(
        replied,
        "{to} does not answer {} within {} s",
        from.name(),
        limit.as_secs()
    );
    Ok(begun.elapsed())
}

/// A value of JSON output by its path, as text.
pub fn text<'a>(value: &'a Value, path: &[&str]) -> Result<&'a str> {
    let found = path.iter().fold(value, |value, key| &value[*key]);
    found
        .as_str()
        .with_context(|| format!("no text at {} in {value}", path.join(".")))
}

impl Drop for Swarm {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for host in &self.hosts {
            for question in [
                &["status", "--all"][..],
                &["stats"],
                &["node", "ls"],
                &["network", "ls"],
            ] {
                let output = host.overlay(question);
                let output = output.unwrap_or_else(|error| format!("{error:#}"));
                let what = question.join(" ");
                drop(writeln!(
                    stderr(),
                    "overlay {what} on {}:\n{output}",
                    host.name()
                ));
            }
        }
    }
}
