//! When a running container gets its first policy, its sockets tell who has opened each of its connections. The packets
//! would not: the server may be the first to send.

use std::{collections::BTreeSet, net::SocketAddr};

use overlay_datapath::{
    bpf::{Flows, Opener},
    control::OpenConnections,
};
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, Network, Protocol, chain, policy::targets, rule::Ports};
use tracing::warn;

use crate::host_network::socket_lists::{read, sockets};

/// States in the kernel's lists.
const LISTEN: &str = "0A";
const TIME_WAIT: &str = "06";

/// A connected socket.
#[derive(Debug, Eq, PartialEq)]
struct Connection {
    own: SocketAddr,
    peer: SocketAddr,
    is_accepted: bool,
}

#[derive(Debug)]
pub(super) struct SocketLists(pub(super) Flows);

impl OpenConnections for SocketLists {
    fn register(&mut self, endpoint: &Attachment, network: &Network) {
        // Its interface is still on the host, where nothing uses it.
        if endpoint.is_unmoved() {
            return;
        }
        // Otherwise it has ended.
        let Ok(Some(namespace)) = Namespace::find(&endpoint.netns, endpoint.namespace) else {
            return;
        };
        let both = |name| read(name) + &read(&format!("{name}6"));
        let tcp = move || has_used_tcp(&read("snmp")).then(|| both("tcp"));
        let Ok(lists) = namespace.run(move || [tcp().unwrap_or_default(), both("udp")]) else {
            return;
        };
        for (protocol, list) in [Protocol::Tcp, Protocol::Udp].into_iter().zip(lists) {
            for connection in connections(&list) {
                let Connection { own, peer, .. } = connection;
                let port = endpoint.bridge_port.as_ref();
                let opener = if endpoint.addresses().any(|address| address == own.ip()) {
                    opener(&connection, endpoint, network, protocol)
                } else if port.is_none_or(|port| !port.addresses.contains(&own.ip())) {
                    continue;
                } else if connection.is_accepted
                    || is_dockers_target(endpoint, protocol, own.port())
                {
                    Opener::Peer
                } else {
                    Opener::Endpoint
                };
                let error = match self.0.register((endpoint, protocol), (own, peer), opener) {
                    Ok(true) => continue,
                    Ok(false) => "the table of connections is full".to_owned(),
                    Err(error) => chain(&error),
                };
                warn!(
                    error,
                    endpoint = endpoint.name,
                    "some open connections may hang under the new policy"
                );
                return;
            }
        }
    }
}

/// False only if all TCP counters of a namespace are zero, so that it has never had a connection. That saves the list of its
/// sockets, for which the kernel walks those of all namespaces.
fn has_used_tcp(snmp: &str) -> bool {
    // The first such line has the names, and the first four numbers are settings.
    let numbers = snmp.lines().filter_map(|it| it.strip_prefix("Tcp:")).nth(1);
    numbers.is_none_or(|line| line.split_whitespace().skip(4).any(|count| count != "0"))
}

fn connections(list: &str) -> Vec<Connection> {
    let listening = sockets(list).filter(|socket| socket.state == LISTEN);
    let listening: BTreeSet<u16> = listening.map(|socket| socket.local.port()).collect();
    let connected =
        sockets(list).filter(|socket| socket.peer.port() != 0 && socket.state != TIME_WAIT);
    connected
        .map(|socket| Connection {
            own: socket.local,
            peer: socket.peer,
            is_accepted: listening.contains(&socket.local.port()),
        })
        .collect()
}

/// A UDP server may connect a socket to each client, and then has none that listens.
fn is_dockers_target(endpoint: &Attachment, protocol: Protocol, port: u16) -> bool {
    let mut published = endpoint.docker_ports.iter().map(targets);
    published.any(|ports| ports.contain(Ports::Range(protocol, port, port)))
}

fn opener(
    connection: &Connection,
    endpoint: &Attachment,
    network: &Network,
    protocol: Protocol,
) -> Opener {
    if !connection.is_accepted {
        return Opener::Endpoint;
    }
    let port = connection.own.port();
    let service = endpoint.policy.service.iter();
    let published = service.flat_map(|service| service.published.iter().copied());
    let mut published = published.chain(endpoint.ports.iter().map(targets));
    let is_published = published.any(|ports| ports.contain(Ports::Range(protocol, port, port)));
    if is_published && network.subnet_of(connection.peer.ip()).is_none() {
        Opener::Client
    } else {
        Opener::Peer
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use overlay_kernel::netlink::Socket;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_namespace_has_used_tcp_from_its_first_connection_on() {
        let inside = || {
            Socket::open().unwrap().set_up(1).unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            assert!(!has_used_tcp(&read("snmp")));

            let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();

            assert!(has_used_tcp(&read("snmp")));
        };
        Namespace::create().unwrap().run(inside).unwrap();
        assert!(has_used_tcp(""), "unreadable counters prove nothing");
    }
}
