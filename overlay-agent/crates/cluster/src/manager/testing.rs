//! A manager without others, for tests.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use overlay_model::{NodeId, RequestId, Role};
use tokio::sync::watch;

use super::{Bootstrap, Manager, NewCluster, begin};
use crate::{
    consensus::{
        Compaction, Consensus, Options, RaftCall, Start, Timing, Transport, TransportError,
    },
    pki::{SecretKey, testing::clock},
    server::{self, Host, Joining},
};

/// The transport of a single manager, which sends nothing.
struct Silence;

impl Transport for Silence {
    async fn send(
        &self,
        to: NodeId,
        address: SocketAddr,
        _call: RaftCall,
        _request: Vec<u8>,
    ) -> Result<Vec<u8>, TransportError> {
        Err(TransportError {
            to,
            address,
            source: "nobody is there".into(),
        })
    }
}

/// Host `number`, with an address in 192.0.2.0/24.
pub(crate) fn host(number: u8) -> Host {
    let address = Ipv4Addr::new(192, 0, 2, number);
    server::testing::host(number.into(), address.into())
}

/// A new cluster on this host.
pub(crate) fn bootstrap(host: Host, now: u64) -> Bootstrap {
    let spec = NewCluster {
        host,
        pools: Vec::new(),
        data_path_port: 4789,
        host_routes: Vec::new(),
        autolock: false,
    };
    begin(spec, now).unwrap()
}

/// The usual options of a manager with this identifier and address.
pub(crate) fn options(directory: &Path, id: NodeId, address: SocketAddr) -> Options {
    Options {
        vault: crate::lock::Vault::default(),
        data_dir: directory.to_owned(),
        id,
        address,
        timing: Timing::default(),
        compaction: Compaction::default(),
    }
}

/// A manager that reaches no other.
pub(crate) async fn alone(start: Start, options: Options) -> Manager {
    let consensus = Consensus::start(start, options, Silence).await.unwrap();
    let (_, down) = watch::channel(BTreeSet::new());
    Manager::new(consensus, clock(), down)
}

/// The request of host `number` to join, and its key.
pub(crate) fn joining(number: u8, role: Role) -> (Joining, SecretKey) {
    let key = SecretKey::generate().unwrap();
    let host = host(number);
    let joining = Joining {
        id: RequestId::from_random(number.into()),
        role,
        csr: key.request().unwrap(),
        from: SocketAddr::new(host.data_path, 1),
        host,
        commands: server::COMMANDS,
    };
    (joining, key)
}
