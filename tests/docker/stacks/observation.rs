//! What the containers of a variant and a client outside observe, in words that are the same for both variants: no
//! addresses, IDs or places that Docker has chosen.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    thread,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    deployed::{Deployed, INGRESS, Member, Port, Service},
    scene::{NODES, OTHER_RESOLVER, OUTSIDE, OUTSIDE_ADDRESS, Scene},
    stack::{Driver, EXTRA_HOST, Key, NetworkKey, Protocol, Story, Variant},
};

/// Stands for the name of the variant.
const STACK: &str = "app";

const WAY_OUT: &str = "tcp to the client outside";

/// Stands for our findings where docs/reference/differences.md names a difference.
const DOCUMENTED: &str = "a documented difference";

/// Addresses, names, or those who answer.
type Findings = BTreeSet<String>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Observation {
    /// By question and observer.
    findings: BTreeMap<(String, String), Findings>,
    /// Observers, and containers on their networks whose names they do not find.
    unknown: BTreeSet<(String, String)>,
    /// By question and observer: the names that should resolve, by what Docker's API says about the services.
    owed: BTreeSet<(String, String)>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Difference {
    pub(crate) text: String,
    /// Docker's resolver has lost a name that a service of its own variant has.
    pub(crate) is_dockers_failure: bool,
}

struct Question {
    label: String,
    means: Means,
}

enum Means {
    /// A line for the probe.
    Probe(String),
    /// The answers that Docker should give where it cannot be asked. Each may depend on findings for another question.
    Implied(Vec<(String, Option<String>)>),
}

impl Question {
    fn probe(label: String, line: String) -> Self {
        let means = Means::Probe(line);
        Self { label, means }
    }

    fn documented(label: String) -> Self {
        let means = Means::Implied(vec![(DOCUMENTED.to_owned(), None)]);
        Self { label, means }
    }

    /// `count`: how many should answer in turn.
    fn request(label: String, protocol: Protocol, address: &str, port: u16, count: usize) -> Self {
        Self::probe(
            label,
            format!("{} {address} {port} {count}", protocol.name()),
        )
    }
}

/// A variant at one moment.
pub(crate) struct View<'v> {
    pub(crate) scene: &'v Scene,
    pub(crate) story: &'v Story,
    pub(crate) variant: &'v Variant,
    pub(crate) deployed: &'v Deployed,
}

impl View<'_> {
    pub(crate) fn observe(&self) -> Result<Observation> {
        let observers = self.deployed.members.iter().map(Some).chain([None]);
        let found = thread::scope(|scope| {
            let threads: Vec<_> = observers
                .map(|observer| scope.spawn(move || self.observe_from(observer)))
                .collect();
            let found = threads
                .into_iter()
                .map(|thread| thread.join().expect("no panic"));
            found.collect::<Result<Vec<_>>>()
        })?;
        let plain = |text: &str| text.replace(&self.variant.name, STACK);
        let mut observation = Observation {
            findings: BTreeMap::new(),
            unknown: BTreeSet::new(),
            owed: BTreeSet::new(),
        };
        for (observer, mut found) in found {
            if self.variant.driver == Driver::Docker {
                self.remove_former_aliases(&mut found);
            }
            let unknown = self.neighbours(observer).filter(|other| {
                let name = found.get(&format!("name of {}", other.label));
                name.is_some_and(Findings::is_empty)
            });
            let unknown = unknown.map(|other| (plain(observer), plain(&other.label)));
            observation.unknown.extend(unknown);
            let owed = self.names_for(observer).into_iter();
            observation
                .owed
                .extend(owed.map(|name| (plain(&format!("name {name}")), plain(observer))));
            for (question, findings) in found {
                let findings = findings.iter().map(|finding| plain(finding)).collect();
                let key = (plain(&question), plain(observer));
                observation.findings.insert(key, findings);
            }
        }
        Ok(observation)
    }

    /// The containers that share a network with the one that has this label.
    fn neighbours(&self, label: &str) -> impl Iterator<Item = &Member> {
        let members = self.deployed.members.iter();
        let own = members.clone().filter(|member| member.label == label);
        let own = own.flat_map(|member| &member.addresses);
        let mut own: BTreeSet<_> = own.map(|address| address.network.as_str()).collect();
        own.remove(INGRESS);
        members.filter(move |other| {
            other
                .addresses
                .iter()
                .any(|it| own.contains(it.network.as_str()))
        })
    }

    /// The names of the services with tasks on a network of the container that has this label.
    fn names_for(&self, label: &str) -> Vec<String> {
        let members = self.deployed.members.iter();
        let own = members
            .filter(|member| member.label == label)
            .flat_map(|member| &member.addresses);
        let mut names = Vec::new();
        for network in own
            .map(|address| &address.network)
            .filter(|it| *it != INGRESS)
        {
            for service in &self.deployed.services {
                let mut addresses = self
                    .deployed
                    .tasks(service)
                    .flat_map(|task| &task.addresses);
                if !addresses.any(|address| address.network == *network) {
                    continue;
                }
                let aliases = service.aliases.iter().filter(|(_, on)| on == network);
                for name in aliases.map(|(alias, _)| alias).chain([&service.name]) {
                    names.extend([
                        name.clone(),
                        format!("tasks.{name}"),
                        format!("{name}.{network}"),
                    ]);
                }
            }
        }
        names
    }

    /// Docker's resolver may keep an alias that a service no longer has.
    fn remove_former_aliases(&self, found: &mut BTreeMap<String, Findings>) {
        let keys = self.story.services().flat_map(|service| &service.keys);
        for key in keys {
            let Key::Alias(_, alias) = *key else {
                continue;
            };
            let is_former = |finding: &String| {
                let Some((holder, network)) = finding.rsplit_once(" on ") else {
                    return false;
                };
                let name = holder
                    .trim_start_matches("virtual IP of ")
                    .split('#')
                    .next();
                let mut services = self.deployed.services.iter();
                let service = services.find(|service| Some(service.name.as_str()) == name);
                service
                    .is_some_and(|it| !it.aliases.contains(&(alias.to_owned(), network.to_owned())))
            };
            let is_for_alias = |question: &str| {
                let name = question
                    .trim_start_matches("name ")
                    .trim_start_matches("tasks.");
                name.strip_prefix(alias)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            for (_, findings) in found
                .iter_mut()
                .filter(|(question, _)| is_for_alias(question))
            {
                findings.retain(|finding| !is_former(finding));
            }
        }
    }

    /// The label of the observer and its findings by question. `None` is the client outside.
    fn observe_from<'m>(
        &self,
        observer: Option<&'m Member>,
    ) -> Result<(&'m str, BTreeMap<String, Findings>)> {
        let (id, label) = observer.map_or((OUTSIDE, OUTSIDE), |member| (&member.id, &member.label));
        let mut questions = self.ports(observer);
        if let Some(observer) = observer {
            questions.extend(
                self.names()
                    .into_iter()
                    .chain(self.members(observer))
                    .chain(self.vips()),
            );
        }
        let probed = questions
            .iter()
            .filter_map(|question| match &question.means {
                Means::Probe(line) => Some((question.label.clone(), line.as_str())),
                Means::Implied(_) => None,
            });
        let (labels, lines): (Vec<_>, Vec<_>) = probed.unzip();
        let findings = self
            .scene
            .probe(id, &lines)
            .with_context(|| format!("could not ask {label}"))?;
        // Docker's resolver sometimes keeps the address of a task that is gone. It also answers in our variant, for
        // networks of Docker's driver.
        let counts = |finding: &String| {
            let Ok(address) = finding.parse::<Ipv4Addr>() else {
                return true;
            };
            let mut subnets = self.deployed.dockers_subnets.iter();
            self.variant.driver == Driver::Ours
                && !subnets.any(|subnet| subnet.contains(&IpAddr::V4(address)))
        };
        let findings = findings.iter().map(|raw| {
            raw.iter()
                .map(|raw| self.explain(raw))
                .filter(counts)
                .collect()
        });
        let mut found: BTreeMap<String, Findings> = labels.into_iter().zip(findings).collect();
        for question in questions {
            if let Means::Implied(answers) = question.means {
                let holds = |condition: &Option<String>| {
                    condition.as_ref().is_none_or(|question| {
                        found
                            .get(question)
                            .is_some_and(|findings| !findings.is_empty())
                    })
                };
                let answers = answers
                    .into_iter()
                    .filter(|(_, condition)| holds(condition));
                let answers = answers.map(|(answer, _)| answer).collect();
                found.insert(question.label, answers);
            }
        }
        // Two variants in which nothing works would agree.
        if let Some(member) = observer.filter(|_| self.variant.driver == Driver::Docker) {
            let own = found.get(&format!("name of {label}"));
            ensure!(
                own.is_some_and(|own| !own.is_empty()),
                "with Docker's driver, {} does not resolve",
                member.name
            );
        }
        Ok((label, found))
    }

    /// Replaces what Docker has chosen in a finding.
    fn explain(&self, raw: &str) -> String {
        for member in &self.deployed.members {
            let label = &member.label;
            if let Some(address) = member.addresses.iter().find(|address| address.ip == raw) {
                return format!("{label} on {}", address.network);
            }
            if member.hostname.as_deref() == Some(raw) {
                return "a host name".to_owned();
            }
            for (text, meaning) in [
                (&member.name, "name of "),
                (&member.short_id, "ID of "),
                (&member.id, ""),
            ] {
                if let Some(rest) = raw.strip_prefix(text) {
                    return format!("{meaning}{label}{}", rest.replace(' ', ":"));
                }
            }
        }
        for service in &self.deployed.services {
            if let Some(vip) = service.vips.iter().find(|vip| vip.ip == raw) {
                return format!("virtual IP of {} on {}", service.name, vip.network);
            }
        }
        match raw {
            OUTSIDE_ADDRESS => "the client outside".to_owned(),
            OTHER_RESOLVER => "the other resolver".to_owned(),
            _ => raw.to_owned(),
        }
    }

    /// The names of all files, so also those that should be gone or not there yet.
    fn names(&self) -> Vec<Question> {
        let mut names = BTreeSet::new();
        for service in self.story.services() {
            names.extend([
                service.name.to_owned(),
                format!("{}_{}", self.variant.name, service.name),
            ]);
            for key in &service.keys {
                if let Key::Alias(_, alias) = key {
                    names.insert((*alias).to_owned());
                }
            }
        }
        names.extend(
            self.deployed
                .services
                .iter()
                .map(|service| service.name.clone()),
        );
        names.extend(
            self.story
                .container
                .map(|container| container.alias.to_owned()),
        );
        let tasks: Vec<_> = names.iter().map(|name| format!("tasks.{name}")).collect();
        names.extend(tasks);
        for network in self.story.networks() {
            let network = network.full_name(self.variant);
            names.extend(
                self.story
                    .services()
                    .map(|service| format!("{}.{network}", service.name)),
            );
        }
        names.extend([EXTRA_HOST, "outside", "outside.example"].map(str::to_owned));
        let question = |name| Question::probe(format!("name {name}"), format!("name {name}"));
        names.iter().map(question).collect()
    }

    /// The names and addresses of each container, also on networks that the observer is not on.
    fn members(&self, observer: &Member) -> Vec<Question> {
        let mut questions = vec![Question::request(
            WAY_OUT.to_owned(),
            Protocol::Tcp,
            OUTSIDE_ADDRESS,
            80,
            1,
        )];
        for member in &self.deployed.members {
            let label = &member.label;
            let names = [("name", &member.name), ("ID", &member.short_id)].into_iter();
            for (kind, name) in names.chain(member.hostname.iter().map(|name| ("host name", name)))
            {
                questions.push(Question::probe(
                    format!("{kind} of {label}"),
                    format!("name {name}"),
                ));
            }
            for address in member
                .addresses
                .iter()
                .filter(|address| address.network != INGRESS)
            {
                let reverse = format!("name for the address of {label} on {}", address.network);
                questions.push(Question::probe(reverse, format!("address {}", address.ip)));
                // Docker's driver loses some of the packets between the subnets of a network.
                let mut own = observer.addresses.iter();
                let is_unreliable = self.deployed.split_networks.contains(&address.network)
                    && own.any(|own| own.network == address.network);
                for protocol in [Protocol::Tcp, Protocol::Udp] {
                    let label = direct(protocol, member, &address.network);
                    questions.push(if is_unreliable {
                        let means = Means::Implied(vec![(format!("{}:80", member.label), None)]);
                        Question { label, means }
                    } else {
                        Question::request(label, protocol, &address.ip, 80, 1)
                    });
                }
            }
        }
        questions
    }

    fn vips(&self) -> Vec<Question> {
        let mut questions = Vec::new();
        for service in &self.deployed.services {
            let tasks = || self.deployed.tasks(service);
            for vip in service.vips.iter().filter(|vip| vip.network != INGRESS) {
                for protocol in [Protocol::Tcp, Protocol::Udp] {
                    let label = format!(
                        "{} to the virtual IP of {} on {}",
                        protocol.name(),
                        service.name,
                        vip.network
                    );
                    questions.push(if self.is_balanced(&vip.network) {
                        Question::request(label, protocol, &vip.ip, 80, tasks().count())
                    } else {
                        let answers = tasks().map(|task| {
                            (
                                format!("{}:80", task.label),
                                Some(direct(protocol, task, &vip.network)),
                            )
                        });
                        let means = Means::Implied(answers.collect());
                        Question { label, means }
                    });
                }
            }
        }
        questions
    }

    /// Whether virtual IPs of this network answer reliably on this kernel.
    fn is_balanced(&self, network: &str) -> bool {
        self.deployed.our_networks.contains(network)
            || self.scene.kernel.has_ipvs && !self.deployed.split_networks.contains(network)
    }

    /// Whether a container of our variant has its default route on `docker_gwbridge`.
    fn is_on_dockers_bridge(&self, member: &Member) -> bool {
        self.variant.driver == Driver::Ours
            && !self.deployed.has_our_way_out(member)
            && !self.deployed.is_enclosed(member)
    }

    /// The published ports, and those of all files that should be closed.
    fn ports(&self, observer: Option<&Member>) -> Vec<Question> {
        let keys = self.story.services().flat_map(|service| &service.keys);
        let fixed: BTreeSet<_> = keys.flat_map(|key| key.fixed_ports()).collect();
        let mut closed = fixed.clone();
        let mut title = |service: &Service, port: Port| {
            let is_same = |&&(number, protocol): &&(u16, Protocol)| {
                (self.variant.port(number), protocol) == (port.published, port.protocol)
            };
            let protocol = port.protocol.name();
            let Some(known) = fixed.iter().find(is_same) else {
                return format!(
                    "{protocol} to the port chosen for {}:{}",
                    service.name, port.target
                );
            };
            closed.remove(known);
            format!("{protocol} to port {}", known.0)
        };
        let mut questions = Vec::new();
        for service in &self.deployed.services {
            for &port in &service.ingress_ports {
                questions.extend(self.ingress_port(observer, service, port, &title(service, port)));
            }
            for &port in &service.host_ports {
                questions.extend(self.host_port(observer, service, port, &title(service, port)));
            }
        }
        for (number, protocol) in closed {
            questions.extend((0..NODES.len()).map(|place| {
                let label = format!(
                    "{} to port {number} of {}",
                    protocol.name(),
                    node(observer, place)
                );
                Question::request(
                    label,
                    protocol,
                    self.scene.hosts.address(place),
                    self.variant.port(number),
                    1,
                )
            }));
        }
        questions
    }

    fn ingress_port(
        &self,
        observer: Option<&Member>,
        service: &Service,
        port: Port,
        title: &str,
    ) -> Vec<Question> {
        let tasks = || self.deployed.tasks(service);
        let is_balanced = service
            .vips
            .iter()
            .any(|vip| self.is_balanced(&vip.network));
        let differs_at_own_node = |observer: &Member| self.deployed.is_enclosed(observer);
        let question = |place| {
            let label = format!("{title} of {}", node(observer, place));
            let is_near = |observer: &&Member| observer.place == place;
            if observer.filter(is_near).is_some_and(differs_at_own_node) {
                return Question::documented(label);
            }
            if is_balanced {
                let address = self.scene.hosts.address(place);
                return Question::request(
                    label,
                    port.protocol,
                    address,
                    port.published,
                    tasks().count(),
                );
            }
            let answers = tasks().map(|task| {
                (
                    format!("{}:{}", task.label, port.target),
                    observer.map(|_| WAY_OUT.to_owned()),
                )
            });
            let means = Means::Implied(answers.collect());
            Question { label, means }
        };
        (0..NODES.len()).map(question).collect()
    }

    fn host_port(
        &self,
        observer: Option<&Member>,
        service: &Service,
        port: Port,
        title: &str,
    ) -> Vec<Question> {
        let request = |node: &str, place, number| {
            let address = self.scene.hosts.address(place);
            Question::request(
                format!("{title} of {node}"),
                port.protocol,
                address,
                number,
                1,
            )
        };
        let mut questions = Vec::new();
        for task in self.deployed.tasks(service) {
            let mut reported = task.ports.iter();
            let reported =
                reported.find(|own| (own.target, own.protocol) == (port.target, port.protocol));
            let number = Some(port.published).filter(|number| *number != 0);
            let number = number.or(reported.map(|own| own.published));
            let node = format!("the node of {}", task.label);
            let is_also_ingress = service
                .ingress_ports
                .iter()
                .any(|other| (other.target, other.protocol) == (port.target, Protocol::Udp));
            if port.protocol == Protocol::Udp && is_also_ingress && self.is_on_dockers_bridge(task)
            {
                questions.push(Question::documented(format!("{title} of {node}")));
            } else {
                questions.extend(number.map(|number| request(&node, task.place, number)));
            }
        }
        if observer.is_none() && port.published != 0 {
            let idle = (0..NODES.len()).find(|place| {
                self.deployed
                    .tasks(service)
                    .all(|task| task.place != *place)
            });
            questions
                .extend(idle.map(|place| request("a node without a task", place, port.published)));
        }
        questions
    }
}

fn direct(protocol: Protocol, member: &Member, network: &str) -> String {
    format!("{} to {} on {network}", protocol.name(), member.label)
}

fn node(observer: Option<&Member>, place: usize) -> &'static str {
    match observer {
        None => NODES[place],
        Some(member) if member.place == place => "its own node",
        Some(_) => "the other node",
    }
}

fn is_request(question: &str) -> bool {
    let protocols = [Protocol::Tcp, Protocol::Udp].map(Protocol::name);
    protocols.iter().any(|name| question.starts_with(name))
}

/// Whether a finding names a task, or the virtual IP of its service.
fn concerns(finding: &str, task: &str) -> bool {
    let service = task.split('#').next().unwrap_or_default();
    finding.contains(task) || finding.starts_with(&format!("virtual IP of {service} "))
}

impl Observation {
    /// Docker's resolver may never hear of a task on another node, or of the virtual IP of a service that had none.
    /// Whether that is all that it lacks of our answer.
    fn only_lacks_unknown(
        &self,
        story: &Story,
        key: &(String, String),
        ours: Option<&Findings>,
    ) -> bool {
        let (Some(dockers), Some(ours)) = (self.findings.get(key), ours) else {
            return false;
        };
        let (question, observer) = key;
        let is_of_unknown = |finding: &String| {
            let unknown = self.unknown.iter().filter(|(by, _)| by == observer);
            unknown
                .map(|(_, task)| task)
                .any(|task| concerns(finding, task))
        };
        let is_new_vip = |finding: &String| {
            let mut once_dnsrr = story.services().filter(|it| it.keys.contains(&Key::Dnsrr));
            let request = (format!("tcp to the {finding}"), observer.clone());
            let is_reached = self.findings.get(&request).is_some_and(|it| !it.is_empty());
            is_reached
                && once_dnsrr
                    .any(|it| finding.starts_with(&format!("virtual IP of {STACK}_{} ", it.name)))
        };
        // If it lacks all, it answers from the next network that has the name.
        let is_from_next_network = !ours.is_empty() && dockers.is_disjoint(ours);
        !is_request(question)
            && (dockers.is_subset(ours) || is_from_next_network)
            && ours
                .difference(dockers)
                .all(|it| is_of_unknown(it) || is_new_vip(it))
    }

    /// Our variant asks Docker's resolver about networks of Docker's driver, so it may lack their tasks, too. Whether
    /// that is all that it lacks of Docker's answer.
    fn only_lacks_on_dockers_network(
        &self,
        story: &Story,
        (question, observer): &(String, String),
        dockers: Option<&Findings>,
    ) -> bool {
        let answer = |question: &str| self.findings.get(&(question.to_owned(), observer.clone()));
        let (Some(dockers), Some(ours)) = (dockers, answer(question)) else {
            return false;
        };
        let networks = story.networks();
        let mut networks = networks.iter().filter(|it| it.has(NetworkKey::OfDocker));
        networks.any(|network| {
            let network = network.name_in(STACK);
            let has_name = |task: &str| {
                let name = answer(&format!("name for the address of {task} on {network}"));
                name.map(|name| !name.is_empty())
            };
            let tasks = self.findings.keys().map(|(_, task)| task);
            let unknown: BTreeSet<_> = tasks.filter(|it| has_name(it) == Some(false)).collect();
            let is_of_unknown = |finding: &String| {
                finding.ends_with(&network) && unknown.iter().any(|task| concerns(finding, task))
            };
            has_name(observer) == Some(true)
                && !is_request(question)
                && ours.is_subset(dockers)
                && dockers.difference(ours).all(is_of_unknown)
        })
    }

    /// The observers that see each difference from our variant, `other`.
    pub(crate) fn differences(
        &self,
        other: &Self,
        story: &Story,
    ) -> BTreeMap<Difference, Vec<String>> {
        let show = |findings: Option<&Findings>| match findings {
            None => "cannot be asked".to_owned(),
            Some(findings) if findings.is_empty() => "nothing".to_owned(),
            Some(findings) => findings.iter().cloned().collect::<Vec<_>>().join(", "),
        };
        let mut differences: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let keys = self.findings.keys().chain(other.findings.keys());
        for key in keys.collect::<BTreeSet<_>>() {
            let (dockers, ours) = (self.findings.get(key), other.findings.get(key));
            let is_documented = ours.is_some_and(|ours| ours.contains(DOCUMENTED));
            if dockers != ours
                && !is_documented
                && !other.only_lacks_on_dockers_network(story, key, dockers)
                && !self.only_lacks_unknown(story, key, ours)
            {
                let (question, observer) = key;
                let difference = Difference {
                    text: format!(
                        "{question}: with Docker's driver [{}], with ours [{}]",
                        show(dockers),
                        show(ours)
                    ),
                    is_dockers_failure: self.owed.contains(key)
                        && dockers.is_some_and(Findings::is_empty),
                };
                differences
                    .entry(difference)
                    .or_default()
                    .push(observer.clone());
            }
        }
        differences
    }
}
