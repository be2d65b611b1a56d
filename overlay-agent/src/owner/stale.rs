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

use overlay_kernel::netlink::{Connection, Conntrack, Selection};
use overlay_model::{Attachment, Forwarded, PortKey, Protocol, TransitPools, transit_position};

use super::{DataPlaneError, Owner};
use crate::plumbing::front;

/// More searches by the kernel take longer than one listing of all entries.
const MAX_SELECTIONS: usize = 6;

/// Where stale entries may be.
pub(super) struct Stale {
    selections: BTreeSet<Selection>,
    /// Whether they may be in the way of a connection.
    is_due: bool,
    /// The ports that the selections account for.
    forwarded: Forwarded,
    /// The transit pools at the last sweep.
    pools: TransitPools,
}

impl Stale {
    pub(super) fn new(pools: TransitPools) -> Self {
        Self {
            selections: [Selection::All].into(),
            is_due: true,
            forwarded: Forwarded::default(),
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
                self.note_address(role, front(closed.address.is_ipv4()));
            }
        }
        for key in opened(&before, now).filter(|key| key.protocol == Protocol::Udp) {
            self.is_due = true;
            self.note(match key.address {
                IpAddr::V6(_) => Selection::Ipv6,
                IpAddr::V4(_) if key.is_range() => Selection::All,
                IpAddr::V4(_) => Selection::UdpPort(key.port),
            });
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
        let is_gone = |protocol, end: SocketAddr| {
            if end.ip() == front(end.is_ipv4()) {
                let mut ports = forwarded.ports.keys();
                return !ports.any(|key| {
                    key.protocol.number() == protocol && key.ports().contains(&end.port())
                });
            }
            let mut positions = pools
                .iter()
                .filter_map(|pool| transit_position(pool, end.ip()));
            self.stale.pools.iter().any(|pool| pool.contains(&end.ip()))
                && !positions.any(|it| directory.has_transit(it))
        };
        let is_stale = |connection: &Connection, receiver: SocketAddr| {
            let Connection {
                protocol,
                client,
                server,
            } = *connection;
            if receiver.ip() == front(receiver.is_ipv4()) {
                return !is_published(forwarded, protocol, server);
            }
            is_gone(protocol, client)
                || is_gone(protocol, receiver)
                || protocol == Protocol::Udp.number()
                    && self.reconciler.is_own_address(server.ip())
                    && is_published(forwarded, protocol, server)
        };
        let mut conntrack = Conntrack::open()?;
        for selection in &self.stale.selections {
            conntrack.remove_if(*selection, is_stale)?;
        }
        self.stale.selections.clear();
        (self.stale.pools, self.stale.is_due) = (pools, false);
        Ok(())
    }
}

fn is_published(forwarded: &Forwarded, protocol: u8, server: SocketAddr) -> bool {
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let Some(protocol) = protocols.find(|it| it.number() == protocol) else {
        return false;
    };
    let every: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    [every, server.ip()].into_iter().any(|address| {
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
        !forwarded.taken.contains(&port) && below.any(|(key, _)| key.overlaps(&port))
    })
}
