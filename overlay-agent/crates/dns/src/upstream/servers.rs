//! The upstream resolvers: those of the host, read again when its configuration changes.
//!
//! Reads the file every second.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr, SocketAddrV6},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use nix::net::if_::if_nametoindex;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{
    resolv_conf::{Patience, ResolvConf, Server},
    search::Search,
};

const PORT: u16 = 53;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// As with Docker.
const MAX_SERVERS: usize = 3;

/// The current resolvers and search domains.
#[derive(Clone, Debug)]
pub struct Servers(watch::Receiver<Arc<Known>>);

/// What is known of them.
#[derive(Debug, Default)]
pub(crate) struct Known {
    pub(super) servers: Arc<[SocketAddr]>,
    pub(super) patience: Patience,
    pub(crate) search: Search,
}

impl Servers {
    /// A fixed list, without search domains.
    pub fn fixed(servers: &[SocketAddr]) -> Self {
        let known = Known {
            servers: servers.iter().copied().take(MAX_SERVERS).collect(),
            ..Known::default()
        };
        Self(watch::channel(known.into()).1)
    }

    /// The search domains that a file names, and the resolvers `instead`, or those of the file if that is empty. Updated
    /// as long as the returned [`ResolvConfWatcher`] runs.
    pub fn of_file(
        path: &Path,
        own: &[IpAddr],
        instead: &[SocketAddr],
    ) -> (Self, ResolvConfWatcher) {
        let mut watcher = ResolvConfWatcher {
            path: path.to_owned(),
            own: own.to_vec(),
            instead: instead.iter().copied().take(MAX_SERVERS).collect(),
            text: None,
            known: watch::channel(Arc::default()).0,
        };
        watcher.reload();
        (Self(watcher.known.subscribe()), watcher)
    }

    /// The current list, in order of preference.
    pub fn now(&self) -> Arc<[SocketAddr]> {
        Arc::clone(&self.0.borrow().servers)
    }

    pub(crate) fn known(&self) -> Arc<Known> {
        Arc::clone(&self.0.borrow())
    }
}

#[derive(Debug)]
pub struct ResolvConfWatcher {
    path: PathBuf,
    /// Our own addresses: forwarding to them would loop.
    own: Vec<IpAddr>,
    /// Asked instead of the file's resolvers, if there are any.
    instead: Arc<[SocketAddr]>,
    text: Option<String>,
    known: watch::Sender<Arc<Known>>,
}

impl ResolvConfWatcher {
    /// Reads the file again and again. It needs a thread of its own, because the disk may hang.
    pub fn run(mut self) -> ! {
        loop {
            thread::sleep(POLL_INTERVAL);
            self.reload();
        }
    }

    pub(super) fn reload(&mut self) {
        let text = match fs::read(&self.path) {
            // Comments may be in any encoding.
            Ok(text) => String::from_utf8_lossy(&text).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            // Half-written or unreadable: keep the previous resolvers.
            Err(_) => return,
        };
        if self.text.as_ref() == Some(&text) {
            return;
        }
        let read = ResolvConf::parse(&text);
        let servers = if self.instead.is_empty() {
            self.servers_of(&read)
        } else {
            Arc::clone(&self.instead)
        };
        self.text = Some(text);
        self.known.send_replace(Arc::new(Known {
            servers,
            patience: read.patience(),
            search: Search::of(&read),
        }));
    }

    fn servers_of(&self, read: &ResolvConf) -> Arc<[SocketAddr]> {
        let servers = read.servers.iter().filter_map(socket_address);
        let servers: Arc<[SocketAddr]> = servers
            .filter(|server| !self.own.contains(&server.ip()))
            .collect();
        if servers.is_empty() {
            warn!(file = %self.path.display(), "no upstream resolvers found; external names will not resolve");
        } else {
            info!(resolvers = servers.len(), file = %self.path.display(), "loaded upstream resolvers");
        }
        servers
    }
}

fn socket_address(server: &Server) -> Option<SocketAddr> {
    let Some(scope) = &server.scope else {
        return Some(SocketAddr::new(server.address, PORT));
    };
    let IpAddr::V6(address) = server.address else {
        return None;
    };
    let scope = scope
        .parse()
        .ok()
        .or_else(|| if_nametoindex(scope.as_str()).ok())?;
    Some(SocketAddrV6::new(address, PORT, 0, scope).into())
}
