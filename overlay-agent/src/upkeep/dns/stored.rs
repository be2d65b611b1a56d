//! The server's sockets in the [`store`].

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    os::fd::{AsFd as _, BorrowedFd},
};

use overlay_dns::Sockets;

use crate::host_network::{STORED_DNS_NAMESPACE, descriptors};

/// Where a UDP and a TCP socket listen.
#[derive(Clone, Copy, Debug)]
pub(super) enum Listener {
    Host(SocketAddr),
    /// In the DNS server's own namespace.
    Inside(SocketAddr),
    /// In the container whose namespace has this cookie.
    Loopback(u64),
}

impl Listener {
    fn names(self) -> [String; 2] {
        let name = match self {
            Self::Host(address) => format!("host-{address}").replace(':', "_"),
            Self::Inside(address) => format!("inside-{address}").replace(':', "_"),
            Self::Loopback(cookie) => format!("{cookie:x}"),
        };
        ['u', 't'].map(|protocol| format!("{name}{protocol}"))
    }

    pub(super) fn stored(self) -> io::Result<Option<Sockets>> {
        let [udp, tcp] = self.names().map(|name| descriptors::get(&name));
        let both = udp?.map(UdpSocket::from).zip(tcp?.map(TcpListener::from));
        if both.is_none() {
            // A single one would occupy its port.
            self.close();
        }
        Ok(both)
    }

    pub(super) fn is_stored(self) -> bool {
        self.names()
            .iter()
            .all(|name| matches!(descriptors::get(name), Ok(Some(_))))
    }

    pub(super) fn store(self, sockets: [BorrowedFd<'_>; 2]) -> io::Result<()> {
        let [udp, tcp] = self.names();
        descriptors::put(&udp, sockets[0])?;
        descriptors::put(&tcp, sockets[1])
    }

    pub(super) fn stored_or(
        self,
        bind: impl FnOnce() -> io::Result<Sockets>,
    ) -> io::Result<Sockets> {
        if let Some(sockets) = self.stored()? {
            return Ok(sockets);
        }
        let sockets = bind()?;
        self.store([sockets.0.as_fd(), sockets.1.as_fd()])?;
        Ok(sockets)
    }

    pub(super) fn close(self) {
        for name in self.names() {
            descriptors::remove(&name);
        }
    }
}

/// Closes what an earlier agent has left for other containers, or for another configuration.
pub(super) fn close_all_but(listeners: impl Iterator<Item = Listener>, has_namespace: bool) {
    let mut wanted: BTreeSet<String> = listeners.flat_map(Listener::names).collect();
    wanted.extend(has_namespace.then(|| STORED_DNS_NAMESPACE.to_owned()));
    descriptors::retain(|name| wanted.contains(name));
}
