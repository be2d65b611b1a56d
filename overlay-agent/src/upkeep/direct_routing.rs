//! Probes the paths of direct routing, and keeps its maps. Without this task, all paths expire and packets take the tunnel.
//!
//! Input: time, and the connections that get no answer. Output: probes, and each peer's path for `overlay status`.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use ipnet::IpNet;
use overlay_config::Cluster;
use overlay_datapath::{
    bpf::{Deadline, DirectRoute, DirectRoutes, renew_deadline},
    control::{
        fallback::Fallback,
        planner::direct_routing::{self, DirectSubnet, Obstacle},
    },
};
use overlay_kernel::netlink::{self, NeighbourState, Socket};
use overlay_model::{Desired, MacAddress, chain};
use tokio::{task, time::sleep};
use tracing::{debug, info};

use crate::{
    host_network::{bridge_filter::filtering_bridge, frames::FrameSocket, routes_into},
    shared::{PeerPaths, Shared},
    supervisor::TaskError,
};

const INTERVAL: Duration = Duration::from_secs(1);

/// The programs return the peers' probes for this long after a round. So a node without its agent gets its packets through the
/// tunnel, where they have stamps.
const RETURNS_PROBES: Duration = Duration::from_secs(2);

/// A new path counts as failed after this long. The peer may hear of the network later than this node.
const GRACE: Duration = Duration::from_secs(5);

/// The pause between the probes of a path that fails is this fraction of the time for which it has, up to a limit.
const BACKOFF: (u32, Duration) = (4, Duration::from_secs(30));

/// A host may have very many routes, so they are not read for each round.
const ROUTES_KEPT: Duration = Duration::from_secs(5);

pub(super) async fn probe(shared: Arc<Shared>) -> Result<(), TaskError> {
    let mut prober = Prober {
        shared,
        is_idle: false,
        frames: None,
        host_routes: None,
        since: BTreeMap::new(),
        failing: BTreeMap::new(),
        fallbacks: BTreeMap::new(),
    };
    loop {
        let desired = prober.shared.desired();
        let subnets: Vec<_> = direct_routing::subnets(&desired).collect();
        if !(subnets.is_empty() && prober.is_idle) {
            let round = task::spawn_blocking(move || {
                prober.round(&desired, &subnets);
                prober
            });
            prober = round.await.map_err(|_panic| TaskError::Panicked)?;
        }
        sleep(INTERVAL).await;
    }
}

struct Prober {
    shared: Arc<Shared>,
    /// Whether the maps are known to be empty.
    is_idle: bool,
    frames: Option<FrameSocket>,
    host_routes: Option<HostRoutes>,
    /// When each path was first wanted, or resumed after a pause, until it works.
    since: BTreeMap<(IpNet, IpAddr), Instant>,
    /// The paths whose probes do not return: since when, and when the last one was sent.
    failing: BTreeMap<(IpNet, IpAddr), [Instant; 2]>,
    fallbacks: BTreeMap<IpAddr, Fallback>,
}

/// The host's routes that overlap some subnets.
struct HostRoutes {
    subnets: Vec<IpNet>,
    routes: Vec<IpNet>,
    read_at: Instant,
}

impl Prober {
    fn round(&mut self, desired: &Desired, subnets: &[DirectSubnet]) {
        let of_subnet = |&it: &DirectSubnet| {
            peers(&self.shared, desired, &it)
                .into_iter()
                .map(move |peer| (it, peer))
        };
        let wanted: Vec<_> = subnets.iter().flat_map(of_subnet).collect();
        let outcomes = self
            .probe_all(desired, subnets, &wanted)
            .unwrap_or_else(|error| vec![Err(Obstacle::Failed(chain(&*error))); wanted.len()]);
        let keys = wanted.iter().map(|(it, peer)| (it.subnet, *peer));
        self.report(keys.zip(outcomes).collect());
    }

    /// Returns the state of each wanted path.
    fn probe_all(
        &mut self,
        desired: &Desired,
        subnets: &[DirectSubnet],
        wanted: &[(DirectSubnet, IpAddr)],
    ) -> Result<Vec<Result<(), Obstacle>>> {
        let host_routes = self.host_routes(subnets)?;
        let (mut socket, mut links) = (Socket::open()?, BTreeMap::new());
        let bridge = underlay_bridge(&self.shared, &mut socket).map(Obstacle::Bridge);
        let check = |it: &DirectSubnet| match &bridge {
            Some(obstacle) => Err(obstacle.clone()),
            None => it.check(desired, &host_routes),
        };
        let mut usable = subnets.to_vec();
        usable.retain(|it| check(it).is_ok());
        let mut tables = DirectRoutes::open(&self.shared.pins)?;
        self.is_idle = !tables.set_subnets(&usable)? && subnets.is_empty();
        renew_deadline(&self.shared.pins, Deadline::DirectRouting, RETURNS_PROBES)?;
        self.note_stalls(&tables, wanted)?;

        let route = |&(subnet, peer): &(DirectSubnet, IpAddr)| {
            check(&subnet)?;
            let (ifindex, macs) = links
                .entry(peer)
                .or_insert_with(|| link_to(&self.shared, &mut socket, peer))
                .clone()?;
            Ok(DirectRoute {
                subnet,
                nodes: [desired.this, peer],
                macs,
                ifindex,
            })
        };
        let routes: Vec<Result<_, Obstacle>> = wanted.iter().map(route).collect();
        tables.retain(routes.iter().flatten())?;
        let failing = mem::take(&mut self.failing);
        let outcomes = routes.into_iter().map(|route| {
            let route = route?;
            let failing = failing.get(&(route.subnet.subnet, route.nodes[1]));
            self.probe(&mut tables, &route, failing.copied())
                .unwrap_or_else(|error| Err(Obstacle::Failed(chain(&*error))))
        });
        Ok(outcomes.collect())
    }

    /// Connections to an address that no container has do not count: every task that ends leaves some.
    fn note_stalls(
        &mut self,
        maps: &DirectRoutes,
        wanted: &[(DirectSubnet, IpAddr)],
    ) -> Result<()> {
        let (now, stalls) = (Instant::now(), maps.stalls()?);
        let peers: BTreeSet<IpAddr> = wanted.iter().map(|(_, peer)| *peer).collect();
        self.fallbacks.retain(|peer, fallback| {
            fallback.expire(now);
            peers.contains(peer)
        });
        let is_static = matches!(self.shared.settings.cluster, Cluster::Static(_));
        let (zone, paths) = (self.shared.names.zone(), self.shared.peer_paths.lock());
        for (peer, stall) in stalls {
            let to = stall.destination.ip();
            let mut subnets = wanted.iter().filter(|(_, it)| *it == peer);
            if let Some((of, _)) = subnets.find(|(it, _)| it.subnet.contains(&to))
                && (is_static || zone.is_taken(of.vni, to))
            {
                let is_direct = paths.get(&(of.subnet, peer)) == Some(&Ok(()));
                self.fallbacks
                    .entry(peer)
                    .or_default()
                    .note(stall, is_direct, now);
            }
        }
        Ok(())
    }

    /// Returns whether earlier probes have opened the path. `failing` is its former entry in [`Self::failing`].
    fn probe(
        &mut self,
        maps: &mut DirectRoutes,
        route: &DirectRoute,
        failing: Option<[Instant; 2]>,
    ) -> Result<Result<(), Obstacle>> {
        let (now, peer) = (Instant::now(), route.nodes[1]);
        if let Some(obstacle) = self.fallbacks.get(&peer).and_then(|it| it.obstacle(now)) {
            maps.suspend(route, rand::random())?;
            return Ok(Err(obstacle));
        }
        let (is_open, frame) = maps.prepare(route, rand::random())?;
        if is_open {
            return self.send(route, &frame).map(Ok);
        }
        let [since, mut sent] = failing.unwrap_or([now; 2]);
        if now - sent >= BACKOFF.1.min((now - since) / BACKOFF.0) {
            self.send(route, &frame)?;
            sent = now;
        }
        self.failing
            .insert((route.subnet.subnet, peer), [since, sent]);
        Ok(Err(Obstacle::NoReply))
    }

    fn send(&mut self, route: &DirectRoute, probe: &[u8]) -> Result<()> {
        let frames = match &mut self.frames {
            Some(frames) => frames,
            none @ None => {
                none.insert(FrameSocket::open().context("could not open a packet socket")?)
            }
        };
        // A full queue drops a probe like any other packet.
        if let Err(error) = frames.send(route.ifindex, probe) {
            debug!(%error, peer = %route.nodes[1], "could not send a probe for direct routing");
        }
        Ok(())
    }

    fn host_routes(&mut self, subnets: &[DirectSubnet]) -> Result<Vec<IpNet>, netlink::Error> {
        let subnets: Vec<IpNet> = subnets.iter().map(|it| it.subnet).collect();
        let known = match self.host_routes.take() {
            _ if subnets.is_empty() => return Ok(Vec::new()),
            Some(known) if known.subnets == subnets && known.read_at.elapsed() < ROUTES_KEPT => {
                known
            }
            Some(_) | None => HostRoutes {
                routes: routes_into(&subnets)?.iter().map(|it| it.route).collect(),
                subnets,
                read_at: Instant::now(),
            },
        };
        Ok(self.host_routes.insert(known).routes.clone())
    }

    fn report(&mut self, mut paths: PeerPaths) {
        let (before, since) = (
            self.shared.peer_paths.lock().clone(),
            mem::take(&mut self.since),
        );
        for (key @ (subnet, peer), path) in &mut paths {
            let began = match before.get(key) {
                None | Some(Err(Obstacle::Unanswered { .. })) => Some(Instant::now()),
                Some(_) => since.get(key).copied(),
            };
            if let Some(began) =
                began.filter(|it| it.elapsed() < GRACE && *path == Err(Obstacle::NoReply))
            {
                self.since.insert(*key, began);
                *path = Err(Obstacle::Probing);
            } else if before.get(key) != Some(path) {
                match path {
                    Ok(()) => info!(%subnet, %peer, "using direct routing"),
                    Err(reason) => {
                        info!(%subnet, %peer, %reason, "using VXLAN instead of direct routing");
                    }
                }
            }
        }
        *self.shared.peer_paths.lock() = paths;
    }
}

/// The other nodes that have endpoints in a subnet. In a static cluster, those that may have some.
fn peers(shared: &Shared, desired: &Desired, of: &DirectSubnet) -> Vec<IpAddr> {
    let is_static = matches!(shared.settings.cluster, Cluster::Static(_));
    let taken: BTreeSet<IpAddr> = shared.names.zone().taken(of.vni).collect();
    let is_used = |block: &IpNet| {
        of.subnet.contains(block)
            && (is_static
                || taken
                    .range(block.network()..=block.broadcast())
                    .next()
                    .is_some())
    };
    let nodes = desired.others().filter(|node| {
        node.blocks
            .get(&of.vni)
            .is_some_and(|it| it.iter().any(is_used))
    });
    nodes.map(|node| node.address).collect()
}

/// A bridge on the way to other nodes whose frames pass the host's firewall.
fn underlay_bridge(shared: &Shared, socket: &mut Socket) -> Option<String> {
    let summary = shared.summary();
    let devices: BTreeSet<u32> = summary
        .underlay_routes
        .values()
        .map(|it| it.ifindex)
        .collect();
    // `link_to` reports an interface that cannot be read.
    devices
        .into_iter()
        .find_map(|it| filtering_bridge(socket, it).ok()?)
}

/// The interface to a peer, with its own Ethernet address and the peer's.
fn link_to(
    shared: &Shared,
    socket: &mut Socket,
    peer: IpAddr,
) -> Result<(u32, [MacAddress; 2]), Obstacle> {
    let failed = |error: netlink::Error| Obstacle::Failed(chain(&error));
    let ifindex = direct_routing::check_route(
        peer,
        shared.summary().underlay_routes.get(&peer),
        shared.settings.encap,
    )?;
    let own = socket
        .link_by_index(ifindex)
        .map_err(failed)?
        .mac
        .ok_or(Obstacle::NoEthernet)?;
    let neighbour = socket.neighbour(ifindex, peer).ok();
    // Packets without a tunnel do not use the entry, so the kernel would let it go.
    if neighbour.is_none_or(|it| it.mac.is_none() || it.state == NeighbourState::Stale) {
        socket.resolve_neighbour(ifindex, peer).map_err(failed)?;
    }
    Ok((
        ifindex,
        [
            own,
            neighbour.and_then(|it| it.mac).ok_or(Obstacle::NoReply)?,
        ],
    ))
}
