//! Looks up, for the local manager, which node has an endpoint at an address.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use overlay_gossip::GossipHandle;
use overlay_model::{NodeId, OverlayAddress};
use tokio::sync::{mpsc, oneshot};

use super::remote_claims::visit;
use crate::shared::Shared;

/// The queue length, and the number of queries handled concurrently.
pub(super) const QUESTIONS: usize = 64;

/// Addresses, each with the channel for its answer.
pub(super) type Questions = mpsc::Receiver<(OverlayAddress, oneshot::Sender<Option<NodeId>>)>;

/// Runs until all senders are dropped.
pub(super) async fn answer(
    mut questions: Questions,
    gossip: GossipHandle,
    (this, shared): (NodeId, Arc<Shared>),
) {
    let questions = stream::poll_fn(|context| questions.poll_recv(context));
    let (gossip, shared) = (&gossip, &shared);
    let answer = |(place, answer): (OverlayAddress, oneshot::Sender<_>)| async move {
        let is_here = shared.directory().at(place).is_some();
        let occupant = if is_here {
            Some(this)
        } else {
            elsewhere(gossip, place).await
        };
        // The request may have expired.
        let _ignored = answer.send(occupant);
    };
    questions.for_each_concurrent(QUESTIONS, answer).await;
}

async fn elsewhere(
    gossip: &GossipHandle,
    OverlayAddress { vni, address }: OverlayAddress,
) -> Option<NodeId> {
    let _visit = visit(gossip, &[vni].into()).await;
    let observed = gossip.observed().await.ok()?;
    observed.claims.get(&(vni, address)).map(|(node, _)| *node)
}
