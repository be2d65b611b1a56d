//! Who answers a container between two agents: Docker's resolver at once, or else the next agent, for which the queries wait.

use std::{fs, net::SocketAddr};

use overlay_datapath::bpf::{DnsWantedEvents, await_dns_server, is_dns_server_awaited};
use overlay_kernel::netlink::{Namespace, SocketDiagnosis, Transport};
use overlay_model::{NamespaceId, chain};
use tracing::{debug, warn};

use crate::{
    host_network::{descriptors, docker_bridges, socket_lists},
    shared::{DockersNames, Shared},
};

/// How long a restart may take without a store, seconds. glibc repeats a query after this time.
const RESTART_TIME_S: u32 = 5;

/// Whether a container's queries must wait, because Docker's resolver would give wrong answers; `None` if that is not known yet.
pub(super) fn must_wait(shared: &Shared, namespace: NamespaceId) -> Option<bool> {
    let (directory, mut verdict) = (shared.directory(), Some(false));
    let has_several_networks = directory.all_of_namespace(namespace).count() > 1;
    for endpoint in directory.all_of_namespace(namespace) {
        let order = &endpoint.search_order;
        // Docker's resolver searches networks with a gateway first. Ours have one, and those of its own driver do not.
        let has_other_order = order
            .foreign
            .iter()
            .any(|(position, _)| *position < order.position);
        // It also ignores network policies. That matters where a name has several owners, on one network or on several.
        let has_policy = endpoint.policy.has_lists()
            || shared.names.with_policies.borrow().contains(&endpoint.vni);
        let is_known = shared.settings.docker.is_for_swarm && endpoint.is_dockers;
        if !is_known || has_other_order || has_policy && has_several_networks {
            return Some(true);
        }
        match shared.names.in_docker.borrow().get(&endpoint.vni) {
            Some(DockersNames::Incomplete) => return Some(true),
            Some(DockersNames::Shared) if has_policy => return Some(true),
            Some(DockersNames::Shared | DockersNames::Unique) => {}
            None => verdict = None,
        }
    }
    verdict
}

/// Whether Docker's resolver has been answering for the whole swarm in the containers without stored sockets.
pub(super) fn has_docker_taken_over(shared: &Shared) -> bool {
    shared.settings.docker.is_for_swarm && matches!(is_dns_server_awaited(&shared.pins), Ok(false))
}

/// Lives as long as the server. Without systemd, its sockets close with the agent. If Docker's resolver would then deny names
/// that exist, it only takes over when no restart is to be expected any more.
pub(super) struct RestartGuard<'a>(pub(super) &'a Shared);

impl Drop for RestartGuard<'_> {
    fn drop(&mut self) {
        let endpoints = self.0.directory().list();
        let mut dockers = endpoints.iter().filter(|it| it.is_dockers);
        if !descriptors::exists()
            && dockers.any(|it| must_wait(self.0, it.namespace) == Some(true))
            && let Err(error) = await_dns_server(&self.0.pins, RESTART_TIME_S)
        {
            debug!(
                error = chain(&error),
                "queries will not wait for the next agent"
            );
        }
    }
}

/// Disconnects the UDP sockets of the calling thread's namespace from a resolver, so that their programs connect to its successor. nginx
/// keeps its socket until it cannot send.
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

/// Whether the server's sockets in the calling thread's namespace have outlived the agent. Docker's resolver may draw their port
/// for one protocol, but hardly for both.
fn has_stored_sockets() -> bool {
    SocketDiagnosis::open().is_ok_and(|mut diagnosis| {
        [Transport::Tcp, Transport::Udp]
            .into_iter()
            .all(|transport| {
                matches!(
                    diagnosis.has_server(transport, DnsWantedEvents::SERVER),
                    Ok(true)
                )
            })
    })
}

/// Leaves the clients of an agent that has ended to Docker's resolver.
///
/// This must not take long. glibc repeats an unanswered query after 5 s on the same socket, and gives up if that is refused.
pub(crate) fn release_clients() {
    let release = || {
        if !may_have_clients(1) || has_stored_sockets() && !may_have_clients(2) {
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
    for file in fs::read_dir(docker_bridges::NAMESPACES)
        .into_iter()
        .flatten()
        .flatten()
    {
        // It fails for containers that are just starting or ending.
        drop(Namespace::open(file.path()).and_then(|namespace| namespace.run(release)));
    }
}
