//! DNS over UDP.

use std::{io, net::SocketAddr, sync::Arc};

use overlay_model::chain;
use tokio::{
    net::UdpSocket,
    task::{JoinSet, coop::consume_budget},
};
use tracing::debug;

use crate::{
    Responder,
    responder::{Step, Transport},
    wire::MAX_MESSAGE_SIZE,
};

/// Answers until the socket fails; returns the error.
pub(super) async fn serve(responder: Arc<Responder>, socket: UdpSocket) -> io::Error {
    let socket = Arc::new(socket);
    let mut forwarding = JoinSet::new();
    let mut buffer = vec![0; MAX_MESSAGE_SIZE.into()];
    loop {
        if let Err(error) = socket.readable().await {
            return error;
        }
        match socket.try_recv_from(&mut buffer) {
            Ok((length, source)) => {
                let message = &buffer[..length];
                handle(&responder, &socket, message, source, &mut forwarding);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // ICMP errors caused by earlier replies; the socket still works.
            Err(error) => debug!(error = chain(&error), "could not receive a DNS query"),
        }
        while forwarding.try_join_next().is_some() {}
        // Lets other tasks run during a flood. `yield_now` would cost each single query another poll for events.
        consume_budget().await;
    }
}

fn handle(
    responder: &Arc<Responder>,
    socket: &Arc<UdpSocket>,
    message: &[u8],
    source: SocketAddr,
    forwarding: &mut JoinSet<()>,
) {
    match responder.handle(message, source.ip(), Transport::Udp) {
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
