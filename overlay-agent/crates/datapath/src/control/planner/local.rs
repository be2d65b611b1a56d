//! Tables derived from this node's endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use overlay_model::{
    Attachment, BackendEntry, BackendId, EndpointEntry, FIRST_LOCAL_NUMBER, InterfaceEntry,
    NamespaceEntry, OverlayAddress, PortEntry, PortKey, PublishedPort, Replier, ReplyPathEntry,
    RingSpan, TransitPools, switch::LocalMac,
};

use crate::control::{Row, Tables, tables::range_rows};

/// How many endpoints of a container the programs try: `REPLY_PATHS` of overlay-common.
pub const REPLY_PATHS: u32 = 14;

/// The source addresses that the container may use.
pub fn interface_row(attachment: &Attachment, pools: TransitPools) -> Row {
    let ipv4 = attachment.ipv4.map(|(address, _)| IpAddr::V4(address));
    let ipv6 = attachment.ipv6.map(|(address, _)| IpAddr::V6(address));
    let transit = |address| pools.address_for(address, attachment.transit);
    let entry = InterfaceEntry {
        vni: attachment.vni,
        ipv4,
        ipv6,
        mac: attachment.mac,
        transit_ipv4: ipv4.and_then(transit),
        transit_ipv6: ipv6.and_then(transit),
        is_unchecked: attachment.is_unchecked,
        is_presumed_router: attachment.is_presumed_router,
        is_encrypted: attachment.encrypted,
        gateway: None,
        has_policy: false,
        has_shortcut: false,
        has_docker_gateway: attachment.has_docker_gateway(),
    };
    Row::Interface(attachment.host_ifindex, entry)
}

/// How the container is reached, one entry for each address.
pub fn endpoint_rows(attachment: &Attachment) -> impl Iterator<Item = Row> + '_ {
    let entry = EndpointEntry {
        ifindex: attachment.host_ifindex,
        mac: attachment.mac,
        mtu: attachment.mtu,
        balanced: false,
        is_unchecked: attachment.is_unchecked,
        passes_host_end: false,
        is_encrypted: attachment.encrypted,
    };
    attachment.addresses().map(move |address| {
        let vni = attachment.vni;
        Row::Endpoint(OverlayAddress { vni, address }, entry)
    })
}

/// How frames for the container's Ethernet address reach it.
pub fn station_row(attachment: &Attachment) -> Row {
    let (vni, mac) = (attachment.vni, attachment.mac);
    Row::LocalMac(LocalMac { vni, mac }, attachment.host_ifindex)
}

/// The transit addresses of the container.
pub fn transit_rows(
    attachment: &Attachment,
    pools: TransitPools,
) -> impl Iterator<Item = Row> + '_ {
    attachment.addresses().filter_map(move |address| {
        let vni = attachment.vni;
        let transit = pools.address_for(address, attachment.transit)?;
        Some(Row::Transit(transit, OverlayAddress { vni, address }))
    })
}

/// The ports that an endpoint publishes itself, after what they name, and before what names them.
pub fn published_rows(attachment: &Attachment) -> Vec<Row> {
    if attachment.ports.is_empty() {
        return Vec::new();
    }
    let keys = attachment.ports.iter().flat_map(|port| {
        let keys = port_keys(port, attachment.addresses());
        keys.map(move |key| (port, key))
    });
    let keys: Vec<(&PublishedPort, PortKey)> = keys.collect();
    let clients = keys.iter().flat_map(|(port, key)| port.clients(*key));
    let ports = keys
        .iter()
        .filter_map(|(port, key)| port_row(attachment, port, *key));
    let ranges = keys.iter().filter(|(_, key)| key.is_range());
    let nothing = BTreeSet::new();
    let ranges = ranges.flat_map(|(_, key)| range_rows(key, &nothing));
    backends(attachment)
        .chain(clients.map(|key| Row::Client(key, ())))
        .chain(ports)
        .chain(ranges.map(|(prefix, entry)| Row::PortRange(prefix, entry)))
        .collect()
}

/// The keys of a port for clients that reach an endpoint at one of these addresses.
pub fn port_keys(
    port: &PublishedPort,
    addresses: impl Iterator<Item = IpAddr>,
) -> impl Iterator<Item = PortKey> {
    addresses.filter_map(move |address| {
        let every = match address {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        let at = port.address.unwrap_or(every);
        (at.is_ipv4() == address.is_ipv4()).then(|| port.key(at))
    })
}

/// The endpoints through which a container replies to the clients of published ports. `endpoints` are all that it has.
pub fn reply_rows(endpoints: &[&Attachment]) -> Vec<Row> {
    let mut paths = endpoints.to_vec();
    paths.retain(|it| it.has_reply_path());
    // The programs only try so many, and a service's ports lead to the first network in this order.
    paths.sort_by_key(|it| (it.ports.is_empty(), !it.has_docker_gateway(), &it.network));
    let rows = |container| {
        let positions = paths.iter().zip(0..REPLY_PATHS);
        positions
            .map(move |(path, position)| Row::ReplyPath((container, position), reply_path(path)))
    };
    let containers: BTreeSet<Replier> = endpoints.iter().flat_map(|it| repliers(it)).collect();
    containers.into_iter().flat_map(rows).collect()
}

/// The keys that an endpoint knows of its container.
pub fn repliers(endpoint: &Attachment) -> impl Iterator<Item = Replier> + use<> {
    let port = endpoint.bridge_port.as_ref();
    let port = port.map(|port| Replier::BridgePort(port.ifindex));
    endpoint
        .cookie
        .map(Replier::Namespace)
        .into_iter()
        .chain(port)
}

fn reply_path(endpoint: &Attachment) -> ReplyPathEntry {
    let mut name = [0; 16];
    for (place, letter) in name.iter_mut().zip(endpoint.interface.bytes()) {
        *place = letter;
    }
    ReplyPathEntry {
        ifindex: endpoint.host_ifindex,
        name,
    }
}

/// The tables of all endpoints that have no address conflict.
pub fn local_tables<'a>(
    attachments: impl IntoIterator<Item = &'a Attachment>,
    pools: TransitPools,
) -> Tables {
    let attachments = attachments.into_iter();
    let mut rows = Vec::new();
    let mut containers: BTreeMap<u64, Vec<&Attachment>> = BTreeMap::new();
    for attachment in attachments.filter(|attachment| attachment.conflict.is_none()) {
        rows.push(interface_row(attachment, pools));
        rows.extend(endpoint_rows(attachment));
        rows.push(station_row(attachment));
        rows.extend(transit_rows(attachment, pools));
        rows.extend(published_rows(attachment));
        if let Some(cookie) = attachment.cookie {
            containers.entry(cookie).or_default().push(attachment);
        }
    }
    for (cookie, endpoints) in containers {
        let entry = endpoints
            .iter()
            .fold(NamespaceEntry::default(), |entry, it| {
                entry.with(it.vni, it.is_dockers)
            });
        rows.push(Row::Namespace(cookie, entry));
        rows.extend(reply_rows(&endpoints));
    }
    Tables::default().with_rows(rows)
}

/// The number of an endpoint's address among the backends. The kernel counts interfaces up for as long as it
/// runs, so that no other endpoint ever gets it.
fn backend_id(attachment: &Attachment, address: IpAddr) -> BackendId {
    let family = if address.is_ipv4() { 0 } else { 1 << 30 };
    BackendId(FIRST_LOCAL_NUMBER | family | attachment.host_ifindex)
}

fn service_number(attachment: &Attachment) -> u32 {
    FIRST_LOCAL_NUMBER | attachment.host_ifindex
}

fn backends(attachment: &Attachment) -> impl Iterator<Item = Row> + '_ {
    attachment.addresses().map(|address| {
        let vni = attachment.vni;
        let entry = BackendEntry {
            place: OverlayAddress { vni, address },
            peer: None,
            next: None,
            service: service_number(attachment),
        };
        Row::Backend(backend_id(attachment, address), entry)
    })
}

fn port_row(attachment: &Attachment, port: &PublishedPort, key: PortKey) -> Option<Row> {
    let mut addresses = attachment.addresses();
    let address = addresses.find(|address| address.is_ipv4() == key.address.is_ipv4())?;
    let BackendId(backend) = backend_id(attachment, address);
    let entry = PortEntry {
        everywhere: RingSpan::default(),
        here: RingSpan::single(backend),
        service: service_number(attachment),
        vni: attachment.vni,
        first: if key.is_range() { key.port } else { 0 },
        following: key.following,
        target: port.target,
        is_direct_return: false,
        is_host: true,
        is_encrypted: attachment.encrypted,
        is_restricted: !port.from.is_empty(),
        is_by_client: false,
        is_dockers: false,
        has_remote_tasks: false,
    };
    Some(Row::Port(key, entry))
}
