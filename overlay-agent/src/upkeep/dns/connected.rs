//! Containers' UDP sockets that are connected to a resolver. nginx keeps such a socket until it cannot send, so it must be ended
//! when another resolver takes over.

use std::{fs, net::SocketAddr};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_kernel::netlink::{Namespace, SocketDiagnosis};
use overlay_model::chain;
use tracing::warn;

use crate::host_network::{docker_bridges, socket_lists};

/// Ends those of the calling thread's namespace.
pub(super) fn disconnect_clients(resolver: SocketAddr) {
    if let Err(error) = SocketDiagnosis::open().and_then(|mut it| it.end_udp_to(resolver)) {
        warn!(
            error = chain(&error),
            "could not close a container's connections to its previous resolver; reload programs that cannot resolve service names"
        );
    }
}

/// Whether the calling thread's namespace may have UDP sockets besides those of so many servers. Most containers have none, and
/// a search would walk the sockets of the whole host for each.
pub(super) fn may_have_clients(servers: u32) -> bool {
    socket_lists::count_udp().is_none_or(|count| count > servers)
}

/// Leaves the clients to Docker's resolver in all containers where our sockets have closed.
pub(super) fn release_clients() {
    let release = || {
        if !may_have_clients(1) {
            return;
        }
        let list = ["udp", "udp6"].map(socket_lists::read).concat();
        for server in [DnsWantedEvents::SERVER, DnsWantedEvents::FALLBACK] {
            let sockets = || socket_lists::sockets(&list);
            if sockets().any(|it| it.peer.port() == server.port())
                && sockets().all(|it| it.local != server)
            {
                disconnect_clients(server);
            }
        }
    };
    let files = fs::read_dir(docker_bridges::NAMESPACES).into_iter();
    for file in files.flatten().flatten() {
        // It fails for containers that are just starting or ending.
        drop(Namespace::open(file.path()).and_then(|namespace| namespace.run(release)));
    }
}
