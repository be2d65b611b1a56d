//! The opener: a process that makes sockets in containers for the DNS server, which takes `CAP_SYS_ADMIN`. It sees no query, and ends
//! with the server.
//!
//! The sockets lead to the resolver that a container engine such as Docker runs in a container's own namespace. That listens on
//! 127.0.0.11, however the container was attached to our networks. The engine redirects port 53 to the resolver's real port with
//! firewall rules, but the socket programs redirect port 53 to our server first.

use std::{
    io,
    net::{Shutdown, SocketAddr},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::net::UnixStream,
    },
    path::{Path, PathBuf},
    process::Child,
    thread,
    time::Duration,
};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_dns::set_receive_buffer;
use overlay_kernel::netlink::Namespace;
use overlay_model::{NamespaceId, chain};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use tokio_util::sync::CancellationToken;

use super::super::connected::release_clients;
use crate::host_network::{
    DNS_ADDRESSES, DNS_PORT, channel, dns_server, helper,
    socket_lists::{read, sockets},
};

/// The subcommand that calls [`open_for_dns_server`].
pub const DNS_OPENER: &str = "dns-opener";

/// Our own sockets in a container. Docker's resolver has the same address, which other engines have adopted.
const OURS: SocketAddr = DnsWantedEvents::SERVER;
const FALLBACK: SocketAddr = DnsWantedEvents::FALLBACK;

/// `TCP_LISTEN` and `TCP_CLOSE` in `include/net/tcp_states.h`; UDP sockets without a peer have the latter.
const LISTENING: &str = "0A";
const UNCONNECTED: &str = "07";

/// Holds the replies to a burst of queries.
const RECEIVE_BUFFER: usize = 4 << 20;

/// After this time without an answer, the opener counts as hanging.
const SILENCE: Duration = Duration::from_secs(5);

/// Within this time after the end of a server, its sockets have closed, or a running agent has started the next one.
const CLOSING_TIME: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// To ask the engine's resolver by UDP.
    Datagrams,
    /// The same by TCP.
    Stream,
    /// To connect to our server outside of the container.
    WayOut,
}

type Request = (PathBuf, NamespaceId, Purpose);

/// Where to connect the socket that comes with it; `None` if the container has no resolver.
type Reply = Result<Option<SocketAddr>, String>;

/// The server's side.
#[derive(Debug)]
pub(super) struct Opener {
    stream: Mutex<UnixStream>,
    failed: CancellationToken,
}

impl Opener {
    /// It cancels `failed` if the process no longer answers.
    pub(super) fn start(run_dir: &Path, failed: CancellationToken) -> io::Result<(Self, Child)> {
        let (stream, far) = UnixStream::pair()?;
        stream.set_read_timeout(Some(SILENCE))?;
        let mut command = helper::command(DNS_OPENER);
        command.arg("--run-dir").arg(run_dir);
        let process = command.stdin(OwnedFd::from(far)).as_std_mut().spawn()?;
        let stream = Mutex::new(stream);
        Ok((Self { stream, failed }, process))
    }

    pub(super) fn open(
        &self,
        path: PathBuf,
        id: NamespaceId,
        purpose: Purpose,
    ) -> io::Result<Option<(Socket, SocketAddr)>> {
        let (stream, request): (_, Request) = (self.stream.lock(), (path, id, purpose));
        let sent = channel::send(&stream, &request, &[]);
        let received = sent.and_then(|()| channel::receive::<Reply>(&stream, channel::SHORT));
        let (reply, mut descriptors) = received.inspect_err(|_| {
            // A late reply must not serve the request for another container.
            drop(stream.shutdown(Shutdown::Both));
            self.failed.cancel();
        })?;
        let address = reply.map_err(io::Error::other)?;
        Ok(descriptors.pop().map(Socket::from).zip(address))
    }
}

/// Its standard input leads to the server.
pub fn open_for_dns_server(run_dir: &Path) -> anyhow::Result<()> {
    let server = channel::to_parent()?;
    while let Ok(((path, id, purpose), _)) = channel::receive::<Request>(&server, channel::SHORT) {
        let (reply, socket): (Reply, _) = match open(&path, id, purpose) {
            Ok(opened) => (Ok(opened.as_ref().map(|it| it.1)), opened.map(|it| it.0)),
            Err(error) => (Err(chain(&*error)), None),
        };
        let descriptor = socket.as_ref().map(Socket::as_fd);
        drop(channel::send(&server, &reply, descriptor.as_slice()));
    }
    thread::sleep(CLOSING_TIME);
    if !dns_server::is_running(run_dir) {
        release_clients();
    }
    Ok(())
}

fn open(
    path: &Path,
    id: NamespaceId,
    purpose: Purpose,
) -> anyhow::Result<Option<(Socket, SocketAddr)>> {
    let Some(namespace) = Namespace::find(path, id)? else {
        anyhow::bail!("the container's network namespace no longer exists");
    };
    namespace.run(|| {
        let resolver = |list, state| Some(SocketAddr::new(OURS.ip(), port(&read(list), state)?));
        let (kind, address) = match purpose {
            Purpose::Datagrams => (Type::DGRAM, resolver("udp", UNCONNECTED)),
            Purpose::Stream => (Type::STREAM, resolver("tcp", LISTENING)),
            Purpose::WayOut => (Type::STREAM, Some((DNS_ADDRESSES[0], DNS_PORT).into())),
        };
        let Some(address) = address else {
            return Ok(None);
        };
        let socket = Socket::new(Domain::IPV4, kind, None)?;
        if purpose == Purpose::Datagrams {
            set_receive_buffer(&socket, RECEIVE_BUFFER)?;
        }
        Ok(Some((socket, address)))
    })?
}

/// The resolver's port in a list of sockets. Port 53 would lead back to our server.
fn port(list: &str, state: &str) -> Option<u16> {
    let listeners = || sockets(list).filter(|socket| socket.state == state);
    let has_fallback = listeners().any(|socket| socket.local == FALLBACK);
    let ours = if has_fallback { FALLBACK } else { OURS };
    let found = listeners().find(|socket| {
        socket.local.ip() == OURS.ip() && ![DNS_PORT, ours.port()].contains(&socket.local.port())
    })?;
    Some(found.local.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "  sl  local_address rem_address   st tx_queue rx_queue\n";

    #[test]
    fn an_engines_resolver_is_known_by_its_address() {
        let wildcard = "   1: 00000000:1F90 00000000:0000 07 00000000:00000000\n";
        let usual = "   2: 0B00007F:0035 00000000:0000 07 00000000:00000000\n";
        let connected = "   3: 0B00007F:C350 0100007F:1F90 01 00000000:00000000\n";
        let resolver = "   4: 0B00007F:9C40 00000000:0000 07 00000000:00000000\n";
        let ours = "   5: 0B00007F:B7CD 00000000:0000 07 00000000:00000000\n";
        let fallback = "   6: 0B00007F:00FD 00000000:0000 07 00000000:00000000\n";
        let port = |lines: &[&str]| port(&(HEAD.to_owned() + &lines.concat()), UNCONNECTED);

        assert_eq!(port(&[wildcard, usual, connected, ours]), None);
        assert_eq!(port(&[wildcard, usual, connected, resolver]), Some(40_000));
        assert_eq!(port(&[fallback, ours]), Some(OURS.port()));
    }
}
