//! The client with real servers on loopback.

mod asking;
mod failover;
mod joining;
mod watching;

use std::{net::SocketAddr, time::Duration};

use overlay_model::{RequestId, Role};

use crate::{
    client::{Backoff, Client, ClientError, ClientOptions, Jitter, Join, NewNode, Timing, join},
    pki::{JoinToken, SecretKey, testing::clock},
    server::{
        fake::{Cluster, FakeRequest},
        testing::{fixed, host, node},
    },
    underlay::lab::Lab,
};

fn quick() -> Timing {
    Timing {
        connect: Duration::from_secs(2),
        answer: Duration::from_secs(2),
        total: Duration::from_secs(3),
        silence: Duration::from_millis(500),
        backoff: Backoff {
            first: Duration::from_millis(20),
            longest: Duration::from_millis(100),
        },
    }
}

/// Over loopback.
fn options_with(jitter: Jitter) -> ClientOptions {
    ClientOptions {
        timing: quick(),
        ..ClientOptions::tcp(jitter)
    }
}

/// The same, with rounds that start with the first manager in the list.
fn options() -> ClientOptions {
    options_with(in_order())
}

/// From a host of a simulated network, with the timeouts of a real node.
fn options_in(lab: &Lab, host: u64) -> ClientOptions {
    ClientOptions {
        underlay: lab.host(host),
        timing: Timing::default(),
        jitter: in_order(),
    }
}

/// Starts every round with the first manager in the list.
fn in_order() -> Jitter {
    Jitter::new(|| 0)
}

fn client(cluster: &Cluster, role: Role, managers: &[SocketAddr]) -> Client {
    let credentials = node(cluster, role);
    Client::new(fixed(credentials), managers.to_vec(), options())
}

fn lease() -> FakeRequest {
    FakeRequest::Lease("blue".to_owned())
}

fn id(number: u128) -> RequestId {
    RequestId::from_random(number)
}

async fn joins(token: &JoinToken, managers: &[SocketAddr]) -> Result<NewNode, ClientError> {
    let plan = Join {
        id: id(77),
        token: token.clone(),
        key: SecretKey::generate().unwrap(),
        host: host(1, [10, 0, 0, 1].into()),
    };
    join(plan, managers.to_vec(), clock(), options()).await
}

/// A port without a listener.
async fn closed_port() -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap()
}
