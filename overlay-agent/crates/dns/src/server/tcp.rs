//! DNS over TCP (RFC 7766).

use std::{io, sync::Arc, time::Duration};

use overlay_model::{NamespaceId, chain};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, trace};

use crate::{
    Responder,
    responder::{Source, Step, Transport},
};

/// How long a connection may be silent, also in the middle of a message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a retired server waits for a further query on a connection.
const LAST_CALL: Duration = Duration::from_millis(100);

/// Pause after a failed `accept`, as when no file descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn serve(
    responder: &Arc<Responder>,
    listener: &TcpListener,
    container: Option<NamespaceId>,
    retired: &CancellationToken,
) {
    let mut connections = JoinSet::new();
    while !retired.is_cancelled() {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            () = retired.cancelled() => continue,
        };
        let (stream, source) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                debug!(error = chain(&error), "could not accept a DNS connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let source = Source::of(source, container);
        let Some(permit) = responder.connections.admit(source) else {
            responder.counters.dropped.add();
            continue;
        };
        let (responder, retired) = (Arc::clone(responder), retired.clone());
        connections.spawn(async move {
            if let Err(error) = serve_connection(&responder, stream, source, &retired).await {
                trace!(error = chain(&error), "DNS connection closed");
            }
            drop(permit);
        });
    }
    connections.join_all().await;
}

async fn serve_connection(
    responder: &Responder,
    mut stream: TcpStream,
    source: Source,
    retired: &CancellationToken,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let Some(message) = timeout(IDLE_TIMEOUT, read(&mut stream)).await?? else {
            return Ok(());
        };
        let reply = match responder.handle(&message, source, Transport::Tcp) {
            // The message was no query: close the connection.
            Step::Nothing => return Ok(()),
            Step::Reply(reply) => Some(reply),
            Step::Forward(request) => responder.forward(*request).await,
        };
        let Some(reply) = reply else {
            return Ok(());
        };
        let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
        let framed = [&length.to_be_bytes()[..], &reply].concat();
        timeout(IDLE_TIMEOUT, stream.write_all(&framed)).await??;
        // Clients know this end: Docker's resolver closes each connection after 128 replies.
        if retired.is_cancelled() && timeout(LAST_CALL, stream.peek(&mut [0])).await.is_err() {
            return Ok(());
        }
    }
}

/// Reads one message; `None` if the client closed the connection after the previous one.
async fn read(stream: &mut TcpStream) -> io::Result<Option<Vec<u8>>> {
    let length = match stream.read_u16().await {
        Ok(length) => length,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(Some(message))
}
