//! Keeps connection tracking right about busy TCP connections to the outside, of which it sees only ten packets a second.
//!
//! It must accept segments far beyond the last one that it has seen. And since it misses acknowledgements, it would
//! forget an idle connection after minutes instead of days.
//!
//! Input: the ring buffer of busy connections, and time. Output: changes of tracked connections.

use std::{fs, io, mem, sync::Arc, time::Duration};

use overlay_datapath::bpf::{BusyConnection, BusyConnections, BusyEvents};
use overlay_kernel::netlink::{self, Conntrack, TcpConnection, TcpPhase, Tracked};
use overlay_model::chain;
use tokio::task;
use tracing::{debug, warn};

use crate::{owner::DataPlaneError, shared::Shared, supervisor::TaskError};

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_mins(1);

/// Answers the programs' requests. Without an answer, the kernel goes on forwarding the connection.
pub(super) async fn grant(mut wanted: BusyEvents, shared: Arc<Shared>) -> io::Result<()> {
    let mut tables = None;
    let mut has_warned = false;
    loop {
        let connection = wanted.next().await?;
        let open = tables.take().map_or_else(|| Tables::open(&shared), Ok);
        match open.and_then(|mut open| open.grant(connection).map(|()| open)) {
            Ok(open) => tables = Some(open),
            Err(error) if !mem::replace(&mut has_warned, true) => warn!(
                error = chain(&error),
                "TCP to the outside takes the kernel's slower path; run `modprobe nf_conntrack_netlink`"
            ),
            Err(_) => {}
        }
        task::consume_budget().await;
    }
}

/// Sweeps until it is cancelled.
pub(super) async fn sweep_periodically(shared: Arc<Shared>) -> Result<(), DataPlaneError> {
    loop {
        let shared = Arc::clone(&shared);
        let swept = task::spawn_blocking(move || {
            let timeouts = Timeouts::read();
            shared.tracking.look();
            if let Err(error) = Tables::open(&shared).and_then(|mut tables| tables.sweep(timeouts))
            {
                debug!(
                    error = chain(&error),
                    "could not check the busy connections"
                );
            }
            timeouts.interval()
        });
        tokio::time::sleep(swept.await.map_err(|_panicked| TaskError::Panicked)?).await;
    }
}

struct Tables {
    busy: BusyConnections,
    conntrack: Conntrack,
}

impl Tables {
    fn open(shared: &Shared) -> Result<Self, DataPlaneError> {
        Ok(Self {
            busy: BusyConnections::open(&shared.pins)?,
            conntrack: Conntrack::open()?,
        })
    }

    fn grant(&mut self, connection: BusyConnection) -> Result<(), DataPlaneError> {
        match if_tracked(self.conntrack.make_liberal(&tracked(connection)))? {
            Some(()) => Ok(self.busy.grant(connection)?),
            None => Ok(self.busy.remove(connection)?),
        }
    }

    fn sweep(&mut self, timeouts: Timeouts) -> Result<(), DataPlaneError> {
        for (connection, is_granted) in self.busy.list()? {
            let found = if_tracked(self.conntrack.get(&tracked(connection)))?;
            let Some(found) = found.filter(|found| found.phase != TcpPhase::Closed) else {
                self.busy.remove(connection)?;
                continue;
            };
            if !is_granted {
                self.grant(connection)?;
            }
            if timeouts.is_too_short(found) {
                if_tracked(
                    self.conntrack
                        .set_timeout(&tracked(connection), timeouts.established),
                )?;
            }
        }
        Ok(())
    }
}

fn tracked(connection: BusyConnection) -> TcpConnection {
    TcpConnection {
        client: connection.client(),
        server: connection.server(),
    }
}

fn if_tracked<T>(result: Result<T, netlink::Error>) -> Result<Option<T>, netlink::Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// How long the host tracks a TCP connection after its last packet.
#[derive(Clone, Copy)]
struct Timeouts {
    established: Duration,
    /// While data seems not to be acknowledged, or to be sent again and again.
    troubled: [Duration; 2],
    /// After a reset, which may leave it established.
    reset: Duration,
}

impl Timeouts {
    fn read() -> Self {
        let read = |name: &str, default| {
            let path = format!("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_{name}");
            let seconds = fs::read_to_string(path)
                .ok()
                .and_then(|text| text.trim().parse().ok());
            Duration::from_secs(seconds.unwrap_or(default))
        };
        Self {
            established: read("established", 432_000),
            troubled: [read("unacknowledged", 300), read("max_retrans", 300)],
            reset: read("close", 10),
        }
    }

    /// Short enough to find a connection well before it expires.
    fn interval(self) -> Duration {
        (self.troubled[0].min(self.troubled[1]) / 5).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    /// Whether a connection has the timeout of a troubled one. If `established` is no longer, it may have that one.
    fn is_too_short(self, found: Tracked) -> bool {
        let troubled = self.troubled[0].max(self.troubled[1]);
        found.phase == TcpPhase::Established
            && troubled < self.established
            && self.reset < found.timeout
            && found.timeout <= troubled
    }
}
