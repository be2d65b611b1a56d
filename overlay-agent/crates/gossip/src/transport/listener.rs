//! Accepts streams from other nodes.
//!
//! Input: the listening socket. Output: authenticated links. Ends when their receiver is gone.

use std::time::Duration;

use overlay_model::chain;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet, time::sleep};
use tracing::debug;

use super::{
    link::{Handshake, Link},
    slots::Slots,
};

/// Pause when no stream can be accepted: file descriptors may have run out.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn accept(
    listener: TcpListener,
    handshake: Handshake,
    slots: Slots,
    links: mpsc::Sender<Link>,
) {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            () = links.closed() => return,
            Some(_) = handshakes.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    let Some(slot) = slots.take(from.ip()) else {
                        handshake.traffic.streams().crowded += 1;
                        continue;
                    };
                    let handshake = handshake.clone();
                    let links = links.clone();
                    handshakes.spawn(async move {
                        match handshake.accept(stream, slot).await {
                            Ok(link) => {
                                if links.send(link).await.is_err() {
                                    debug!("gossip stopped during a handshake");
                                }
                            }
                            Err(error) => debug!(error = chain(&error), %from, "gossip handshake failed"),
                        }
                    });
                }
                Err(error) => {
                    debug!(error = chain(&error), "could not accept a gossip connection");
                    handshake.traffic.streams().broken += 1;
                    sleep(PAUSE).await;
                }
            },
        }
    }
}
