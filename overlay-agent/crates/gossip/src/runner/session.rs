//! One full exchange over one stream.
//!
//! The core knows what to send; this task waits for the stream. Only one frame is under way at a time, so a slow reader
//! delays no other exchange and no table is in memory twice. Ends when the exchange is over, the stream fails, or the
//! owner of the core is gone.

use overlay_model::{NodeId, chain};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use crate::transport::{Link, LinkError};

/// What the task of an exchange requests from the owner of the core.
#[derive(Debug)]
pub(super) enum Request {
    /// A stream to this node is open.
    Begin(NodeId, oneshot::Sender<u64>),
    /// No stream to this node could be opened.
    Fail(NodeId),
    /// What to do next.
    Next(u64, oneshot::Sender<Action>),
    /// A frame from the other side. The answer `false` ends the exchange.
    Received(u64, Vec<u8>, oneshot::Sender<bool>),
    /// The exchange has ended, after success or failure.
    End(u64),
}

#[derive(Debug)]
pub(super) enum Action {
    Write(Vec<u8>),
    Read,
    Close,
}

/// Sends requests to the owner of the core. An exchange has at most one open request, so the queue stays short.
pub(super) type RequestSender = mpsc::UnboundedSender<Request>;

/// Reports the end of the exchange when dropped, however the task ends.
struct Exchange {
    number: u64,
    sender: RequestSender,
}

/// Opens a stream, and runs an exchange over it.
pub(super) async fn begin(
    link: impl Future<Output = Result<Link, LinkError>>,
    with: NodeId,
    sender: RequestSender,
) {
    match link.await {
        Ok(link) => {
            let begun = ask(&sender, |reply| Request::Begin(with, reply)).await;
            if let Some(number) = begun {
                run(link, number, sender).await;
            }
        }
        Err(error) => {
            debug!(error = chain(&error), %with, "could not start state exchange");
            fail(with, &sender);
        }
    }
}

/// Reports that no stream could be opened, so that the core does not wait for this exchange.
pub(super) fn fail(with: NodeId, sender: &RequestSender) {
    if sender.send(Request::Fail(with)).is_err() {
        debug!("gossip stopped before a state exchange");
    }
}

/// Runs an exchange over an open stream.
pub(super) async fn run(link: Link, number: u64, sender: RequestSender) {
    let with = link.peer();
    let exchange = Exchange { number, sender };
    if let Err(error) = exchange.run(link).await {
        debug!(error = chain(&error), %with, "state exchange failed");
    }
}

impl Exchange {
    async fn run(&self, mut link: Link) -> Result<(), LinkError> {
        loop {
            match self.next_action().await {
                Some(Action::Write(frame)) => link.write(&frame).await?,
                Some(Action::Read) => {
                    let Some(frame) = link.read().await? else {
                        return Ok(());
                    };
                    if !self.received(frame).await {
                        return Ok(());
                    }
                }
                Some(Action::Close) => return link.close().await,
                None => return Ok(()),
            }
        }
    }

    async fn next_action(&self) -> Option<Action> {
        ask(&self.sender, |reply| Request::Next(self.number, reply)).await
    }

    async fn received(&self, frame: Vec<u8>) -> bool {
        ask(&self.sender, |reply| {
            Request::Received(self.number, frame, reply)
        })
        .await
        .unwrap_or(false)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.sender.send(Request::End(self.number)).is_err() {
            debug!("gossip stopped during a state exchange");
        }
    }
}

async fn ask<T>(
    sender: &RequestSender,
    request: impl FnOnce(oneshot::Sender<T>) -> Request,
) -> Option<T> {
    let (reply, answer) = oneshot::channel();
    sender.send(request(reply)).ok()?;
    answer.await.ok()
}
