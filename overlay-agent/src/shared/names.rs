//! What the DNS server must know, and what is known of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ptr,
    sync::Arc,
    time::{Duration, Instant},
};

use ipnet::IpNet;
use overlay_dns::{Endpoint, Origin, Sockets, Zone};
use overlay_model::{
    Claim, ClusterView, DnsCounts, NamespaceId, NodeId, OverlayAddress, ServiceId, Vni,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

use crate::host_network::dns_server::Place;

/// After this time, an endpoint's queries no longer wait for Docker to describe its container.
const HOLD_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Names {
    zone: Mutex<Arc<Zone>>,
    /// The addresses whose names the earlier server has handed over, and no node has announced since.
    inherited: Mutex<BTreeSet<OverlayAddress>>,
    /// Until it is true, the zone may lack names that exist.
    pub(crate) is_ready: watch::Sender<bool>,
    /// The agent's duplicates of the server's sockets.
    pub(crate) listeners: Mutex<BTreeMap<Place, Arc<Listener>>>,
    /// For each of the server's addresses, why it has no sockets there; `None` if it has.
    pub(crate) errors: Mutex<BTreeMap<IpAddr, Option<String>>>,
    /// Whether the pair to the server's namespace could not be set up, so that queries arrive at the host.
    pub(crate) is_cut_off: watch::Sender<bool>,
    /// The endpoints whose containers Docker has not described yet, by identifier.
    held: Mutex<BTreeMap<String, Held>>,
    /// Says that the server lacks something.
    pub(crate) changed: Notify,
    /// These are dropped when the server has caught up.
    pub(crate) receipts: Mutex<Vec<oneshot::Sender<()>>>,
    pub(crate) server: Mutex<DnsServer>,
    /// Why no server can be started.
    pub(crate) failure: watch::Sender<Option<String>>,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    since: Instant,
    /// False for a container with one network.
    order_matters: bool,
}

#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) sockets: Sockets,
    /// The namespace on whose loopback device they are.
    pub(crate) container: Option<NamespaceId>,
}

impl PartialEq for Listener {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

/// The servers that this agent has started.
#[derive(Clone, Debug, Default)]
pub(crate) struct DnsServer {
    /// That of the one that answers.
    pub(crate) pid: Option<u32>,
    /// How many have ended or hung.
    pub(crate) restarts: u64,
    pub(crate) upstream: Vec<SocketAddr>,
    pub(crate) counts: DnsCounts,
}

impl Names {
    pub(crate) fn start_answering(&self) {
        self.is_ready.send_replace(true);
    }

    /// Ends when the server has all that is known now.
    pub(crate) async fn receipt(&self) {
        let (sender, receipt) = oneshot::channel();
        self.receipts.lock().push(sender);
        self.changed.notify_one();
        let _dropped = receipt.await;
    }

    /// Whether the server has sockets in the namespace with this cookie.
    pub(crate) fn listens_in(&self, cookie: u64) -> bool {
        let address = (Ipv4Addr::UNSPECIFIED, 0).into();
        let listeners = self.listeners.lock();
        let next = listeners.range(Place { cookie, address }..).next();
        next.is_some_and(|(place, _)| place.cookie == cookie)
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
        self.changed.notify_one();
    }

    pub(crate) fn set_order_matters(&self, endpoint: &str, matters: bool) {
        if let Some(held) = self.held.lock().get_mut(endpoint) {
            held.order_matters = matters;
            self.changed.notify_one();
        }
    }

    pub(crate) fn release_queries(&self, endpoint: &str) {
        if self.held.lock().remove(endpoint).is_some() {
            self.changed.notify_one();
        }
    }

    /// The endpoints whose queries wait, with the time for which they still do.
    pub(crate) fn held(&self) -> BTreeMap<String, Duration> {
        let held = self.held.lock();
        let held = held.iter().filter(|(_, it)| it.order_matters);
        held.filter_map(|(id, it)| Some((id.clone(), HOLD_TIME.checked_sub(it.since.elapsed())?)))
            .collect()
    }

    /// Applies the managers' view.
    pub(crate) fn view(&self, view: &Arc<ClusterView>) {
        self.change(|zone| zone.set_view(view));
    }

    /// Keeps these names as long as the maps keep the earlier agent's endpoints. A node whose agent is down cannot announce them.
    pub(crate) fn inherit(&self, remote: Vec<(OverlayAddress, Endpoint)>) {
        let mut inherited = self.inherited.lock();
        self.change(|zone| {
            for (place, endpoint) in remote {
                inherited.insert(place);
                zone.set_endpoint(place, Origin::Remote, Some(endpoint));
            }
        });
    }

    /// Forgets the inherited names outside these blocks.
    pub(crate) fn forget_inherited(&self, kept: &BTreeSet<(Vni, IpNet)>) {
        let is_kept = |place: &OverlayAddress| {
            let mut blocks = iter::successors(Some(place.address.into()), IpNet::supernet);
            blocks.any(|block| kept.contains(&(place.vni, block)))
        };
        let mut inherited = self.inherited.lock();
        self.change(|zone| {
            for place in inherited.extract_if(.., |place| !is_kept(place)) {
                zone.set_endpoint(place, Origin::Remote, None);
            }
        });
    }

    /// Applies claims of other nodes.
    pub(crate) fn claims(&self, claims: &[(OverlayAddress, Option<(NodeId, Claim)>)]) {
        let mut inherited = self.inherited.lock();
        self.change(|zone| {
            for (place, winner) in claims {
                inherited.remove(place);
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

    /// Changes the zone in place, or a copy if somebody holds it.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Zone)) {
        change(Arc::make_mut(&mut self.zone.lock()));
        self.changed.notify_one();
    }

    /// The zone as it is now. Changes copy it while it is held.
    pub(crate) fn zone(&self) -> Arc<Zone> {
        Arc::clone(&self.zone.lock())
    }

    /// The name of the service `task`, else of the one behind an address.
    pub(crate) fn service(&self, place: OverlayAddress, task: Option<ServiceId>) -> Option<String> {
        let zone = self.zone();
        let name = match task {
            Some(id) => zone.service(id),
            None => zone.service_at(place),
        };
        name.map(str::to_owned)
    }
}
