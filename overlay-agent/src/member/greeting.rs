//! Queries other nodes directly for the release they run.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use overlay_cluster::{
    client::{Client, ClientOptions, Timing},
    manager::jitter,
    node::Disk,
    pki::{Clock, Credentials, tls::Tls},
    server::Managers as _,
};
use overlay_model::{Member, Role, chain};
use tokio::sync::watch;
use tracing::debug;

use super::Access;

/// How long a manager may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The nodes that do not understand this generation of commands: other managers that answer, and workers that
/// are connected to this one.
pub(crate) async fn older_nodes(access: &Access, generation: u32) -> Vec<Member> {
    let client = credentials(access.node.disk()).and_then(client);
    let known = access.manager().map(|it| it.known_agents().latest());
    let view = access.view.borrow().clone();
    let others = view
        .members
        .values()
        .filter(|member| member.id != access.local.node);
    let asking = others.map(async |member| {
        let commands = if member.role == Role::Manager {
            let greeted = client.as_ref()?.greet(member.control, view.index).await;
            greeted.ok()?.greeting.commands
        } else {
            let agent = known.as_ref()?.get(&member.id);
            agent.filter(|agent| agent.seen.is_zero())?.commands
        };
        (commands < Some(generation)).then(|| member.clone())
    });
    join_all(asking).await.into_iter().flatten().collect()
}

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
