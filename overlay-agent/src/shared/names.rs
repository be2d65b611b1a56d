//! The DNS zone of this node's containers, and the state of the server.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::{Duration, Instant},
};

use overlay_dns::{Counters, Endpoint, ListenerErrors, Origin, Servers, Zone};
use overlay_model::{
    Claim, ClusterView, DnsCounts, NodeId, OverlayAddress, ServiceId, Vni, policy,
};
use parking_lot::Mutex;
use tokio::sync::watch;

/// After this time, an endpoint's queries no longer wait for Docker to describe its container.
const HOLD_TIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) zone: watch::Sender<Arc<Zone>>,
    /// Until it is true, queries wait: the zone may lack names that exist.
    pub(crate) is_ready: watch::Sender<bool>,
    pub(crate) listeners: watch::Sender<ListenerErrors>,
    /// Like `listeners`, for the sockets in the DNS server's own namespace.
    pub(crate) inside: watch::Sender<ListenerErrors>,
    /// Whether the pair to that namespace could not be set up, so that queries arrive at the host.
    pub(crate) is_cut_off: watch::Sender<bool>,
    pub(crate) counters: Arc<Counters>,
    /// The upstream servers, once the server runs.
    pub(crate) servers: OnceLock<Servers>,
    /// Whether the server also listens inside containers.
    pub(crate) has_loopback: AtomicBool,
    /// The cookies of the namespaces in which it does.
    pub(crate) on_loopback: Mutex<BTreeSet<u64>>,
    /// Under Docker Swarm, how well Docker's resolver would answer for each network. Networks are missing until they were compared.
    pub(crate) in_docker: watch::Sender<BTreeMap<Vni, DockersNames>>,
    /// The networks that have a network policy, or a service with one.
    pub(crate) with_policies: watch::Sender<BTreeSet<Vni>>,
    /// The endpoints whose containers Docker has not described yet, by identifier.
    held: Mutex<BTreeMap<String, Held>>,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    since: Instant,
    /// False for a container with one network.
    order_matters: bool,
}

/// What Docker's resolver has of a network's names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DockersNames {
    /// It has all, and each stands for one service or container.
    Unique,
    /// It has all, but some stand for several. Unlike the agent, it does not choose among those by network policies.
    Shared,
    Incomplete,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// Addresses where it listens, or why it does not.
    pub(crate) listeners: ListenerErrors,
    pub(crate) servers: Arc<[SocketAddr]>,
    /// Addresses that have a name.
    pub(crate) addresses: usize,
    pub(crate) counts: DnsCounts,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            zone: watch::channel(Arc::default()).0,
            is_ready: watch::Sender::default(),
            listeners: watch::channel(ListenerErrors::default()).0,
            inside: watch::channel(ListenerErrors::default()).0,
            is_cut_off: watch::Sender::default(),
            counters: Arc::default(),
            servers: OnceLock::new(),
            has_loopback: AtomicBool::default(),
            on_loopback: Mutex::default(),
            in_docker: watch::Sender::default(),
            with_policies: watch::Sender::default(),
            held: Mutex::default(),
        }
    }
}

impl Names {
    pub(crate) fn start_answering(&self) {
        self.is_ready.send_replace(true);
    }

    pub(crate) async fn until_ready(&self) {
        // `self` keeps the sender.
        drop(
            self.is_ready
                .subscribe()
                .wait_for(|is_ready| *is_ready)
                .await,
        );
    }

    /// Lets a new endpoint's queries wait until the order of its container's networks is known.
    pub(crate) fn hold_queries(&self, endpoint: &str) {
        let mut held = self.held.lock();
        held.retain(|_, it| it.since.elapsed() < HOLD_TIME);
        let (since, order_matters) = (Instant::now(), true);
        held.insert(
            endpoint.to_owned(),
            Held {
                since,
                order_matters,
            },
        );
    }

    pub(crate) fn set_order_matters(&self, endpoint: &str, matters: bool) {
        if let Some(held) = self.held.lock().get_mut(endpoint) {
            held.order_matters = matters;
        }
    }

    pub(crate) fn release_queries(&self, endpoint: &str) {
        if self.held.lock().remove(endpoint).is_some() {
            self.zone.send_modify(|_unchanged| ());
        }
    }

    pub(crate) fn holds_queries(&self, endpoint: &str) -> bool {
        self.held
            .lock()
            .get(endpoint)
            .is_some_and(|it| it.order_matters && it.since.elapsed() < HOLD_TIME)
    }

    /// Applies the managers' view.
    pub(crate) fn view(&self, view: &Arc<ClusterView>) {
        self.change(|zone| zone.set_view(view));
        let networks = view.networks.iter();
        let networks = networks.filter(|(_, it)| policy::is_in_options(&it.options));
        let services = view.services.values();
        let services = services.filter(|it| policy::is_in_labels(&it.labels));
        let found: BTreeSet<Vni> = (networks.map(|(vni, _)| *vni))
            .chain(services.flat_map(|it| it.networks.keys().copied()))
            .collect();
        self.with_policies
            .send_if_modified(|known| mem::replace(known, found) != *known);
    }

    /// Applies claims of other nodes.
    pub(crate) fn claims(&self, claims: &[(OverlayAddress, Option<(NodeId, Claim)>)]) {
        self.change(|zone| {
            for (place, winner) in claims {
                let endpoint = winner.as_ref().map(|(_, claim)| Endpoint::from(claim));
                zone.set_endpoint(*place, Origin::Remote, endpoint);
            }
        });
    }

    /// Applies a claim for one of this node's endpoints.
    pub(crate) fn claim(&self, claim: &Claim) {
        let place = OverlayAddress {
            vni: claim.vni,
            address: claim.address,
        };
        self.set_local(place, Some(Endpoint::from(claim)));
    }

    /// Removes the names of a freed local address.
    pub(crate) fn withdraw(&self, vni: Vni, address: IpAddr) {
        self.set_local(OverlayAddress { vni, address }, None);
    }

    pub(crate) fn set_local(&self, place: OverlayAddress, endpoint: Option<Endpoint>) {
        self.change(|zone| zone.set_endpoint(place, Origin::Local, endpoint));
    }

    /// Changes the zone in place, or a copy if a query is using it.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Zone)) {
        self.zone.send_modify(|zone| change(Arc::make_mut(zone)));
    }

    /// The zone as it is now. Changes copy it while it is held.
    pub(crate) fn zone(&self) -> Arc<Zone> {
        Arc::clone(&self.zone.borrow())
    }

    /// The name of the service `task`, else of the one behind an address.
    pub(crate) fn service(&self, place: OverlayAddress, task: Option<ServiceId>) -> Option<String> {
        let zone = self.zone.borrow();
        let name = match task {
            Some(id) => zone.service(id),
            None => zone.service_at(place),
        };
        name.map(str::to_owned)
    }

    pub(crate) fn state(&self) -> State {
        // The sockets that containers reach take precedence.
        let mut listeners = self.listeners.borrow().clone();
        listeners.extend(self.inside.borrow().clone());
        State {
            listeners,
            servers: self.servers.get().map(Servers::now).unwrap_or_default(),
            addresses: self.zone.borrow().addresses(),
            counts: self.counters.read(),
        }
    }
}
