//! Chooses the probes for another node: datagrams of several sizes, and a short TCP transfer.

use std::{net::IpAddr, sync::Arc};

use overlay_datapath::control::planner::{overhead, probes::address, within_esp};
use overlay_model::{ClusterView, Member, UnderlayRoute, chain};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use super::sockets::{Numbers, Sockets, random_number};
use crate::{host_network::interface_name, shared::Shared};

/// Bytes of a small packet.
const SMALL: u32 = 46;

/// Usual MTUs of paths, with which a narrow one is measured.
const USUAL_MTUS: [u32; 8] = [1500, 1492, 1460, 1450, 1420, 1400, 1350, 1280];

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Datagram {
    pub(super) number: u64,
    pub(super) is_encrypted: bool,
    /// The MTU that it fills; 0 for a small one.
    pub(super) mtu: u32,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) numbers: Numbers,
    pub(super) is_encrypted: bool,
}

/// What a node has sent to another.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sent {
    pub(super) datagrams: Vec<Datagram>,
    pub(super) transfers: Vec<Transfer>,
    /// The interface through which they leave.
    pub(super) card: String,
}

#[derive(Debug)]
pub(crate) struct Probes {
    shared: Arc<Shared>,
    sockets: Option<Mutex<Sockets>>,
}

impl Probes {
    pub(in crate::member) fn new(shared: Arc<Shared>) -> Self {
        let sockets = shared.probe_namespace.clone().and_then(|namespace| {
            let opened = Sockets::open(namespace).inspect_err(|error| {
                warn!(error = chain(error), "could not open probe sockets");
            });
            opened.ok().map(Mutex::new)
        });
        Self { shared, sockets }
    }

    /// Whether probes can be sent to a node, and received from it.
    pub(super) fn reach(&self, view: &ClusterView, node: &Member) -> bool {
        let own = address(node.data_path, false);
        let mut members = view.members.values();
        // Stale members may have the same underlay address.
        let is_ambiguous =
            members.any(|it| it.data_path != node.data_path && address(it.data_path, false) == own);
        let summary = self.shared.summary();
        self.sockets.is_some()
            && summary.has_probes
            && summary.underlay_routes.contains_key(&node.data_path)
            && !is_ambiguous
    }

    /// For each kind of traffic, sends a small and a full datagram, if `is_measuring` some in between, and a transfer.
    pub(in crate::member) fn send(
        &self,
        view: &ClusterView,
        to: &Member,
        is_measuring: bool,
    ) -> Option<Sent> {
        let shared = &*self.shared;
        let sockets = self.sockets.as_ref().filter(|_| self.reach(view, to))?;
        let route = *shared.summary().underlay_routes.get(&to.data_path)?;
        let is_partner = shared.partners.lock().contains(&to.id);
        // Those who encrypt all their networks may have closed the port.
        let networks = view.networks.values().filter(|it| !it.ingress);
        let has_plain = networks.clone().any(|it| !it.encrypted) || networks.count() == 0;
        let kinds = [(false, has_plain), (true, is_partner)].into_iter();
        let this = shared.settings.advertised(shared.desired().this);
        let mut sent = Sent {
            card: interface_name(route.ifindex),
            ..Sent::default()
        };
        for (is_encrypted, _) in kinds.filter(|(_, is_used)| *is_used) {
            let ends = [this, to.data_path].map(|it| address(it, is_encrypted));
            let largest = largest(shared, view, is_encrypted);
            let sizes = sizes((to.data_path, &route), is_encrypted, largest, is_measuring);
            let mut sockets = sockets.lock();
            for &(mtu, length) in &sizes {
                let number = random_number();
                if let Err(error) = sockets.send_datagram(ends[1], number, length) {
                    debug!(%error, node = to.hostname, "could not send a probe");
                }
                sent.datagrams.push(Datagram {
                    number,
                    is_encrypted,
                    mtu,
                });
            }
            let full = sizes.iter().map(|(_, length)| *length).max()?;
            let started = sockets.start_transfer(ends, full).inspect_err(|error| {
                warn!(%error, node = to.hostname, "could not start a test transfer");
            });
            sent.transfers.push(Transfer {
                numbers: started.ok()?,
                is_encrypted,
            });
        }
        Some(sent)
    }

    /// Those of `numbers` that have arrived.
    pub(in crate::member) fn arrived(&self, numbers: &[u64]) -> Option<Vec<u64>> {
        Some(self.sockets.as_ref()?.lock().arrived(numbers))
    }
}

/// The largest packet of this node's containers, bytes.
fn largest(shared: &Shared, view: &ClusterView, is_encrypted: bool) -> Option<u32> {
    let summary = shared.summary();
    let is_alike = |vni| {
        view.networks
            .get(vni)
            .is_some_and(|it| it.encrypted == is_encrypted)
    };
    summary
        .mtus
        .iter()
        .filter(|(vni, _)| is_alike(*vni))
        .map(|(_, mtu)| *mtu)
        .max()
}

/// The MTUs that are tried, each with the length of a container's packet that fills it.
fn sizes(
    (to, route): (IpAddr, &UnderlayRoute),
    is_encrypted: bool,
    largest: Option<u32>,
    is_measuring: bool,
) -> Vec<(u32, u32)> {
    let inner = |mtu: u32| {
        let mtu = if is_encrypted {
            within_esp(to, mtu, route.is_esp_in_udp)
        } else {
            mtu
        };
        mtu.saturating_sub(overhead(to))
    };
    let fits = inner(route.mtu);
    let full = largest.map_or(fits, |largest| largest.min(fits));
    let between = USUAL_MTUS.map(|mtu| (mtu, inner(mtu))).into_iter();
    let between = between.filter(|(_, length)| is_measuring && *length < full);
    [(0, SMALL), (route.mtu - (fits - full), full)]
        .into_iter()
        .chain(between)
        .collect()
}
