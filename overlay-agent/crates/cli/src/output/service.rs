//! Output of `overlay service`.

use overlay_api::types::{ServiceInfo, ServicePort, ServiceTask};
use overlay_model::PublishedPort;
use serde_json::{Value, json};

use super::{Row, joined, pairs, short, time, with_fields};

impl Row for ServiceInfo {
    /// Docker's columns where they apply, then ours.
    const HEADERS: &'static [&'static str] = &["ID", "NAME", "MODE", "TASKS", "NETWORKS", "PORTS"];

    fn cells(&self, in_full: bool) -> Vec<String> {
        vec![
            self.handle(in_full),
            self.spec.name.clone(),
            self.endpoint.spec.mode.to_string(),
            tasks(self),
            joined(self.spec.networks.iter().map(|network| &network.name)),
            ports(&self.endpoint.ports, ", "),
        ]
    }

    fn handle(&self, in_full: bool) -> String {
        short(&self.id.to_string(), in_full)
    }

    fn fields(&self, in_full: bool) -> Result<Value, serde_json::Error> {
        let networks = self.spec.networks.iter().map(|network| &network.name);
        with_fields(
            self,
            [
                ("id", json!(self.handle(in_full))),
                ("name", json!(self.spec.name)),
                ("mode", json!(self.endpoint.spec.mode)),
                ("tasks", json!(tasks(self))),
                ("replicas", json!(tasks(self))),
                ("networks", json!(joined(networks))),
                ("ports", json!(ports(&self.endpoint.ports, ", "))),
                ("labels", json!(pairs(&self.spec.labels))),
            ],
        )
    }
}

impl Row for ServiceTask {
    const HEADERS: &'static [&'static str] = &[
        "ID",
        "NAME",
        "NODE",
        "NETWORK",
        "ADDRESS",
        "CURRENT STATE",
        "ERROR",
        "PORTS",
    ];

    fn cells(&self, in_full: bool) -> Vec<String> {
        vec![
            self.handle(in_full),
            self.name.clone(),
            self.node.clone(),
            joined(&self.networks),
            joined(&self.addresses),
            state(self),
            self.error.clone().unwrap_or_default(),
            ports(&self.ports, ","),
        ]
    }

    fn handle(&self, in_full: bool) -> String {
        short(&self.id, in_full)
    }

    fn fields(&self, in_full: bool) -> Result<Value, serde_json::Error> {
        with_fields(
            self,
            [
                ("id", json!(self.handle(in_full))),
                ("network", json!(joined(&self.networks))),
                ("address", json!(joined(&self.addresses))),
                ("current_state", json!(state(self))),
                ("error", json!(self.error.as_deref().unwrap_or_default())),
                ("ports", json!(ports(&self.ports, ","))),
            ],
        )
    }
}

/// Tasks that accept new flows, out of all tasks.
fn tasks(service: &ServiceInfo) -> String {
    let status = service.service_status;
    format!("{}/{}", status.running_tasks, status.desired_tasks)
}

fn state(task: &ServiceTask) -> String {
    if !task.node_answers {
        return "Down".to_owned();
    }
    let state = task.state.to_string();
    let mut letters = state.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// `*:8080->80/tcp`; nothing if there is none.
fn ports(ports: &[ServicePort], between: &str) -> String {
    let texts: Vec<String> = ports
        .iter()
        .map(|port| format!("{}{}", PublishedPort::from(port.clone()), clients(port)))
        .collect();
    texts.join(between)
}

/// Shows only the first allowed source, to keep the line short.
fn clients(port: &ServicePort) -> String {
    match (port.from.first(), port.from.len()) {
        (None, _) => String::new(),
        (Some(only), 1) => format!(" (from {only})"),
        (Some(first), count) => format!(" (from {first} +{})", count - 1),
    }
}

/// Output of `--pretty`, with an empty line between services.
pub(crate) fn services(services: &[ServiceInfo]) -> String {
    let texts: Vec<String> = services.iter().map(pretty).collect();
    texts.join("\n")
}

fn pretty(service: &ServiceInfo) -> String {
    let spec = &service.spec;
    let mut facts = vec![
        ("ID", service.id.to_string()),
        ("Name", spec.name.clone()),
        ("Created at", time::seconds(service.created_at)),
        ("Updated at", time::seconds(service.updated_at)),
        ("Endpoint mode", service.endpoint.spec.mode.to_string()),
        ("Tasks", tasks(service)),
        ("Drain", format!("{} s", spec.drain_s)),
    ];
    for network in &spec.networks {
        let own = service.endpoint.virtual_ips.iter();
        let own = own.filter(|vip| vip.network_id == network.target);
        let vips = joined(own.map(|vip| vip.addr));
        facts.push(("Network", format!("{} {vips}", network.name)));
    }
    for port in &service.endpoint.ports {
        let mode = port.publish_mode;
        let what = PublishedPort::from(port.clone());
        let from = if port.from.is_empty() {
            String::new()
        } else {
            format!(", from {}", joined(&port.from))
        };
        facts.push(("Published port", format!("{what} ({mode}{from})")));
    }
    if let Some(health) = &spec.health {
        let what = &health.probe;
        let (every, within) = (health.interval_ms, health.timeout_ms);
        let how = format!(
            "(interval {every} ms, timeout {within} ms, retries {})",
            health.retries
        );
        facts.push(("Health check", format!("{what} {how}")));
    }
    for problem in &service.task_errors {
        let (task, node) = (&problem.task, &problem.node);
        let text = format!("{task} on {node} is {}: {}", problem.state, problem.error);
        facts.push(("Task error", text));
    }
    for (name, value) in &spec.options {
        facts.push(("Option", format!("{name}={value}")));
    }
    for (name, value) in &spec.labels {
        facts.push(("Label", format!("{name}={value}")));
    }
    super::facts(&facts)
}
