//! Which connections go. Pure.

use std::{
    collections::{HashMap, HashSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_common::{
    endpoint::EndpointKey,
    flow::{
        FLOW_FORWARD, FLOW_NO_NAT, FLOW_REVERSE, Flow, FlowKey,
        progress::{self, ConnState},
    },
};
use overlay_model::{FlowTimeouts, OverlayAddress};

/// IP protocols with a timeout of their own.
const TCP: u8 = 6;
const UDP: u8 = 17;
const DCCP: u8 = 33;
const SCTP: u8 = 132;
const UDP_LITE: u8 = 136;

/// How long one side of a TCP connection may be silent after the other has closed. The peer of a FIN may have vanished.
const HALF_CLOSED: Duration = Duration::from_hours(1);

/// Seconds after which an ended connection and an unanswered one leave a crowded table.
const ENDED_S: u32 = 2;
const OPENING_S: u32 = 10;

/// Seconds after which a connection counts as idle.
const IDLE_S: u32 = 3;

/// A container's end of a TCP connection.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ContainerSocket {
    pub owner: OverlayAddress,
    pub port: u16,
    pub peer: SocketAddr,
}

/// Both directions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connection<'a> {
    /// That of the client, if it has an entry.
    pub(super) first: (&'a FlowKey, &'a Flow),
    pub(super) answers: Option<(&'a FlowKey, &'a Flow)>,
}

pub(super) fn connections(entries: &[(FlowKey, Flow)]) -> Vec<Connection<'_>> {
    let entries = entries.iter().map(|(key, flow)| (key, flow));
    let is_answer = |(_, flow): &(&FlowKey, &Flow)| flow.kind == FLOW_REVERSE;
    let mut answers: HashMap<&FlowKey, &Flow> = entries.clone().filter(is_answer).collect();
    let firsts = entries.filter(|entry| !is_answer(entry));
    let mut all: Vec<Connection<'_>> = firsts
        .map(|(key, flow)| Connection {
            first: (key, flow),
            answers: flow
                .is_paired()
                .then(|| answers.remove_entry(&flow.reverse_key(key)))
                .flatten(),
        })
        .collect();
    all.extend(answers.into_iter().map(|first| Connection {
        first,
        answers: None,
    }));
    all
}

impl<'a> Connection<'a> {
    pub(super) fn entries(self) -> impl Iterator<Item = (&'a FlowKey, &'a Flow)> {
        [self.first].into_iter().chain(self.answers)
    }

    pub(super) fn conn_state(self) -> ConnState {
        let state = self.first.1.state;
        progress::conn_state(
            state,
            self.answers.map_or(state >> 4, |(_, flow)| flow.state),
        )
    }

    /// The second of its last packet.
    pub(super) fn seen(self) -> u32 {
        self.entries()
            .map(|(_, flow)| flow.last_seen)
            .max()
            .unwrap_or_default()
    }

    pub(super) fn has_expired(self, timeouts: &FlowTimeouts, now: u32) -> bool {
        let timeout = match (self.first.0.protocol(), self.conn_state()) {
            (TCP, ConnState::Established) => timeouts.tcp,
            (TCP, ConnState::HalfClosed) => timeouts.tcp.min(HALF_CLOSED).max(timeouts.tcp_closing),
            (TCP, ConnState::Opening | ConnState::Ended) => timeouts.tcp_closing,
            (UDP | UDP_LITE, _) => timeouts.udp,
            (SCTP | DCCP, _) => timeouts.sctp,
            _ => timeouts.other,
        };
        u64::from(now.saturating_sub(self.seen())) >= timeout.as_secs()
    }

    /// The second from which on it counts as idle.
    pub(super) fn idle_from(self) -> u32 {
        self.seen() + IDLE_S
    }

    /// The socket that knows whether a reset from outside was valid. The programs do not follow sequence numbers.
    pub(super) fn reset_socket(self) -> Option<ContainerSocket> {
        let ((key, flow), (own, answers)) = (self.first, self.answers?);
        let has_spoken = !matches!(answers.state & 0xf, progress::SILENT | progress::RESET);
        if key.protocol() != TCP || flow.state & 0xf != progress::RESET || !has_spoken {
            return None;
        }
        let owner = OverlayAddress {
            vni: own
                .vni()
                .try_into()
                .ok()
                .filter(|_| flow.is_published(key))?,
            address: own.source.into(),
        };
        Some(ContainerSocket {
            owner,
            port: u16::from_be_bytes(own.source_port),
            peer: (
                IpAddr::from(own.destination),
                u16::from_be_bytes(own.destination_port),
            )
                .into(),
        })
    }

    /// Whether it leaves a crowded table early.
    pub(super) fn gives_way(self, now: u32) -> bool {
        let idle = now.saturating_sub(self.seen());
        match self.conn_state() {
            ConnState::Ended => idle >= ENDED_S,
            ConnState::Opening => idle >= OPENING_S,
            ConnState::Established | ConnState::HalfClosed => false,
        }
    }
}

/// What the tables have of the ends of connections.
#[derive(Debug, Default)]
pub(super) struct Ends {
    pub(super) endpoints: HashSet<EndpointKey>,
    pub(super) interfaces: HashSet<u32>,
    /// Host ends with a policy.
    pub(super) policies: HashSet<u32>,
    /// Networks in which an endpoint may use addresses of others.
    pub(super) unchecked: HashSet<u32>,
    pub(super) backends: HashSet<u32>,
}

impl Ends {
    /// Whether the container, the task or the policy is gone for which a connection has its entries.
    pub(super) fn lack(&self, connection: Connection<'_>) -> bool {
        let (key, flow) = connection.first;
        let lacks = |address| {
            !self
                .endpoints
                .contains(&EndpointKey::new(flow.vni, address))
        };
        match flow.kind {
            FLOW_NO_NAT if flow.session != 0 => !self.policies.contains(&flow.ifindex()),
            FLOW_NO_NAT => !self.interfaces.contains(&flow.ifindex()),
            _ if flow.backend != 0 && !self.backends.contains(&flow.backend) => true,
            FLOW_FORWARD if flow.is_published(key) => {
                flow.peer() == 0 && lacks(flow.server_address)
            }
            FLOW_FORWARD => lacks(key.source) && !self.unchecked.contains(&flow.vni),
            _ => false,
        }
    }
}
