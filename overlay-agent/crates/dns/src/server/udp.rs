//! DNS over UDP.

use std::{io, net::SocketAddr, sync::Arc};

use overlay_model::{NamespaceId, chain};
use tokio::{
    net::UdpSocket,
    task::{JoinSet, coop::consume_budget},
};
use tracing::debug;

use super::backlog::Backlog;
use crate::{
    Responder,
    responder::{Source, Step, Transport},
    wire::MAX_MESSAGE_SIZE,
};

/// Answers until the socket fails; returns the error.
pub(super) async fn serve(
    responder: Arc<Responder>,
    socket: UdpSocket,
    container: Option<NamespaceId>,
) -> io::Error {
    let socket = Arc::new(socket);
    let mut forwarding = JoinSet::new();
    // Not filled, so that the pages which no query reaches take no memory. Each of Docker's containers has one.
    let mut buffer = Vec::with_capacity(MAX_MESSAGE_SIZE.into());
    let mut backlog = Backlog::default();
    loop {
        if let Err(error) = socket.readable().await {
            return error;
        }
        buffer.clear();
        match socket.try_recv_buf_from(&mut buffer) {
            Ok((_, sender)) => {
                responder.counters.add_lost(backlog.note(&socket));
                if container.is_none() && backlog.is_flood(sender.ip()) {
                    responder.counters.add_lost(1);
                } else {
                    let source = Source::of(sender, container);
                    let step = responder.handle(&buffer, source, Transport::Udp);
                    carry_out(step, &responder, &socket, sender, &mut forwarding);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => backlog.note_empty(),
            // ICMP errors caused by earlier replies; the socket still works.
            Err(error) => debug!(error = chain(&error), "could not receive a DNS query"),
        }
        while forwarding.try_join_next().is_some() {}
        // Lets other tasks run during a flood. `yield_now` would cost each single query another poll for events.
        consume_budget().await;
    }
}

fn carry_out(
    step: Step,
    responder: &Arc<Responder>,
    socket: &Arc<UdpSocket>,
    source: SocketAddr,
    forwarding: &mut JoinSet<()>,
) {
    match step {
        Step::Nothing => {}
        Step::Reply(reply) => send(responder, socket, &reply, source),
        Step::Forward(request) => {
            let (responder, socket) = (Arc::clone(responder), Arc::clone(socket));
            forwarding.spawn(async move {
                if let Some(reply) = responder.forward(*request).await {
                    send(&responder, &socket, &reply, source);
                }
            });
        }
    }
}

fn send(responder: &Responder, socket: &UdpSocket, reply: &[u8], to: SocketAddr) {
    // The client repeats its query.
    if let Err(error) = socket.try_send_to(reply, to) {
        responder.counters.dropped.add();
        debug!(error = chain(&error), "could not send a DNS response");
    }
}
