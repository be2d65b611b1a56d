//! Receives and sends datagrams.
//!
//! `receive` drains the socket as fast as it can, so that the kernel's buffer is never mostly garbage: an unknown
//! sender's datagram costs one table lookup. Input: the socket. Output: authentic messages, into a queue; they are
//! dropped while it is full. Ends when the queue's reader is gone.
//!
//! `send` takes sealed datagrams from a queue. Ends when the queue's writers are gone.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use overlay_model::{NodeId, chain};
use tokio::{
    net::UdpSocket,
    sync::mpsc::{self, error::TrySendError},
    time::sleep,
};
use tracing::debug;

use super::{SharedSeal, counters::Traffic, sockets::reachable_from};
use crate::seal::DATAGRAM;

/// Maximum number of datagrams read before other tasks run.
const BURST: usize = 64;

/// Pause after an error that may repeat immediately.
const PAUSE: Duration = Duration::from_millis(10);

/// A message from a member.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) from: NodeId,
    pub(crate) message: Vec<u8>,
}

/// A sealed datagram and its destination.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) to: SocketAddr,
    pub(super) datagram: Vec<u8>,
}

pub(super) async fn receive(
    socket: Arc<UdpSocket>,
    seal: SharedSeal,
    traffic: Arc<Traffic>,
    queue: mpsc::Sender<Received>,
) {
    // One byte more than the longest datagram, to detect longer ones.
    let mut buffer = vec![0; DATAGRAM + 1];
    loop {
        tokio::select! {
            () = queue.closed() => return,
            ready = socket.readable() => if let Err(error) = ready {
                debug!(error = chain(&error), "could not poll the gossip socket");
                sleep(PAUSE).await;
            },
        }
        for _ in 0..BURST {
            match socket.try_recv_from(&mut buffer) {
                Ok((length, from)) => take(&mut buffer[..length], from, &seal, &traffic, &queue),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    debug!(error = chain(&error), "could not receive a gossip datagram");
                    traffic.datagrams().receive_errors += 1;
                    sleep(PAUSE).await;
                    break;
                }
            }
        }
        tokio::task::yield_now().await;
    }
}

fn take(
    datagram: &mut [u8],
    address: SocketAddr,
    seal: &SharedSeal,
    traffic: &Traffic,
    queue: &mpsc::Sender<Received>,
) {
    let bytes = datagram.len() as u64;
    let opened = seal.lock().open(datagram).map(|(from, plain)| Received {
        from,
        message: plain.to_vec(),
    });
    let mut counters = traffic.datagrams();
    counters.received_bytes += bytes;
    match opened {
        Ok(received) => {
            counters.received += 1;
            if let Err(TrySendError::Full(_)) = queue.try_send(received) {
                counters.overflowed += 1;
            }
        }
        Err(error) => {
            tracing::trace!(error = chain(&error), %address, "dropped a gossip datagram");
            counters.refused.count(error);
        }
    }
}

pub(super) async fn send(
    socket: Arc<UdpSocket>,
    local: SocketAddr,
    traffic: Arc<Traffic>,
    mut queue: mpsc::Receiver<Outgoing>,
) {
    while let Some(Outgoing { to, datagram }) = queue.recv().await {
        let sent = socket.send_to(&datagram, reachable_from(local, to)).await;
        let mut counters = traffic.datagrams();
        match sent {
            Ok(bytes) => {
                counters.sent += 1;
                counters.sent_bytes += bytes as u64;
            }
            Err(error) => {
                debug!(error = chain(&error), %to, "could not send a gossip datagram");
                counters.unsent += 1;
            }
        }
    }
}
