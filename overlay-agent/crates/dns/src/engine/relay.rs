//! The sockets that lead to the resolver of one container. All its queries share them.

use std::{io, net, sync::Arc};

use overlay_model::NamespaceId;
use parking_lot::Mutex;
use tokio::{
    net::{TcpStream, UdpSocket},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::waiting::Waiting;
use crate::exchange::{self, Question};

#[derive(Debug)]
pub(super) struct Relay {
    namespace: NamespaceId,
    socket: Arc<UdpSocket>,
    waiting: Arc<Waiting>,
    /// Cancelled when nobody listens at the resolver's port.
    refused: CancellationToken,
    /// Connections without a query.
    idle: Mutex<Vec<TcpStream>>,
    _receiver: JoinSet<()>,
}

impl Relay {
    pub(super) fn new(
        socket: net::UdpSocket,
        namespace: NamespaceId,
        waiting: Arc<Waiting>,
    ) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let socket = Arc::new(UdpSocket::from_std(socket)?);
        let refused = CancellationToken::new();
        let (replies, queries) = (Arc::clone(&socket), Arc::clone(&waiting));
        let on_exit = refused.clone().drop_guard();
        let mut receiver = JoinSet::new();
        receiver.spawn(async move {
            while let Ok(reply) = exchange::receive(&replies).await {
                queries.deliver(namespace, reply);
            }
            drop(on_exit);
        });
        Ok(Self {
            namespace,
            socket,
            waiting,
            refused,
            idle: Mutex::default(),
            _receiver: receiver,
        })
    }

    /// Never ends if no reply comes.
    pub(super) async fn ask(&self, question: &Question) -> io::Result<Vec<u8>> {
        let (entry, reply) = self.waiting.add(self.namespace, question);
        let sent = self.socket.send(&question.with_id(entry.id)).await;
        // The kernel reports the refusal of an earlier query only once.
        sent.inspect_err(|_| self.refused.cancel())?;
        let reply = self.refused.run_until_cancelled(reply).await;
        let reply = reply.and_then(Result::ok);
        reply.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }

    /// Never ends if no reply comes.
    pub(super) async fn ask_over_tcp<F: Future<Output = io::Result<net::TcpStream>>>(
        &self,
        question: &Question,
        connect: impl FnOnce() -> F,
    ) -> io::Result<Vec<u8>> {
        let (entry, _) = self.waiting.add(self.namespace, question);
        let idle = self.idle.lock().pop();
        let mut stream = if let Some(stream) = idle {
            stream
        } else {
            let stream = connect().await?;
            stream.set_nonblocking(true)?;
            TcpStream::from_std(stream)?
        };
        let reply = exchange::by_stream(&mut stream, question, entry.id).await?;
        self.idle.lock().push(stream);
        Ok(reply)
    }
}
