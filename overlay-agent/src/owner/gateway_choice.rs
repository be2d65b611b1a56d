//! Chooses whether a container of Docker's gets Docker's gateway or ours.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use ipnet::IpNet;
use overlay_api::{ApiError, types::AttachRequest};
use overlay_config::Settings;
use overlay_datapath::control::policy::Subject;
use overlay_files::FileError;
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, GatewayChoice, HostGateway, Occasion, TransitPools, Xdp, policy};
use tracing::{info, warn};

use super::{Allocation, Owner, gateway_record::GatewayRecord};
use crate::{
    host_network::{
        docker_bridges::{MAX_PORTS, backlog},
        docker_gateway, reliance,
    },
    shared::Directory,
};

/// One part in so many of the bridge stays free for the containers of Docker's overlay driver, which have no other gateway.
const RESERVE: usize = 8;

/// What the choice for an endpoint on a network with outside access depends on.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Facts {
    host: HostGateway,
    occasion: Occasion,
    /// The gateway of the container's other endpoints; ours, if they differ.
    present: Option<GatewayChoice>,
    has_ipv6: bool,
    /// Before version 28, Docker makes the namespace after its last call, so no policy could hold from the first packet on.
    has_namespace: bool,
    has_bridge_port: bool,
    has_default_route: bool,
    has_room: bool,
    may_have_policy: bool,
}

fn choose(facts: Facts) -> GatewayChoice {
    match facts {
        // One network with our gateway takes the whole container.
        Facts {
            present: Some(own), ..
        } if own != GatewayChoice::Docker => own,
        Facts {
            occasion: Occasion::Repair,
            has_bridge_port: true,
            ..
        } => GatewayChoice::Docker,
        Facts {
            occasion: Occasion::Repair,
            ..
        }
        | Facts {
            host: HostGateway::Overlay,
            present: None,
            ..
        } => GatewayChoice::Overlay,
        Facts { has_ipv6: true, .. } => GatewayChoice::OverlayIpv6,
        Facts {
            present: Some(_), ..
        }
        // Docker joins a starting container's networks in random order. If it has added a port of the bridge for an earlier one,
        // it takes that back for our gateway, so the port decides nothing yet.
        | Facts {
            has_default_route: true,
            has_bridge_port: false,
            ..
        }
        | Facts {
            has_default_route: true,
            occasion: Occasion::Connect,
            ..
        } => GatewayChoice::Docker,
        Facts {
            has_namespace: false,
            ..
        } => GatewayChoice::OverlayOldDocker,
        Facts {
            has_room: false, ..
        } => GatewayChoice::OverlayOverflow,
        // Docker's interface would be up before the driver hears of it.
        Facts {
            occasion: Occasion::Connect,
            may_have_policy: true,
            ..
        } => GatewayChoice::OverlayRunning,
        Facts { .. } => GatewayChoice::Docker,
    }
}

/// How many ports may be in use on a bridge with this subnet before our containers get no more.
fn port_limit(subnet: Option<IpNet>, pools: TransitPools, backlog: usize) -> usize {
    let size = |net: IpNet| 1_usize << (net.max_prefix_len() - net.prefix_len()).min(24);
    let capacity = subnet.map_or(MAX_PORTS, |subnet| {
        let transit = pools.ipv4.filter(|pool| subnet.contains(pool));
        // The subnet's first and last address, and the host's.
        let taken = 3 + transit.map_or(0, size);
        size(subnet).saturating_sub(taken).min(MAX_PORTS)
    });
    // Other packets are in that queue, too.
    let capacity = capacity.min(backlog - backlog / 10);
    capacity - capacity.div_ceil(RESERVE)
}

/// The setting, or else what the host has had so far. `None` on a new host.
pub(super) fn of_host(
    settings: &Settings,
    directory: &Directory,
) -> Result<Option<HostGateway>, FileError> {
    let record = GatewayRecord::of(&settings.data_dir);
    let in_use = if directory.iter().any(Attachment::has_docker_gateway) {
        HostGateway::Docker
    } else {
        HostGateway::Overlay
    };
    let recorded = record.read(in_use)?;
    let chosen = settings.outside.gateway.or(recorded);
    // That also replaces a record that was lost.
    if chosen != record.read(HostGateway::Overlay)? {
        record.write(chosen)?;
    }
    Ok(if settings.outside.enabled {
        chosen
    } else {
        Some(HostGateway::Overlay)
    })
}

impl Owner {
    /// `None` unless Docker attaches the endpoint to a network with outside access.
    pub(crate) fn choose_gateway(
        &mut self,
        request: &AttachRequest,
        allocation: &Allocation,
    ) -> Result<Option<GatewayChoice>, ApiError> {
        let network = &allocation.network;
        let Some(joining) = request.joining.as_ref().filter(|_| !network.internal) else {
            return Ok(None);
        };
        let namespace = Namespace::open(&request.netns).ok();
        let others = self.others_of_container(request, namespace.as_ref());
        let host = self.host_gateway(namespace.is_some())?;
        let is_open = host == HostGateway::Docker || joining.occasion == Occasion::Repair;
        let inside = namespace.as_ref().filter(|_| is_open);
        let internal = |error| ApiError::internal(&error);
        let desired = self.shared.desired();
        let network_of = |endpoint: &Attachment| desired.network_by_vni(endpoint.vni);
        let leading_out = others
            .iter()
            .filter(|it| network_of(it).is_some_and(|it| !it.internal));
        let gateways = leading_out.map(|it| it.gateway.unwrap_or(GatewayChoice::Overlay));
        Ok(Some(choose(Facts {
            host,
            occasion: joining.occasion,
            present: gateways.min_by_key(|it| *it == GatewayChoice::Docker),
            has_ipv6: allocation.chosen.ipv6.is_some(),
            has_namespace: namespace.is_some(),
            has_bridge_port: inside
                .map_or(Ok(None), docker_gateway::find_port)
                .map_err(internal)?
                .is_some(),
            has_default_route: inside
                .map_or(Ok(false), docker_gateway::has_default_route)
                .map_err(internal)?,
            has_room: is_open && self.has_room_on_bridge(),
            may_have_policy: request.inherited.expects_rules
                || policy::is_in_options(&network.options)
                || others
                    .iter()
                    .any(|it| Subject::new(it, network_of(it)).has_policy()),
        })))
    }

    /// Endpoints of `overlay attach` may know the namespace by another path.
    fn others_of_container(
        &self,
        request: &AttachRequest,
        namespace: Option<&Namespace>,
    ) -> Vec<Arc<Attachment>> {
        let directory = self.shared.directory();
        let by_namespace = namespace
            .into_iter()
            .flat_map(|it| directory.all_of_namespace(it.id()));
        directory
            .all_of_path(&request.netns)
            .chain(by_namespace)
            .cloned()
            .collect()
    }

    /// Also counts the containers that are still waiting for their port: many may start at once.
    fn has_room_on_bridge(&self) -> bool {
        let directory = self.shared.directory();
        let has_port = |endpoint: &Attachment| endpoint.bridge_port.is_some();
        let waiting: BTreeSet<_> = (directory.iter())
            .filter(|it| it.has_docker_gateway() && !has_port(it))
            .filter(|it| it.search_order.foreign.is_empty())
            .map(|it| &it.netns)
            .filter(|path| !directory.all_of_path(path).any(|it| has_port(it)))
            .collect();
        // One endpoint of a container holds its port, perhaps before the notification has been read.
        let served = directory.iter().filter(|it| has_port(it)).count();
        let ports = self.shared.gateway_ports.load(Ordering::Relaxed);
        let used = ports.max(served) + waiting.len();
        let pools = self.reconciler.transit_pools();
        used < port_limit(docker_gateway::subnet(), pools, backlog())
    }

    /// A new host decides now, and for good. While it cannot read its firewall, containers get the gateway that rules may rely on.
    fn host_gateway(&mut self, is_docker_recent: bool) -> Result<HostGateway, ApiError> {
        let decided = self.shared.summary().host_gateway;
        if let Some(gateway) = decided {
            return Ok(gateway);
        }
        let mut reason = self.reason_for_own_gateway(is_docker_recent);
        if reason.is_none() {
            let Some(rules) = reliance::rules(self.reconciler.transit_pools()) else {
                warn!(
                    "nft could not list the firewall's rules, so this container gets the agent's gateway; will choose the host's gateway when the next one starts"
                );
                return Ok(HostGateway::Overlay);
            };
            reason = (!rules.is_empty()).then_some("firewall rules rely on it");
        }
        let gateway = reason.map_or(HostGateway::Docker, |_| HostGateway::Overlay);
        let record = GatewayRecord::of(&self.shared.settings.data_dir);
        record
            .write(Some(gateway))
            .map_err(|error| ApiError::internal(&error))?;
        info!(%gateway, reason, "chose the gateway of Docker's containers; outside.gateway changes it");
        self.shared.summary_mut().host_gateway = Some(gateway);
        Ok(gateway)
    }

    fn reason_for_own_gateway(&self, is_docker_recent: bool) -> Option<&'static str> {
        let (settings, pools) = (&self.shared.settings, self.reconciler.transit_pools());
        let has_direct_path = settings.services.skip_firewall || settings.services.xdp != Xdp::Off;
        if !settings.docker.is_for_swarm {
            Some("this host does not follow Docker Swarm")
        } else if !is_docker_recent {
            Some("Docker is older than version 28")
        } else if settings.outside.pools.is_some() || pools.are_legacy || has_direct_path {
            Some("the agent's configuration relies on it")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Facts = Facts {
        host: HostGateway::Docker,
        occasion: Occasion::Start,
        present: None,
        has_ipv6: false,
        has_namespace: true,
        has_bridge_port: false,
        has_default_route: false,
        has_room: true,
        may_have_policy: false,
    };

    #[test]
    fn our_gateway_is_for_what_dockers_cannot_do() {
        use GatewayChoice::*;
        let (host, occasion) = (HostGateway::Overlay, Occasion::Connect);
        for (facts, expected) in [
            (USUAL, Docker),
            (
                Facts {
                    may_have_policy: true,
                    ..USUAL
                },
                Docker,
            ),
            (Facts { host, ..USUAL }, Overlay),
            (
                Facts {
                    host,
                    has_default_route: true,
                    ..USUAL
                },
                Overlay,
            ),
            (
                Facts {
                    has_ipv6: true,
                    ..USUAL
                },
                OverlayIpv6,
            ),
            (
                Facts {
                    has_namespace: false,
                    ..USUAL
                },
                OverlayOldDocker,
            ),
            (
                Facts {
                    has_room: false,
                    ..USUAL
                },
                OverlayOverflow,
            ),
            (
                Facts {
                    has_room: false,
                    has_default_route: true,
                    ..USUAL
                },
                Docker,
            ),
            (Facts { occasion, ..USUAL }, Docker),
            (
                Facts {
                    occasion,
                    may_have_policy: true,
                    ..USUAL
                },
                OverlayRunning,
            ),
            (
                Facts {
                    occasion,
                    may_have_policy: true,
                    has_default_route: true,
                    ..USUAL
                },
                Docker,
            ),
        ] {
            assert_eq!(choose(facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn the_order_of_a_starting_containers_networks_does_not_matter() {
        for has_room in [true, false] {
            let first = Facts { has_room, ..USUAL };
            let second = Facts {
                has_bridge_port: true,
                has_default_route: true,
                ..first
            };

            assert_eq!(choose(first), choose(second), "{first:?}");
        }
    }

    #[test]
    fn a_running_container_keeps_its_gateway() {
        use GatewayChoice::*;
        for host in [HostGateway::Docker, HostGateway::Overlay] {
            for has_room in [true, false] {
                let facts = Facts {
                    host,
                    has_room,
                    occasion: Occasion::Connect,
                    ..USUAL
                };
                let repair = Facts {
                    occasion: Occasion::Repair,
                    ..facts
                };
                for present in [Docker, Overlay, OverlayOverflow] {
                    assert_eq!(
                        choose(Facts {
                            present: Some(present),
                            ..facts
                        }),
                        present
                    );
                }
                assert_eq!(choose(repair), Overlay);
                assert_eq!(
                    choose(Facts {
                        has_bridge_port: true,
                        ..repair
                    }),
                    Docker
                );
            }
        }
    }

    #[test]
    fn an_eighth_of_the_bridge_or_its_subnet_stays_free() {
        let limit = |subnet: &str, pool: &str| {
            let pools = TransitPools {
                ipv4: pool.parse().ok(),
                ..TransitPools::default()
            };
            port_limit(subnet.parse().ok(), pools, 4000)
        };

        assert_eq!(port_limit(None, TransitPools::default(), 1000), 787);
        assert_eq!(limit("", ""), 895);
        assert_eq!(limit("172.18.0.0/16", "172.18.128.0/17"), 895);
        assert_eq!(limit("10.9.0.0/22", "10.9.2.0/23"), 445);
        assert_eq!(limit("10.9.1.0/24", "250.111.0.0/16"), 221);
        assert_eq!(limit("10.9.1.0/31", ""), 0);
    }
}
