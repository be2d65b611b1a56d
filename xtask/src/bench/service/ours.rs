//! Two hosts of a swarm, with a client on the first and the task of one service on the second.

use std::{net::IpAddr, ops::Range, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Binaries, Container, Host, Namespace, Session, Swarm, Wiring, api::Api, interrupt, service,
};
use serde_json::{Value, json};

use crate::bench::measure::Route;

const NETWORK: &str = "bench";
/// A network without services.
const PLAIN: &str = "plain";
const SERVICE: &str = "measured";
const CLIENT: &str = "client";

/// Number of concurrent requests for new services: the managers write what they agree on together at once.
const CONCURRENCY: u32 = 16;

/// Number of requests for one service while the managers are too busy.
const ATTEMPTS: u32 = 20;

/// The agent's answer while there is no leader.
const UNAVAILABLE: &str = "status 503";

/// The agent's answer if the service exists.
const CONFLICT: &str = "status 409";

/// How long both hosts may take to program the services.
const PROGRAMMED: Duration = Duration::from_mins(2);

/// The cluster, and the number of its services.
pub(super) struct Ours {
    client: Container,
    /// A second container beside the client, which never uses a service: for a minute, a task remembers which ports
    /// of a client it has answered, whether through the VIP or not.
    bystander: Container,
    task: Container,
    address: IpAddr,
    /// The task's address in the network without services.
    plain: IpAddr,
    vip: IpAddr,
    services: u32,
    swarm: Swarm,
}

impl Ours {
    /// Starts a cluster with one service; its agents have these lines in their configuration.
    pub(super) fn start(session: &str, lines: &str, binaries: &Binaries) -> Result<Self> {
        // Otherwise managers wait for the disk thousands of times.
        let session = Session::open(session)?.in_memory()?;
        let wiring = Wiring::direct().at_full_speed();
        let swarm = Swarm::configured(session, wiring, &["a", "b"], 1, binaries, lines)?;
        swarm.network(NETWORK, &["--subnet", "10.64.0.0/16"])?;
        make(&swarm[0].api(), SERVICE)?;
        let (client, _) = swarm.guest(0, NETWORK, CLIENT)?;
        let task = Container::new(swarm.session(), "task")?;
        let eth0 = task.attach(&swarm[1], NETWORK, &["--service", SERVICE])?;
        swarm.network(PLAIN, &["--subnet", "10.65.0.0/24"])?;
        let (bystander, _) = swarm.guest(0, NETWORK, "bystander")?;
        bystander.attach(&swarm[0], PLAIN, &[])?;
        let eth1 = task.attach(&swarm[1], PLAIN, &[])?;
        let vips = service::resolve(&swarm[0], NETWORK, SERVICE)?;
        let vip = vips
            .first()
            .copied()
            .context("the service has no virtual IP")?;
        Ok(Self {
            address: eth0.need_v4()?.into(),
            plain: eth1.need_v4()?.into(),
            vip,
            client,
            bystander,
            task,
            services: 1,
            swarm,
        })
    }

    /// The client's host, which does the load balancing.
    pub(super) fn near(&self) -> &Host {
        &self.swarm[0]
    }

    /// The client, and names for its queries.
    pub(super) fn names(&self) -> (&Namespace, [&'static str; 2]) {
        (self.client.namespace(), [SERVICE, CLIENT])
    }

    /// Creates services until there are `count`; they have no tasks.
    pub(super) fn add_services(&mut self, count: u32) -> Result<()> {
        let api = self.swarm[0].api();
        let (first, added) = (self.services, count.saturating_sub(self.services));
        thread::scope(|scope| {
            let makers: Vec<_> = (0..CONCURRENCY)
                .map(|part| {
                    let begin = first + added * part / CONCURRENCY;
                    let end = first + added * (part + 1) / CONCURRENCY;
                    let api = &api;
                    scope.spawn(move || make_all(api, begin..end))
                })
                .collect();
            let mut made = makers.into_iter().map(|maker| match maker.join() {
                Ok(made) => made,
                Err(panic) => std::panic::resume_unwind(panic),
            });
            made.by_ref().collect::<Result<()>>()
        })?;
        self.services = self.services.max(count);
        self.await_services()
    }

    fn await_services(&self) -> Result<()> {
        for host in self.swarm.hosts() {
            let mut rows = 0.0;
            let programmed = interrupt::poll_until(PROGRAMMED, || {
                rows = map_entries(host, "VIP").unwrap_or_default();
                rows >= f64::from(self.services)
            })?;
            ensure!(
                programmed,
                "only {rows} of {} services are in the map VIP on host {}",
                self.services,
                host.name()
            );
        }
        Ok(())
    }

    /// To the task's own address, from a container that uses no service.
    pub(super) fn direct(&self) -> Route {
        Route {
            client: self.bystander.namespace().clone(),
            ..self.route(self.address)
        }
    }

    /// The same in a network without services.
    pub(super) fn without_services(&self) -> Route {
        Route {
            address: self.plain,
            ..self.direct()
        }
    }

    pub(super) fn vip(&self) -> Route {
        self.route(self.vip)
    }

    fn route(&self, address: IpAddr) -> Route {
        Route {
            client: self.client.namespace().clone(),
            server: self.task.namespace().clone(),
            address,
        }
    }
}

fn make_all(api: &Api, numbers: Range<u32>) -> Result<()> {
    for number in numbers {
        interrupt::check()?;
        make(api, &format!("s{number}"))?;
    }
    Ok(())
}

fn make(api: &Api, name: &str) -> Result<()> {
    let request = json!({ "name": name, "networks": [NETWORK] });
    let mut made = api.post("/services", &request);
    for _ in 1..ATTEMPTS {
        match &made {
            Err(error) if is(error, UNAVAILABLE) => {}
            Ok(_) | Err(_) => break,
        }
        interrupt::pause(Duration::from_secs(1))?;
        made = match api.post("/services", &request) {
            // The earlier attempt succeeded, but its answer came too late.
            Err(error) if is(&error, CONFLICT) => Ok(Value::Null),
            made => made,
        };
    }
    made.map(drop)
        .with_context(|| format!("could not create service {name}"))
}

fn is(error: &anyhow::Error, status: &str) -> bool {
    format!("{error:#}").contains(status)
}

fn map_entries(host: &Host, name: &str) -> Option<f64> {
    let status = host.api().get("/status").ok()?;
    let maps = status["maps"].as_array()?;
    maps.iter().find(|map| map["name"] == name)?["entries"].as_f64()
}
