//! Keeps the host's connection tracking right about connections that the programs carry. Its entries are copies of theirs:
//! they let the host's rules place the few packets that they see, and they keep source ports reserved.
//!
//! Input: the ring buffer of connections that the kernel could not place, and sweeps. Output: changes of tracked connections.

use std::{fs, io, mem, net::SocketAddr, sync::Arc, time::Duration};

use overlay_datapath::bpf::{Flows, HostConnection, TrackingChanges, UntrackedEvents};
use overlay_kernel::netlink::{Connection, Conntrack, Translation};
use overlay_model::{Protocol, chain};
use tokio::task;
use tracing::{debug, warn};

use crate::{owner::DataPlaneError, shared::Shared};

/// Answers the programs' requests. Without an answer, they carry a connection past the host's rules.
pub(super) async fn answer(mut wanted: UntrackedEvents, shared: Arc<Shared>) -> io::Result<()> {
    let mut tables = None;
    let mut has_warned = false;
    loop {
        let connection = wanted.next().await?;
        let open = || Ok::<_, DataPlaneError>((Flows::open(&shared.pins)?, Conntrack::open()?));
        let answered = tables.take().map_or_else(open, Ok).and_then(|mut open| {
            if let Some(connection) = open.0.host_connection(connection)? {
                establish(&mut open.1, &shared, &connection, &Timeouts::read())?;
            }
            Ok(open)
        });
        match answered {
            Ok(open) => tables = Some(open),
            Err(error) if !mem::replace(&mut has_warned, true) => warn!(
                error = chain(&error),
                "could not update connection tracking; new firewall rules may not apply to open connections; run `modprobe nf_conntrack_netlink`"
            ),
            Err(_) => {}
        }
        task::consume_budget().await;
    }
}

/// Applies what a sweep has found. That may take a while.
pub(super) fn follow(shared: &Shared, changes: &TrackingChanges) {
    shared.tracking.look();
    if changes.idle.is_empty() && changes.ended.is_empty() {
        return;
    }
    let apply = || {
        let (mut conntrack, timeouts) = (Conntrack::open()?, Timeouts::read());
        for connection in &changes.ended {
            conntrack.remove(&original(connection))?;
        }
        let mut idle = changes.idle.iter();
        idle.try_for_each(|connection| establish(&mut conntrack, shared, connection, &timeouts))
    };
    if let Err(error) = apply() {
        debug!(
            error = chain(&error),
            "could not update connection tracking"
        );
    }
}

fn establish(
    conntrack: &mut Conntrack,
    shared: &Shared,
    connection: &HostConnection,
    timeouts: &Timeouts,
) -> Result<(), DataPlaneError> {
    // The same as the agent's rules make of a client's first packet.
    let to_programs = || {
        let pools = shared.transit_pools()?;
        let mut addresses = pools.iter().map(|pool| pool.network());
        let address = addresses.find(|it| it.is_ipv4() == connection.server.is_ipv4())?;
        let destination = SocketAddr::new(address, connection.server.port());
        Some(Translation::Destination(destination))
    };
    let Some(translation) = connection
        .source
        .map(Translation::Source)
        .or_else(to_programs)
    else {
        return Ok(());
    };
    let timeout = if connection.protocol == Protocol::Tcp.number() {
        timeouts.tcp
    } else {
        timeouts.udp
    };
    Ok(conntrack.establish(&original(connection), translation, timeout)?)
}

fn original(connection: &HostConnection) -> Connection {
    Connection {
        protocol: connection.protocol,
        client: connection.client,
        server: connection.server,
    }
}

/// How long the host tracks an established connection after its last packet.
struct Timeouts {
    tcp: Duration,
    udp: Duration,
}

impl Timeouts {
    fn read() -> Self {
        let read = |name: &str, default| {
            let text = fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"));
            let seconds = text.ok().and_then(|text| text.trim().parse().ok());
            Duration::from_secs(seconds.unwrap_or(default))
        };
        Self {
            tcp: read("tcp_timeout_established", 432_000),
            udp: read("udp_timeout_stream", 120),
        }
    }
}
