//! Our overlay as a cluster: a manager and a worker, two containers on the first and one on the second.

use anyhow::Result;
use overlay_tests::{
    Binaries, Container, Service, Session, Swarm, Wiring,
    lanes::{DIRECT, await_reason},
};

use super::Route;

#[derive(Debug)]
pub(super) struct Resources {
    containers: Vec<Container>,
    swarm: Swarm,
}

/// The most rules in one list.
const MAX_RULES: usize = 1000;

impl Resources {
    pub(super) fn route_directly(&self) -> Result<()> {
        self.swarm[0].overlay(&["network", "update", "--opt=direct-routing", "blue"])?;
        await_reason(&self.swarm[0], "b", DIRECT);
        await_reason(&self.swarm[1], "a", DIRECT);
        Ok(())
    }

    /// Gives the measured containers their share of the rules, and the rest to further containers.
    pub(super) fn add_rules(&mut self, count: usize) -> Result<()> {
        let length = MAX_RULES.min(count / 2);
        for (place, measured) in [(0, &["one", "two"][..]), (1, &["far"])] {
            let mut names: Vec<String> = measured.iter().map(|name| (*name).to_owned()).collect();
            while names.len() * 2 * length < count {
                let name = format!("idle-{place}-{}", names.len());
                self.containers
                    .push(self.swarm.guest(place, "blue", &name)?.0);
                names.push(name);
            }
            for name in &names {
                let flag = |key: &str| {
                    let others = (3..length).map(|number| format!(" {key}-{name}-{number}:80"));
                    format!("--allow-{key}=one two far{}", others.collect::<String>())
                };
                self.swarm[place].overlay(&[
                    "endpoint",
                    "update",
                    &flag("from"),
                    &flag("to"),
                    name,
                ])?;
            }
        }
        Ok(())
    }
}

/// `options` are those of the network, and `settings` those of the agents.
pub(super) fn build(
    name: &str,
    wiring: Wiring,
    (options, settings): (&[&str], &str),
    binaries: &Binaries,
) -> Result<(Resources, Route, Route)> {
    let session = Session::open(name)?;
    let swarm = Swarm::configured(session, wiring, &["a", "b"], 1, binaries, settings)?;
    swarm.network("blue", options)?;
    let (one, _) = swarm.guest(0, "blue", "one")?;
    let (two, two_attached) = swarm.guest(0, "blue", "two")?;
    let (far, far_attached) = swarm.guest(1, "blue", "far")?;
    let route = |to: &Container, address: std::net::Ipv4Addr| Route {
        client: one.namespace().clone(),
        server: to.namespace().clone(),
        address: address.into(),
    };
    let remote = route(&far, far_attached.need_v4()?);
    let local = route(&two, two_attached.need_v4()?);
    Ok((
        Resources {
            containers: vec![one, two, far],
            swarm,
        },
        remote,
        local,
    ))
}

/// The same, with each server as the task of a service that has its name.
pub(super) fn with_services(
    name: &str,
    wiring: Wiring,
    binaries: &Binaries,
) -> Result<(Resources, Route, Route)> {
    let swarm = Swarm::in_session(Session::open(name)?, wiring, &["a", "b"], 1, binaries)?;
    swarm.network("blue", &[])?;
    let (one, _) = swarm.guest(0, "blue", "one")?;
    let task = |place: usize, name: &str| {
        let service = Service::create(&swarm, name, &["--network=blue"])?;
        let task = Container::new(swarm.session(), name)?;
        task.attach(&swarm[place], "blue", &["--service", name])?;
        service.await_running(1)?;
        let route = Route {
            client: one.namespace().clone(),
            server: task.namespace().clone(),
            address: service.vip(0, "blue")?.ip(),
        };
        anyhow::Ok((task, route))
    };
    let ((two, local), (far, remote)) = (task(0, "two")?, task(1, "far")?);
    let containers = vec![one, two, far];
    Ok((Resources { containers, swarm }, remote, local))
}
