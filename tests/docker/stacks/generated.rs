//! Stories that combine the networking keys of the stack format at random. A seed always gives the same story.

use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus, seq::IndexedRandom as _};

use crate::{
    scene::NODES,
    stack::{Container, Key, Name, NetworkKey, Protocol, Stack, Story},
};

const NETWORKS: [Name; 3] = ["default", "back", "mesh"];

/// The first is scaled, and the last only comes with an update.
const SERVICES: [Name; 4] = ["web", "db", "worker", "cache"];

/// Few, so that services share them. One is also the name of a service.
const ALIASES: [Name; 3] = ["api", "store.example.com", "db"];

/// The keys of a service, in groups that an update replaces as a whole.
#[derive(Clone)]
struct Draft {
    name: Name,
    mode: Key,
    networks: Vec<Key>,
    endpoint: Vec<Key>,
    others: Vec<Key>,
}

struct Generator {
    random: Xoshiro256PlusPlus,
    networks: &'static [Name],
    /// The network of the plain container, which the first service never leaves.
    attachable: Option<Name>,
    ports: u16,
}

pub(crate) fn story(seed: u64) -> Story {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let networks = &NETWORKS[..random.random_range(1..=NETWORKS.len())];
    let attachable = networks.choose(&mut random).copied();
    let attachable = attachable.filter(|_| random.random_bool(0.25));
    Generator {
        random,
        networks,
        attachable,
        ports: 0,
    }
    .story()
}

impl Generator {
    fn story(mut self) -> Story {
        let (mut first, mut second) = (Stack::default(), Stack::default());
        for (third, &name) in (0..).step_by(4).zip(self.networks) {
            let mut lasting = self.some(&[(NetworkKey::External, 0.15), (NetworkKey::Named, 0.15)]);
            // At least one network has our driver.
            if third > 0 {
                lasting.extend(self.some(&[(NetworkKey::OfDocker, 0.2)]));
            }
            if self.attachable == Some(name) || self.chance(0.2) {
                lasting.push(NetworkKey::Attachable);
            }
            let mut settings = self.network_settings(third);
            first = first.network(name, &[&lasting[..], &settings].concat());
            if self.chance(0.3) {
                settings = self.network_settings(third + 2);
            }
            second = second.network(name, &[lasting, settings].concat());
        }
        let count = self.random.random_range(2..SERVICES.len());
        for &name in &SERVICES[..count] {
            let draft = self.draft(name);
            first = draft.add_to(first);
            if name == SERVICES[0] || self.chance(0.85) {
                second = self.revise(draft).add_to(second);
            }
        }
        if self.chance(0.25) {
            second = self.draft(SERVICES[3]).add_to(second);
        }
        // A node has room for one task with a port of `mode: host`.
        let keys = &second.services[0].keys;
        let is_bound = keys.iter().any(|key| matches!(key, Key::HostPort(..)));
        let counts = (0..=if is_bound { 2 } else { 3 })
            .filter(|count| !keys.contains(&Key::Replicas(*count)));
        let scale = (SERVICES[0], self.one_of(&counts.collect::<Vec<_>>()));
        let container = self.attachable.map(|network| Container {
            place: self.random.random_range(0..NODES.len()),
            network,
            alias: self.one_of(&["shell", ALIASES[0]]),
        });
        Story {
            first,
            second,
            scale,
            neighbour: None,
            container,
        }
    }

    fn network_settings(&mut self, third: u8) -> Vec<NetworkKey> {
        let mut keys = self.some(&[
            (NetworkKey::Internal, 0.3),
            (NetworkKey::Encrypted, 0.15),
            (NetworkKey::Mtu, 0.15),
            (NetworkKey::Labelled, 0.15),
        ]);
        match self.random.random_range(0..10) {
            0 | 1 => keys.push(NetworkKey::Subnet(third, 24)),
            2 => keys.extend([
                NetworkKey::Subnet(third, 29),
                NetworkKey::Subnet(third + 1, 26),
            ]),
            _ => {}
        }
        keys
    }

    fn draft(&mut self, name: Name) -> Draft {
        let (one, two) = (Key::Replicas(1), Key::Replicas(2));
        let mode = if name == SERVICES[0] {
            self.one_of(&[one, two])
        } else {
            self.one_of(&[
                one,
                one,
                one,
                one,
                two,
                Key::Global,
                Key::Global,
                Key::Job,
                Key::GlobalJob,
            ])
        };
        Draft {
            name,
            mode,
            networks: self.attachments(name),
            endpoint: self.endpoint(),
            others: self.others(mode),
        }
    }

    fn revise(&mut self, mut draft: Draft) -> Draft {
        if self.chance(0.35) {
            draft.networks = self.attachments(draft.name);
        }
        if self.chance(0.35) {
            draft.endpoint = self.endpoint();
        }
        if self.chance(0.35) {
            draft.others = self.others(draft.mode);
            draft.others.push(Key::Revised);
        }
        draft
    }

    fn attachments(&mut self, service: Name) -> Vec<Key> {
        let certain = self.one_of(self.networks);
        let certain = self
            .attachable
            .filter(|_| service == SERVICES[0])
            .unwrap_or(certain);
        let mut keys = Vec::new();
        for &network in self.networks {
            if network == certain || self.chance(0.45) {
                keys.push(Key::On(network));
                keys.extend(self.some(&ALIASES.map(|alias| (Key::Alias(network, alias), 0.15))));
                keys.extend(self.some(&[(Key::InterfaceOption(network), 0.1)]));
            }
        }
        keys
    }

    /// Docker refuses ingress ports with `dnsrr`.
    fn endpoint(&mut self) -> Vec<Key> {
        let first = self.one_of(&[9000, 9000, 9000, 9000, 61600]) + self.ports;
        self.ports += 5;
        let mut protocol = || self.one_of(&[Protocol::Tcp, Protocol::Tcp, Protocol::Udp]);
        let ingress = [
            (Key::Port(first, protocol()), 0.45),
            (Key::Range(first + 1, protocol()), 0.15),
            (Key::AnyPort(protocol()), 0.15),
        ];
        let host = [
            Key::HostPort(first + 4, protocol()),
            Key::HostPort(first + 4, protocol()),
            Key::AnyHostPort(protocol()),
        ];
        let mut keys = if self.chance(0.25) {
            vec![Key::Dnsrr]
        } else {
            self.some(&ingress)
        };
        if self.chance(0.2) {
            keys.push(self.one_of(&host));
        }
        keys
    }

    fn others(&mut self, mode: Key) -> Vec<Key> {
        let template = if matches!(mode, Key::Global | Key::GlobalJob) {
            "on-{{.Node.Hostname}}"
        } else {
            "{{.Service.Name}}-{{.Task.Slot}}"
        };
        let hostname = self.one_of(&[template, template, "box", "box.example.com"]);
        self.some(&[
            (Key::Hostname(hostname), 0.35),
            (Key::Dns, 0.15),
            (Key::DnsSearch, 0.15),
            (Key::ExtraHost, 0.1),
            (Key::Sysctl, 0.1),
            (Key::Healthcheck, 0.1),
            (Key::StartFirst, 0.25),
        ])
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("a choice")
    }

    /// Each with its probability.
    fn some<T: Copy>(&mut self, choices: &[(T, f64)]) -> Vec<T> {
        let chosen = choices
            .iter()
            .filter(|(_, probability)| self.chance(*probability));
        chosen.map(|(choice, _)| *choice).collect()
    }
}

impl Draft {
    fn add_to(&self, stack: Stack) -> Stack {
        let mut keys = [
            &[self.mode][..],
            &self.networks,
            &self.endpoint,
            &self.others,
        ]
        .concat();
        // Jobs have no order of updates, and a new task cannot start while the old one has its port of the host.
        if keys
            .iter()
            .any(|key| matches!(key, Key::Job | Key::GlobalJob | Key::HostPort(..)))
        {
            keys.retain(|key| *key != Key::StartFirst);
        }
        stack.service(self.name, &keys)
    }
}
