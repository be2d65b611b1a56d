//! The running gossip: one task that owns the core, and handles to it.
//!
//! | task | in | out |
//! |---|---|---|
//! | `owner` | [`GossipHandle`], datagrams, streams, frames, time | datagrams, [`Update`]s, [`NodeState`]s |
//! | `session`, one for each exchange | a stream, frames from the core | a stream, frames for the core |
//!
//! and those of the transport.

mod command;
mod counters;
mod exchanges;
mod handle;
mod owner;
mod presence;
mod session;
mod settings;
#[cfg(test)]
mod tests;
mod timers;

use std::sync::Arc;

use overlay_model::{ClusterView, chain};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::{
    counters::GossipCounters,
    handle::{ClaimRefused, GossipHandle, NodeState, Stopped, Subscription, Update, UserMessage},
    settings::{GossipSettings, Known, next_epoch},
};
use self::{counters::SharedCounters, owner::Owner};
use super::{
    core::{Gossip, Pace, Settings},
    host,
    seal::{Epoch, PAYLOAD, Seal},
    transport::{ListenError, Sockets, Transport},
};

/// Capacity of the update queue; further updates are merged.
const UPDATES: usize = 4;

/// A gossip that listens, and sends once it runs.
pub struct GossipRunner {
    owner: Owner,
    leases: Arc<ClusterView>,
}

impl GossipRunner {
    /// Opens the port. The returned receiver must be read, or lost claims are never reported.
    pub async fn bind(
        settings: GossipSettings,
        known: Known,
    ) -> Result<(Self, GossipHandle, mpsc::Receiver<Update>), ListenError> {
        let listen = settings.listen;
        let failed = |source| ListenError {
            address: listen,
            source,
        };
        let sockets = Sockets::bind(listen, settings.limits.receive_buffer).await?;
        let address = sockets.address().map_err(failed)?;
        let mut advertise = settings.advertise;
        if advertise.port() == 0 {
            advertise.set_port(address.port());
        }
        let (core, refused) = Gossip::new(
            Settings {
                node: settings.node,
                address: advertise,
                epoch: settings.epoch,
                seed: u64::from_be_bytes(host::random()),
                pace: Pace {
                    datagram: settings.pace.datagram.min(PAYLOAD),
                    ..settings.pace
                },
            },
            known.claims,
        );
        for error in refused {
            warn!(error = chain(&error), "could not announce a claim");
        }
        let seal = Seal::new(
            &settings.cluster,
            settings.node,
            Epoch::starting(settings.epoch, u128::from_be_bytes(host::random())),
            &known.keys,
        );
        let mut transport_tasks = JoinSet::new();
        let (transport, inbound) = Transport::start(
            sockets,
            address,
            seal,
            settings.limits,
            &mut transport_tasks,
        );
        let shared_counters = SharedCounters::new(transport.traffic().clone());
        let (commands_in, commands) = mpsc::unbounded_channel();
        let (updates, updates_out) = mpsc::channel(UPDATES);
        let (states, states_out) = watch::channel(std::collections::BTreeMap::new());
        let (observed_addresses, sightings_out) = watch::channel(std::collections::BTreeMap::new());
        let owner = Owner {
            core,
            transport,
            inbound,
            transport_tasks,
            members: known.members,
            commands,
            updates,
            states,
            observed_addresses,
            shared_counters: shared_counters.clone(),
            asides: None,
            suspect_hosts: None,
        };
        let handle = GossipHandle {
            commands: commands_in,
            states: states_out,
            observed_addresses: sightings_out,
            shared_counters,
            address,
        };
        let leases = known.leases;
        Ok((Self { owner, leases }, handle, updates_out))
    }

    /// Runs until it is cancelled, which announces nothing; until [`GossipHandle::leave`], which announces that the
    /// node leaves; or until every handle is dropped.
    pub async fn run(self, cancel: CancellationToken) {
        Box::pin(self.owner.run(self.leases, cancel)).await;
    }
}
