//! Plans the tables of policies. Pure, and incremental: a change costs no more than the entries that it touches.

mod identities;
mod list;
mod subject;

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
    mem,
};

use ipnet::IpNet;
use overlay_common::holder::stamp_of;
use overlay_model::{
    Attachment, BridgePortEntry, ClusterNetwork, IdentityEntry, MacAddress, OverlayAddress,
    PolicyEntry, ServiceId, Vni,
    policy::{Direction, Names, ServicePolicy, targets},
    rule::{Peer, Rule},
};

pub use self::{
    identities::{Claimed, IdentityChanges},
    subject::{Counterpart, Source, SourcedList, Subject},
};
use self::{
    identities::{Identities, places_in},
    list::List,
};
use super::{Change, Key, Row, Table, Tables, order::rank};

/// The tables that are planned here.
const TABLES: [Table; 6] = [
    Table::Ports,
    Table::Rule,
    Table::Identity,
    Table::Holder,
    Table::BridgePort,
    Table::Policy,
];

/// How many names of addresses are remembered beyond those in use.
const MAX_REMEMBERED: usize = 65_536;

#[derive(Debug, Default)]
pub struct Policies {
    wanted: Tables,
    /// Keys of `wanted` that may differ from the kernel's.
    touched: BTreeSet<Key>,
    /// How many policies use each list, and its entries.
    lists: BTreeMap<u64, (usize, Vec<Key>)>,
    /// How many endpoints have a policy, by network; never 0. Only these networks need identities.
    networks: BTreeMap<Vni, usize>,
    /// By the host end of the endpoint: its port of Docker's bridge, and the list of the ports that Docker publishes.
    bridge_ports: BTreeMap<u32, (u32, u64)>,
    identities: Identities,
    /// What the previous agent has written, until the gossip has told this one.
    inherited: BTreeMap<OverlayAddress, IdentityEntry>,
    inherited_stamps: BTreeMap<OverlayAddress, u32>,
    /// Whether this node's endpoints get stamps, and which.
    pub(super) has_stamps: bool,
    own_stamps: BTreeMap<OverlayAddress, u32>,
    /// Whether containers' sockets are balanced. Their packets name no backend, only its address.
    pub(super) has_balanced_sockets: bool,
    /// For the flow log, which outlives endpoints.
    remembered: BTreeMap<u64, Names>,
    last_at: BTreeMap<OverlayAddress, u64>,
}

impl Policies {
    /// Whether the endpoint behind a host end has a policy.
    pub fn has(&self, ifindex: u32) -> bool {
        self.wanted.policies.contains_key(&ifindex)
    }

    pub fn service(&self, id: ServiceId) -> Option<&ServicePolicy> {
        self.identities.service(id)
    }

    /// The service of a virtual address, or of another node's task.
    pub fn service_at(&self, place: OverlayAddress) -> Option<&ServicePolicy> {
        self.identities.service_at(place)
    }

    pub fn names(&self, place: OverlayAddress) -> Option<Names> {
        self.identities.names(place)
    }

    /// The names of all endpoints and virtual addresses that this node knows.
    pub fn all_names(&self) -> impl Iterator<Item = Names> {
        self.identities.all().filter_map(|place| self.names(place))
    }

    /// Who has, or had, an [`IdentityEntry::name`].
    pub fn called(&self, name: u64) -> Option<&Names> {
        self.remembered.get(&name)
    }

    /// Who has had an address last.
    pub fn last_at(&self, place: OverlayAddress) -> Option<&Names> {
        self.called(*self.last_at.get(&place)?)
    }

    /// Returns the services that have changed.
    pub(super) fn identify(&mut self, changes: IdentityChanges) -> BTreeSet<ServiceId> {
        let mut services = BTreeSet::new();
        for (id, service) in changes.services {
            if let Some(places) = self.identities.set_service(id, service.as_deref()) {
                services.insert(id);
                for place in places {
                    self.plan_identity(place);
                }
            }
        }
        for (place, claimed) in changes.claims {
            self.inherited.remove(&place);
            self.inherited_stamps.remove(&place);
            self.identities.set_claim(place, claimed);
            self.plan_identity(place);
        }
        services
    }

    pub(super) fn set_endpoint(&mut self, endpoint: &Attachment, network: Option<&ClusterNetwork>) {
        if endpoint.conflict.is_some() {
            self.isolate_bridge_port(endpoint, network);
            return self.remove_endpoint(endpoint);
        }
        self.set_bridge_port(endpoint);
        let (vni, names) = (endpoint.vni, endpoint.names());
        for place in endpoint
            .addresses()
            .map(|address| OverlayAddress { vni, address })
        {
            self.identities.set_local(place, names.clone());
            if self.has_stamps {
                self.own_stamps.insert(place, stamp_of(&endpoint.id));
            }
            self.plan_identity(place);
        }
        let subject = Subject::new(endpoint, network);
        let entry = subject.has_policy().then(|| {
            let [from, to] = Direction::BOTH.map(|it| {
                subject
                    .lists(it)
                    .map(|list| list.map_or(0, |list| self.hold(&list)))
            });
            PolicyEntry {
                from,
                to,
                name: names.map_or(0, |names| list::identity(&names).name),
                vni,
                is_audited: subject.is_audited,
                is_pending: subject.is_pending(),
            }
        });
        self.set_policy(endpoint.host_ifindex, entry);
    }

    fn set_bridge_port(&mut self, endpoint: &Attachment) {
        let Some(port) = &endpoint.bridge_port else {
            return self.remove_bridge_port(endpoint);
        };
        let rule = |port| Rule {
            peer: Peer::Any,
            ports: targets(port),
        };
        let rules: Vec<Rule> = endpoint.docker_ports.iter().map(rule).collect();
        let entry = BridgePortEntry {
            endpoint: endpoint.host_ifindex,
            published: self.hold(&List::new(rules.iter(), None)),
            mac_end: port.mac.map_or([0; 4], |MacAddress([_, _, end @ ..])| end),
        };
        self.remove_bridge_port(endpoint);
        self.bridge_ports
            .insert(entry.endpoint, (port.ifindex, entry.published));
        let row = Row::BridgePort(port.ifindex, entry);
        self.want(row.key(), Some(row));
    }

    /// The programs close the bridge port of an isolated endpoint. Without a policy, there is no reason for that.
    pub(super) fn isolate_bridge_port(
        &mut self,
        endpoint: &Attachment,
        network: Option<&ClusterNetwork>,
    ) {
        if Subject::new(endpoint, network).has_policy() {
            self.set_bridge_port(endpoint);
        } else {
            self.remove_bridge_port(endpoint);
        }
    }

    pub(super) fn remove_bridge_port(&mut self, endpoint: &Attachment) {
        let Some((port, published)) = self.bridge_ports.remove(&endpoint.host_ifindex) else {
            return;
        };
        self.release(published);
        // Another endpoint of the container may have taken it over.
        let entry = self.wanted.bridge_ports.get(&port);
        if entry.is_some_and(|it| it.endpoint == endpoint.host_ifindex) {
            self.want(Key::BridgePort(port), None);
        }
    }

    pub(super) fn bridge_ports(&self) -> impl Iterator<Item = u32> {
        self.wanted.bridge_ports.keys().copied()
    }

    /// Leaves its port of Docker's bridge as it is.
    pub(super) fn remove_endpoint(&mut self, endpoint: &Attachment) {
        self.set_policy(endpoint.host_ifindex, None);
        let vni = endpoint.vni;
        for place in endpoint
            .addresses()
            .map(|address| OverlayAddress { vni, address })
        {
            self.inherited.remove(&place);
            self.inherited_stamps.remove(&place);
            // An isolated endpoint may share its address with a newer one.
            if self.own_stamps.get(&place) == Some(&stamp_of(&endpoint.id)) {
                self.own_stamps.remove(&place);
            }
            self.identities.remove_local(place);
            self.plan_identity(place);
        }
    }

    /// Keeps the identities and stamps that the previous agent has written. Must come before the first endpoint.
    pub(super) fn inherit(&mut self, actual: &Tables) {
        self.inherited = BTreeMap::clone(&actual.identities);
        if self.has_stamps {
            self.inherited_stamps = BTreeMap::clone(&actual.holders);
            for place in actual.holders.keys() {
                self.plan_holder(*place);
            }
        }
    }

    pub(super) fn forget_inherited(&mut self, except: &BTreeSet<(Vni, IpNet)>) {
        let is_kept = |place: &OverlayAddress| {
            let mut around = successors(Some(IpNet::from(place.address)), IpNet::supernet);
            around.any(|block| except.contains(&(place.vni, block)))
        };
        let names = self.inherited.extract_if(.., |place, _| !is_kept(place));
        let stamps = (self.inherited_stamps).extract_if(.., |place, _| !is_kept(place));
        let gone: BTreeSet<_> = names.map(|it| it.0).chain(stamps.map(|it| it.0)).collect();
        for place in gone {
            self.plan_identity(place);
        }
    }

    /// Has the next changes compare all entries.
    pub(super) fn touch_all(&mut self, actual: &Tables) {
        let rows = TABLES
            .into_iter()
            .flat_map(|it| actual.rows(it).chain(self.wanted.rows(it)));
        self.touched.extend(rows.map(|row| row.key()));
    }

    /// What has to be written, in a safe order. `actual` is `None` if the tables are not known.
    pub(super) fn take_changes(&mut self, actual: Option<&Tables>) -> Vec<Change> {
        let touched = mem::take(&mut self.touched).into_iter();
        let mut changes: Vec<Change> = touched
            .filter(|key| actual.is_none_or(|actual| actual.get(key) != self.wanted.get(key)))
            .map(|key| {
                self.wanted
                    .get(&key)
                    .map_or(Change::Remove(key), Change::Put)
            })
            .collect();
        changes.sort_by_key(rank);
        changes
    }

    pub(super) fn interfaces(&self) -> impl Iterator<Item = u32> {
        self.wanted.policies.keys().copied()
    }

    fn set_policy(&mut self, ifindex: u32, entry: Option<PolicyEntry>) {
        let before = self.wanted.policies.get(&ifindex).copied();
        self.want(
            Key::Policy(ifindex),
            entry.map(|it| Row::Policy(ifindex, it)),
        );
        if let Some(PolicyEntry { vni, .. }) = entry {
            let count = self.networks.entry(vni).or_default();
            *count += 1;
            if *count == 1 {
                self.plan_identities(vni);
            }
        }
        let Some(before) = before else { return };
        for list in before.from.into_iter().chain(before.to) {
            self.release(list);
        }
        match self.networks.remove(&before.vni) {
            Some(count @ 2..) => drop(self.networks.insert(before.vni, count - 1)),
            Some(_) | None => self.plan_identities(before.vni),
        }
    }

    fn hold(&mut self, list: &List) -> u64 {
        let id = list.id();
        if let Some((users, _)) = self.lists.get_mut(&id) {
            *users += 1;
            return id;
        }
        let rows = list.rows();
        self.lists
            .insert(id, (1, rows.iter().map(Row::key).collect()));
        for row in rows {
            self.want(row.key(), Some(row));
        }
        id
    }

    fn release(&mut self, id: u64) {
        match self.lists.remove(&id) {
            Some((users @ 2.., keys)) => drop(self.lists.insert(id, (users - 1, keys))),
            Some((_, keys)) => keys.into_iter().for_each(|key| self.want(key, None)),
            None => {}
        }
    }

    fn plan_identities(&mut self, vni: Vni) {
        let mut places = self.identities.places(vni);
        places.extend(places_in(&self.inherited, vni));
        for place in places {
            self.plan_identity(place);
        }
    }

    fn plan_identity(&mut self, place: OverlayAddress) {
        let entry = self.networks.contains_key(&place.vni).then(|| {
            let Some(names) = self.identities.names(place) else {
                return self.inherited.get(&place).copied();
            };
            let entry = list::identity(&names);
            self.remember(place, entry.name, names);
            Some(entry)
        });
        let row = entry.flatten().map(|entry| Row::Identity(place, entry));
        self.want(Key::Identity(place), row);
        self.plan_holder(place);
    }

    /// Other nodes' stamps are only needed where a rule or a balanced socket means one endpoint.
    fn plan_holder(&mut self, place: OverlayAddress) {
        let is_needed = self.networks.contains_key(&place.vni)
            || self.has_balanced_sockets && self.identities.is_remote_task(place);
        let stamp = (self.own_stamps.get(&place).copied())
            .or_else(|| self.identities.stamp(place).filter(|_| is_needed))
            .or_else(|| self.inherited_stamps.get(&place).copied());
        self.want(Key::Holder(place), stamp.map(|it| Row::Holder(place, it)));
    }

    fn remember(&mut self, place: OverlayAddress, name: u64, names: Names) {
        let in_use = &self.wanted.identities;
        if self.remembered.len().max(self.last_at.len()) > in_use.len() + MAX_REMEMBERED {
            self.last_at.retain(|place, _| in_use.contains_key(place));
            let used: BTreeSet<u64> = self.last_at.values().copied().collect();
            self.remembered.retain(|name, _| used.contains(name));
        }
        self.last_at.insert(place, name);
        self.remembered.insert(name, names);
    }

    fn want(&mut self, key: Key, row: Option<Row>) {
        if self.wanted.get(&key) != row {
            self.wanted
                .record(&row.map_or(Change::Remove(key), Change::Put));
            self.touched.insert(key);
        }
    }
}
