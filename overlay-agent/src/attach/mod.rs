//! Attaching an endpoint, in three steps that can also be done one by one: reserve its addresses, make its interface,
//! move that into the container's namespace. A failure undoes the earlier steps.

mod check;
mod interface;
mod reservation;
mod settle;

use std::{
    fs::File,
    io::{self, Read as _},
    sync::Arc,
};

use overlay_api::{ApiError, types::AttachRequest};
use overlay_datapath::control::{PortError, PortErrorKind};
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, PublishedPort, chain};
use tracing::{info, warn};

pub(super) use self::check::dns_names;
use self::reservation::Reservation;
use super::{
    addresses::NoAddress,
    owner::{Membership, Owner},
    plumbing::{Pair, PairSpec, host_interface, waiting_interface},
    swarm::SwarmEvent,
};
use crate::clock::unix_time;

impl Owner {
    /// Attaches an endpoint. Nothing is left half-made when it fails.
    pub(super) fn attach(
        &mut self,
        request: &AttachRequest,
        membership: Option<Membership>,
    ) -> Result<Arc<Attachment>, NoAddress> {
        let namespace = check::namespace(request)?;
        check::names(request)?;
        self.check_place(request, namespace.as_ref())?;
        let reservation =
            self.reserve_addresses(&request.network, &request.addresses, request.mac)?;
        let ports = self.choose_ports(&request.ports, &reservation.chosen)?;
        let attached = self.attach_at(request, membership, &reservation, &ports, namespace);
        if attached.is_err() {
            let addresses: Vec<_> = reservation.chosen.addresses().collect();
            self.withdraw(&ports, &addresses);
        }
        Ok(attached?)
    }

    /// Attaches an endpoint with reserved addresses and ports.
    fn attach_at(
        &mut self,
        request: &AttachRequest,
        membership: Option<Membership>,
        reservation: &Reservation,
        ports: &[PublishedPort],
        namespace: Option<Namespace>,
    ) -> Result<Arc<Attachment>, ApiError> {
        let id = match &request.id {
            Some(id) => id.clone(),
            None => new_id().map_err(|error| ApiError::internal(&error))?,
        };
        let mut pair = self.make_interface(&id, reservation, namespace.as_ref())?;
        let entered = namespace.as_ref().map_or(Ok(()), |namespace| {
            let config = interface::config(reservation, membership.is_some());
            let plumbing = self.reconciler.plumbing();
            plumbing.enter(&mut pair, namespace, &config)
        });
        // Without it packets are balanced instead of sockets.
        let cookie = namespace.as_ref().and_then(|it| it.cookie().ok());
        // From here on only what needs the namespace keeps it alive.
        drop(namespace);
        let attachment = Attachment {
            cookie,
            ports: ports.to_vec(),
            service: membership.map(|membership| membership.service),
            follows_service: membership.is_some_and(|membership| membership.follows),
            service_index: membership.map_or(0, |membership| membership.index),
            ..attachment(request, reservation, id, &pair)
        };
        let connected = entered
            .map_err(|error| refused(&error))
            .and_then(|()| self.connect(&attachment));
        if let Err(error) = connected {
            self.remove_interface(&pair);
            return Err(error);
        }
        info!(
            endpoint = attachment.name,
            network = attachment.network,
            interface = attachment.host_interface,
            "attached"
        );
        let attachment = Arc::new(attachment);
        self.shared.directory_mut().insert(Arc::clone(&attachment));
        self.notify(SwarmEvent::Attached(Arc::clone(&attachment)));
        Ok(attachment)
    }

    /// Makes the interface pair of the endpoint `id`. Its container end is in `namespace`, not yet configured; without
    /// one it waits on the host.
    fn make_interface(
        &mut self,
        id: &str,
        reservation: &Reservation,
        namespace: Option<&Namespace>,
    ) -> Result<Pair, ApiError> {
        let spec = PairSpec {
            host_interface: host_interface(id),
            mac: reservation.mac,
            mtu: reservation.mtu,
            interface: namespace.is_none().then(|| waiting_interface(id)),
        };
        let plumbing = self.reconciler.plumbing();
        let made = if let Some(namespace) = namespace {
            plumbing.make(&spec, namespace)
        } else {
            let host = Namespace::current().map_err(|error| ApiError::internal(&error))?;
            plumbing.make(&spec, &host)
        };
        made.map_err(|error| refused(&error))
    }

    fn connect(&mut self, attachment: &Attachment) -> Result<(), ApiError> {
        self.reconciler
            .add(attachment)
            .map_err(|error| refused(&error))?;
        self.store.save(attachment).map_err(|error| {
            if let Err(leftover) = self.reconciler.remove(attachment) {
                warn!(error = chain(&leftover), "the next audit takes it away");
            }
            ApiError::internal(&error)
        })
    }

    fn remove_interface(&mut self, pair: &Pair) {
        let plumbing = self.reconciler.plumbing();
        if let Err(error) = plumbing.remove(&pair.host_interface, pair.host_ifindex) {
            warn!(
                error = chain(&error),
                interface = pair.host_interface,
                "a half-made interface is left"
            );
        }
    }
}

fn attachment(
    request: &AttachRequest,
    reservation: &Reservation,
    id: String,
    pair: &Pair,
) -> Attachment {
    let now = unix_time();
    let network = &reservation.network.network;
    Attachment {
        id,
        name: request.name.clone(),
        network: network.name.clone(),
        vni: network.vni,
        ipv4: reservation.chosen.ipv4,
        ipv6: reservation.chosen.ipv6,
        mac: reservation.mac,
        mtu: reservation.mtu,
        netns: request.netns.clone(),
        namespace: pair.namespace,
        cookie: None,
        host_interface: pair.host_interface.clone(),
        host_ifindex: pair.host_ifindex,
        interface: pair.interface.clone(),
        created: now.as_secs(),
        conflict: None,
        aliases: request.aliases.clone(),
        service: None,
        follows_service: false,
        service_index: 0,
        ports: Vec::new(),
        encrypted: reservation.network.encrypted,
        is_dockers: request.id.is_some(),
        transit: reservation.transit,
    }
}

/// 64 random hexadecimal digits.
fn new_id() -> io::Result<String> {
    let mut bytes = [0_u8; 32];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    Ok(nibbles
        .filter_map(|nibble| char::from_digit(nibble.into(), 16))
        .collect())
}

fn refused(error: &PortError) -> ApiError {
    match error.kind {
        PortErrorKind::Full | PortErrorKind::Gone => ApiError::conflict(error.to_string()),
        PortErrorKind::Taken => ApiError::conflict(error.source.to_string())
            .with_help("publish another port, or end whoever has it"),
        PortErrorKind::Other => ApiError::internal(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_long_and_never_alike() {
        let (first, second) = (new_id().unwrap(), new_id().unwrap());

        assert_eq!(first.len(), 64);
        assert!(first.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_ne!(first, second);
    }
}
