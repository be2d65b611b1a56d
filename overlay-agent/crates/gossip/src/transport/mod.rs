//! Transport of the gossip: datagrams and streams on one port, sealed, counted and limited.
//!
//! | task | in | out |
//! |---|---|---|
//! | `datagrams::receive` | UDP socket | [`Inbound::datagrams`] |
//! | `datagrams::send` | [`Transport::send`] | UDP socket |
//! | `listener::accept` | TCP socket | [`Inbound::links`] |

mod counters;
mod datagrams;
mod limits;
mod link;
mod listener;
mod slots;
mod sockets;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashSet},
    net::SocketAddr,
    sync::Arc,
};

use overlay_model::{KeyRing, NodeId, chain};
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::mpsc, task::JoinSet};
use tracing::debug;

pub(crate) use self::{
    counters::Traffic,
    datagrams::Received,
    link::{Link, LinkError},
    sockets::Sockets,
};
pub use self::{
    counters::{DatagramCounters, StreamCounters},
    limits::Limits,
    sockets::ListenError,
};
use self::{datagrams::Outgoing, link::Handshake, slots::Slots};
use super::seal::Seal;

/// Capacity of the queue of authenticated streams.
const WAITING_LINKS: usize = 16;

/// The seal, shared by the tasks that use it. Locked for a few microseconds, never across an await.
#[derive(Clone)]
struct SharedSeal(Arc<Mutex<Seal>>);

impl SharedSeal {
    fn lock(&self) -> MutexGuard<'_, Seal> {
        self.0.lock()
    }
}

/// Sends to members, and stores which nodes are members.
pub(crate) struct Transport {
    local: SocketAddr,
    handshake: Handshake,
    slots: Slots,
    outgoing: mpsc::Sender<Outgoing>,
}

/// What members send.
pub(crate) struct Inbound {
    pub(crate) datagrams: mpsc::Receiver<Received>,
    pub(crate) links: mpsc::Receiver<Link>,
}

impl Transport {
    /// Starts the transport's tasks. They end with the task set, or when both the transport and the inbound side are
    /// dropped.
    pub(crate) fn start(
        sockets: Sockets,
        local: SocketAddr,
        seal: Seal,
        limits: Limits,
        tasks: &mut JoinSet<()>,
    ) -> (Self, Inbound) {
        let handshake = Handshake {
            seal: SharedSeal(Arc::new(Mutex::new(seal))),
            limits,
            traffic: Arc::new(Traffic::default()),
        };
        let traffic = &handshake.traffic;
        let slots = Slots::new(limits);
        let socket = Arc::new(sockets.datagrams);
        let (outgoing, to_send) = mpsc::channel(limits.queue);
        let (received, datagrams) = mpsc::channel(limits.queue);
        let (accepted, links) = mpsc::channel(WAITING_LINKS);
        tasks.spawn(datagrams::send(
            Arc::clone(&socket),
            local,
            Arc::clone(traffic),
            to_send,
        ));
        tasks.spawn(datagrams::receive(
            socket,
            handshake.seal.clone(),
            Arc::clone(traffic),
            received,
        ));
        tasks.spawn(listener::accept(
            sockets.streams,
            handshake.clone(),
            slots.clone(),
            accepted,
        ));
        let transport = Self {
            local,
            handshake,
            slots,
            outgoing,
        };
        (transport, Inbound { datagrams, links })
    }

    /// Admits exactly these nodes.
    pub(crate) fn set_members(&self, members: &BTreeMap<NodeId, SocketAddr>) {
        let ids: HashSet<NodeId> = members.keys().copied().collect();
        self.handshake.seal.lock().set_members(&ids);
        self.slots.set_members(members.values().map(SocketAddr::ip));
    }

    /// Accepts exactly these keys.
    pub(crate) fn set_ring(&self, ring: &KeyRing) {
        self.handshake.seal.lock().set_ring(ring);
    }

    /// Seals a message of at most [`PAYLOAD`](super::seal::PAYLOAD) bytes and queues it.
    pub(crate) fn send(&self, to: NodeId, address: SocketAddr, message: &[u8]) {
        let sealed = self.handshake.seal.lock().seal(to, message);
        let queued = match sealed {
            Ok(datagram) => self
                .outgoing
                .try_send(Outgoing {
                    to: address,
                    datagram,
                })
                .is_ok(),
            Err(error) => {
                debug!(error = chain(&error), %to, "could not encrypt a gossip datagram");
                false
            }
        };
        if !queued {
            self.traffic().datagrams().unsent += 1;
        }
    }

    pub(crate) fn connect(
        &self,
        peer: NodeId,
        address: SocketAddr,
    ) -> impl Future<Output = Result<Link, LinkError>> + use<> {
        self.handshake.clone().connect(self.local, peer, address)
    }

    /// What was received, sent and refused.
    pub(crate) fn traffic(&self) -> &Arc<Traffic> {
        &self.handshake.traffic
    }

    /// The limits on streams and bytes.
    pub(crate) fn limits(&self) -> &Limits {
        &self.handshake.limits
    }
}
