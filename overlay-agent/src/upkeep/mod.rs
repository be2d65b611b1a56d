//! Starts the owner, and the tasks that keep the data plane in order while it runs.
//!
//! | task | input | output |
//! |---|---|---|
//! | `netlink` | notifications about links, addresses, routes and xfrm policies | commands to the owner |
//! | `firewall` | notifications about nftables and forwarding; time | repairs of the gateway's rules |
//! | `conntrack` | endpoints and ports that are gone | connection tracking without their entries |
//! | `audit` | time; failed repairs | repairs |
//! | `flows` | time | flow tables without expired flows |
//! | `sockets` | backends that are gone | terminated sockets in containers |
//! | `groups` | the ring buffer of membership reports | the multicast groups of endpoints |
//! | `captures` | the host's packet sockets | packets that pass the host ends at which somebody captures |
//! | `lanes` | time | resets of abandoned lanes |
//! | `drops` | the ring buffer of sampled drops | events for `overlay monitor` |
//! | `dns` | changes of names and endpoints | the DNS server, its sockets and its state |

mod audit;
mod captures;
mod conntrack;
mod container_links;
pub(crate) mod data_directory;
pub(crate) mod dns;
mod drops;
mod firewall;
mod flows;
mod groups;
mod lanes;
mod netlink;
mod sockets;

use std::{mem, sync::Arc};

use overlay_api::types::Event;
use overlay_config::Settings;
use overlay_datapath::{
    bpf::{DnsWantedEvents, DropEvents, MembershipEvents},
    control::planner::Plan,
};
use overlay_kernel::netlink::Watcher;
use tokio::{
    sync::{Notify, broadcast, mpsc},
    task,
};

use self::sockets::SocketTerminator;
pub(crate) use self::{audit::audit, drops::BACKLOG as EVENT_BACKLOG};
use crate::{
    owner::{self, Command, DataPlaneError, Listeners, OnChange},
    problems::Problems,
    shared::Shared,
    supervisor::{Supervisor, TaskError},
};

/// Capacity of the owner's command queue; senders wait when it is full.
const QUEUED_COMMANDS: usize = 256;

/// Starts the data plane. The kernel state is left in place when its tasks end.
pub(crate) async fn start(
    settings: Settings,
    plan: Plan,
    on_change: OnChange,
    (events, problems): (broadcast::Sender<Event>, Arc<Problems>),
    tasks: &mut Supervisor,
) -> Result<(Arc<Shared>, mpsc::Sender<Command>), DataPlaneError> {
    // Subscribe before reading the current state, so that no change is missed.
    let watcher = Watcher::open()?;
    let policies = netlink::policies();
    let interval = settings.audit_interval;
    let (gone, gone_backends) = mpsc::unbounded_channel();
    let (to_dns, changes) = mpsc::unbounded_channel();
    let listeners = Listeners {
        on_change: Box::new(move |change| {
            // Nobody listens if the DNS server is turned off.
            drop(to_dns.send(change.clone()));
            on_change(change);
        }),
        backend_cleanup: Box::new(SocketTerminator::new(gone)),
        problems,
    };
    let started = task::spawn_blocking(move || {
        let mut inherited = dns::inherit(&settings);
        let namespace = inherited.namespace.take().map(Arc::new);
        owner::start(settings, plan, namespace, listeners).map(|owner| (owner, inherited))
    });
    let (owner, mut inherited) = started.await.map_err(|_panic| TaskError::Panicked)??;
    let state = Arc::clone(owner.shared());
    state.names.inherit(mem::take(&mut inherited.remote_names));
    let ring = DropEvents::open(&state.pins)?;

    let reports = MembershipEvents::open(&state.pins)?;
    let queries = DnsWantedEvents::open(&state.pins)?;
    let device_changed = Arc::new(Notify::new());
    let (sender, queue) = mpsc::channel(QUEUED_COMMANDS);
    let (commands, shared) = (|| sender.clone(), || Arc::clone(&state));
    tasks.spawn_blocking("owner", move || owner.run(queue));
    tasks.spawn(
        "netlink",
        netlink::watch(
            watcher,
            policies,
            Arc::clone(&device_changed),
            commands(),
            shared(),
        ),
    );
    tasks.spawn("captures", captures::watch(device_changed, commands()));
    tasks.spawn("groups", groups::track(reports, commands(), shared()));
    tasks.spawn("firewall", firewall::watch(commands(), shared()));
    tasks.spawn("conntrack", conntrack::sweep(commands(), shared()));
    tasks.spawn(
        "audit",
        audit::audit_periodically(interval, commands(), shared()),
    );
    tasks.spawn_graceful("flows", flows::sweep_periodically(shared(), tasks.token()));
    tasks.spawn(
        "sockets",
        sockets::terminate_sockets(gone_backends, shared()),
    );
    tasks.spawn("lanes", lanes::tidy(shared()));
    tasks.spawn("drops", drops::report(ring, events, shared()));
    tasks.spawn(
        "DNS",
        dns::run(
            shared(),
            inherited,
            dns::LoopbackInputs { queries, changes },
        ),
    );
    Ok((state, sender))
}
