//! Whether a server waits for the packet in its container.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, OverlayAddress, Protocol};

use super::{port::Port, steps::Steps};
use crate::{host_network::port_users::listeners, shared::Shared};

/// Docker's resolver listens there in every container.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Names those of the receivers on this node that would refuse the packet.
pub(super) fn check(
    shared: &Shared,
    receivers: &[OverlayAddress],
    port: Option<Port>,
    steps: &mut Steps,
) {
    let found = receivers.iter().filter_map(|place| {
        let endpoint = shared.directory().at(*place).cloned()?;
        refusal(
            &endpoint.name,
            &sockets(&endpoint, port)?,
            place.address,
            port,
        )
    });
    let found: Vec<String> = found.collect();
    match found.first() {
        Some(first) if port.is_some() && found.len() == receivers.len() => {
            steps.stop_at_end("listener", first);
        }
        Some(first) => steps.note("listener", first),
        None => {}
    }
}

/// The addresses of a container's servers; `None` if they are not known. Without a port, those of TCP.
fn sockets(endpoint: &Attachment, port: Option<Port>) -> Option<Vec<SocketAddr>> {
    let protocol = port.map_or(Protocol::Tcp, |port| port.protocol);
    if protocol == Protocol::Sctp {
        return None;
    }
    let sockets = Namespace::open(&endpoint.netns)
        .ok()?
        .run(|| listeners(protocol))
        .ok()?;
    Some(
        sockets
            .iter()
            .map(|it| it.address)
            .filter(|it| it.ip() != RESOLVER)
            .collect(),
    )
}

/// Why a container with these servers refuses a client of its address.
fn refusal(
    name: &str,
    sockets: &[SocketAddr],
    address: IpAddr,
    port: Option<Port>,
) -> Option<String> {
    let mut at_port = sockets
        .iter()
        .filter(|it| port.is_none_or(|port| port.number == it.port()));
    let Some(first) = at_port.clone().next() else {
        let Port { protocol, number } = port?;
        let others = sockets
            .first()
            .map(|it| format!(", but a server does on {it}"));
        return Some(format!(
            "nothing listens on port {number}/{protocol} in {name}{}; start its program, or use the port that it listens on",
            others.unwrap_or_default()
        ));
    };
    let serves = |socket: &SocketAddr| {
        let own = socket.ip();
        own.to_canonical() == address
            || own.is_unspecified() && (own.is_ipv6() || address.is_ipv4())
    };
    let all = if address.is_ipv4() { "0.0.0.0" } else { "[::]" };
    (!at_port.any(serves)).then(|| format!("{name} only listens on {first}, so it refuses other clients; let its program listen on {all}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_must_have_the_port_and_the_address() {
        let port = Port {
            protocol: Protocol::Tcp,
            number: 80,
        };
        for (socket, address, expected) in [
            ("0.0.0.0:80", "10.0.0.2", ""),
            ("[::]:80", "10.0.0.2", ""),
            ("[::ffff:10.0.0.2]:80", "10.0.0.2", ""),
            ("0.0.0.0:80", "fd00::2", "web only listens on 0.0.0.0:80"),
            ("10.0.1.2:80", "10.0.0.2", "web only listens on 10.0.1.2:80"),
            (
                "0.0.0.0:81",
                "10.0.0.2",
                "nothing listens on port 80/tcp in web",
            ),
        ] {
            let found = refusal(
                "web",
                &[socket.parse().unwrap()],
                address.parse().unwrap(),
                Some(port),
            );

            assert_eq!(found.unwrap_or_default().split(',').next(), Some(expected));
        }
    }
}
