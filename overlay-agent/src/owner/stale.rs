//! Removes tracked connections that lead to no endpoint, or past a published port. A peer that goes on sending would keep such
//! an entry alive, and never reach the port's present task.
//!
//! The kernel can only search its whole table, which has all connections of the host. So the entries of what is gone stay until
//! `upkeep` asks for a sweep, or something new could meet them.

use std::{
    collections::BTreeSet,
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use overlay_datapath::bpf::FRONT_IPV6;
use overlay_kernel::netlink::{Connection, Conntrack, Receiver, Selection};
use overlay_model::{
    Attachment, Forwarded, HostPort, PortKey, Protocol, TransitPools, transit_position,
};

use super::{DataPlaneError, Owner};
use crate::host_network::{front, own_front, routes::everywhere};

/// More searches by the kernel take longer than one listing of all entries.
const MAX_SELECTIONS: usize = 6;

/// Where stale entries may be.
pub(super) struct Stale {
    selections: BTreeSet<Selection>,
    /// Whether they may be in the way of a connection.
    is_due: bool,
    /// The ports that the selections account for.
    forwarded: Forwarded,
    /// The transit addresses of the tasks that have lost a port since the last sweep.
    unpublished: BTreeSet<IpAddr>,
    /// The transit pools at the last sweep.
    pools: TransitPools,
}

impl Stale {
    pub(super) fn new(pools: TransitPools) -> Self {
        Self {
            selections: [Selection::All].into(),
            is_due: true,
            forwarded: Forwarded::default(),
            unpublished: BTreeSet::new(),
            pools,
        }
    }

    pub(super) fn note_all(&mut self) {
        self.note(Selection::All);
        self.is_due = true;
    }

    fn note(&mut self, selection: Selection) {
        self.selections.insert(selection);
        if self.selections.len() > MAX_SELECTIONS || self.selections.contains(&Selection::All) {
            self.selections = [Selection::All].into();
        }
    }

    fn note_address(&mut self, role: fn(Ipv4Addr) -> Selection, address: IpAddr) {
        self.note(match address {
            IpAddr::V4(address) => role(address),
            IpAddr::V6(_) => Selection::Ipv6,
        });
    }

    fn note_ports(&mut self, now: &Forwarded) {
        let before = mem::replace(&mut self.forwarded, now.clone());
        for closed in opened(now, &before).filter(|key| key.address.is_ipv4() || now.has_ipv6) {
            for role in [Selection::Client, Selection::Receiver] {
                self.note_address(role, front(self.pools, closed.address.is_ipv4()));
            }
        }
        self.note_tasks(&before, now);
        for key in opened(&before, now).filter(|key| key.protocol == Protocol::Udp) {
            self.is_due = true;
            self.note(match key.address {
                IpAddr::V6(_) => Selection::Ipv6,
                IpAddr::V4(_) if key.is_range() => Selection::All,
                IpAddr::V4(_) => Selection::UdpPort(key.port),
            });
        }
    }

    fn note_tasks(&mut self, before: &Forwarded, now: &Forwarded) {
        let mut tasks: Vec<&IpAddr> = before
            .tasks
            .keys()
            .filter(|it| !now.tasks.contains_key(it))
            .collect();
        for (key, port) in &before.ports {
            let Some(port) = port else { continue };
            match now.ports.get(key) {
                Some(Some(next)) if next.clients != port.clients => self.note_all(),
                Some(Some(next)) => self.is_due |= next != port && !next.tasks.is_empty(),
                Some(None) | None => tasks.extend(&port.tasks),
            }
        }
        for task in tasks {
            self.unpublished.insert(*task);
            self.note_address(Selection::Receiver, *task);
        }
    }
}

/// The ports that the host forwards with `after`, and not with `before`.
fn opened<'a>(before: &'a Forwarded, after: &'a Forwarded) -> impl Iterator<Item = &'a PortKey> {
    (after.ports.keys())
        .filter(|key| !before.ports.contains_key(key))
        .chain(before.taken.difference(&after.taken))
        .chain(before.yielded.difference(&after.yielded))
}

impl Owner {
    /// The host's connections to a transit address have no NAT, so they are not worth a search.
    pub(super) fn note_detached(&mut self, gone: &Attachment) {
        let pools = self.reconciler.transit_pools();
        for transit in gone
            .addresses()
            .filter_map(|it| pools.address_for(it, gone.transit))
        {
            self.stale.note_address(Selection::Client, transit);
        }
    }

    pub(crate) fn sweep_connections(&mut self) {
        if !self.stale.selections.is_empty() {
            self.stale.is_due = true;
            self.follow_edge();
        }
    }

    pub(super) fn remove_stale_connections(&mut self) -> Result<(), DataPlaneError> {
        let (forwarded, pools) = (self.reconciler.forwarded(), self.reconciler.transit_pools());
        if self.stale.forwarded != *forwarded {
            self.stale.note_ports(forwarded);
        }
        if self.stale.pools != pools {
            self.stale.note_all();
        }
        if self.reconciler.gateway().is_none() || self.stale.selections.is_empty() {
            return Ok(());
        }
        if !self.stale.is_due {
            self.shared.stale_connections.notify_one();
            return Ok(());
        }
        let directory = self.shared.directory();
        // Without the label, a connection at Docker's front address is Docker's.
        let is_front = |end: SocketAddr, is_labelled: bool| {
            end.ip() == front(pools, end.is_ipv4())
                && (is_labelled || end.ip() == own_front(pools, end.is_ipv4()))
        };
        let is_gone = |protocol, end: SocketAddr, is_labelled| {
            if is_front(end, is_labelled) {
                let mut ports = forwarded.ports.keys();
                return !ports.any(|key| {
                    key.protocol.number() == protocol && key.ports().contains(&end.port())
                });
            }
            let mut positions = pools
                .iter()
                .filter_map(|pool| transit_position(pool, end.ip()));
            end.ip() == own_front(self.stale.pools, end.is_ipv4())
                || self.stale.pools.iter().any(|pool| pool.contains(&end.ip()))
                    && !positions.any(|it| directory.has_transit(it))
        };
        let is_stale = |connection: &Connection,
                        Receiver {
                            address: receiver,
                            is_labelled,
                        }| {
            let Connection {
                protocol,
                client,
                server,
            } = *connection;
            let port = || published(forwarded, protocol, server);
            if is_front(receiver, is_labelled) {
                // The administrator may have translated the port.
                return published(forwarded, protocol, (server.ip(), receiver.port()).into())
                    .is_none();
            }
            // Neither of its ends is the present front address.
            if is_labelled && !is_front(client, true) {
                return true;
            }
            let is_task = forwarded.tasks.contains_key(&receiver.ip());
            if receiver != server && (is_task || self.stale.unpublished.contains(&receiver.ip())) {
                return match port() {
                    Some(Some(port)) => {
                        !is_task
                            || !admits(port, client.ip())
                                && !self.reconciler.is_own_address(client.ip())
                    }
                    // Otherwise it is the administrator's translation.
                    Some(None) | None => self.stale.unpublished.contains(&receiver.ip()),
                };
            }
            is_gone(protocol, client, is_labelled)
                || is_gone(protocol, receiver, false)
                || protocol == Protocol::Udp.number()
                    && self.reconciler.is_own_address(server.ip())
                    && port().is_some()
        };
        let mut conntrack = Conntrack::open()?;
        for selection in &self.stale.selections {
            conntrack.remove_if(*selection, is_stale)?;
        }
        self.stale.selections.clear();
        self.stale.unpublished.clear();
        (self.stale.pools, self.stale.is_due) = (pools, false);
        Ok(())
    }
}

fn admits(port: &HostPort, client: IpAddr) -> bool {
    (port.clients.as_ref()).is_none_or(|all| all.iter().any(|it| it.contains(&client)))
}

fn published(
    forwarded: &Forwarded,
    protocol: u8,
    mut server: SocketAddr,
) -> Option<&Option<HostPort>> {
    if server.ip() == IpAddr::from(FRONT_IPV6) {
        server.set_ip(Ipv6Addr::LOCALHOST.into());
    }
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let protocol = protocols.find(|it| it.number() == protocol)?;
    let every = everywhere(server.ip()).addr();
    [every, server.ip()].into_iter().find_map(|address| {
        let port = PortKey {
            address,
            protocol,
            port: server.port(),
            following: 0,
        };
        let mut below = forwarded
            .ports
            .range(
                port.single(0)..=PortKey {
                    following: u16::MAX,
                    ..port
                },
            )
            .rev();
        let (_, found) = below.find(|(key, _)| key.overlaps(&port))?;
        (!forwarded.taken.contains(&port)).then_some(found)
    })
}
