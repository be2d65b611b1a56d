//! Notifications of changes to the network configuration, instead of polling.

use std::{collections::VecDeque, io};

use netlink_packet_core::{DecodeError, parse_u32};
use netlink_packet_route::{
    AddressFamily,
    address::AddressHeader,
    link::{LinkFlags, LinkHeader},
    neighbour::NeighbourHeader,
};
use netlink_sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket, protocols::NETLINK_ROUTE};
use nix::{
    libc,
    sys::socket::{setsockopt, sockopt::RcvBufForce},
};
use overlay_model::MacAddress;
use tokio::runtime::Handle;

use super::{
    Error, Namespace,
    error::Failure,
    message::{Message, Messages, find, mac, text},
};

/// Holds the notifications of some thousand interfaces that are created or deleted at once.
const RECEIVE_BUFFER: usize = 8 << 20;

/// Length of `struct ifinfomsg`.
const LINK_HEADER: usize = 16;

/// Length of `struct rtmsg`.
const ROUTE_HEADER: usize = 12;

const GROUPS: [u32; 8] = [
    libc::RTNLGRP_LINK,
    libc::RTNLGRP_NEIGH,
    libc::RTNLGRP_IPV4_IFADDR,
    libc::RTNLGRP_IPV4_ROUTE,
    libc::RTNLGRP_IPV6_IFADDR,
    libc::RTNLGRP_IPV6_ROUTE,
    libc::RTNLGRP_IPV4_RULE,
    libc::RTNLGRP_IPV6_RULE,
];

/// A change. It says what to read again, not the new state.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    /// An interface was deleted or moved to another namespace.
    LinkGone {
        /// Its index; a later interface may get the same one.
        ifindex: u32,
    },
    /// An interface is new or different.
    LinkChanged { ifindex: u32, state: LinkState },
    /// An address was added.
    AddressChanged { ifindex: u32 },
    /// A route was added or changed, or one without a single interface was removed.
    RouteChanged { ifindex: Option<u32> },
    /// A routing rule was added or removed.
    RuleChanged,
    /// An address or a route of an interface was removed.
    Cleared { ifindex: u32 },
    /// A neighbour was added, removed or changed.
    NeighbourChanged { ifindex: u32 },
    /// Notifications were lost; everything must be read again.
    Overrun,
}

/// What a notification says about an interface. It may be outdated already.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LinkState {
    pub name: String,
    /// Whether it was just created, or moved into this namespace.
    pub is_new: bool,
    pub is_up: bool,
    /// The index of its bridge, bond or VRF.
    pub master: Option<u32>,
    pub has_carrier: bool,
    pub mtu: Option<u32>,
    pub mac: Option<MacAddress>,
}

/// Reports changes of links, addresses, routes, routing rules and neighbours in one namespace.
///
/// It reports every change after `open`, so open it first and read the present state second. Dropping it ends the
/// subscription.
pub struct Watcher {
    socket: TokioSocket,
    pending: VecDeque<Change>,
}

impl Watcher {
    /// Watches the calling thread's network namespace.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open() -> Result<Self, Error> {
        let socket = subscribe().map_err(failed)?;
        Ok(Self {
            socket,
            pending: VecDeque::new(),
        })
    }

    /// Watches another network namespace.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open_in(namespace: &Namespace) -> Result<Self, Error> {
        let runtime = Handle::current();
        namespace.run(|| {
            let _entered = runtime.enter();
            Self::open()
        })?
    }

    /// Waits for the next change. Loses nothing if it is cancelled.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.pending.pop_front() {
                return Ok(change);
            }
            match self.socket.recv_from_full().await {
                Ok((datagram, _kernel)) => queue_changes(&datagram, &mut self.pending),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                    self.pending.push_back(Change::Overrun);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(error.into())),
            }
        }
    }
}

fn subscribe() -> Result<TokioSocket, Failure> {
    let mut watcher = TokioSocket::new(NETLINK_ROUTE)?;
    let socket = watcher.socket_mut();
    socket.connect(&SocketAddr::new(0, 0))?;
    setsockopt(socket, RcvBufForce, &RECEIVE_BUFFER)?;
    for group in GROUPS {
        socket.add_membership(group)?;
    }
    Ok(watcher)
}

fn failed(failure: Failure) -> Error {
    failure.during("watch", "the network configuration")
}

/// Skips a change that equals the one before it.
fn queue_changes(datagram: &[u8], pending: &mut VecDeque<Change>) {
    for message in Messages::new(datagram) {
        let change = message
            .and_then(|message| decode(&message))
            .unwrap_or(Some(Change::Overrun));
        if change.is_some() && pending.back() != change.as_ref() {
            pending.extend(change);
        }
    }
}

fn decode(message: &Message<'_>) -> Result<Option<Change>, DecodeError> {
    let index = |header, wanted| {
        let found = find(message.payload, header, wanted)?;
        found.map(parse_u32).transpose()
    };
    Ok(Some(match message.header.message_type {
        kind @ (libc::RTM_NEWLINK | libc::RTM_DELLINK) => {
            let header = LinkHeader::parse(message.payload)?;
            let ifindex = header.index;
            // With a family the interface was not deleted, but removed from a bridge.
            if kind == libc::RTM_DELLINK && header.interface_family == AddressFamily::Unspec {
                Change::LinkGone { ifindex }
            } else {
                let value = |kind| find(message.payload, LINK_HEADER, kind);
                let state = LinkState {
                    name: text(value(libc::IFLA_IFNAME)?.unwrap_or_default()),
                    is_new: header.change_mask.bits() == u32::MAX,
                    is_up: header.flags.contains(LinkFlags::Up),
                    master: index(LINK_HEADER, libc::IFLA_MASTER)?,
                    has_carrier: header.flags.contains(LinkFlags::LowerUp),
                    mtu: index(LINK_HEADER, libc::IFLA_MTU)?,
                    mac: value(libc::IFLA_ADDRESS)?.and_then(mac),
                };
                Change::LinkChanged { ifindex, state }
            }
        }
        libc::RTM_NEWADDR => Change::AddressChanged {
            ifindex: AddressHeader::parse(message.payload)?.index,
        },
        libc::RTM_DELADDR => Change::Cleared {
            ifindex: AddressHeader::parse(message.payload)?.index,
        },
        libc::RTM_NEWROUTE => Change::RouteChanged {
            ifindex: index(ROUTE_HEADER, libc::RTA_OIF)?,
        },
        libc::RTM_NEWRULE | libc::RTM_DELRULE => Change::RuleChanged,
        libc::RTM_DELROUTE => match index(ROUTE_HEADER, libc::RTA_OIF)? {
            Some(ifindex) => Change::Cleared { ifindex },
            None => Change::RouteChanged { ifindex: None },
        },
        libc::RTM_NEWNEIGH | libc::RTM_DELNEIGH => Change::NeighbourChanged {
            ifindex: NeighbourHeader::parse(message.payload)?.ifindex,
        },
        _ => return Ok(None),
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;
    use crate::netlink::{Route, testing::pair};

    const TIMEOUT: Duration = Duration::from_secs(10);
    const QUIET_PERIOD: Duration = Duration::from_millis(100);

    /// All changes until none comes for a while.
    async fn changes(watcher: &mut Watcher) -> Vec<Change> {
        let mut changes = Vec::new();
        while let Ok(change) = timeout(QUIET_PERIOD, watcher.next()).await {
            changes.push(change.unwrap());
        }
        changes
    }

    async fn wait_for(watcher: &mut Watcher, wanted: Change) {
        let search = async { while watcher.next().await.unwrap() != wanted {} };
        timeout(TIMEOUT, search)
            .await
            .unwrap_or_else(|_| panic!("no {wanted:?} came"));
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_removed_link_is_seen_at_both_ends() {
        let [mut left, right] = pair();
        let mut here = Watcher::open_in(&left.namespace).unwrap();
        let mut there = Watcher::open_in(&right.namespace).unwrap();

        left.socket.delete_link(left.link.ifindex).unwrap();

        wait_for(
            &mut here,
            Change::LinkGone {
                ifindex: left.link.ifindex,
            },
        )
        .await;
        wait_for(
            &mut there,
            Change::LinkGone {
                ifindex: right.link.ifindex,
            },
        )
        .await;
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn each_kind_of_change_is_reported() {
        let [mut left, _right] = pair();
        let ifindex = left.link.ifindex;
        let mut watcher = Watcher::open_in(&left.namespace).unwrap();

        left.socket.set_mtu(ifindex, 1300).unwrap();
        let state = LinkState {
            is_up: true,
            has_carrier: true,
            name: left.link.name.clone(),
            mtu: Some(1300),
            mac: left.link.mac,
            ..LinkState::default()
        };
        wait_for(&mut watcher, Change::LinkChanged { ifindex, state }).await;
        left.socket
            .add_address(ifindex, "10.9.0.1".parse().unwrap(), 24)
            .unwrap();
        wait_for(&mut watcher, Change::AddressChanged { ifindex }).await;
        left.socket
            .add_route(&Route::on_link("10.10.0.0".parse().unwrap(), 16, ifindex))
            .unwrap();
        wait_for(
            &mut watcher,
            Change::RouteChanged {
                ifindex: Some(ifindex),
            },
        )
        .await;
        let mac = MacAddress([2, 0, 0, 0, 0, 1]);
        let peer = "10.9.0.2".parse().unwrap();
        left.socket
            .set_permanent_neighbour(ifindex, peer, mac)
            .unwrap();
        wait_for(&mut watcher, Change::NeighbourChanged { ifindex }).await;
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_link_that_leaves_a_bridge_is_not_gone() {
        let [left, mut right] = pair();
        let ifindex = right.link.ifindex;
        let ip = |arguments: &str| {
            let run = || {
                std::process::Command::new("ip")
                    .args(arguments.split(' '))
                    .status()
            };
            assert!(
                right.namespace.run(run).unwrap().unwrap().success(),
                "ip {arguments}"
            );
        };
        ip("link add bridge type bridge");
        ip("link set right master bridge");
        let mut watcher = Watcher::open_in(&right.namespace).unwrap();

        ip("link set right nomaster");

        let seen = changes(&mut watcher).await;
        let state = LinkState {
            is_up: true,
            has_carrier: true,
            name: right.link.name.clone(),
            mtu: Some(right.link.mtu),
            mac: right.link.mac,
            ..LinkState::default()
        };
        assert!(
            seen.contains(&Change::LinkChanged { ifindex, state }),
            "{seen:?}"
        );
        assert!(!seen.contains(&Change::LinkGone { ifindex }), "{seen:?}");
        assert!(right.socket.link_by_index(ifindex).is_ok());
        drop(left);
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn lost_changes_are_reported_and_later_ones_come() {
        let [mut left, _right] = pair();
        let ifindex = left.link.ifindex;
        let mut watcher = Watcher::open_in(&left.namespace).unwrap();
        setsockopt(watcher.socket.socket_ref(), RcvBufForce, &4096).unwrap();

        for mtu in 1000..1100 {
            left.socket.set_mtu(ifindex, mtu).unwrap();
        }

        wait_for(&mut watcher, Change::Overrun).await;
        changes(&mut watcher).await;
        left.socket.delete_link(ifindex).unwrap();
        wait_for(&mut watcher, Change::LinkGone { ifindex }).await;
    }
}
