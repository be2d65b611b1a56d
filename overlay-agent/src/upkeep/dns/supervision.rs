//! Starts the DNS server, keeps it informed, and replaces it if it ends or hangs.

use std::{
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::UnixStream,
    },
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Error, Result, anyhow};
use overlay_kernel::netlink::Namespace;
use overlay_model::{DnsCounts, chain};
use serde::Serialize;
use tokio::{
    process::Child,
    sync::oneshot,
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};
use tracing::{error, info, warn};

use super::{
    DNS_SERVER,
    connected::release_clients,
    update::{Report, Setup, Told},
};
use crate::{
    host_network::{channel, dns_server, helper},
    log,
    shared::{Listener, Shared},
};

/// How long the first server waits for the names of other nodes. Unless an earlier one answers, queries wait, too, and resolvers give
/// up after 5 s.
const COMPLETE_WITHIN: Duration = Duration::from_millis(2500);

/// The longest time between two updates, and the time within which the server must answer one. With the start of the next server,
/// queries wait for less than two seconds.
const HEARTBEAT: Duration = Duration::from_millis(500);
const SILENCE: Duration = Duration::from_secs(1);

/// The same for the first update, which has all names.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A replaced server may only have been slow. It has this long to answer the queries that it has read.
const GRACE: Duration = Duration::from_secs(5);

/// The pause after a server has ended, and after one could not be started.
const RESTART_DELAY: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Never ends. The server runs on when the future is dropped.
pub(super) async fn run(shared: &Shared) {
    let names = &shared.names;
    let mut is_ready = names.is_ready.subscribe();
    drop(timeout(COMPLETE_WITHIN, is_ready.wait_for(|it| *it)).await);
    names.start_answering();
    let (mut receipts, mut replaced) = (Vec::new(), JoinSet::new());
    loop {
        let mut server = match Server::start(shared, &mut receipts).await {
            Ok(server) => server,
            Err(error) => {
                receipts.clear();
                note_failure(shared, &error).await;
                continue;
            }
        };
        info!(pid = server.process.id(), "started the DNS server");
        names.failure.send_if_modified(|it| it.take().is_some());
        let error = server.inform(&mut receipts).await;
        warn!(error = chain(&*error), "replacing the DNS server");
        names.server.lock().restarts += 1;
        let mut process = server.process;
        while replaced.try_join_next().is_some() {}
        replaced.spawn(async move {
            if timeout(GRACE, process.wait()).await.is_err() {
                process.id().map(dns_server::kill);
            }
        });
        sleep(RESTART_DELAY).await;
    }
}

/// The sockets in containers close, so that Docker's resolver answers there.
async fn note_failure(shared: &Shared, error: &Error) {
    let failure = format!("could not start the DNS server: {}", chain(&**error));
    shared.names.server.lock().pid = None;
    let before = shared.names.failure.send_replace(Some(failure.clone()));
    if before.as_ref() != Some(&failure) {
        error!("{failure}");
    }
    sleep(RETRY_INTERVAL).await;
    if before.is_none() {
        drop(spawn_blocking(release_clients).await);
    }
}

struct Server<'a> {
    shared: &'a Shared,
    process: Child,
    stream: Arc<UnixStream>,
    told: Told,
    /// What earlier servers of this agent have counted.
    earlier: DnsCounts,
}

impl<'a> Server<'a> {
    async fn start(shared: &'a Shared, receipts: &mut Vec<oneshot::Sender<()>>) -> Result<Self> {
        let (stream, far) = UnixStream::pair()?;
        let process = {
            let mut command = helper::command(DNS_SERVER);
            log::share_with(&mut command);
            command.arg("--run-dir").arg(&shared.settings.run_dir);
            command.stdin(OwnedFd::from(far)).spawn()?
        };
        let earlier = shared.names.server.lock().counts;
        let mut server = Self {
            shared,
            process,
            stream: Arc::new(stream),
            told: Told::default(),
            earlier,
        };
        let settings = &shared.settings.dns;
        let setup = Setup {
            addresses: settings.addresses.clone(),
            upstream: settings.upstream.clone(),
            ttl_s: settings.ttl_s,
            is_first: shared.names.server.lock().restarts == 0,
        };
        receipts.append(&mut shared.names.receipts.lock());
        let (update, opened) = server.told.catch_up(shared);
        server.set_timeout(START_TIMEOUT)?;
        let namespace = shared.dns_namespace.clone();
        if let Err(error) = server.exchange((setup, update), opened, namespace).await {
            server.process.id().map(dns_server::kill);
            return Err(error);
        }
        receipts.clear();
        server.set_timeout(SILENCE)?;
        Ok(server)
    }

    /// The kernel keeps the time, so an agent that was frozen finds the answer, and no timeout.
    fn set_timeout(&self, time: Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(time))?;
        self.stream.set_write_timeout(Some(time))
    }

    /// Returns why the server must be replaced.
    async fn inform(&mut self, receipts: &mut Vec<oneshot::Sender<()>>) -> Error {
        let names = &self.shared.names;
        loop {
            tokio::select! {
                _ = timeout(HEARTBEAT, names.changed.notified()) => {}
                Ok(status) = self.process.wait() => return anyhow!("it has ended ({status})"),
            }
            receipts.append(&mut names.receipts.lock());
            let (update, opened) = self.told.catch_up(self.shared);
            if let Err(error) = self.exchange(update, opened, None).await {
                return error;
            }
            receipts.clear();
        }
    }

    async fn exchange(
        &self,
        message: impl Serialize + Send + 'static,
        opened: Vec<Arc<Listener>>,
        namespace: Option<Arc<Namespace>>,
    ) -> Result<()> {
        let stream = Arc::clone(&self.stream);
        let exchanging = spawn_blocking(move || {
            let sockets = opened.iter().map(|it| &it.sockets);
            let sockets = sockets.flat_map(|(udp, tcp)| [udp.as_fd(), tcp.as_fd()]);
            let descriptors = sockets.chain(namespace.iter().map(AsFd::as_fd));
            channel::send(&stream, &message, &descriptors.collect::<Vec<_>>())?;
            channel::receive::<Report>(&stream, channel::SHORT)
        });
        let (report, _) = match exchanging.await? {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(anyhow!("it does not answer"));
            }
            received => received.context("it has ended; the agent's log may have the cause")?,
        };
        let mut server = self.shared.names.server.lock();
        server.pid = self.process.id();
        (server.counts, server.upstream) = (self.earlier + report.counts, report.upstream);
        Ok(())
    }
}
