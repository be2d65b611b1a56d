//! Encryption between the nodes: keys, the exchange that agrees on them, and the kernel's xfrm states and policies.
//!
//! [`Schedule`] derives keys; [`KeyExchange`] agrees with one other node on the keys of both directions;
//! [`reconcile`] changes the kernel accordingly. Not here: how the [`KeyMessage`]s of a key exchange get to the other node.

mod controller;
mod error;
#[cfg(test)]
mod fake;
mod host;
mod kernel;
mod key_exchange;
mod message;
mod monitor;
mod netlink;
mod probe;
mod reconcile;
mod rejected;
mod schedule;
mod transport;
mod udp;

pub use controller::{
    EncryptionPeers, Identity, Obstacle, Outgoing, XfrmController, XfrmControllerError, XfrmStatus,
    clear,
};
pub use error::Error;
pub use host::{HostPolicies, Treatment};
pub use kernel::{
    Direction, Kernel, Policy, PolicyAction, PolicyKey, StateId, StateInfo, StateSpec, UdpPorts,
};
pub use key_exchange::{Inputs, KeyExchange, SavedExchange};
pub use message::{KeyMessage, SequenceNumber};
pub use monitor::{Monitor, PortMonitor};
pub use netlink::XfrmSocket;
pub use probe::probe;
pub use reconcile::{Drift, InstalledState, Peer, ReconcileContext, reconcile};
pub use rejected::{Rejected, RejectedTotals};
pub use schedule::{Epoch, KeyId, KeyMaterial, Schedule};
pub use transport::{ESP_PORT, SavedTransport, Transport, TransportMessage};
pub use udp::{open_esp_port, send_probe, udp_destinations};
