//! Keeps the host's edge in step with the tables: the ports that it forwards, their path, and connection tracking.

use std::{fs, time::Duration};

use overlay_datapath::bpf::{Flows, HostConnection, Pins};
use overlay_kernel::netlink::{Connection, Conntrack};
use overlay_model::{DirectPath, HostGateway, PortPath, Protocol, TransitPools, chain};
use tracing::warn;

use super::{DataPlaneError, Owner};
use crate::{
    host_network::{
        at_front,
        boot::{AWAITS_DOCKER, DOCKER_PROXY},
    },
    problems::Kind,
};

/// The failure that is tried again after every command.
pub(super) const FORWARDING: &str = "could not update the host's forwarding";

impl Owner {
    pub(super) fn follow_edge(&mut self) {
        if self.reconciler.are_ports_closed()
            && !AWAITS_DOCKER.is_set(&self.shared.settings.run_dir)
        {
            self.reconciler.set_ports_closed(false);
        }
        // With our gateway, an upgrade would open the ports to clients that the host's rules for IPv4 do not cover.
        let has_proxy = self.shared.summary().host_gateway != Some(HostGateway::Overlay)
            && DOCKER_PROXY.is_set(&self.shared.settings.run_dir);
        let proxy = self.reconciler.set_docker_proxy(has_proxy);
        let ports = proxy.and(self.reconciler.follow_ports());
        match (ports.map_err(DataPlaneError::from))
            .and(self.follow_path())
            .and(self.remove_stale_connections())
        {
            Ok(()) => self.shared.problems.resolve(Kind::DataPlane, FORWARDING),
            Err(error) => self.note_failure(FORWARDING, &error),
        }
    }

    fn port_paths(&self) -> [PortPath; 2] {
        let Some(gateway) = self.reconciler.gateway() else {
            return [PortPath::DirectWithoutGateway; 2];
        };
        if self.shared.settings.services.skip_firewall {
            return [PortPath::DirectBySetting; 2];
        }
        if self.reconciler.are_ports_closed() {
            return [PortPath::Firewall; 2];
        }
        let tables = self.reconciler.tables();
        let implied = if self.reconciler.xdp_status().is_used() {
            PortPath::DirectForXdp
        } else if tables.is_some_and(|it| it.ports.values().any(|port| port.is_direct_return)) {
            PortPath::DirectForReturn
        } else {
            return [PortPath::Firewall; 2];
        };
        gateway.has_bans.map(|has_bans| {
            if has_bans {
                PortPath::FirewallForBans
            } else {
                implied
            }
        })
    }

    /// Open connections stay on the direct path until connection tracking knows them.
    fn follow_path(&mut self) -> Result<(), DataPlaneError> {
        let paths = self.port_paths();
        for (family, wanted) in paths.map(PortPath::direct).into_iter().enumerate() {
            let mut direct = self.reconciler.direct();
            if direct[family] == wanted {
                continue;
            }
            if wanted == DirectPath::None {
                direct[family] = DirectPath::Open;
                self.reconciler.set_direct(direct)?;
                let pools = self.reconciler.transit_pools();
                hand_over(&self.shared.pins, pools, |connection| {
                    let client = connection.client.ip();
                    usize::from(client.is_ipv6()) == family
                        && !pools.iter().any(|pool| pool.contains(&client))
                });
            }
            direct[family] = wanted;
            self.reconciler.set_direct(direct)?;
        }
        let mut summary = self.shared.summary_mut();
        summary.port_paths = paths;
        if summary.ports != self.reconciler.forwarded().ports {
            summary.ports.clone_from(&self.reconciler.forwarded().ports);
        }
        summary.forwards_ipv6 = self.reconciler.forwarded().has_ipv6;
        Ok(())
    }
}

/// Tells connection tracking of open connections that have skipped it. If that fails, it takes them for new ones.
fn hand_over(pins: &Pins, pools: TransitPools, is_wanted: impl Fn(&HostConnection) -> bool) {
    let timeouts = [
        (
            Protocol::Tcp.number(),
            timeout("tcp_timeout_established", 432_000),
        ),
        (Protocol::Udp.number(), timeout("udp_timeout_stream", 120)),
    ];
    let establish = || {
        let mut conntrack = Conntrack::open()?;
        let mut outcome = Ok(());
        for connection in Flows::open(pins)?
            .untracked()?
            .into_iter()
            .filter(&is_wanted)
        {
            let HostConnection {
                protocol,
                client,
                server,
            } = connection;
            let to_front = at_front(pools, server);
            if let Some((_, timeout)) = timeouts.iter().find(|(of, _)| *of == protocol) {
                let connection = Connection {
                    protocol,
                    client,
                    server,
                };
                outcome = outcome.and(conntrack.establish(&connection, to_front, *timeout));
            }
        }
        Ok::<_, DataPlaneError>(outcome?)
    };
    if let Err(error) = establish() {
        warn!(
            error = chain(&error),
            "could not add open connections to connection tracking; the host's firewall may end them"
        );
    }
}

fn timeout(name: &str, default: u64) -> Duration {
    let text = fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"));
    let seconds = text.ok().and_then(|text| text.trim().parse().ok());
    Duration::from_secs(seconds.unwrap_or(default))
}
