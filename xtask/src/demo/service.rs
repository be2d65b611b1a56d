//! A service with nginx tasks on all hosts, behind a virtual IP and a published port.

use std::{net::SocketAddr, thread};

use anyhow::Result;
use overlay_tests::{
    Host, Nginx, Service,
    service::{await_service, published, resolve},
    traffic::Target,
};

use super::{
    checks::Checks,
    cluster::{BLUE, Cluster, Member},
};

pub(super) const NAME: &str = "web";
const PORT: u16 = 8080;
const TASKS_PER_HOST: usize = 2;

/// Requests to each address, and the clients that make them.
const REQUESTS: u32 = 1000;
const CLIENTS: u32 = 4;

pub(super) struct Web {
    tasks: Vec<Nginx>,
    pub(super) vip: SocketAddr,
}

impl Web {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let publish = format!("--publish={PORT}:80");
        let mut service = Service::create(&cluster.swarm, NAME, &["--network", BLUE, &publish])?;
        let hosts: Vec<usize> = (0..cluster.hosts().len()).collect();
        service.start_tasks(&hosts.repeat(TASKS_PER_HOST))?;
        let vip = service.vip(0, BLUE)?;
        Ok(Self {
            tasks: service.into_tasks(),
            vip,
        })
    }

    pub(super) fn asked_by(&self, client: &Member) -> Target {
        Target::http(client.container.namespace(), self.vip)
    }

    pub(super) fn show(&self, cluster: &Cluster, checks: &mut Checks) -> Result<()> {
        let tasks = self.tasks.len();
        let listed = resolve(&cluster.hosts()[0], BLUE, &format!("tasks.{NAME}"))?;
        let listed = listed.iter().filter(|it| it.is_ipv4()).count();
        checks.check(
            listed == tasks,
            &format!(
                "Service discovery: {NAME} resolves to the virtual IP {}, and tasks.{NAME} to {listed} nginx tasks",
                self.vip.ip()
            ),
        );
        let at_vip = self.asked_by(&cluster.blue[0]);
        self.balancing("Load balancing", &[at_vip], checks)?;
        let hosts = cluster.hosts().iter();
        let at_ports: Vec<_> = hosts.map(|host| from_outside(cluster, host)).collect();
        let label = format!("Published port {PORT}, on every host");
        self.balancing(&label, &at_ports, checks)?;
        self.client_ip(cluster, checks)
    }

    /// Each target must spread its requests over all tasks.
    fn balancing(&self, label: &str, targets: &[Target], checks: &mut Checks) -> Result<()> {
        let (mut sent, mut answered, mut tasks) = (0, 0, self.tasks.len());
        for target in targets {
            await_service(target)?;
            let record = target.request_concurrently(REQUESTS, CLIENTS)?;
            sent += record.attempts().len();
            answered += record.attempts().len() - record.failures().count();
            tasks = tasks.min(record.answers().len());
        }
        checks.check(
            answered == sent && tasks == self.tasks.len(),
            &format!(
                "{label}: {answered} of {sent} requests are answered, by {tasks} of {} tasks",
                self.tasks.len()
            ),
        );
        Ok(())
    }

    fn client_ip(&self, cluster: &Cluster, checks: &mut Checks) -> Result<()> {
        let address = cluster.outside().machine().address();
        let (mut logged, mut kept) = (0, 0);
        for task in &self.tasks {
            let mut requests = task.requests()?;
            requests.retain(|it| it.client != cluster.blue[0].v4);
            logged += requests.len();
            kept += requests.iter().filter(|it| it.client == address).count();
        }
        checks.check(
            logged > 0 && kept == logged,
            &format!(
                "Client IP: nginx logs the real client, {address}, for {kept} of {logged} requests to that port"
            ),
        );
        Ok(())
    }
}

impl Drop for Web {
    /// Each task takes seconds to drain, so all do it at the same time.
    fn drop(&mut self) {
        thread::scope(|scope| {
            for task in self.tasks.drain(..) {
                scope.spawn(move || drop(task));
            }
        });
    }
}

/// Requests from outside the cluster to the published port of `host`.
pub(super) fn from_outside(cluster: &Cluster, host: &Host) -> Target {
    Target::http(cluster.outside().namespace(), published(host, PORT))
}
