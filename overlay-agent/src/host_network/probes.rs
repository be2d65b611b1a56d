//! The network namespace from which the agent tests the paths to other nodes, and its two veth pairs. It ends with the agent.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
};

use ipnet::IpNet;
use overlay_datapath::control::planner::probes::{self, ProbeEndpoint};
use overlay_kernel::netlink::{Error, Namespace, Route, Socket, VethPair};
use overlay_model::MacAddress;

use super::{
    gateway::{GatewayError, configure_end, delete, ensure_address, find_own},
    mac,
    ownership::alias,
};

/// Both ends of the plain pair, and of the encrypted one.
pub(super) const NAMES: [&str; 2] = ["ovl-probe0", "ovl-probe1"];

/// Only names a neighbour entry.
const NEXT_HOP: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 53, 54));

/// Creates or repairs the pairs of the node that the others know by the underlay address `this`.
pub(super) fn ensure(
    socket: &mut Socket,
    run_dir: &Path,
    namespace: &Arc<Namespace>,
    this: IpAddr,
) -> Result<Vec<ProbeEndpoint>, GatewayError> {
    let mut endpoints = Vec::new();
    for (name, is_encrypted) in NAMES.into_iter().zip([false, true]) {
        let address = probes::address(this, is_encrypted);
        let mac = MacAddress::derived(address.into());
        let inside = Socket::open_in(namespace)?.find_link(name)?;
        let is_complete = inside.is_some_and(|it| it.is_up() && it.mac == Some(mac));
        let link = match find_own(socket, name, run_dir)? {
            Some(link) if is_complete => link,
            present => {
                // Left by a previous agent, whose namespace is about to be destroyed.
                if let Some(link) = present {
                    delete(socket, link.ifindex)?;
                }
                let link = socket.create_veth(&VethPair {
                    name,
                    mac: Some(mac::PROBES[usize::from(is_encrypted)]),
                    peer_name: name,
                    peer_mac: Some(mac),
                    peer_namespace: namespace,
                    mtu: probes::MTU,
                })?;
                socket.set_alias(link.ifindex, &alias(run_dir))?;
                link
            }
        };
        // A loss of the carrier removes the neighbour entry.
        if configure_end(socket, &link, false)? || !is_complete {
            namespace.run(|| configure_inside(name, address.into()))??;
        }
        endpoints.push(ProbeEndpoint {
            ifindex: link.ifindex,
            address,
            is_encrypted,
        });
    }
    Ok(endpoints)
}

/// Runs in the namespace.
fn configure_inside(name: &str, address: IpAddr) -> Result<(), Error> {
    let mut socket = Socket::open()?;
    let link = socket.link_by_name(name)?;
    ensure_address(&mut socket, link.ifindex, address, 32)?;
    configure_end(&mut socket, &link, false)?;
    socket.set_permanent_neighbour(link.ifindex, NEXT_HOP, probes::NEXT_HOP)?;
    let alike = IpNet::new_assert(address, probes::PREFIX_LENGTH).network();
    socket.replace_route(&Route {
        is_gateway_on_link: true,
        preferred_source: Some(address),
        ..Route::via(alike, probes::PREFIX_LENGTH, link.ifindex, NEXT_HOP)
    })
}
