//! A swarm whose first node has a network card of the virtual machine. A client outside reaches a task on the second node
//! through a published port of the first.

use anyhow::{Result, ensure};
use overlay_tests::{
    Binaries, Container, Service, Session, Swarm, Wiring, interrupt, swarm::AGREED,
};

use super::{Location, Part, Route};
use crate::bench::measure::PORT;

pub(super) fn build(
    name: &str,
    xdp: &str,
    binaries: &Binaries,
) -> Result<Part<(Container, Swarm)>> {
    let wiring = Wiring {
        cards: true,
        ..Wiring::default().at_full_speed()
    };
    let lines = format!("services: {{xdp: {xdp}}}\n");
    let swarm = Swarm::besides(
        Session::open(name)?,
        wiring,
        &["a", "b", "x"],
        2,
        binaries,
        &lines,
    )?;
    swarm.network("blue", &[])?;
    let ports = ["tcp", "udp"].map(|protocol| format!("--publish={PORT}:{PORT}/{protocol}"));
    Service::create(&swarm, "web", &["--network=blue", &ports[0], &ports[1]])?;
    let task = Container::new(swarm.session(), "task")?;
    task.attach(&swarm[1], "blue", &["--service", "web"])?;
    let route = Route {
        client: swarm[2].namespace().clone(),
        server: task.namespace().clone(),
        address: swarm[0].machine().address(),
    };
    let (client, port) = (
        swarm[2].machine().address().to_string(),
        format!("{}:{PORT}", route.address),
    );
    let is_served = || swarm[0].overlay(&["explain", &client, &port]).is_ok();
    ensure!(
        interrupt::wait_until(AGREED, is_served)?,
        "{name}: the first node does not know the task"
    );
    Ok(((task, swarm), vec![(Location::Mesh, route)]))
}
