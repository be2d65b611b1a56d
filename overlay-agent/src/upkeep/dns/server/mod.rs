//! The DNS server's process. It answers from what the agent has told it last, until the next server takes over or the agent is
//! uninstalled. It parses what containers send, so it runs without privileges; the `opener` has those that it cannot do without.

mod containers;
mod opener;
mod reach;

use std::{
    collections::BTreeMap,
    fs::File,
    io, mem,
    net::Shutdown,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::{UnixListener, UnixStream},
    },
    path::Path,
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use nix::{
    sys::{
        prctl,
        socket::{getsockopt, sockopt::PeerCredentials},
    },
    unistd::{Gid, Uid, dup2_stderr, setgid, setgroups, setuid},
};
use overlay_dns::{Counters, Listening, Responder, Servers, Zone};
use overlay_model::chain;
use parking_lot::Mutex;
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
use tokio::{
    runtime::{self, Handle},
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};
use tracing::{debug, warn};

pub use self::opener::{DNS_OPENER, open_for_dns_server};
use self::{
    containers::{Containers, Prepared},
    opener::Opener,
};
use super::update::{Report, Setup, Update};
use crate::{
    host_network::{
        channel,
        dns_server::{self, NOBODY, Place, Request},
    },
    log,
};

/// The subcommand that calls [`serve_dns`].
pub const DNS_SERVER: &str = "dns-server";

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The most threads that wait for the opener.
const OPENING: usize = 16;

/// How long a prepared socket waits for its container's first query. It keeps the container's namespace alive.
const PREPARED_FOR: Duration = Duration::from_secs(10);

/// How long a retired server may take for its last answers. Docker's resolver gives up within this time.
const LINGER: Duration = Duration::from_secs(30);

/// How long it waits for a request, and for room for its reply.
const PATIENCE: Duration = Duration::from_secs(1);

struct Server {
    runtime: Handle,
    zone: watch::Sender<Arc<Zone>>,
    containers: Arc<Containers>,
    responder: Arc<Responder>,
    counters: Arc<Counters>,
    upstream: Servers,
    listeners: Mutex<BTreeMap<Place, Answering>>,
    /// Only kept for the next agent.
    namespace: Option<OwnedFd>,
    tasks: TaskTracker,
    retired: CancellationToken,
}

struct Answering {
    sockets: Arc<Listening>,
    _task: AbortOnDropHandle<()>,
}

/// Its standard input leads to the agent.
pub fn serve_dns(run_dir: &Path) -> Result<()> {
    let agent = Arc::new(channel::to_parent()?);
    let ((setup, first), mut descriptors): ((Setup, Update), _) =
        channel::receive(&agent, usize::MAX).context("could not read from the agent")?;
    let namespace = descriptors.split_off(2 * first.opened.len()).pop();
    let retired = CancellationToken::new();
    let (opener, mut opening) =
        Opener::start(run_dir, retired.clone()).context("could not start overlay-opener")?;
    let prepared = if setup.is_first && dns_server::is_running(run_dir) {
        containers::prepare(&opener, first.endpoints.iter().flat_map(|(_, it)| it))
    } else {
        Prepared::new()
    };
    let requests = succeed(run_dir).context("could not open the DNS server's socket")?;
    // Before any thread is started: each has capabilities of its own.
    drop_privileges().context("could not drop the DNS server's privileges")?;

    let mut runtime = runtime::Builder::new_multi_thread();
    let runtime = runtime.thread_name("overlay-dns").worker_threads(2);
    let runtime = runtime.max_blocking_threads(OPENING).enable_all().build()?;
    let (upstream, watcher) =
        Servers::of_file(Path::new(RESOLV_CONF), &setup.addresses, &setup.upstream);
    thread::spawn(|| watcher.run());
    let (zone, names) = watch::channel(Arc::default());
    let (containers, counters) = (
        Arc::new(Containers::new(names.clone(), opener, prepared)),
        Arc::default(),
    );
    let responder = Responder::new(
        names,
        Arc::clone(&containers) as _,
        Arc::clone(&containers) as _,
        upstream.clone(),
        setup.ttl_s,
        Arc::clone(&counters),
    );
    let server = Arc::new(Server {
        runtime: runtime.handle().clone(),
        zone,
        containers,
        responder: Arc::new(responder),
        counters,
        upstream,
        listeners: Mutex::default(),
        namespace,
        tasks: TaskTracker::new(),
        retired: retired.clone(),
    });
    server.apply(first, descriptors)?;
    let containers = Arc::clone(&server.containers);
    runtime.spawn(async move {
        sleep(PREPARED_FOR).await;
        containers.prepared.lock().clear();
    });

    let (own, stream) = (Arc::clone(&server), Arc::clone(&agent));
    thread::spawn(move || own.follow(&stream));
    let own = Arc::clone(&server);
    thread::spawn(move || own.take_requests(&requests));
    // Without it, Docker's resolver has more names than this server.
    thread::spawn(move || (opening.wait(), retired.cancel()));

    runtime.block_on(server.retired.cancelled());
    // A running agent starts the next server at once.
    drop(agent.shutdown(Shutdown::Both));
    server.tasks.close();
    runtime.block_on(async { drop(timeout(LINGER, server.tasks.wait()).await) });
    runtime.shutdown_background();
    Ok(())
}

/// Retires the running server, and takes its place. Queries wait in the sockets meanwhile.
fn succeed(run_dir: &Path) -> Result<UnixListener> {
    dns_server::request(run_dir, Request::Retire);
    let path = dns_server::socket_path(run_dir);
    overlay_files::remove(&path)?;
    Ok(UnixListener::bind(path)?)
}

fn drop_privileges() -> Result<()> {
    let changed = setgroups(&[])
        .and_then(|()| setgid(Gid::from_raw(NOBODY)))
        .and_then(|()| setuid(Uid::from_raw(NOBODY)));
    if let Err(error) = changed {
        warn!(%error, "the DNS server keeps the user root; give the agent CAP_SETUID and CAP_SETGID");
    }
    let none = CapabilitySets {
        effective: CapabilitySet::empty(),
        permitted: CapabilitySet::empty(),
        inheritable: CapabilitySet::empty(),
    };
    set_capabilities(None, none)?;
    // A change of the user has reset this.
    prctl::set_dumpable(false)?;
    Ok(prctl::set_no_new_privs()?)
}

impl Server {
    fn apply(&self, update: Update, descriptors: Vec<OwnedFd>) -> io::Result<()> {
        self.containers
            .apply(update.endpoints, update.pools, update.held);
        // This also wakes the queries that are held.
        self.zone
            .send_modify(|zone| Arc::make_mut(zone).apply(update.zone));
        let (_inside, mut listeners) = (self.runtime.enter(), self.listeners.lock());
        for place in update.closed {
            listeners.remove(&place);
        }
        let mut descriptors = descriptors.into_iter();
        for (place, container) in update.opened {
            let both = descriptors.next().zip(descriptors.next());
            let (udp, tcp) = both.ok_or(io::ErrorKind::InvalidData)?;
            let sockets = Arc::new(Listening::new((udp.into(), tcp.into()), container)?);
            let (own, responder) = (Arc::clone(&sockets), Arc::clone(&self.responder));
            let retired = self.retired.child_token();
            let answering = async move { own.answer(&responder, &retired).await };
            let answering = Answering {
                sockets,
                _task: AbortOnDropHandle::new(self.tasks.spawn(answering)),
            };
            listeners.insert(place, answering);
        }
        Ok(())
    }

    /// Applies the agent's updates until it ends.
    fn follow(&self, agent: &UnixStream) {
        let next = || {
            // A report must also show that queries are answered.
            self.runtime.block_on(self.runtime.spawn(async {}))?;
            let report = Report {
                counts: self.counters.read(),
                upstream: self.upstream.now().to_vec(),
            };
            channel::send(agent, &report, &[])?;
            let (update, descriptors) = channel::receive(agent, usize::MAX)?;
            self.apply(update, descriptors)
        };
        let ended: io::Error = loop {
            if let Err(error) = next() {
                break error;
            }
        };
        debug!(error = chain(&ended), "the DNS server has lost its agent");
        drop(agent.shutdown(Shutdown::Both));
        // Whoever reads the agent's output from a pipe waits for its end.
        if !log::is_journal()
            && let Ok(nothing) = File::create("/dev/null")
        {
            let _unchanged = dup2_stderr(nothing);
        }
    }

    fn take_requests(&self, listener: &UnixListener) {
        for stream in listener.incoming() {
            if let Err(error) = stream.and_then(|stream| self.take_request(stream)) {
                debug!(error = chain(&error), "could not serve a request");
            }
        }
    }

    fn take_request(&self, stream: UnixStream) -> io::Result<()> {
        if getsockopt(&stream, PeerCredentials)?.uid() != 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        match channel::receive(&stream, channel::SHORT)?.0 {
            Request::Sockets => {
                let listeners = self.listeners.lock();
                let sockets = listeners.values().flat_map(|it| it.sockets.descriptors());
                let descriptors = sockets.chain(self.namespace.iter().map(AsFd::as_fd));
                channel::send(&stream, &(), &descriptors.collect::<Vec<_>>())
            }
            Request::RemoteNames => {
                let zone = Arc::clone(&self.zone.borrow());
                channel::send(&stream, &zone.remote_endpoints(), &[])
            }
            Request::Retire => {
                self.retired.cancel();
                // It closes with the process.
                mem::forget(stream);
                Ok(())
            }
        }
    }
}
