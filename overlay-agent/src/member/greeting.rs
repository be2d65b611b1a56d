//! A client that asks single managers directly.

use std::{sync::Arc, time::Duration};

use overlay_cluster::{
    client::{Client, ClientOptions, Timing},
    manager::jitter,
    node::Disk,
    pki::{Clock, Credentials, tls::Tls},
};
use overlay_model::chain;
use tokio::sync::watch;
use tracing::debug;

/// How long a manager may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn credentials(disk: &Disk) -> Option<Credentials> {
    let loaded = disk.certificates().load();
    let report = |error: &overlay_cluster::pki::FileError| {
        debug!(error = chain(error), "could not load the node certificate");
    };
    loaded.inspect_err(report).ok().flatten()
}

/// A client for one question to each manager.
pub(crate) fn client(credentials: Credentials) -> Option<Client> {
    let tls = Tls::new(credentials, Clock::system()).ok()?;
    let tls = watch::Sender::new(Arc::new(tls)).subscribe();
    let timing = Timing {
        connect: TIMEOUT,
        answer: TIMEOUT,
        ..Timing::default()
    };
    let options = ClientOptions {
        timing,
        ..ClientOptions::tcp(jitter())
    };
    Some(Client::new(tls, Vec::new(), options))
}
