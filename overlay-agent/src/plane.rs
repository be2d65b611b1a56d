//! The data plane of a node in a cluster: the owner, and the tasks around it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use overlay_api::types::Event;
use overlay_config::Settings;
use overlay_datapath::{bpf::DropEvents, control::planner::Plan};
use overlay_kernel::netlink::Watcher;
use tokio::{
    sync::{broadcast, mpsc, watch},
    task::{self, JoinSet},
};
use tokio_util::sync::CancellationToken;

use super::{
    Error, audit, events, firewall, flows, names,
    owner::Command,
    shared::Shared,
    sockets,
    start::{self, Senders},
    swarm::{self, SwarmEvent},
    watch as kernel_watch,
};

/// Commands that may wait for the owner; beyond that, senders wait.
const QUEUED_COMMANDS: usize = 256;

/// Access to the data plane.
#[derive(Debug)]
pub(super) struct Plane {
    /// What the owner published.
    pub(super) shared: Arc<Shared>,
    /// To the owner.
    pub(super) commands: mpsc::Sender<Command>,
    /// To the follower of the swarm; none in a static cluster.
    pub(super) swarm: Option<swarm::Handle>,
}

/// The data plane, while there is one.
pub(super) type Planes = watch::Sender<Option<Arc<Plane>>>;

/// Tasks of the agent. Each ends with an error or when it is cancelled; the owner ends when all senders of commands
/// are gone.
pub(super) type BackgroundTasks = JoinSet<Result<&'static str, Error>>;

/// Starts the data plane. After `cancel` everything in the kernel stays.
pub(super) async fn start(
    settings: Settings,
    plan: Plan,
    changes: mpsc::UnboundedSender<SwarmEvent>,
    events: broadcast::Sender<Event>,
    cancel: &CancellationToken,
) -> Result<(Arc<Shared>, mpsc::Sender<Command>, BackgroundTasks), Error> {
    // Before the present state is read, so that no later change is missed.
    let watcher = Watcher::open()?;
    let policies = kernel_watch::policies();
    let interval = settings.audit_interval;
    let (gone, gone_backends) = mpsc::unbounded_channel();
    let senders = Senders { changes, gone };
    let started = task::spawn_blocking(move || start::start(settings, plan, senders)).await;
    let owner = started.unwrap_or(Err(Error::TaskEnded { task: "start" }))?;
    let shared = Arc::clone(&owner.shared);
    let drops = DropEvents::open(&shared.pins)?;

    let (commands, queue) = mpsc::channel(QUEUED_COMMANDS);
    let mut tasks = BackgroundTasks::new();
    tasks.spawn_blocking(move || {
        owner.run(queue);
        Ok("owner")
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let (commands, shared) = (commands.clone(), Arc::clone(&shared));
        async move {
            kernel_watch::watch(watcher, policies, commands, shared).await?;
            Ok("watch")
        }
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let commands = commands.clone();
        async move {
            firewall::watch(commands).await;
            Ok("firewall")
        }
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let (commands, shared) = (commands.clone(), Arc::clone(&shared));
        async move {
            audit::audit_regularly(interval, commands, shared).await;
            Ok("audit")
        }
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let shared = Arc::clone(&shared);
        async move {
            flows::sweep_regularly(shared).await?;
            Ok("flows")
        }
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let shared = Arc::clone(&shared);
        async move {
            sockets::terminate_sockets(gone_backends, shared).await;
            Ok("sockets")
        }
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let shared = Arc::clone(&shared);
        async move {
            events::report(drops, events, shared)
                .await
                .map_err(|source| Error::Serve { source })?;
            Ok("events")
        }
    });
    spawn_until(&mut tasks, cancel.clone(), {
        let shared = Arc::clone(&shared);
        async move {
            names::answer(shared).await;
            Ok("names")
        }
    });
    Ok((shared, commands, tasks))
}

/// Runs a task that never ends by itself, until `cancel`.
pub(super) fn spawn_until(
    tasks: &mut BackgroundTasks,
    cancel: CancellationToken,
    task: impl Future<Output = Result<&'static str, Error>> + Send + 'static,
) {
    tasks.spawn(until(cancel, Box::pin(task)));
}

/// Takes a box, so that Tokio's task is compiled once.
async fn until(
    cancel: CancellationToken,
    task: BoxFuture<'static, Result<&'static str, Error>>,
) -> Result<&'static str, Error> {
    tokio::select! {
        ended = task => ended,
        () = cancel.cancelled() => Ok("cancelled"),
    }
}

/// Waits for all tasks. The first end of a task cancels the others, and is an error unless `may_end` was cancelled
/// before. Cancel only `may_end` to let a task end before the others.
pub(super) async fn finish(
    mut tasks: BackgroundTasks,
    may_end: CancellationToken,
    cancel: CancellationToken,
) -> Result<(), Error> {
    let mut outcome = Ok(());
    while let Some(ended) = tasks.join_next().await {
        let had_to_end = may_end.is_cancelled();
        let ended = ended.unwrap_or(Err(Error::TaskEnded {
            task: "task that panicked",
        }));
        match ended {
            Ok(task) if !had_to_end => outcome = outcome.and(Err(Error::TaskEnded { task })),
            Ok(_) => {}
            Err(error) => outcome = outcome.and(Err(error)),
        }
        may_end.cancel();
        cancel.cancel();
    }
    outcome
}
