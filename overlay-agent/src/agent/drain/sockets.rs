//! Finds out which flows a network namespace has, from the kernel's lists of its sockets.

use std::{collections::BTreeSet, net::IpAddr};

use crate::{
    host_network::socket_lists::{read, sockets},
    shared::drain_counts::Connection,
};

/// `TCP_LISTEN`, `TCP_CLOSE` and `TCP_TIME_WAIT` in `include/net/tcp_states.h`.
const UNCONNECTED: [&str; 3] = ["0A", "07", "06"];

/// The kernel's lists of sockets, as text.
#[derive(Debug, Default)]
pub(super) struct SocketLists {
    tcp: String,
    udp: String,
    sctp: String,
}

impl SocketLists {
    /// The lists of the calling thread's namespace.
    pub(super) fn read() -> Self {
        Self {
            tcp: read("tcp") + &read("tcp6"),
            udp: read("udp") + &read("udp6"),
            sctp: read("sctp/assocs"),
        }
    }

    /// Whether no visible flow uses these addresses. An open UDP socket may always have one.
    pub(super) fn is_quiet(&self, own: &[IpAddr]) -> bool {
        let is_own = |address: &IpAddr| address.is_unspecified() || own.contains(address);
        let has_datagrams = sockets(&self.udp).any(|socket| is_own(&socket.local.ip()));
        let has_associations = self.sctp.lines().count() > 1;
        self.connections(own).next().is_none() && !has_datagrams && !has_associations
    }

    /// The open TCP connections of these addresses.
    pub(super) fn open(&self, own: &[IpAddr]) -> BTreeSet<Connection> {
        self.connections(own).collect()
    }

    fn connections(&self, own: &[IpAddr]) -> impl Iterator<Item = Connection> {
        let open = sockets(&self.tcp).filter(|socket| {
            own.contains(&socket.local.ip()) && !UNCONNECTED.contains(&socket.state)
        });
        open.map(|socket| socket.ends.map(str::to_owned))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    const HEAD: &str = "  sl  local_address rem_address   st tx_queue rx_queue\n";

    fn tcp(lines: &str) -> SocketLists {
        SocketLists {
            tcp: format!("{HEAD}{lines}"),
            ..SocketLists::default()
        }
    }

    fn own() -> Vec<IpAddr> {
        vec!["10.1.0.5".parse().unwrap(), "fd00::5".parse().unwrap()]
    }

    #[test]
    fn a_connection_with_an_own_address_is_a_flow() {
        let listens = "   0: 00000000:0050 00000000:0000 0A 00000000:00000000\n";
        let own_one = "   1: 0500010A:0050 0900010A:C350 01 00000000:00000000\n";
        let over = "   1: 0500010A:0050 0900010A:C350 06 00000000:00000000\n";
        let inside = "   2: 0100007F:0050 0100007F:C350 01 00000000:00000000\n";
        let mapped = "   3: 0000000000000000FFFF00000500010A:0050 0000000000000000FFFF00000900010A:C350 01 0\n";
        let v6 = "   4: 000000FD000000000000000005000000:0050 000000FD000000000000000009000000:C350 08 0\n";

        assert!(tcp(listens).is_quiet(&own()));
        assert!(tcp(inside).is_quiet(&own()));
        assert!(tcp(over).is_quiet(&own()));
        assert!(!tcp(own_one).is_quiet(&own()));
        assert!(!tcp(mapped).is_quiet(&own()));
        assert!(!tcp(v6).is_quiet(&own()));
    }

    #[test]
    fn an_open_udp_socket_is_never_quiet() {
        let list = "   7: 00000000:0035 00000000:0000 07 00000000:00000000\n";
        let tables = SocketLists {
            udp: format!("{HEAD}{list}"),
            ..SocketLists::default()
        };

        assert!(!tables.is_quiet(&own()));
        let associations = SocketLists {
            sctp: format!("{HEAD} ffff 1 2\n"),
            ..SocketLists::default()
        };
        assert!(!associations.is_quiet(&own()));
        assert!(SocketLists::default().is_quiet(&own()));
    }

    #[test]
    fn the_kernels_own_lists_are_understood() {
        let address: IpAddr = "127.77.1.5".parse().unwrap();
        let listener = TcpListener::bind((address, 0)).unwrap();
        assert!(SocketLists::read().is_quiet(&[address]));

        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let server = listener.accept().unwrap();
        let tables = SocketLists::read();
        assert!(!tables.is_quiet(&[address]));
        let open = tables.open(&[address]).len();
        assert_eq!(open, 1, "the client's end has another address");

        drop((client, server, listener));
        let tcp_only = SocketLists {
            udp: String::new(),
            ..SocketLists::read()
        };
        assert!(tcp_only.is_quiet(&[address]));
        let _udp = UdpSocket::bind((address, 0)).unwrap();
        assert!(!SocketLists::read().is_quiet(&[address]));
    }
}
