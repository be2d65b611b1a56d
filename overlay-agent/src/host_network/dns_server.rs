//! The running DNS server, which an earlier agent may have started. It takes [`Request`]s at a socket in the run directory. Only
//! these must stay compatible between releases.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _},
    net::SocketAddr,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::net::UnixStream,
    },
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use nix::{
    sys::{
        signal::{self, Signal},
        socket::{getsockopt, sockopt::PeerCredentials},
    },
    unistd::Pid,
};
use overlay_dns::{Endpoint, Sockets};
use overlay_kernel::netlink::Namespace;
use overlay_model::{OverlayAddress, chain};
use rustix::thread::{Uid, set_thread_res_uid};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use socket2::{Socket, Type};
use tracing::{debug, warn};

use super::{channel, descriptors};

/// The ID of the server's user and group.
pub(crate) const NOBODY: u32 = 65_534;

/// After this time without a byte, a server counts as hanging.
const SILENCE: Duration = Duration::from_secs(2);

/// Holds the names of a million endpoints, bytes.
const LONGEST_REPLY: usize = 512 << 20;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Its reply is `null`, with the server's sockets and its own namespace in any order.
    Sockets,
    /// Its reply lists the addresses and names of other nodes' endpoints.
    RemoteNames,
    /// The server reads no more queries. The connection ends with its process.
    Retire,
}

/// Where a UDP and a TCP socket listen.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The cookie of the network namespace.
    pub(crate) cookie: u64,
    pub(crate) address: SocketAddr,
}

/// What an agent takes over from the running server.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    /// The server's own namespace.
    pub(crate) namespace: Option<Namespace>,
    pub(crate) sockets: BTreeMap<Place, Sockets>,
    pub(crate) remote_names: Vec<(OverlayAddress, Endpoint)>,
}

pub(crate) fn socket_path(run_dir: &Path) -> PathBuf {
    run_dir.join("dns.sock")
}

pub(crate) fn is_running(run_dir: &Path) -> bool {
    UnixStream::connect(socket_path(run_dir)).is_ok()
}

/// `None` if no server runs.
pub(crate) fn request(run_dir: &Path, request: Request) -> Option<UnixStream> {
    let stream = UnixStream::connect(socket_path(run_dir)).ok()?;
    stream.set_read_timeout(Some(SILENCE)).ok()?;
    channel::send(&stream, &request, &[]).ok()?;
    Some(stream)
}

fn reply<T: DeserializeOwned>(server: &UnixStream) -> io::Result<(T, Vec<OwnedFd>)> {
    channel::receive(server, LONGEST_REPLY)
}

/// The server goes on answering. One that hangs is killed, because it keeps the ports.
pub(crate) fn inherit(run_dir: &Path) -> Inherited {
    let Some(server) = request(run_dir, Request::Sockets) else {
        return Inherited::of(descriptors::take_stored());
    };
    let ((), descriptors) = match reply(&server) {
        Ok(reply) => reply,
        Err(error) => {
            warn!(
                error = chain(&error),
                "killing the DNS server, because it has not handed over its sockets"
            );
            kill_peer(&server);
            return Inherited::default();
        }
    };
    // Other nodes announce them again.
    let names = request(run_dir, Request::RemoteNames).and_then(|it| reply(&it).ok());
    Inherited {
        remote_names: names.unwrap_or_default().0,
        ..Inherited::of(descriptors)
    }
}

/// Ends the server, and returns whether there was one.
pub(crate) fn stop(run_dir: &Path) -> bool {
    drop(descriptors::take_stored());
    let server = request(run_dir, Request::Retire);
    if let Some(server) = server.as_ref().filter(|it| !has_ended(it)) {
        kill_peer(server);
    }
    // No server may have run.
    drop(fs::remove_file(socket_path(run_dir)));
    server.is_some()
}

fn has_ended(mut server: &UnixStream) -> bool {
    let read = server.read_to_end(&mut Vec::new());
    read.err()
        .is_none_or(|error| error.kind() == io::ErrorKind::ConnectionReset)
}

/// Kills a server, and returns whether that was possible. The ID 0 stands for a process that this one cannot see.
///
/// The agent lacks `CAP_KILL`, so it borrows the server's user for one thread.
pub(crate) fn kill(pid: u32) -> bool {
    let killing = thread::spawn(move || {
        // If this fails, the server could not change its user either.
        let _is_root = set_thread_res_uid(Uid::from_raw(NOBODY), Uid::ROOT, Uid::ROOT);
        pid != 0 && signal::kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).is_ok()
    });
    killing.join().unwrap_or(false)
}

fn kill_peer(server: &UnixStream) {
    let peer = getsockopt(server, PeerCredentials);
    if !(peer.is_ok_and(|it| kill(it.pid().cast_unsigned())) && has_ended(server)) {
        warn!("could not end the DNS server; kill the process overlay-dns");
    }
}

impl Inherited {
    /// The kernel says what each descriptor is.
    fn of(descriptors: Vec<OwnedFd>) -> Self {
        let (mut inherited, mut halves) = (Self::default(), BTreeMap::new());
        for socket in descriptors.into_iter().map(Socket::from) {
            let address = socket.local_addr().ok().and_then(|it| it.as_socket());
            let (Some(address), Ok(cookie)) = (address, Namespace::cookie_of(&socket)) else {
                let namespace = Namespace::open(format!("/proc/self/fd/{}", socket.as_raw_fd()));
                let is_apart =
                    |it: &Namespace| Namespace::current().is_ok_and(|own| own.id() != it.id());
                inherited.namespace = namespace.ok().filter(is_apart);
                continue;
            };
            let place = Place { cookie, address };
            let Some(other) = halves.remove(&place) else {
                halves.insert(place, socket);
                continue;
            };
            let is_udp = socket.r#type().is_ok_and(|kind| kind == Type::DGRAM);
            let (udp, tcp) = if is_udp {
                (socket, other)
            } else {
                (other, socket)
            };
            inherited.sockets.insert(place, (udp.into(), tcp.into()));
        }
        debug!(places = inherited.sockets.len(), "inherited DNS sockets");
        inherited
    }
}
