//! DNS over UDP.

use std::{cell::RefCell, io, net::SocketAddr, sync::Arc};

use overlay_model::chain;
use tokio::{
    net::UdpSocket,
    task::{JoinSet, coop::consume_budget},
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{Listening, backlog::Backlog};
use crate::{
    Responder,
    responder::{Source, Step, Transport},
    wire::MAX_MESSAGE_SIZE,
};

thread_local! {
    /// For the queries of all sockets. Each of Docker's containers has a socket.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_MESSAGE_SIZE.into()]);
}

pub(super) async fn serve(
    responder: &Arc<Responder>,
    sockets: &Listening,
    retired: &CancellationToken,
) {
    let mut forwarding = JoinSet::new();
    let reading = read(responder, sockets, &mut forwarding);
    retired.run_until_cancelled(reading).await;
    forwarding.join_all().await;
}

/// Only ends with the runtime.
async fn read(responder: &Arc<Responder>, sockets: &Listening, forwarding: &mut JoinSet<()>) {
    let (socket, container) = (&sockets.udp, sockets.container);
    let mut backlog = Backlog::after(sockets.dropped);
    while socket.readable().await.is_ok() {
        BUFFER.with_borrow_mut(|buffer| match socket.try_recv_from(buffer) {
            Ok((length, sender)) => {
                responder.counters.add_lost(backlog.note(socket));
                if container.is_none() && backlog.is_flood(sender.ip()) {
                    responder.counters.add_lost(1);
                } else {
                    let source = Source::of(sender, container);
                    let step = responder.handle(&buffer[..length], source, Transport::Udp);
                    carry_out(step, responder, socket, sender, forwarding);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => backlog.note_empty(),
            // ICMP errors caused by earlier replies; the socket still works.
            Err(error) => debug!(error = chain(&error), "could not receive a DNS query"),
        });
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
