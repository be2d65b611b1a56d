//! Probes a single manager.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use hyper::{Method, StatusCode};
use overlay_model::NodeId;
use tokio::time::{Instant, timeout};

use super::{Client, ClientError, Target, answer, request};
use crate::server::{AgentInfo, Health, Path};

/// A manager's response to this node.
#[derive(Debug)]
pub struct Greeted {
    /// What it reports about itself.
    pub greeting: AgentInfo,
    /// Why it does not serve this node.
    pub refusal: Option<ClientError>,
}

impl Client {
    /// Requests the health of the manager `node`, without retries.
    pub async fn health(
        &self,
        node: NodeId,
        manager: SocketAddr,
        time_limit: Duration,
    ) -> Result<Health, ClientError> {
        let node = Some(node);
        let (target, deadline) = (Target { manager, node }, Instant::now() + time_limit);
        let asking = self.attempt(target, Path::Health, Bytes::new(), deadline);
        answer::parse(manager, &asking.await?)
    }

    /// Requests the changes after `index`, and closes the connection after the response header.
    ///
    /// # Errors
    /// The manager does not respond.
    pub async fn greet(&self, manager: SocketAddr, index: u64) -> Result<Greeted, ClientError> {
        let greeting = async {
            let connection = self.connect(manager).await?;
            let path = format!("/v1/watch?index={index}");
            let request = request(self, manager, Method::GET, &path, Bytes::new())?;
            let exchange = connection.send(manager, request).await?;
            self.note_original(&exchange.response);
            let greeting = AgentInfo::read(exchange.response.headers());
            let status = exchange.response.status();
            let refusal = if status == StatusCode::OK {
                None
            } else {
                let (body, _connection) = answer::receive(manager, exchange).await?;
                Some(answer::refusal(manager, status, &body))
            };
            Ok(Greeted { greeting, refusal })
        };
        timeout(self.shared.options.timing.answer, greeting)
            .await
            .map_err(|_elapsed| ClientError::TimedOut { manager })?
    }
}
