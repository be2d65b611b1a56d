//! Reserves published ports. An idle bound socket stops other processes from using the port. The sockets close when the
//! agent exits, and the next agent binds them again.
//!
//! Port ranges need no sockets, because eBPF programs at `bind` look them up in the maps. Without those programs a
//! range needs one socket per port, which limits its length.
//!
//! The ports of Docker's routing mesh get neither, because dockerd binds them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    os::fd::{AsRawFd as _, OwnedFd},
    path::Path,
};

use nix::{
    errno::Errno,
    sys::socket::{
        AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, setsockopt, socket,
        sockopt,
    },
};
use overlay_datapath::{bpf::marks::RESERVATION_MARK, control::TakenPort};
use overlay_model::{PortKey, Protocol};

use super::{
    local_ports::{LocalPorts, local_ports},
    port_users::{PortHolder, PortUsers},
};

/// The maximum length of a range that is reserved with sockets.
pub(crate) const MAX_SOCKETS: u16 = 1024;

/// How many ports of a range are reported with the process that uses them; finding it is slow.
const MAX_HOLDERS: usize = 16;

/// Why a port cannot be published here.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReserveError {
    #[error("{key} is in use by {holder}")]
    Taken { key: PortKey, holder: PortHolder },
    #[error("{} is not an address of this host", .key.address)]
    NoAddress { key: PortKey },
    #[error(
        "{key} exceed the limit of {MAX_SOCKETS} ports per range; longer TCP and UDP ranges require socket load \
         balancing (services.socket_lb and kernel support)"
    )]
    TooMany { key: PortKey },
    #[error("could not bind {key}")]
    Refused { key: PortKey, source: Errno },
}

/// The reserved ports. A protocol or family that the kernel lacks needs no socket, as nothing else can use it either.
#[derive(Debug)]
pub(super) struct Reserved {
    /// The port of this agent's DNS server, which listens on its own address.
    pub(super) dns_port: Option<u16>,
    /// Whether that address is in the host's network namespace.
    pub(super) is_dns_on_host: bool,
    /// The ports of Docker's services. As with Docker's driver, they are published even if a process has them.
    pub(super) shared_with_docker: BTreeSet<(Protocol, u16)>,
    /// Whether programs check each `bind` of the host's processes.
    pub(super) are_binds_checked: bool,
    sockets: BTreeMap<PortKey, Option<OwnedFd>>,
    ranges: BTreeMap<PortKey, BTreeMap<u16, Option<OwnedFd>>>,
    /// The ephemeral ports that are left to dockerd. It does not bind them while no task runs, or on a kernel without IPVS.
    dockers: BTreeSet<PortKey>,
    local_ports: LocalPorts,
}

impl Reserved {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self {
            dns_port: None,
            is_dns_on_host: true,
            shared_with_docker: BTreeSet::new(),
            are_binds_checked: false,
            sockets: BTreeMap::new(),
            ranges: BTreeMap::new(),
            dockers: BTreeSet::new(),
            local_ports: LocalPorts::new(run_dir),
        }
    }

    /// Reserves a port or a range; succeeds if it is already reserved. Returns the ports of a range that other
    /// processes use.
    pub(super) fn hold(&mut self, key: &PortKey) -> Result<Vec<TakenPort>, ReserveError> {
        if key.is_range() {
            self.hold_range(key)
        } else {
            self.hold_single(key).map(|()| Vec::new())
        }
    }

    fn hold_range(&mut self, range: &PortKey) -> Result<Vec<TakenPort>, ReserveError> {
        // The kernel's SCTP does not run the programs.
        let needs_sockets = !self.are_binds_checked || range.protocol == Protocol::Sctp;
        if needs_sockets && range.following >= MAX_SOCKETS {
            return Err(ReserveError::TooMany { key: *range });
        }
        let mut sockets = self.ranges.remove(range).unwrap_or_default();
        if !needs_sockets {
            let others = self.ranges.keys().chain(&self.dockers).chain([range]);
            self.local_ports.reserve(others.map(PortKey::ports));
        }
        let users = PortUsers::read(range.protocol);
        let mut candidates = BTreeSet::from([range.port]);
        if needs_sockets {
            candidates.extend(range.ports());
        } else {
            candidates.extend(users.ports_in(range.ports()));
        }
        let mut taken = Vec::new();
        for port in candidates {
            let key = range.single(port);
            if self.sockets.contains_key(&key) || sockets.contains_key(&port) {
                continue;
            }
            let reason = match self.reserve(&key, &users, taken.len() < MAX_HOLDERS) {
                Ok(socket) if needs_sockets => {
                    sockets.insert(port, socket);
                    continue;
                }
                Ok(_) => continue,
                Err(error @ ReserveError::Taken { .. }) => error.to_string(),
                Err(error) => return Err(error),
            };
            taken.push(TakenPort { key, reason });
        }
        self.ranges.insert(*range, sockets);
        Ok(taken)
    }

    fn hold_single(&mut self, key: &PortKey) -> Result<(), ReserveError> {
        if self.sockets.contains_key(key) {
            return Ok(());
        }
        let reserved = self.reserve(key, &PortUsers::default(), true)?;
        self.sockets.insert(*key, reserved);
        Ok(())
    }

    fn reserve(
        &self,
        key: &PortKey,
        users: &PortUsers,
        names_holder: bool,
    ) -> Result<Option<OwnedFd>, ReserveError> {
        // On the host, the DNS server's sockets reserve the port, and no other could be bound beside them.
        if self.dns_port == Some(key.port) && key.address.is_unspecified() {
            return match PortUsers::other_holder(key.protocol, key.port) {
                Some(holder) => Err(ReserveError::Taken { key: *key, holder }),
                None if self.is_dns_on_host => Ok(None),
                // The server may be there all the same: during an upgrade, or while its namespace is not connected.
                None => Ok(reserve(key, users, false).unwrap_or_default()),
            };
        }
        match reserve(key, users, names_holder) {
            Err(ReserveError::Taken { .. })
                if self.shared_with_docker.contains(&(key.protocol, key.port)) =>
            {
                Ok(None)
            }
            reserved => reserved,
        }
    }

    pub(super) fn leave_to_docker(&mut self, key: &PortKey) {
        self.sockets.remove(key);
        self.ranges.remove(key);
        let (first, last) = local_ports();
        if key.port <= last && first <= *key.ports().end() {
            self.dockers.insert(*key);
            self.reserve_local_ports();
        }
    }

    pub(super) fn release(&mut self, key: &PortKey) {
        self.sockets.remove(key);
        let was_dockers = self.dockers.remove(key);
        if self.ranges.remove(key).is_some() || was_dockers {
            self.reserve_local_ports();
        }
    }

    /// Syncs the sysctl with the current ranges, dropping those of a previous agent.
    pub(super) fn reserve_local_ports(&mut self) {
        self.local_ports
            .reserve(self.ranges.keys().chain(&self.dockers).map(PortKey::ports));
    }
}

fn reserve(
    key: &PortKey,
    users: &PortUsers,
    names_holder: bool,
) -> Result<Option<OwnedFd>, ReserveError> {
    let key = *key;
    let refused = |source| {
        if source == Errno::EADDRNOTAVAIL {
            ReserveError::NoAddress { key }
        } else {
            ReserveError::Refused { key, source }
        }
    };
    let bound = match open(&key) {
        Ok(socket) => try_bind(&socket, &key).map(|()| socket),
        Err(Errno::EPROTONOSUPPORT | Errno::ESOCKTNOSUPPORT | Errno::EAFNOSUPPORT) => {
            return Ok(None);
        }
        Err(error) => return Err(refused(error)),
    };
    match bound {
        Ok(socket) => Ok(Some(socket)),
        Err(Errno::EADDRINUSE) => match users.holder(key.protocol, key.port, names_holder) {
            Some(holder) => Err(ReserveError::Taken { key, holder }),
            // Only connections in `TIME_WAIT` are left.
            None => bind_over_time_wait(&key).map(Some).map_err(refused),
        },
        // The address family is disabled, so nothing else can bind to the port.
        Err(Errno::EADDRNOTAVAIL) if key.address.is_unspecified() => Ok(None),
        Err(error) => Err(refused(error)),
    }
}

fn open(key: &PortKey) -> nix::Result<OwnedFd> {
    let family = match key.address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    };
    let (kind, protocol) = match key.protocol {
        Protocol::Tcp => (SockType::Stream, SockProtocol::Tcp),
        Protocol::Udp => (SockType::Datagram, SockProtocol::Udp),
        Protocol::Sctp => (SockType::Stream, SockProtocol::Sctp),
    };
    socket(family, kind, SockFlag::SOCK_CLOEXEC, protocol)
}

fn try_bind(socket: &OwnedFd, key: &PortKey) -> nix::Result<()> {
    setsockopt(socket, sockopt::Mark, &RESERVATION_MARK)?;
    if key.address.is_ipv6() {
        setsockopt(socket, sockopt::Ipv6V6Only, &true)?;
    }
    if key.protocol == Protocol::Udp {
        // Nobody reads from it: without a buffer the kernel queues nothing.
        setsockopt(socket, sockopt::RcvBuf, &0)?;
    }
    let address = SockaddrStorage::from(SocketAddr::new(key.address, key.port));
    bind(socket.as_raw_fd(), &address)
}

/// Clears `SO_REUSEADDR` after binding, so that other sockets that set it cannot share the port.
fn bind_over_time_wait(key: &PortKey) -> nix::Result<OwnedFd> {
    let socket = open(key)?;
    setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    try_bind(&socket, key)?;
    setsockopt(&socket, sockopt::ReuseAddr, &false)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use overlay_kernel::netlink::{Namespace, Socket};

    use super::*;

    fn key(address: &str, protocol: Protocol, port: u16) -> PortKey {
        PortKey {
            address: address.parse().unwrap(),
            protocol,
            port,
            following: 0,
        }
    }

    fn reserved() -> Reserved {
        Reserved::new(Path::new("/nonexistent"))
    }

    /// Runs a test in a network namespace of its own, whose ports nobody else uses.
    fn in_own_namespace(test: impl FnOnce() + Send) {
        let namespace = Namespace::create().expect("creating a network namespace requires root");
        let mut socket = Socket::open_in(&namespace).unwrap();
        let loopback = socket.link_by_name("lo").unwrap();
        socket.set_up(loopback.ifindex).unwrap();
        namespace.run(test).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn nobody_else_can_use_a_port_that_is_held() {
        in_own_namespace(|| {
            let mut reserved = reserved();
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                for address in ["0.0.0.0", "::"] {
                    reserved.hold(&key(address, protocol, 8080)).unwrap();
                    reserved.hold(&key(address, protocol, 8080)).unwrap();
                }
            }

            for address in ["127.0.0.1:8080", "[::1]:8080"] {
                // std's listener sets SO_REUSEADDR, as servers do.
                let tcp = TcpListener::bind(address).unwrap_err();
                let udp = UdpSocket::bind(address).unwrap_err();
                assert_eq!(tcp.kind(), std::io::ErrorKind::AddrInUse, "{address}");
                assert_eq!(udp.kind(), std::io::ErrorKind::AddrInUse, "{address}");
            }

            reserved.release(&key("0.0.0.0", Protocol::Tcp, 8080));
            TcpListener::bind("127.0.0.1:8080").unwrap();
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_port_shared_with_docker_is_not_a_conflict() {
        in_own_namespace(|| {
            let _docker = TcpListener::bind("0.0.0.0:8080").unwrap();
            let mut reserved = Reserved {
                shared_with_docker: [(Protocol::Tcp, 8080)].into(),
                ..reserved()
            };

            reserved.hold(&key("0.0.0.0", Protocol::Tcp, 8080)).unwrap();

            reserved.release(&key("0.0.0.0", Protocol::Tcp, 8080));
            reserved.shared_with_docker.clear();
            let refused = reserved.hold(&key("0.0.0.0", Protocol::Tcp, 8080));
            assert!(refused.is_err());
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn the_holder_of_a_port_is_named() {
        in_own_namespace(|| {
            let _listener = TcpListener::bind("[::1]:8080").unwrap();
            let mut reserved = reserved();
            let own = std::fs::read_to_string("/proc/self/comm").unwrap();

            let error = reserved.hold(&key("::", Protocol::Tcp, 8080)).unwrap_err();

            let holder = format!("process {} ({})", std::process::id(), own.trim());
            let expected = format!("port 8080/tcp at :: is in use by {holder}");
            assert_eq!(error.to_string(), expected);
            reserved.hold(&key("0.0.0.0", Protocol::Tcp, 8080)).unwrap();
            reserved.hold(&key("::", Protocol::Udp, 8080)).unwrap();
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn an_address_that_the_host_does_not_have_is_refused() {
        in_own_namespace(|| {
            let mut reserved = reserved();

            let error = reserved.hold(&key("192.0.2.9", Protocol::Tcp, 80));

            let error = error.unwrap_err().to_string();
            assert_eq!(error, "192.0.2.9 is not an address of this host");
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn ended_connections_do_not_keep_a_port() {
        in_own_namespace(|| {
            let listener = TcpListener::bind("127.0.0.1:8080").unwrap();
            let client = TcpStream::connect("127.0.0.1:8080").unwrap();
            // The side that closes first keeps the connection in TIME_WAIT.
            drop(listener.accept().unwrap());
            drop((client, listener));
            let mut reserved = reserved();

            reserved.hold(&key("0.0.0.0", Protocol::Tcp, 8080)).unwrap();

            assert!(TcpListener::bind("127.0.0.1:8080").is_err());
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_range_is_reserved_without_the_ports_of_others() {
        in_own_namespace(|| {
            let _other = UdpSocket::bind("127.0.0.1:10005").unwrap();
            let mut reserved = reserved();
            reserved
                .hold(&key("0.0.0.0", Protocol::Udp, 10_006))
                .unwrap();
            let range = PortKey {
                following: 10,
                ..key("0.0.0.0", Protocol::Udp, 10_000)
            };

            for are_binds_checked in [true, false] {
                reserved.are_binds_checked = are_binds_checked;

                let taken = reserved.hold(&range).unwrap();

                let ports: Vec<u16> = taken.iter().map(|taken| taken.key.port).collect();
                assert_eq!(ports, [10_005]);
                assert!(
                    taken[0]
                        .reason
                        .starts_with("port 10005/udp at 0.0.0.0 is in use by process")
                );
                assert_eq!(UdpSocket::bind("0.0.0.0:10010").is_ok(), are_binds_checked);
                reserved.release(&range);
            }
            UdpSocket::bind("0.0.0.0:10010").unwrap();
        });
    }

    #[test]
    fn a_long_range_requires_the_bind_programs() {
        let range = PortKey {
            following: 10_000,
            ..key("0.0.0.0", Protocol::Udp, 10_000)
        };

        let refused = reserved().hold(&range).unwrap_err();

        let expected = "ports 10000-20000/udp at 0.0.0.0 exceed the limit of 1024 ports per range; longer TCP and UDP \
                        ranges require socket load balancing (services.socket_lb and kernel support)";
        assert_eq!(refused.to_string(), expected);
    }
}
