//! What Docker has made of a variant: its containers, their addresses, and the services' virtual IPs and ports.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use ipnet::IpNet;
use serde_json::{Value, json};

use crate::{
    scene::{MANAGER, NODES, Scene},
    stack::{Driver, Protocol, Story, Variant},
};

/// The states of a task that will not run again.
const ENDED: [&str; 4] = ["complete", "failed", "rejected", "shutdown"];

/// The network of published ports.
pub(crate) const INGRESS: &str = "ingress";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) network: String,
    pub(crate) ip: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    pub(crate) published: u16,
    pub(crate) target: u16,
    pub(crate) protocol: Protocol,
}

/// A running task, or a plain container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// Its `TASK`.
    pub(crate) id: String,
    /// The same in both variants, whichever slots the scheduler has kept: `app_web#1`.
    pub(crate) label: String,
    pub(crate) service: Option<String>,
    pub(crate) place: usize,
    pub(crate) name: String,
    pub(crate) short_id: String,
    pub(crate) hostname: Option<String>,
    pub(crate) addresses: Vec<Address>,
    /// Those with `mode: host`, as Docker or our agent reports them.
    pub(crate) ports: Vec<Port>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) vips: Vec<Address>,
    /// Each with the name of its network.
    pub(crate) aliases: BTreeSet<(String, String)>,
    pub(crate) ingress_ports: Vec<Port>,
    /// Those that the file asks for; `published` is 0 if Docker chooses it.
    pub(crate) host_ports: Vec<Port>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deployed {
    pub(crate) members: Vec<Member>,
    pub(crate) services: Vec<Service>,
    /// The names of the networks with our driver.
    pub(crate) our_networks: BTreeSet<String>,
    /// The names of the internal networks.
    pub(crate) internal_networks: BTreeSet<String>,
    /// The names of the networks with Docker's driver and several subnets.
    pub(crate) split_networks: BTreeSet<String>,
    /// The subnets of the networks with Docker's driver.
    pub(crate) dockers_subnets: Vec<IpNet>,
    /// The errors of tasks that have failed, by their IDs.
    pub(crate) failures: BTreeMap<String, String>,
}

impl Deployed {
    /// Fails while Docker is still starting or stopping tasks.
    pub(crate) fn read(scene: &Scene, story: &Story, variant: &Variant) -> Result<Self> {
        let own = json!({"name": [variant.name]});
        let get = |kind| scene.get(MANAGER, &format!("{kind}?filters={own}"));
        let nodes = scene.get(MANAGER, "nodes")?;
        let networks = scene.get(MANAGER, "networks")?;
        let (services, tasks) = (get("services")?, get("tasks")?);
        let is_own = |name: &Value| text(name).starts_with(&variant.name);
        let named = |driver: Driver, subnets: usize| {
            let found = list(&networks).filter(|network| {
                is_own(&network["Name"])
                    && network["Driver"] == driver.name()
                    && list(&network["IPAM"]["Config"]).count() >= subnets
            });
            found.map(|network| text(&network["Name"])).collect()
        };
        let internal = list(&networks).filter(|it| is_own(&it["Name"]) && it["Internal"] == true);
        let of_docker = list(&networks)
            .filter(|it| is_own(&it["Name"]) && it["Driver"] == Driver::Docker.name());
        let ranges = of_docker.flat_map(|network| list(&network["IPAM"]["Config"]));
        let mut deployed = Self {
            dockers_subnets: ranges
                .map(|range| text(&range["Subnet"]).parse())
                .collect::<Result<_, _>>()?,
            internal_networks: internal.map(|network| text(&network["Name"])).collect(),
            our_networks: named(Driver::Ours, 0),
            split_networks: named(Driver::Docker, 2),
            ..Self::default()
        };
        let mut services: Vec<_> = list(&services)
            .filter(|service| is_own(&service["Spec"]["Name"]))
            .collect();
        services.sort_by_key(|service| text(&service["Spec"]["Name"]));
        for service in services {
            let name = text(&service["Spec"]["Name"]);
            let tasks: Vec<_> = list(&tasks)
                .filter(|task| task["ServiceID"] == service["ID"])
                .collect();
            for task in tasks
                .iter()
                .filter(|task| is_in(task, &["failed", "rejected"]))
            {
                let error = format!("{name}: {}", text(&task["Status"]["Err"]));
                deployed.failures.insert(text(&task["ID"]), error);
            }
            let settled = expect_settled(service, &tasks);
            settled.with_context(|| {
                format!(
                    "{name} does not settle; failed tasks: {:?}",
                    deployed.failures
                )
            })?;
            let running = tasks.into_iter().filter(|task| is_in(task, &["running"]));
            let mut running: Vec<_> = running
                .map(|task| (task["Slot"].as_u64(), place(task, &nodes), task))
                .collect();
            running.sort_by_key(|(slot, place, _)| (*slot, *place));
            for (rank, (_, place, task)) in (1..).zip(running) {
                let mut member = Member::of_task(task, &name, rank, place);
                let mut asked = list(&service["Endpoint"]["Ports"]).map(Port::of);
                let mut own = member.addresses.iter();
                // Docker takes no report of ports from a plugin.
                if asked.any(|port| port.published == 0)
                    && own.any(|address| deployed.our_networks.contains(&address.network))
                {
                    member.ports.extend(ports_of_agent(scene, &member)?);
                }
                deployed.members.push(member);
            }
            deployed.services.push(Service::of(service, &networks));
        }
        if let Some(container) = story.container {
            let path = format!("containers/{}-plain/json", variant.name);
            let found = scene.get(container.place, &path)?;
            if found["State"]["Running"] == true {
                deployed
                    .members
                    .push(Member::of_container(&found, container.place));
            }
        }
        Ok(deployed)
    }

    /// Whether a network of our driver leads this container outside.
    pub(crate) fn has_our_way_out(&self, member: &Member) -> bool {
        let mut networks = member.addresses.iter().map(|address| &address.network);
        networks.any(|it| self.our_networks.contains(it) && !self.internal_networks.contains(it))
    }

    /// Whether a container is on internal networks of our driver alone.
    pub(crate) fn is_enclosed(&self, member: &Member) -> bool {
        let mut networks = member.addresses.iter().map(|address| &address.network);
        networks.all(|it| self.our_networks.contains(it) && self.internal_networks.contains(it))
    }

    pub(crate) fn tasks<'d>(&'d self, service: &'d Service) -> impl Iterator<Item = &'d Member> {
        let members = self.members.iter();
        members.filter(|member| member.service.as_ref() == Some(&service.name))
    }
}

fn expect_settled(service: &Value, tasks: &[&Value]) -> Result<()> {
    let update = text(&service["UpdateStatus"]["State"]);
    ensure!(
        update.is_empty() || update.ends_with("completed"),
        "its update is in the state {update}"
    );
    let spec = &service["Spec"];
    let mut variables = list(&spec["TaskTemplate"]["ContainerSpec"]["Env"]);
    let is_ending = variables.any(|variable| text(variable).starts_with("AWAIT="));
    let goal = if is_ending { "complete" } else { "running" };
    let mut count = 0;
    for task in tasks {
        let desired = text(&task["DesiredState"]);
        let is_current = ["running", "complete"].contains(&desired.as_str())
            && task["JobIteration"] == service["JobStatus"]["JobIteration"];
        if is_current && is_in(task, &[goal]) {
            count += 1;
        } else {
            let state = &task["Status"]["State"];
            ensure!(
                is_in(task, &ENDED),
                "a task is {state}, and should be {desired}"
            );
        }
    }
    let mode = &spec["Mode"];
    let wanted = mode["Replicated"]["Replicas"].as_u64();
    let wanted = wanted.or(mode["ReplicatedJob"]["TotalCompletions"].as_u64());
    let wanted = wanted.unwrap_or(NODES.len() as u64);
    ensure!(count == wanted, "{count} of {wanted} tasks are {goal}");
    Ok(())
}

impl Member {
    fn of_task(task: &Value, service: &str, rank: u32, place: usize) -> Self {
        let id = text(&task["ID"]);
        let slot = task["Slot"].as_u64();
        let slot = slot.map_or_else(|| text(&task["NodeID"]), |slot| slot.to_string());
        let hostname = task["Spec"]["ContainerSpec"]["Hostname"]
            .as_str()
            .map(|template| {
                template
                    .replace("{{.Task.Slot}}", &slot)
                    .replace("{{.Node.Hostname}}", NODES[place])
                    .replace("{{.Service.Name}}", service)
            });
        let attachments = list(&task["NetworksAttachments"]);
        let addresses = attachments.map(|attachment| {
            Address::new(
                text(&attachment["Network"]["Spec"]["Name"]),
                &attachment["Addresses"][0],
            )
        });
        Self {
            label: format!("{service}#{rank}"),
            service: Some(service.to_owned()),
            place,
            name: format!("{service}.{slot}.{id}"),
            short_id: short(&task["Status"]["ContainerStatus"]["ContainerID"]),
            hostname,
            addresses: addresses.collect(),
            ports: list(&task["Status"]["PortStatus"]["Ports"])
                .map(Port::of)
                .collect(),
            id,
        }
    }

    fn of_container(container: &Value, place: usize) -> Self {
        let name = text(&container["Name"]).replace('/', "");
        let mut variables = list(&container["Config"]["Env"]);
        let id = variables.find_map(|variable| variable.as_str()?.strip_prefix("TASK="));
        let networks = container["NetworkSettings"]["Networks"]
            .as_object()
            .into_iter()
            .flatten();
        let addresses = networks
            .map(|(network, settings)| Address::new(network.clone(), &settings["IPAddress"]));
        Self {
            id: id.expect("a TASK").to_owned(),
            label: name.clone(),
            service: None,
            place,
            name,
            short_id: short(&container["Id"]),
            hostname: None,
            addresses: addresses.collect(),
            ports: Vec::new(),
        }
    }
}

impl Service {
    fn of(service: &Value, networks: &Value) -> Self {
        let name_of = |id: &Value| {
            let network = list(networks).find(|network| network["Id"] == *id);
            network
                .map(|network| text(&network["Name"]))
                .unwrap_or_default()
        };
        let vips = list(&service["Endpoint"]["VirtualIPs"]);
        let vips = vips.map(|vip| Address::new(name_of(&vip["NetworkID"]), &vip["Addr"]));
        let aliases = list(&service["Spec"]["TaskTemplate"]["Networks"]).flat_map(|network| {
            list(&network["Aliases"]).map(|alias| (text(alias), name_of(&network["Target"])))
        });
        let ports = |mode: &str| {
            let ports = list(&service["Endpoint"]["Ports"]);
            ports
                .filter(|port| port["PublishMode"] == mode)
                .map(Port::of)
                .collect()
        };
        Self {
            name: text(&service["Spec"]["Name"]),
            vips: vips.collect(),
            aliases: aliases.collect(),
            ingress_ports: ports("ingress"),
            host_ports: ports("host"),
        }
    }
}

impl Address {
    fn new(network: String, prefix: &Value) -> Self {
        let ip = text(prefix)
            .split('/')
            .next()
            .unwrap_or_default()
            .to_owned();
        Self { network, ip }
    }
}

impl Port {
    fn new(published: &Value, target: &Value, protocol: &Value) -> Self {
        let number = |number: &Value| number.as_u64().unwrap_or_default() as u16;
        Self {
            published: number(published),
            target: number(target),
            protocol: if protocol == "udp" {
                Protocol::Udp
            } else {
                Protocol::Tcp
            },
        }
    }

    fn of(port: &Value) -> Self {
        Self::new(
            &port["PublishedPort"],
            &port["TargetPort"],
            &port["Protocol"],
        )
    }
}

/// The ports that our agent publishes for a task alone.
fn ports_of_agent(scene: &Scene, task: &Member) -> Result<Vec<Port>> {
    let listed = scene.hosts[task.place].sh("overlay endpoint ls --format json")?;
    let endpoints: Value = serde_json::from_str(&listed)?;
    let own = list(&endpoints).filter(|endpoint| endpoint["name"] == task.name);
    let ports = own.flat_map(|endpoint| list(&endpoint["ports"]));
    Ok(ports
        .map(|port| Port::new(&port["published"], &port["target"], &port["protocol"]))
        .collect())
}

fn place(task: &Value, nodes: &Value) -> usize {
    let node = list(nodes).find(|node| node["ID"] == task["NodeID"]);
    let name = &node.expect("a node")["Description"]["Hostname"];
    NODES
        .iter()
        .position(|known| name == known)
        .expect("a host")
}

fn is_in(task: &Value, states: &[&str]) -> bool {
    states.iter().any(|state| task["Status"]["State"] == *state)
}

fn short(id: &Value) -> String {
    text(id).chars().take(12).collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
