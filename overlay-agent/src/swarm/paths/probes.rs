//! Sends probes: VXLAN packets that the other node's programs note and discard. They take the route, the port and the keys
//! of containers' packets.

use std::{
    io,
    net::{IpAddr, UdpSocket},
};

use nix::{
    libc,
    sys::socket::{setsockopt, sockopt},
};
use overlay_datapath::{
    bpf::probes::{MAX_NUMBER, payload},
    control::planner::{overhead, within_esp},
};
use overlay_model::{ClusterView, Encap, Member, UnderlayRoute};
use serde::{Deserialize, Serialize};
use tracing::debug;

use crate::shared::Shared;

/// Bytes of a small packet.
const SMALL: u32 = 46;

/// Usual MTUs of paths, with which a narrow one is measured.
const USUAL_MTUS: [u32; 8] = [1500, 1492, 1460, 1450, 1420, 1400, 1350, 1280];

#[derive(Clone, Copy, Debug)]
struct MtuDiscover;

nix::setsockopt_impl!(
    MtuDiscover,
    libc::IPPROTO_IP,
    libc::IP_MTU_DISCOVER,
    libc::c_int,
    sockopt::SetStruct<libc::c_int>
);

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(super) number: u64,
    pub(super) is_encrypted: bool,
    /// The MTU that it fills; 0 for a small one.
    pub(super) mtu: u32,
}

/// Sends a small and a full probe of each kind of traffic, and if `is_measuring`, some in between. Returns those that have
/// left, or `None` if the tables lack the node.
pub(in crate::swarm) fn send(
    shared: &Shared,
    view: &ClusterView,
    to: &Member,
    is_measuring: bool,
) -> Option<Vec<Probe>> {
    let route = *shared.summary().underlay_routes.get(&to.data_path)?;
    let is_partner = shared.partners.lock().contains(&to.id);
    // Those who encrypt all their networks may have closed the port.
    let networks = view.networks.values().filter(|it| !it.ingress);
    let has_plain = networks.clone().any(|it| !it.encrypted) || networks.count() == 0;
    let kinds = [(false, has_plain), (true, is_partner)].into_iter();
    let mut sent = Vec::new();
    for (is_encrypted, _) in kinds.filter(|(_, is_used)| *is_used) {
        let largest = largest(shared, view, is_encrypted);
        for (mtu, length) in sizes((to.data_path, &route), is_encrypted, largest, is_measuring) {
            let probe = Probe {
                number: rand::random_range(0..=MAX_NUMBER),
                is_encrypted,
                mtu,
            };
            match send_one(shared, to.data_path, probe, length) {
                // Containers' packets do not pass the output rules that have stopped this one.
                Err(error)
                    if error.kind() == io::ErrorKind::PermissionDenied
                        && !is_encrypted
                        && is_native(shared, &route) =>
                {
                    continue;
                }
                Err(error) => debug!(%error, node = to.hostname, "could not send a probe"),
                Ok(()) => {}
            }
            sent.push(probe);
        }
    }
    Some(sent)
}

fn is_native(shared: &Shared, route: &UnderlayRoute) -> bool {
    shared.settings.encap != Encap::Device && route.is_ethernet && !route.has_host_policy()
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

fn send_one(shared: &Shared, to: IpAddr, probe: Probe, length: u32) -> io::Result<()> {
    let socket = UdpSocket::bind((shared.desired().this, 0))?;
    socket.set_nonblocking(true)?;
    if to.is_ipv4() {
        // Routers may fragment containers' packets, too.
        setsockopt(&socket, MtuDiscover, &libc::IP_PMTUDISC_OMIT)?;
    }
    if probe.is_encrypted {
        setsockopt(
            &socket,
            sockopt::Mark,
            &shared.settings.encryption.mark.outbound(),
        )?;
    }
    let payload = payload(probe.number, length as usize);
    socket
        .send_to(&payload, (to, shared.settings.port))
        .map(drop)
}
