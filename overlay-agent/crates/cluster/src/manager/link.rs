//! Transport of consensus messages between managers, over the client for port 2377.

use std::{net::SocketAddr, time::Duration};

use overlay_model::NodeId;

use crate::{
    client::Client,
    consensus::{RaftCall, Transport, TransportError},
};

/// Maximum time of one call. Consensus gives up much sooner on most calls, but a connection with a long round-trip time
/// needs several round trips.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends consensus messages.
#[derive(Clone, Debug)]
pub struct Link {
    client: Client,
}

impl Link {
    pub fn new(client: Client) -> Self {
        Self { client }
    }
}

impl Transport for Link {
    async fn send(
        &self,
        to: NodeId,
        address: SocketAddr,
        call: RaftCall,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, TransportError> {
        let answer = self.client.raft(to, address, call, request.into(), TIMEOUT);
        match answer.await {
            Ok(answer) => Ok(answer.to_vec()),
            Err(error) => Err(TransportError {
                to,
                address,
                source: Box::new(error),
            }),
        }
    }
}
