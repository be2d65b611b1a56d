//! One service in the tables, before and after a change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use overlay_model::{
    BackendEntry, BackendId, Balanced, ClientKey, OverlayAddress, PeerId, PortEntry, PortKey,
    PublishMode, PublishedPort, RingSpan, SLOTS, Slots, Task, TaskKey, VipEntry, Vni,
};

use super::{Extent, TableUpdate, numbers::Numbers};
use crate::control::{
    Key, Row,
    maglev::{self, Member},
    rings::{self, Regions},
};

/// A service as it is in the tables.
#[derive(Clone, Debug, Default)]
pub(super) struct Installed {
    number: u32,
    pub(super) backends: BTreeMap<OverlayAddress, Backend>,
    pub(super) rings: BTreeMap<RingKey, Ring>,
    pub(super) vips: BTreeSet<OverlayAddress>,
    pub(super) ports: BTreeSet<PortKey>,
    pub(super) clients: BTreeSet<ClientKey>,
}

/// A task in the tables.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Backend {
    pub(super) id: BackendId,
    /// Its node's underlay address; `None`: this node.
    pub(super) node: Option<IpAddr>,
    /// Which endpoint it is, if that is known.
    pub(super) stamp: Option<u32>,
    /// False if only an earlier agent knew it.
    pub(super) is_confirmed: bool,
    pub(super) is_open: bool,
}

/// What a ring is for. One ring holds addresses of one network and one family.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub(super) struct RingKey {
    vni: Vni,
    is_ipv4: bool,
    scope: Scope,
}

/// Where its backends are.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub(super) enum Scope {
    /// On all nodes.
    Everywhere,
    /// On this one.
    Here,
}

/// A ring in the tables.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Ring {
    pub(super) span: RingSpan,
    /// What its slots are computed from; `None`: an earlier agent filled them.
    members: Option<Vec<Member>>,
    /// Whether a larger one did not fit.
    is_undersized: bool,
}

impl RingKey {
    /// The ring for addresses of this network and family.
    pub(super) fn of(place: OverlayAddress, scope: Scope) -> Self {
        Self {
            vni: place.vni,
            is_ipv4: place.address.is_ipv4(),
            scope,
        }
    }

    fn includes(self, place: OverlayAddress, backend: &Backend) -> bool {
        let is_in_scope = match self.scope {
            Scope::Everywhere => true,
            Scope::Here => backend.node.is_none(),
        };
        is_in_scope && place.vni == self.vni && place.address.is_ipv4() == self.is_ipv4
    }
}

impl Ring {
    /// A ring of an earlier agent.
    pub(super) fn unknown(span: RingSpan) -> Self {
        Self {
            span,
            members: None,
            is_undersized: false,
        }
    }

    fn entries(&self) -> std::ops::Range<u32> {
        let (start, length) = rings::region(self.span);
        start..start + length
    }

    fn rows(&self) -> impl Iterator<Item = Row> + use<> {
        let members = self.members.as_deref().unwrap_or_default();
        let entries = self.entries();
        let size = if entries.is_empty() {
            0
        } else {
            self.span.size
        };
        let slots = maglev::fill(members, size);
        let start = entries.start;
        let entries: Vec<Row> = slots
            .chunks(SLOTS)
            .zip(start..)
            .map(|(part, entry)| {
                let mut slots: Slots = [0; SLOTS];
                slots[..part.len()].copy_from_slice(part);
                Row::Ring(entry, slots)
            })
            .collect();
        entries.into_iter()
    }
}

/// The inputs for the next state of a service.
pub(super) struct Step<'a> {
    pub(super) number: u32,
    pub(super) wanted: &'a Balanced,
    pub(super) peers: &'a BTreeMap<IpAddr, PeerId>,
    pub(super) awaited: Option<&'a BTreeSet<IpAddr>>,
    pub(super) has_docker_proxy: bool,
    pub(super) regions: &'a mut Regions,
    pub(super) numbers: &'a mut Numbers,
}

impl Step<'_> {
    /// The service after this step.
    pub(super) fn take(&mut self, before: &Installed) -> Installed {
        let backends = self.backends(before);
        let mut after = Installed {
            number: self.number,
            vips: self.wanted.vips.clone(),
            ports: self.ports(),
            clients: clients(self.wanted),
            rings: BTreeMap::new(),
            backends,
        };
        for ring_key in ring_keys(self.wanted) {
            let ring = self.ring(ring_key, &after.backends, before.rings.get(&ring_key));
            after.rings.insert(ring_key, ring);
        }
        for (ring_key, ring) in &before.rings {
            if !after.rings.contains_key(ring_key) {
                self.regions.release(ring.span);
            }
        }
        after
    }

    /// IPv6 clients that no task could answer are left to docker-proxy, unless that would take them past `from=` or encryption.
    fn ports(&self) -> BTreeSet<PortKey> {
        let wanted = self.wanted;
        let may_be_proxied = self.has_docker_proxy
            && wanted.is_open_to_docker
            && !wanted.is_encrypted
            && wanted.tasks.keys().all(|place| place.address.is_ipv4());
        let keys = |port: &PublishedPort| {
            let is_proxied =
                may_be_proxied && port.from.is_empty() && wanted.dockers.contains(port);
            port_keys(port).filter(move |key| key.address.is_ipv4() || !is_proxied)
        };
        wanted.ports.iter().flat_map(keys).collect()
    }

    fn backends(&mut self, before: &Installed) -> BTreeMap<OverlayAddress, Backend> {
        let mut backends = BTreeMap::new();
        for (place, task) in &self.wanted.tasks {
            if task
                .node
                .is_some_and(|node| !self.peers.contains_key(&node))
            {
                continue;
            }
            let known = before.backends.get(place);
            let known = known
                .filter(|known| known.is_of(task))
                .map(|known| known.id);
            let backend = Backend {
                id: known.unwrap_or_else(|| self.numbers.backend()),
                node: task.node,
                stamp: Some(task.stamp),
                is_confirmed: true,
                is_open: task.is_open,
            };
            backends.insert(*place, backend);
        }
        let has_open = backends.values().any(|backend| backend.is_open);
        for (place, backend) in &before.backends {
            let is_awaited = backend.node.is_some_and(|node| {
                self.peers.contains_key(&node)
                    && self.awaited.is_none_or(|nodes| nodes.contains(&node))
            });
            if !backend.is_confirmed && is_awaited {
                // As for any node whose agent is silent, new flows go elsewhere if they can.
                let is_open = self.awaited.map_or(backend.is_open, |_| !has_open);
                backends.entry(*place).or_insert(Backend {
                    is_open,
                    ..*backend
                });
            }
        }
        backends
    }

    /// A ring that keeps its size is filled again in place: each slot has backends of one service before and after. A
    /// ring with another size gets another region, so that no slot is read with the wrong size.
    fn ring(
        &mut self,
        ring_key: RingKey,
        backends: &BTreeMap<OverlayAddress, Backend>,
        before: Option<&Ring>,
    ) -> Ring {
        let mut members: Vec<Member> = backends
            .iter()
            .filter(|(place, backend)| backend.is_open && ring_key.includes(**place, backend))
            .map(|(place, backend)| Member {
                seed: seed(*place),
                number: backend.id.0,
            })
            .collect();
        members.sort_unstable();
        let size = if self.wanted.is_by_client {
            maglev::steady_size_for(members.len())
        } else {
            maglev::size_for(members.len())
        };
        let known = before.filter(|ring| rings::region(ring.span).1 > 0);
        if let Some(known) = known
            && known.span.size == size
        {
            return Ring {
                span: known.span,
                members: Some(members),
                is_undersized: false,
            };
        }
        let mut fitting = Some(size).filter(|size| *size > 0);
        let mut span = None;
        while let Some(size) = fitting {
            // A crowded ring stays where it is rather than shrink further.
            if let Some(known) = known
                && known.span.size == size
            {
                return Ring {
                    span: known.span,
                    members: Some(members),
                    is_undersized: true,
                };
            }
            span = self.regions.allocate(size);
            if span.is_some() {
                break;
            }
            fitting = maglev::smaller(size, members.len());
        }
        if let Some(known) = known {
            self.regions.release(known.span);
        }
        let is_undersized = span.is_none_or(|span| span.size < size);
        // If not even the smallest ring fits, one backend serves all flows: it takes no slot.
        let last_resort = || {
            members
                .first()
                .map(|member| RingSpan::single(member.number))
        };
        let span = span.or_else(last_resort).unwrap_or_default();
        Ring {
            is_undersized: is_undersized && size > 0,
            members: Some(members),
            span,
        }
    }
}

impl Installed {
    /// Whether it has backends of which only an earlier agent knew.
    pub(super) fn has_unconfirmed(&self) -> bool {
        self.backends.values().any(|backend| !backend.is_confirmed)
    }

    /// Releases its regions, and returns the keys of all its entries.
    pub(super) fn removed(self, regions: &mut Regions) -> Vec<Key> {
        for ring in self.rings.values() {
            regions.release(ring.span);
        }
        self.keys().collect()
    }

    fn keys(&self) -> impl Iterator<Item = Key> + '_ {
        let vips = self.vips.iter().map(|place| Key::Vip(*place));
        let ports = self.ports.iter().map(|key| Key::Port(*key));
        let clients = self.clients.iter().map(|key| Key::Client(*key));
        let backends = self
            .backends
            .values()
            .map(|backend| Key::Backend(backend.id));
        let slots = self.rings.values().flat_map(Ring::entries).map(Key::Ring);
        vips.chain(ports)
            .chain(clients)
            .chain(backends)
            .chain(self.stamps().map(|(id, _)| Key::BackendStamp(id)))
            .chain(self.local_tasks().map(|(key, _)| Key::LocalTask(key)))
            .chain(slots)
    }

    fn stamps(&self) -> impl Iterator<Item = (BackendId, u32)> + '_ {
        let remote = self.backends.values().filter(|it| it.node.is_some());
        remote.filter_map(|backend| Some((backend.id, backend.stamp?)))
    }

    /// Also those that take no new connections: the entry node may not know that yet.
    fn local_tasks(&self) -> impl Iterator<Item = (TaskKey, BackendId)> + '_ {
        let (service, all) = (self.number, self.backends.iter());
        all.filter(|(_, backend)| backend.node.is_none() && !self.ports.is_empty())
            .map(move |(&place, backend)| (TaskKey { place, service }, backend.id))
    }

    /// The changes since the state `before`.
    pub(super) fn changes_since(
        &self,
        before: &Self,
        wanted: &Balanced,
        extent: Extent,
        peers: &BTreeMap<IpAddr, PeerId>,
    ) -> TableUpdate {
        let mut rows = self.backend_rows(peers);
        rows.extend(self.stamps().map(|(id, it)| Row::BackendStamp(id, it)));
        rows.extend(self.local_tasks().map(|(key, id)| Row::LocalTask(key, id)));
        for (ring_key, ring) in &self.rings {
            let is_same = before.rings.get(ring_key) == Some(ring);
            if extent == Extent::Everything || !is_same {
                rows.extend(ring.rows());
            }
        }
        rows.extend(self.vip_rows(wanted.is_by_client));
        rows.extend(self.clients.iter().map(|key| Row::Client(*key, ())));
        rows.extend(
            self.port_entries(wanted)
                .into_iter()
                .map(|(key, entry)| Row::Port(key, entry)),
        );
        let kept: BTreeSet<Key> = self.keys().collect();
        TableUpdate {
            gone: before.keys().filter(|key| !kept.contains(key)).collect(),
            is_undersized: self.rings.values().any(|ring| ring.is_undersized),
            rows,
        }
    }

    fn backend_rows(&self, peers: &BTreeMap<IpAddr, PeerId>) -> Vec<Row> {
        let successors = self.successors();
        let row = |(place, backend): (&OverlayAddress, &Backend)| {
            let peer = match backend.node {
                Some(node) => Some(*peers.get(&node)?),
                None => None,
            };
            let entry = BackendEntry {
                place: *place,
                peer,
                service: self.number,
                next: successors.get(place).copied(),
            };
            Some(Row::Backend(backend.id, entry))
        };
        self.backends.iter().filter_map(row).collect()
    }

    /// Leads from each open backend to one of the same node and family in the next network, and from the last network to the
    /// first. A published port has a ring in one network only, and containers may be on another.
    fn successors(&self) -> BTreeMap<OverlayAddress, BackendId> {
        type Networks = BTreeMap<Vni, Vec<(OverlayAddress, BackendId)>>;
        let mut nodes: BTreeMap<(Option<IpAddr>, bool), Networks> = BTreeMap::new();
        for (place, backend) in &self.backends {
            if backend.is_open && !self.ports.is_empty() {
                let networks = nodes.entry((backend.node, place.address.is_ipv4()));
                let network = networks.or_default().entry(place.vni).or_default();
                network.push((*place, backend.id));
            }
        }
        let mut successors = BTreeMap::new();
        for networks in nodes.values().filter(|networks| networks.len() > 1) {
            for (own, next) in networks.values().zip(networks.values().cycle().skip(1)) {
                let pairs = own.iter().zip(next.iter().cycle());
                successors.extend(pairs.map(|((place, _), (_, id))| (*place, *id)));
            }
        }
        successors
    }

    fn vip_rows(&self, is_by_client: bool) -> impl Iterator<Item = Row> + '_ {
        self.vips.iter().map(move |place| {
            let ring = self.span(RingKey::of(*place, Scope::Everywhere));
            let service = self.number;
            Row::Vip(
                *place,
                VipEntry {
                    ring,
                    service,
                    is_by_client,
                },
            )
        })
    }

    pub(super) fn port_entries(&self, wanted: &Balanced) -> Vec<(PortKey, PortEntry)> {
        let Some(vni) = wanted.port_network else {
            return Vec::new();
        };
        let has_remote_tasks = self.backends.values().any(|it| it.node.is_some());
        let row = |port: &PublishedPort, key: PortKey| {
            let address = key.address;
            let ring = |scope| self.span(RingKey::of(OverlayAddress { vni, address }, scope));
            let is_host = port.mode == PublishMode::Host;
            let entry = PortEntry {
                everywhere: if is_host {
                    RingSpan::default()
                } else {
                    ring(Scope::Everywhere)
                },
                here: ring(Scope::Here),
                service: self.number,
                vni,
                first: if key.is_range() { key.port } else { 0 },
                following: key.following,
                target: port.target,
                is_direct_return: wanted.is_direct_return,
                is_host,
                is_encrypted: wanted.is_encrypted,
                is_restricted: !port.from.is_empty(),
                is_by_client: wanted.is_by_client,
                is_dockers: wanted.dockers.contains(port),
                has_remote_tasks: has_remote_tasks && !is_host,
            };
            (key, entry)
        };
        let ports = wanted.ports.iter();
        ports
            .flat_map(|port| port_keys(port).map(move |key| row(port, key)))
            .filter(|(key, _)| self.ports.contains(key))
            .collect()
    }

    fn span(&self, ring_key: RingKey) -> RingSpan {
        let ring = self.rings.get(&ring_key);
        ring.map_or_else(RingSpan::default, |ring| ring.span)
    }
}

impl Backend {
    /// Whether a task is the one that has this number.
    fn is_of(&self, task: &Task) -> bool {
        self.node == task.node && self.stamp.is_none_or(|stamp| stamp == task.stamp)
    }
}

fn ring_keys(wanted: &Balanced) -> BTreeSet<RingKey> {
    let vips = wanted.vips.iter();
    let mut ring_keys: BTreeSet<RingKey> = vips
        .map(|place| RingKey::of(*place, Scope::Everywhere))
        .collect();
    let Some(vni) = wanted.port_network else {
        return ring_keys;
    };
    for port in &wanted.ports {
        for PortKey { address, .. } in port_keys(port) {
            let place = OverlayAddress { vni, address };
            ring_keys.insert(RingKey::of(place, Scope::Here));
            if port.mode == PublishMode::Ingress {
                ring_keys.insert(RingKey::of(place, Scope::Everywhere));
            }
        }
    }
    ring_keys
}

/// The keys of a port: at one address, or at all of both families.
fn port_keys(port: &PublishedPort) -> impl Iterator<Item = PortKey> + use<> {
    let all = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let addresses = port.address.map_or(all.to_vec(), |address| vec![address]);
    let keys: Vec<PortKey> = addresses
        .into_iter()
        .map(|address| port.key(address))
        .collect();
    keys.into_iter()
}

/// The clients of ports that are not open to all.
fn clients(wanted: &Balanced) -> BTreeSet<ClientKey> {
    let ports = wanted.ports.iter();
    let keys = ports.flat_map(|port| port_keys(port).map(move |key| (port, key)));
    keys.flat_map(|(port, key)| port.clients(key)).collect()
}

/// The seed for a backend's slots in rings: FNV-1a, the same on every node and in every release.
fn seed(place: OverlayAddress) -> u64 {
    let address = match place.address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    let vni = u32::from(place.vni).to_be_bytes();
    let bytes = vni.into_iter().chain(address.octets());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
