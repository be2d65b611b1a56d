//! Attaching a container to a network. The API, Docker's driver and services all come through [`Agent::attach`].

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ipnet::IpNet;
use overlay_api::{ApiError, refusals, types::AttachRequest};
use overlay_kernel::netlink::Namespace;
use overlay_model::{
    Attachment, ClusterService, ClusterView, GatewayChoice, PublishedPort, ServiceId, SourceCheck,
    policy::EndpointPolicy,
};
use tokio::time::timeout;

use super::{Agent, names::check_names};
use crate::{
    clock::unix_time,
    host_network::Pair,
    member::{AttachPermit, Plane},
    owner::{
        self, Allocation, Owner,
        addresses::{AddressRequest, NoAddress},
        open_namespace,
    },
};

/// How often an endpoint may request leases: once for each family, and again if others took the addresses first.
const LEASE_ATTEMPTS: usize = 8;

/// How long an endpoint waits for a new lease before it takes an address that was in use until recently.
const SPARE_LEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a service that another node has just created may take to appear in this node's view.
const NEW_SERVICE_TIMEOUT: Duration = Duration::from_secs(2);

/// The membership of an endpoint in a service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Membership {
    pub(crate) service: ServiceId,
    /// Whether its container joins every network of the service, also those that are added later.
    pub(crate) joins_all_networks: bool,
    /// Index of the managers' view with this state of the service.
    pub(crate) index: u64,
}

impl Agent {
    /// Attaches an endpoint. A failure leaves nothing behind.
    pub(crate) async fn attach(
        &self,
        request: AttachRequest,
        membership: Option<Membership>,
    ) -> Result<Arc<Attachment>, ApiError> {
        let plane = self.plane()?;
        let network = request.network.clone();
        let service = membership.map(|membership| membership.service);
        let permit = admit(&plane, &network, service).await?;
        let view = self.access().ok().map(|it| it.view.borrow().clone());
        let attachment = with_leases(&plane, permit.as_ref(), &network, move |owner| {
            if let (Some(view), Some(service)) = (&view, service) {
                owner.check_host_ports(view, service)?;
            }
            set_up(owner, &request, membership)
        })
        .await?;
        // Docker's container is still far from its start.
        if !attachment.is_dockers {
            plane.shared.until_names_are_served().await;
        }
        Ok(attachment)
    }

    /// Attaches another endpoint to the namespace of `sibling`, with the same aliases and rules. Fails if the request's path leads to
    /// another namespace by now.
    pub(crate) async fn attach_beside(
        &self,
        sibling: &Attachment,
        mut request: AttachRequest,
        membership: Option<Membership>,
    ) -> Result<Arc<Attachment>, ApiError> {
        request.options.aliases = sibling.aliases.clone();
        request.options.rules = sibling.policy.rules.clone();
        request.inherited = sibling.policy.clone();
        let made = self.attach(request, membership).await?;
        if made.namespace == sibling.namespace {
            return Ok(made);
        }
        self.detach(made.id.clone(), None).await?;
        Err(ApiError::conflict(format!(
            "the network namespace of endpoint {} no longer exists",
            sibling.name
        ))
        .with_help("attach the container's new namespace with `overlay attach`"))
    }
}

/// All steps on this host, in order. They run on the owner's thread, so nothing else changes meanwhile.
fn set_up(
    owner: &mut Owner,
    request: &AttachRequest,
    membership: Option<Membership>,
) -> Result<Arc<Attachment>, NoAddress> {
    // Docker names the endpoint, and moves the interface into the container itself. Up to 26 it has not even created the
    // namespace yet.
    let (id, namespace) = match &request.id {
        Some(id) => (id.clone(), None),
        None => (new_id(), Some(open_namespace(&request.netns)?)),
    };
    let namespace = namespace.as_ref();
    check_names(request)?;
    request
        .options
        .rules
        .check()
        .map_err(ApiError::bad_request)?;
    owner.check_unique(request, namespace)?;

    owner.settle_pools();
    let allocation = owner.allocate(&request.network, &request.addresses, request.mac)?;
    let gateway = owner.choose_gateway(request, &allocation)?;
    let addresses: Vec<_> = allocation.chosen.addresses().collect();
    let ports = request.options.ports.iter().cloned().map(Into::into);
    let ports = owner.reserve_ports(ports, &allocation.chosen)?;

    let mut pair = owner
        .create_interface(&id, &allocation, namespace)
        .inspect_err(|_| owner.release_ports(&ports, &addresses))?;
    let configured = namespace.map_or(Ok(()), |namespace| {
        owner.configure_interface(&mut pair, namespace, &allocation, membership.is_some())
    });

    let attachment = attachment(
        id,
        request,
        membership,
        &allocation,
        &ports,
        &pair,
        namespace,
    );
    let attachment = with_gateway(attachment, gateway, request);
    let connected = configured.and_then(|()| owner.connect(attachment));
    if connected.is_err() {
        owner.remove_interface(&pair);
        owner.release_ports(&ports, &addresses);
    }
    Ok(connected?)
}

/// The record of a new endpoint, as it is saved.
fn attachment(
    id: String,
    request: &AttachRequest,
    membership: Option<Membership>,
    allocation: &Allocation,
    ports: &[PublishedPort],
    pair: &Pair,
    namespace: Option<&Namespace>,
) -> Attachment {
    let network = &allocation.network.network;
    let source_check = request
        .options
        .source_check
        .unwrap_or_else(|| allocation.network.source_check());
    Attachment {
        id,
        name: request.name.clone(),
        network: network.name.clone(),
        vni: network.vni,
        ipv4: allocation.chosen.ipv4,
        ipv6: allocation.chosen.ipv6,
        mac: allocation.mac,
        mtu: allocation.mtu,
        netns: request.netns.clone(),
        namespace: pair.namespace,
        // Without it, packets are balanced instead of sockets.
        cookie: namespace.and_then(|namespace| namespace.cookie().ok()),
        host_interface: pair.host_interface.clone(),
        host_ifindex: pair.host_ifindex,
        interface: pair.interface.clone(),
        created: unix_time().as_secs(),
        conflict: None,
        aliases: request.options.aliases.clone(),
        service: membership.map(|membership| membership.service),
        follows_service: membership.is_some_and(|membership| membership.joins_all_networks),
        service_index: membership.map_or(0, |membership| membership.index),
        ports: ports.to_vec(),
        encrypted: allocation.network.encrypted,
        is_dockers: request.id.is_some(),
        search_order: overlay_model::SearchOrder::default(),
        gateway: None,
        docker_ports: Vec::new(),
        bridge_port: None,
        transit: allocation.transit,
        is_unchecked: source_check == SourceCheck::Off,
        is_presumed_router: false,
        groups: BTreeSet::new(),
        policy: EndpointPolicy {
            rules: request.options.rules.clone(),
            ..request.inherited.clone()
        },
    }
}

fn with_gateway(
    mut attachment: Attachment,
    gateway: Option<GatewayChoice>,
    request: &AttachRequest,
) -> Attachment {
    attachment.gateway = gateway;
    if let Some(joining) = request
        .joining
        .as_ref()
        .filter(|_| attachment.has_docker_gateway())
    {
        attachment.docker_ports.clone_from(&joining.ports);
    }
    attachment
}

/// 64 random hexadecimal digits.
fn new_id() -> String {
    format!(
        "{:032x}{:032x}",
        rand::random::<u128>(),
        rand::random::<u128>()
    )
}

/// Brings a swarm's network to this node, if an endpoint may join it. A static cluster needs no permit.
async fn admit(
    plane: &Plane,
    network: &str,
    service: Option<ServiceId>,
) -> Result<Option<AttachPermit>, ApiError> {
    match &plane.swarm {
        Some(swarm) => swarm.admit(network, service).await.map(Some),
        None => Ok(None),
    }
}

/// Has the owner run `attempt`. Whenever this node's leases lack an address, asks the managers for one and tries again.
async fn with_leases<T: Send + 'static>(
    plane: &Plane,
    permit: Option<&AttachPermit>,
    network: &str,
    attempt: impl FnOnce(&mut Owner) -> Result<T, NoAddress> + Clone + Send + 'static,
) -> Result<T, ApiError> {
    let swarm = plane.swarm.as_ref().zip(permit);
    let mut requested = Vec::new();
    for _ in 0..LEASE_ATTEMPTS {
        if let Some((swarm, permit)) = swarm {
            // An agent that is killed must not find the endpoint without its lease or its service.
            swarm.save_for(permit).await;
        }
        match (owner::call(&plane.commands, attempt.clone()).await?, swarm) {
            (Ok(done), _) => return Ok(done),
            (Err(NoAddress::Refused(error)), _) => return Err(error),
            (Err(_), None) => return Err(refusals::not_in_swarm()),
            (Err(NoAddress::NeedsLease(request)), Some((swarm, permit))) => {
                swarm.lease(permit.vni(), request).await?;
            }
            (Err(NoAddress::WantsLease(request)), Some((swarm, permit))) => {
                let vni = permit.vni();
                let is_first = !requested.contains(&request);
                requested.push(request);
                let lease = timeout(SPARE_LEASE_TIMEOUT, swarm.lease(vni, request));
                if !(is_first && matches!(lease.await, Ok(Ok(())))) {
                    plane.shared.note_scarce_leases(vni);
                }
            }
        }
    }
    Err(ApiError::conflict(format!(
        "could not allocate an address in network {network}: other endpoints took the free addresses first"
    ))
    .with_help("try again"))
}

/// What callers need before they attach.
impl Agent {
    /// Reserves an address for an endpoint that is attached later, as Docker asks for it first. The network exists here
    /// at least as long as the permit.
    pub(crate) async fn reserve_address(
        &self,
        network: &str,
        request: AddressRequest,
    ) -> Result<(IpNet, Option<AttachPermit>), ApiError> {
        let plane = self.plane()?;
        let permit = admit(&plane, network, None).await?;
        let name = network.to_owned();
        let reserve = move |owner: &mut Owner| owner.reserve_address(&name, request);
        let address = with_leases(&plane, permit.as_ref(), network, reserve).await?;
        Ok((address, permit))
    }

    /// The membership in the service that a request names. The request chooses the network, so the container joins no
    /// other.
    pub(crate) async fn membership(
        &self,
        request: &AttachRequest,
    ) -> Result<Option<Membership>, ApiError> {
        let Some(name) = &request.service else {
            return Ok(None);
        };
        let (view, service) = self.wait_for_service(name).await?;
        Ok(Some(Membership {
            service: service.id,
            joins_all_networks: false,
            index: view.index,
        }))
    }

    /// A service, and the first view that has it.
    pub(crate) async fn wait_for_service(
        &self,
        name: &str,
    ) -> Result<(Arc<ClusterView>, ClusterService), ApiError> {
        let mut views = self.access()?.view.clone();
        let has_it = views.wait_for(|view| view.service(name).is_some());
        let view = timeout(NEW_SERVICE_TIMEOUT, has_it).await;
        view.ok()
            .and_then(Result::ok)
            .and_then(|view| Some((Arc::clone(&view), view.service(name)?.clone())))
            .ok_or_else(|| refusals::no_service(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_long_and_never_alike() {
        let (first, second) = (new_id(), new_id());

        assert_eq!(first.len(), 64);
        assert!(first.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_ne!(first, second);
    }
}
