//! The gateway: a veth pair between the eBPF programs and the host's network stack. The near end has the addresses, and
//! the routes to the transit pools unless it is a [port of Docker's bridge](gateway_port). It receives the packets of containers, and
//! the far end those of published ports' clients.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use ipnet::IpNet;
pub(crate) use overlay_datapath::control::planner::{front, own_front};
use overlay_datapath::{
    bpf::{FIREWALL_ALIAS, gateway_address},
    control::{Action, DriftKind, Gateway, OperationError, OperationErrorKind, Repair},
};
use overlay_kernel::netlink::{
    Conntrack, Error, Link, LinkFlags, Namespace, Receiver, Socket, VethPair, if_found,
    ruleset_generation,
};
use overlay_model::{Forwarded, TransitPools, chain};

use super::{
    dns, docker_gateway,
    firewall::Firewall,
    forwarding::{self, Forwarding},
    gateway_port,
    hops::{destinations, ensure_pool, prefer_main_table, remove_policy_rules, remove_routes},
    mac,
    nft::RulesError,
    ownership::{alias, other_owner},
    pools,
    pools::{Overlap, Pools},
    probes, rules,
    rules::Rules,
    sysctl::{self, forward_ipv4, has_ipv6, set_ipv6},
};

/// The near end.
pub(crate) const NEAR: &str = "ovgw";
pub(super) const FAR: &str = "ovgw-far";

/// The largest MTU of a veth.
pub(super) const MTU: u32 = 65_535;

/// The DNS server's address.
pub(crate) const DNS_V4: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 53);
pub(crate) const DNS_V6: Ipv6Addr = Ipv6Addr::new(0xfd6f, 0x7665, 0x726c, 0x53, 0, 0, 0, 0x53);
pub(crate) const DNS_ADDRESSES: [IpAddr; 2] = [IpAddr::V4(DNS_V4), IpAddr::V6(DNS_V6)];
pub(crate) const DNS_PORT: u16 = 53;

/// The interface at which the host's firewall sees the gateway's packets.
pub(crate) fn gateway_name(pools: TransitPools) -> &'static str {
    if pools.are_on_bridge() {
        docker_gateway::NAME
    } else {
        NEAR
    }
}

/// All addresses that the host's rules may see for what is behind the gateway, in one family.
pub(super) fn behind_gateway(pools: TransitPools, is_v4: bool) -> BTreeSet<IpNet> {
    let Some(pool) = pools.iter().find(|it| it.addr().is_ipv4() == is_v4) else {
        return BTreeSet::new();
    };
    let alias = (is_v4 && pools.need_alias()).then(|| FIREWALL_ALIAS.into());
    let singles = [own_front(pools, is_v4), front(pools, is_v4)]
        .into_iter()
        .chain(alias);
    let singles = singles.filter(|it| !pool.contains(it)).map(IpNet::from);
    singles.chain([pool]).collect()
}

/// Where connection tracking sends the routing mesh's connections to `server`.
pub(crate) fn at_front(pools: TransitPools, server: SocketAddr) -> Receiver {
    let address = front(pools, server.is_ipv4());
    Receiver {
        address: (address, server.port()).into(),
        is_labelled: address != own_front(pools, server.is_ipv4()),
    }
}

/// The source of the host's packets to its containers, and the address that they reach at their gateway.
pub(crate) fn host_address(pools: TransitPools, is_v4: bool) -> IpAddr {
    match pools.docker_host {
        _ if pools.are_legacy => DNS_ADDRESSES[usize::from(!is_v4)],
        Some(address) if is_v4 => address,
        Some(_) | None => gateway_address(is_v4).into(),
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum GatewayError {
    #[error(
        "interface {name} already exists and was not created by this agent; rename or delete it"
    )]
    Foreign { name: &'static str },
    #[error(transparent)]
    Overlap(#[from] Overlap),
    #[error("could not install the nftables rules for outside access")]
    Rules {
        #[from]
        source: RulesError,
    },
    #[error("could not record the host's settings for forwarding")]
    Record {
        #[from]
        source: overlay_files::FileError,
    },
    #[error("could not set up the gateway {NEAR}")]
    Netlink {
        #[from]
        source: Error,
    },
}

impl From<GatewayError> for OperationError {
    fn from(error: GatewayError) -> Self {
        Self::new("set up", "outside access", OperationErrorKind::Other, error)
    }
}

/// The desired state of the agent's gateway: its interface pair, and the host's rules for it.
#[derive(Clone, Debug)]
pub(super) struct GatewayPair {
    /// The transit pools; `None` if the gateway is disabled.
    pub(super) pools: Option<Pools>,
    /// Whether stale routes to previous pools have been removed.
    pub(super) is_clean: bool,
    /// The DNS server's namespace, if it has one. A pair leads there.
    pub(super) dns: Option<Arc<Namespace>>,
    /// The last logged error from setting up that pair.
    pub(super) dns_error: Option<String>,
    /// Run directory of the agent that owns it.
    pub(super) run_dir: PathBuf,
    pub(super) rules: Rules,
    /// The generation of nftables at which the host's firewall was last in order; `None` if it must be read again.
    pub(super) firewall_read_at: Option<u32>,
    /// For IPv4 and IPv6, at that time.
    pub(super) has_bans: [bool; 2],
    /// The IPv4 front address that open connections have; `None` if an earlier agent has chosen it.
    pub(super) front: Option<IpAddr>,
}

impl GatewayPair {
    /// Creates or repairs the gateway and its rules. Rules come first: no packet may leave without them.
    pub(super) fn ensure(
        &mut self,
        socket: &mut Socket,
        mtu: u32,
        forwarded: &Forwarded,
    ) -> Result<(Option<Gateway>, Vec<Repair>), GatewayError> {
        let Some(Pools {
            current: mut pools,
            are_fixed,
        }) = self.pools
        else {
            let removed_names = self.remove(socket)?;
            let removed = removed_names.into_iter().map(|object| Repair {
                kind: DriftKind::Gateway,
                object,
                action: Action::Removed,
            });
            return Ok((None, removed.collect()));
        };
        if !has_ipv6() {
            pools.ipv6 = None;
        }
        let present = find_own(socket, NEAR, &self.run_dir)?;
        if present.is_none()
            && are_fixed
            && let Some(overlap) = pools::overlap_in_main_table(socket, pools)?
        {
            return Err(overlap.into());
        }
        if !self.is_clean {
            self.firewall_read_at = None;
        }
        // When dockerd starts, it puts its chains before ours, and closes its bridge a moment later.
        self.follow_firewall(pools);
        let mut repairs = Vec::new();
        repairs.extend(self.rules.ensure(pools, forwarded)?.map(|action| Repair {
            kind: DriftKind::Rules,
            object: "table overlay".to_owned(),
            action,
        }));
        let docker = self.rules.docker.clone();
        self.follow_firewall(pools);
        if self.rules.docker != docker {
            self.rules.publish(forwarded)?;
        }
        self.enable_forwarding(forwarded)?;
        let was_created = present.is_none();
        let link = match present {
            Some(link) => link,
            None => create(socket)?,
        };
        let configured = self.configure(socket, &link, pools);
        let (far, bridge, was_changed) = match configured {
            Ok(configured) => configured,
            Err(error) => {
                if was_created && let Err(leftover) = socket.delete_link(link.ifindex) {
                    tracing::warn!(
                        error = chain(&leftover),
                        "could not remove partially created interface {NEAR}"
                    );
                }
                return Err(error);
            }
        };
        let action = match (was_created, was_changed) {
            (true, _) => Some(Action::Added),
            (false, true) => Some(Action::Changed),
            (false, false) => None,
        };
        repairs.extend(action.map(|action| Repair {
            kind: DriftKind::Gateway,
            object: format!("interface {NEAR}"),
            action,
        }));
        let gateway = Gateway {
            near: link.ifindex,
            bridge,
            far,
            mac: mac::NEAR,
            has_bans: self.has_bans,
            dns: self.ensure_dns(socket, mtu, &mut repairs),
        };
        self.move_connections(pools);
        Ok((Some(gateway), repairs))
    }

    /// Gives the routing mesh's open connections the present front address. If that fails, they count as new ones.
    fn move_connections(&mut self, pools: TransitPools) {
        let (front, own) = (front(pools, true), own_front(pools, true));
        let before = self.front.replace(front);
        if before.map_or(pools.bridge.is_none(), |it| it == front) {
            return;
        }
        let choose = |Receiver {
                          address,
                          is_labelled,
                      }| {
            (address.ip() != front && (is_labelled || address.ip() == own))
                .then(|| at_front(pools, address))
        };
        if let Err(error) = Conntrack::open().and_then(|mut it| it.move_receivers(choose)) {
            tracing::warn!(
                error = chain(&error),
                "could not move the routing mesh's open connections to {front}; they may end"
            );
        }
    }

    /// Others' chains may be long, so they are only read after a change.
    fn follow_firewall(&mut self, pools: TransitPools) {
        let generation = ruleset_generation();
        if generation.is_none() || generation != self.firewall_read_at {
            let firewall = Firewall::read();
            let is_in_order = firewall.accept_gateway(pools);
            self.firewall_read_at = generation.filter(|_| is_in_order);
            self.has_bans = firewall.has_bans();
            self.rules.docker = firewall.of_docker(pools);
        }
    }

    /// Changes the published ports, without a look at anything else.
    pub(super) fn forward(&mut self, forwarded: &Forwarded) -> Result<(), GatewayError> {
        if forwarded.has_ipv6 && !forwarding::is_on(false) {
            self.enable_forwarding(forwarded)?;
        }
        Ok(self.rules.publish(forwarded)?)
    }

    fn enable_forwarding(&mut self, forwarded: &Forwarded) -> Result<(), GatewayError> {
        let forwarding = Forwarding::claim(&self.run_dir, forwarded.has_ipv6 && has_ipv6())?;
        self.rules.ensure_guard(&forwarding)?;
        forwarding.enable(&self.run_dir)
    }

    /// Ensures that the DNS server's namespace is reachable. If it is not, queries go to the host's stack, where the
    /// server also listens.
    fn ensure_dns(
        &mut self,
        socket: &mut Socket,
        mtu: u32,
        repairs: &mut Vec<Repair>,
    ) -> Option<u32> {
        match dns::ensure(self.dns.as_ref()?, socket, &self.run_dir, mtu) {
            Ok((ifindex, was_changed)) => {
                repairs.extend(was_changed.then(|| Repair {
                    kind: DriftKind::Gateway,
                    object: format!("interface {}", dns::NAME),
                    action: Action::Changed,
                }));
                self.dns_error = None;
                Some(ifindex)
            }
            Err(error) => {
                let message = chain(&error);
                if self.dns_error.as_ref() != Some(&message) {
                    tracing::warn!(
                        error = message,
                        "could not connect the DNS namespace; DNS queries from containers will go through the host's \
                         firewall"
                    );
                }
                self.dns_error = Some(message);
                None
            }
        }
    }

    /// Removes the interfaces and rules; returns the names of what was removed.
    pub(super) fn remove(&self, socket: &mut Socket) -> Result<Vec<String>, GatewayError> {
        let mut removed = Vec::new();
        for name in [NEAR].into_iter().chain(probes::NAMES).chain([dns::NAME]) {
            match find_own(socket, name, &self.run_dir) {
                Ok(Some(link)) => {
                    delete(socket, link.ifindex)?;
                    removed.push(format!("interface {name}"));
                }
                Ok(None) => {}
                // Then the rules are not ours either.
                Err(GatewayError::Foreign { .. }) => return Ok(removed),
                Err(error) => return Err(error),
            }
        }
        gateway_port::restore_bridge(socket, &self.run_dir)?;
        remove_policy_rules(socket)?;
        removed.extend(forwarding::disable(&self.run_dir)?);
        removed.extend(Firewall::read().remove_rules());
        removed.extend(rules::remove()?);
        Ok(removed)
    }

    /// Returns the indices of the far end and of the near end's bridge, and whether anything changed.
    fn configure(
        &mut self,
        socket: &mut Socket,
        near: &Link,
        pools: TransitPools,
    ) -> Result<(u32, Option<u32>, bool), GatewayError> {
        let far = match near.peer_ifindex {
            Some(ifindex) => socket.link_by_index(ifindex)?,
            None => socket.link_by_name(FAR)?,
        };
        let mut was_changed = false;
        let alias = alias(&self.run_dir);
        if near.alias.as_ref() != Some(&alias) {
            socket.set_alias(near.ifindex, &alias)?;
            was_changed = true;
        }
        if far.mac != Some(mac::FAR) {
            socket.set_mac(far.ifindex, mac::FAR)?;
            was_changed = true;
        }
        for link in [near, &far] {
            was_changed |= configure_end(socket, link, link.ifindex == near.ifindex)?;
        }
        if pools.ipv6.is_some() {
            // `net.ipv6.conf.all.disable_ipv6` also changes the devices that exist.
            set_ipv6(NEAR, "disable_ipv6", "0")?;
        }
        forward_ipv4(NEAR)?;
        // For the host's connections to published ports at 127.0.0.1.
        sysctl::change(true, NEAR, "route_localnet", 1)?;
        for (address, length) in addresses(pools) {
            was_changed |= ensure_address(socket, near.ifindex, address, length)?;
        }
        was_changed |= copy_dockers_address(socket, near.ifindex, pools)?;
        let (bridge, has_moved) = gateway_port::ensure(socket, near, pools, &self.run_dir)?;
        was_changed |= has_moved;
        let (device, is_bridge) = (bridge.as_ref().unwrap_or(near), bridge.is_some());
        // Docker's own containers have no way out either while the bridge is down.
        if !is_bridge || device.is_up() {
            for pool in pools.iter() {
                was_changed |= ensure_pool(socket, (device.ifindex, is_bridge), pool, pools)?;
            }
        }
        if !self.is_clean {
            let mut has_removed = remove_routes(socket, device.ifindex, &destinations(pools))?;
            has_removed |= is_bridge && remove_routes(socket, near.ifindex, &[])?;
            if has_removed {
                remove_policy_rules(socket)?;
            }
            self.is_clean = true;
        }
        prefer_main_table(socket, device.ifindex, pools)?;
        Ok((far.ifindex, bridge.map(|it| it.ifindex), was_changed))
    }
}

/// The interface with this name, if it is ours or was only partially created.
pub(super) fn find_own(
    socket: &mut Socket,
    name: &'static str,
    run_dir: &Path,
) -> Result<Option<Link>, GatewayError> {
    let Some(link) = socket.find_link(name)? else {
        return Ok(None);
    };
    let is_ours = other_owner(&link, run_dir).is_none();
    let is_pair = link.kind.as_deref() == Some("veth") && link.mac.is_some_and(mac::is_fixed);
    if is_ours && is_pair {
        Ok(Some(link))
    } else {
        Err(GatewayError::Foreign { name })
    }
}

fn create(socket: &mut Socket) -> Result<Link, GatewayError> {
    let here = Namespace::current()?;
    let pair = VethPair {
        name: NEAR,
        mac: Some(mac::NEAR),
        peer_name: FAR,
        peer_mac: Some(mac::FAR),
        peer_namespace: &here,
        mtu: MTU,
    };
    Ok(socket.create_veth(&pair)?)
}

/// Configures one end of a pair. `has_addresses` is true for the end used by a network stack, false for the end used by
/// the eBPF programs.
pub(super) fn configure_end(
    socket: &mut Socket,
    link: &Link,
    has_addresses: bool,
) -> Result<bool, Error> {
    let mut was_changed = false;
    if link.mtu != MTU {
        socket.set_mtu(link.ifindex, MTU)?;
        was_changed = true;
    }
    // Every packet goes to the other end, so there is nothing to resolve.
    if !link.flags.contains(LinkFlags::Noarp) {
        socket.set_without_arp(link.ifindex)?;
        was_changed = true;
    }
    if !link.is_up() {
        let settings: &[(&str, &str)] = if has_addresses {
            &[
                ("disable_ipv6", "0"),
                ("accept_ra", "0"),
                ("accept_dad", "0"),
                ("router_solicitations", "0"),
            ]
        } else {
            &[("disable_ipv6", "1")]
        };
        for (key, value) in settings {
            set_ipv6(&link.name, key, value)?;
        }
        socket.set_up(link.ifindex)?;
        was_changed = true;
    }
    Ok(was_changed)
}

fn addresses(pools: TransitPools) -> impl Iterator<Item = (IpAddr, u8)> {
    pools.iter().flat_map(|pool| {
        let is_v4 = pool.addr().is_ipv4();
        [
            DNS_ADDRESSES[usize::from(!is_v4)],
            gateway_address(is_v4).into(),
        ]
        .map(|it| (it, pool.max_prefix_len()))
    })
}

/// The target `REDIRECT` leads to the first address of the interface. That must be the same as for Docker's containers.
fn copy_dockers_address(
    socket: &mut Socket,
    ifindex: u32,
    pools: TransitPools,
) -> Result<bool, Error> {
    let wanted = pools.docker_host.filter(|_| !pools.are_legacy);
    let present = socket
        .addresses(ifindex)?
        .into_iter()
        .find(|it| it.is_hidden);
    if present.map(|it| it.address) == wanted {
        return Ok(false);
    }
    if let Some(stale) = present {
        socket.delete_address(&stale)?;
    }
    if let Some(address) = wanted {
        socket.add_hidden_address(ifindex, address)?;
    }
    Ok(true)
}

pub(super) fn ensure_address(
    socket: &mut Socket,
    ifindex: u32,
    address: IpAddr,
    length: u8,
) -> Result<bool, Error> {
    let present = socket.addresses(ifindex)?;
    if present.iter().any(|entry| entry.address == address) {
        return Ok(false);
    }
    match socket.add_address(ifindex, address, length) {
        Err(error) if !error.is_exists() => Err(error),
        Ok(()) | Err(_) => Ok(true),
    }
}

pub(super) fn delete(socket: &mut Socket, ifindex: u32) -> Result<(), Error> {
    if_found(socket.delete_link(ifindex)).map(drop)
}
