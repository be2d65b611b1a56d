//! Reaches the resolver that a container engine such as Docker runs in a container's own namespace.
//!
//! It listens on 127.0.0.11, however the container was attached to our networks. The engine redirects port 53 to the
//! resolver's real port with firewall rules, but the socket programs redirect port 53 to the agent first.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_dns::EngineSockets;
use overlay_kernel::netlink::Namespace;
use overlay_model::NamespaceId;
use tokio::net::TcpSocket;

use super::clients::Containers;
use crate::host_network::{
    DNS_ADDRESSES, DNS_PORT,
    socket_lists::{read, sockets},
};

/// The agent's own sockets in a container. Docker's resolver has the same address, which other engines have adopted.
const OURS: SocketAddr = DnsWantedEvents::SERVER;
const FALLBACK: SocketAddr = DnsWantedEvents::FALLBACK;

/// `TCP_LISTEN` and `TCP_CLOSE` in `include/net/tcp_states.h`; UDP sockets without a peer have the latter.
const LISTENING: &str = "0A";
const UNCONNECTED: &str = "07";

/// Generous for a connection within one namespace.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Containers {
    /// Opens the namespace of a container.
    pub(super) fn open(&self, id: NamespaceId) -> io::Result<Namespace> {
        let directory = self.0.directory();
        let path = directory
            .all_of_namespace(id)
            .next()
            .map(|it| it.netns.clone());
        drop(directory);
        let namespace = match path {
            Some(path) => Namespace::find(&path, id).map_err(io::Error::other)?,
            None => None,
        };
        let gone = "the container's network namespace no longer exists";
        namespace.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, gone))
    }

    /// Whether the programs take some socket of a container for the agent's.
    pub(super) fn has_server(&self, id: NamespaceId) -> io::Result<bool> {
        self.run(id, || Ok(sockets(&read("udp")).any(|it| it.local == OURS)))
    }

    /// Runs a task in a namespace. The namespace is kept alive only by the task and the sockets that it creates.
    fn run<T: Send>(
        &self,
        id: NamespaceId,
        task: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        self.open(id)?.run(task).map_err(io::Error::other)?
    }
}

impl EngineSockets for Containers {
    fn datagrams(&self, namespace: NamespaceId) -> io::Result<Option<UdpSocket>> {
        self.run(namespace, || {
            let Some(port) = port(&read("udp"), UNCONNECTED) else {
                return Ok(None);
            };
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.connect((OURS.ip(), port))?;
            Ok(Some(socket))
        })
    }

    fn stream(&self, namespace: NamespaceId) -> io::Result<TcpStream> {
        self.run(namespace, || {
            let port = port(&read("tcp"), LISTENING).ok_or(io::ErrorKind::ConnectionRefused)?;
            TcpStream::connect_timeout(&SocketAddr::new(OURS.ip(), port), CONNECT_TIMEOUT)
        })
    }

    fn way_out(&self, namespace: NamespaceId) -> io::Result<(TcpSocket, SocketAddr)> {
        let server = SocketAddr::new(DNS_ADDRESSES[0], DNS_PORT);
        Ok((self.run(namespace, TcpSocket::new_v4)?, server))
    }
}

/// The resolver's port in a list of sockets. Port 53 would lead back to the agent.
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
