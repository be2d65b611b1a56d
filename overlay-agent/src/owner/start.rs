//! Starts the data plane from a configuration: everything before the first request. Blocking.

use std::{collections::BTreeMap, fs, net::IpAddr, sync::Arc, time::Instant};

use overlay_config::{Cluster, Settings};
use overlay_datapath::{
    bpf::{DatapathConfig, Features, Flows, KernelDatapath, Pins, is_mounted},
    control::{
        BackendCleanup, Balancer, Dependencies, OperationError, Reconciler, Sockets, planner::Plan,
    },
};
use overlay_kernel::netlink::Namespace;
use overlay_model::{
    Attachment, Desired, DirectPath, Encap, FIRST_LOCAL_NUMBER, TransitPools, Xdp, chain,
};
use tracing::{info, warn};

use super::{
    DataPlaneError, KernelReconciler, OnChange, Owner, Store,
    addresses::Cooldown,
    open_connections::SocketLists,
    remove_datapath,
    repair::{NO_PROBES, ensure_probes},
    stale::Stale,
};
use crate::{
    host_network::{
        DNS_ADDRESSES, KernelHostNetwork, KernelTraffic, KernelUnderlay, PoolUsers,
        boot::AWAITS_DOCKER, legacy, local_ports, lro, neighbour_limit,
    },
    problems::Problems,
    shared::{Directory, Shared},
};

const UPTIME: &str = "/proc/uptime";

/// Who hears of the owner's changes and failures.
pub(crate) struct Listeners {
    pub(crate) on_change: OnChange,
    pub(crate) backend_cleanup: Box<dyn BackendCleanup>,
    pub(crate) problems: Arc<Problems>,
}

/// Takes over the state of a previous agent, or starts from scratch. Traffic is not interrupted: maps are synced rather
/// than emptied, and programs are replaced in place. A first start that fails removes what it created.
pub(crate) fn start(
    settings: Settings,
    plan: Plan,
    dns_namespace: Option<Arc<Namespace>>,
    listeners: Listeners,
) -> Result<Owner, DataPlaneError> {
    neighbour_limit::raise();
    lro::disable();
    let mut host_network = KernelHostNetwork::open(settings.port, &settings.run_dir)?;
    host_network.set_interface_kind(settings.interfaces);
    host_network.guard_lanes(settings.lane_port);
    if let Cluster::Swarm(swarm) = &settings.cluster {
        host_network.reserve_gossip_port(swarm.gossip_port);
    }
    let mut pools = TransitPools::default();
    let is_first = !host_network.has_tunnel()? && !is_mounted(&settings.run_dir);
    let store = Store::open(&settings.data_dir, &settings.run_dir)?;
    let record = legacy::Record::of(&settings.data_dir);
    let were_legacy = record.read()? == Some(true);
    let are_legacy = settings.outside.legacy_addresses.unwrap_or(were_legacy);
    if are_legacy != were_legacy {
        record.write(are_legacy)?;
    }
    if settings.outside.enabled {
        let mut services = plan
            .services
            .iter()
            .filter_map(|(_, service)| service.as_ref());
        let users = PoolUsers {
            // Whoever changes the setting wants the endpoints to move.
            has_endpoints: are_legacy == were_legacy && !host_network.host_ends()?.is_empty(),
            has_ports: services.any(|service| !service.ports.is_empty()),
        };
        pools = host_network.enable_gateway(
            settings.outside.pools,
            are_legacy,
            plan.desired.this,
            users,
        )?;
    }
    if let Some(namespace) = &dns_namespace {
        host_network.use_dns_namespace(Arc::clone(namespace));
    }
    if settings.dns.enabled {
        let mut addresses = settings.dns.addresses.iter();
        let is_inside = dns_namespace.is_some() && addresses.all(|it| DNS_ADDRESSES.contains(it));
        host_network.reserve_dns_port(settings.dns.port, !is_inside);
    }
    let (run_dir, data_dir) = (settings.run_dir.clone(), settings.data_dir.clone());
    let outside = (pools, dns_namespace);
    take_over(settings, store, plan, host_network, outside, listeners).inspect_err(|_| {
        if is_first && let Err(error) = remove_datapath(&run_dir).and_then(|()| Ok(Store::remove_if_unused(&data_dir)?)) {
            warn!(
                error = chain(&error),
                "could not clean up after the failed start; run `overlay-agent uninstall` to remove what is left"
            );
        }
    })
}

/// Only the nodes of a swarm test their paths.
fn probe_namespace_for(settings: &Settings) -> Option<Arc<Namespace>> {
    let Cluster::Swarm(_) = settings.cluster else {
        return None;
    };
    let created = Namespace::create().map(Arc::new);
    created
        .inspect_err(|error| warn!(error = chain(error), "{NO_PROBES}"))
        .ok()
}

/// `outside`: the pools of transit addresses, and the namespace of the DNS server.
fn take_over(
    settings: Settings,
    store: Store,
    plan: Plan,
    mut host_network: KernelHostNetwork,
    outside: (TransitPools, Option<Arc<Namespace>>),
    listeners: Listeners,
) -> Result<Owner, DataPlaneError> {
    let (pools, dns_namespace) = outside;
    let features = Features::probe(settings.attach)?;
    for missing in &features.missing {
        warn!(
            feature = missing.feature,
            impact = missing.costs,
            "kernel feature not available"
        );
    }
    let (tunnel, _) = host_network.tunnel()?;
    let pins = Pins::prepare(&settings.run_dir, &settings.limits)?;

    let desired = Arc::new(plan.desired);
    let config = datapath_config(&settings, desired.this, &features, tunnel);
    let traffic = KernelTraffic::open()?;
    let mode = features.attach;
    let mut datapath =
        KernelDatapath::load(pins.clone(), config, mode, traffic, &settings.run_dir)?;
    datapath.begin_batch();
    let sockets = Sockets {
        are_balanced: config.sockets.is_some(),
        host: own_cookie(),
    };
    if sockets.are_balanced && sockets.host.is_some() {
        host_network.rely_on_checked_binds();
    }
    let mut cooldown = store.cooldown();
    let directory = restore(&store, &mut cooldown, &mut host_network, &desired, pools)?;

    let underlay = KernelUnderlay::open(&settings)?;
    let dependencies = Dependencies {
        datapath,
        underlay,
        host_network,
    };
    let mut reconciler: KernelReconciler =
        Reconciler::new(dependencies, Arc::clone(&desired), settings.encap, tunnel)
            .with_balancer(Balancer::new(settings.limits.slots, first_backend()))
            .with_transit_pools(pools)
            .with_sockets(sockets)
            .with_stamps(
                matches!(settings.cluster, Cluster::Swarm(_)),
                settings.services.container_sockets,
            )
            .with_open_connections(Box::new(SocketLists(Flows::open(&pins)?)))
            .with_xdp(xdp(&settings, &features));
    reconciler.set_ports_closed(AWAITS_DOCKER.is_set(&settings.run_dir));
    if settings.services.skip_firewall {
        reconciler.set_direct([DirectPath::All; 2])?;
    }
    let probe_namespace = probe_namespace_for(&settings);
    let probes = ensure_probes(&mut reconciler, probe_namespace.as_ref(), &settings);
    reconciler.set_probes(&probes);
    reconciler.balance(&plan.services)?;
    let started = Instant::now();
    let written = reconciler.apply_desired(Arc::clone(&desired), plan.exact, directory.iter())?;
    reconciler.datapath().end_batch()?;
    let programmed = started.elapsed();
    info!(changes = written, took = ?programmed, endpoints = directory.len(), "the data plane is in sync");

    reconciler.host_network().release_local_ports();
    remove_unfinished(&mut reconciler, &directory)?;
    if let Err(error) = complete_takeover(&mut reconciler) {
        warn!(
            error = chain(&error),
            "could not fully clean up after the previous agent"
        );
    }

    let mut shared = Shared::new(settings, desired, features, pins);
    (shared.dns_namespace, shared.problems) = (dns_namespace, listeners.problems);
    shared.probe_namespace = probe_namespace;
    let shared = Arc::new(shared);
    shared.summary_mut().host_gateway =
        super::gateway_choice::of_host(&shared.settings, &directory)?;
    *shared.directory_mut() = directory;
    shared.summary_mut().programmed = programmed;
    shared.summary_mut().has_probes = !probes.is_empty();
    let mut owner = Owner {
        reconciler,
        stale: Stale::new(pools),
        cooldown,
        udp_replies: super::UdpReplies::new(),
        has_route_failed: false.into(),
        store,
        shared,
        backend_cleanup: listeners.backend_cleanup,
        on_change: listeners.on_change,
    };
    owner.adopt_files();
    owner.take_over_udp_replies(&plan.services);
    owner.follow_edge();
    owner.end_flows();
    owner.update_summary();
    Ok(owner)
}

/// Removes what only the previous agent's programs needed. All hooks must already run the new programs.
fn complete_takeover(reconciler: &mut KernelReconciler) -> Result<(), DataPlaneError> {
    let datapath = reconciler.datapath();
    datapath.detach_other_mode()?;
    if datapath.complete_takeover()? {
        reconciler.attach_again()?;
    }
    Ok(())
}

/// The first backend ID: the time since boot in 64ths of a second. This avoids reusing a previous agent's IDs, which
/// flows may still refer to, unless it started more than 64 tasks per second on average. The IDs wrap after a year.
fn first_backend() -> u32 {
    let uptime = fs::read_to_string(UPTIME).unwrap_or_default();
    let whole = uptime
        .split('.')
        .next()
        .and_then(|text| text.parse::<u32>().ok());
    let ticks = whole.unwrap_or_default().wrapping_mul(64);
    (ticks % FIRST_LOCAL_NUMBER).max(1)
}

pub(crate) fn datapath_config(
    settings: &Settings,
    address: IpAddr,
    features: &Features,
    tunnel: u32,
) -> DatapathConfig {
    DatapathConfig {
        address,
        tunnel_ifindex: tunnel,
        port: settings.port,
        lane_port: settings.lane_port,
        source_ports: local_ports(),
        event_sample: settings.event_sample,
        kernel_vxlan: settings.encap == Encap::Device,
        decap_l3: features.decap_l3,
        mark: settings.encryption.mark,
        sockets: features.sockets.filter(|_| settings.services.socket_lb),
        container_sockets: settings.services.container_sockets,
        packet_lb: settings.services.packet_lb,
        xdp: xdp(settings, features) != Xdp::Off,
        limits: settings.limits,
    }
}

/// Whether published ports are balanced in the driver of the underlay device (XDP), as far as the kernel can.
fn xdp(settings: &Settings, features: &Features) -> Xdp {
    if features.xdp {
        settings.services.xdp
    } else {
        Xdp::Off
    }
}

/// Loads the previous agent's endpoints whose interfaces still exist, and assigns missing transit addresses. The
/// addresses of the other endpoints start their cooldown now, because it is unknown when they were freed.
fn restore(
    store: &Store,
    cooldown: &mut Cooldown,
    host_network: &mut KernelHostNetwork,
    desired: &Desired,
    pools: TransitPools,
) -> Result<Directory, DataPlaneError> {
    let ends = host_network.host_ends()?.into_iter();
    let ends: BTreeMap<u32, String> = ends.map(|end| (end.ifindex, end.name)).collect();
    let mut directory = Directory::default();
    let lost = store.lost();
    super::unguarded::close_lost(&lost, desired);
    for lost in lost {
        store.remove(&lost.id)?;
    }
    for mut attachment in store.load()? {
        // The configuration file may have changed.
        if let Some(network) = desired.network_by_vni(attachment.vni) {
            attachment.encrypted = network.encrypted;
        }
        if ends.get(&attachment.host_ifindex) == Some(&attachment.host_interface) {
            directory.insert(attachment);
        } else {
            info!(
                endpoint = attachment.name,
                network = attachment.network,
                "removing an endpoint whose interface disappeared while the agent was stopped"
            );
            super::bridge_port::close_abandoned(&attachment, desired);
            cooldown.begin(attachment.places());
            store.remove(&attachment.id)?;
        }
    }
    let without: Vec<Attachment> = directory
        .iter()
        .filter(|attachment| attachment.transit.is_none())
        .cloned()
        .collect();
    for mut attachment in without {
        attachment.transit = directory.free_transit(pools);
        if attachment.transit.is_some() {
            store.save(&attachment)?;
            directory.insert(attachment);
        }
    }
    Ok(directory)
}

/// The cookie by which socket programs know the agent's namespace; `None` on kernels without cookies.
fn own_cookie() -> Option<u64> {
    Namespace::current().ok()?.cookie().ok()
}

/// Removes the host ends of endpoints that a previous agent only partially created.
fn remove_unfinished(
    reconciler: &mut KernelReconciler,
    directory: &Directory,
) -> Result<(), OperationError> {
    let host_network = reconciler.host_network();
    for end in host_network.host_ends()? {
        if directory.by_ifindex(end.ifindex).is_none()
            && host_network.host_end(end.ifindex)?.is_some()
        {
            warn!(
                interface = end.name,
                "removing the interface of a partially created endpoint"
            );
            host_network.remove(&end.name, end.ifindex)?;
        }
    }
    Ok(())
}
