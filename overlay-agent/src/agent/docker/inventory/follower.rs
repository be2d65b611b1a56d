//! Feeds the inventory. Events only say when to look: one that is lost delays a change until the next list.
//!
//! No event waits for an answer of Docker. On a busy host that can take half a minute, in which a new task becomes healthy and
//! Docker ends its predecessor. Docker also drops events for a slow reader.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::StreamExt as _;
use overlay_docker::engine::{
    Container, ContainerEvent, ContainerId, ContainerState, Engine, EngineError, EngineEvent,
    ListedContainer, Listing, Signal,
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::{self, AbortHandle, JoinSet},
    time::{Instant, sleep_until, timeout},
};

use super::{Inventory, inspect};

/// Time between two lists of all containers, and after one has failed.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(2));

/// How many of a list's containers are inspected at once, and how long the others wait for one that Docker is slow with.
const TURNS: (usize, Duration) = (4, Duration::from_secs(2));

/// How long a container that has left its only network may take to end. If it does, Docker need not be asked.
const ENDING_TIME: Duration = Duration::from_secs(1);

/// What has happened. The inventory already shows it, and may have changed again.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// It comes about 0.1 s before the container runs. An inspection would wait until then.
    Created(Arc<ListedContainer>),
    /// The container need not run.
    Inspected {
        container: Arc<Container>,
        /// False if the inventory had just this.
        is_news: bool,
    },
    /// It is only inspected again on request, or at its next event or list.
    Unreadable(ContainerId, Arc<EngineError>),
    Health(ContainerId),
    Signalled(ContainerId, Signal),
    Ended(ContainerId),
    Removed(ContainerId),
    Listed(Arc<Result<Lists, EngineError>>),
}

/// The containers that Docker lists.
#[derive(Debug)]
pub(crate) struct Lists {
    /// When Docker was asked.
    pub(crate) asked: Instant,
    pub(crate) running: Listing<ListedContainer>,
    /// Also those that do not run: in the first list, and if some were removed since the last such list.
    pub(crate) all: Option<Vec<ListedContainer>>,
    /// Whether `all` may lack containers that were created meanwhile. Another such list follows.
    pub(crate) is_outdated: bool,
}

/// A queue of all changes for one reader, which therefore delays no other.
pub(crate) struct Feed {
    changes: mpsc::UnboundedReceiver<Change>,
    requests: mpsc::UnboundedSender<(ContainerId, Instant)>,
}

impl Feed {
    /// `None` once the connection has ended.
    pub(crate) async fn next(&mut self) -> Option<Change> {
        self.changes.recv().await
    }

    /// Has a container inspected after a delay at the latest.
    pub(crate) fn inspect(&self, id: &ContainerId, delay: Duration) {
        // The next connection inspects all.
        drop(self.requests.send((id.clone(), Instant::now() + delay)));
    }
}

/// An inspection whose answer has not come.
struct Pending {
    task: AbortHandle,
    begins: Instant,
}

/// It lives as long as one connection to Docker.
pub(crate) struct Follower<'a> {
    inventory: &'a Inventory,
    engine: &'a Engine,
    feeds: Vec<mpsc::UnboundedSender<Change>>,
    requester: mpsc::UnboundedSender<(ContainerId, Instant)>,
    requests: mpsc::UnboundedReceiver<(ContainerId, Instant)>,
    inspections: JoinSet<(ContainerId, Result<Container, EngineError>)>,
    /// The newest inspection of each container. An event makes it obsolete.
    pending: BTreeMap<ContainerId, Pending>,
    turns: Arc<Semaphore>,
    /// The entries of new containers in Docker's list.
    creations: JoinSet<Result<Option<ListedContainer>, EngineError>>,
    listing: JoinSet<Result<Lists, EngineError>>,
    /// Whether the next list is to have the containers that do not run, too.
    wants_all: bool,
    /// Whether containers were created since Docker was asked for the list.
    has_created: bool,
    /// Until Docker has answered with a list, a container may run although the inventory lacks it.
    has_listed: bool,
}

impl<'a> Follower<'a> {
    pub(crate) fn new(inventory: &'a Inventory, engine: &'a Engine) -> Self {
        inventory.doubt_all();
        let (requester, requests) = mpsc::unbounded_channel();
        Self {
            inventory,
            engine,
            feeds: Vec::new(),
            requester,
            requests,
            inspections: JoinSet::new(),
            pending: BTreeMap::new(),
            turns: Arc::new(Semaphore::new(TURNS.0)),
            creations: JoinSet::new(),
            listing: JoinSet::new(),
            wants_all: true,
            has_created: false,
            has_listed: false,
        }
    }

    pub(crate) fn feed(&mut self) -> Feed {
        let (sender, changes) = mpsc::unbounded_channel();
        self.feeds.push(sender);
        let requests = self.requester.clone();
        Feed { changes, requests }
    }

    /// Runs until the events end. `other` gets those that are not about containers.
    pub(crate) async fn run(mut self, other: impl Fn(&EngineEvent)) -> EngineError {
        let mut events = pin!(self.engine.events());
        let mut due = Instant::now();
        loop {
            tokio::select! {
                biased;
                event = events.next() => match event {
                    Some(Ok(EngineEvent::Container(id, event))) => self.handle(id, event),
                    Some(Ok(event)) => other(&event),
                    Some(Err(error)) => return error,
                    None => return EngineError::Ended,
                },
                Some(listed) = self.creations.join_next() => {
                    // Otherwise it is inspected when it has started.
                    if let Ok(Ok(Some(listed))) = listed {
                        self.publish(&Change::Created(listed.into()));
                    }
                }
                Some(ended) = self.inspections.join_next_with_id() => {
                    // Otherwise it was aborted.
                    if let Ok((task, (id, found))) = ended {
                        self.finish_inspection(task, id, found);
                    }
                }
                Some((id, at)) = self.requests.recv() => {
                    if self.pending.get(&id).is_none_or(|it| at < it.begins) {
                        self.inspect(id, at, None);
                    }
                }
                () = sleep_until(due), if self.listing.is_empty() => {
                    due = Instant::now() + INTERVALS.0;
                    self.list();
                }
                Some(Ok(mut lists)) = self.listing.join_next() => {
                    if let Ok(lists) = &mut lists {
                        self.finish_list(lists);
                    } else {
                        (self.wants_all, due) = (true, Instant::now() + INTERVALS.1);
                    }
                    self.publish(&Change::Listed(lists.into()));
                }
            }
        }
    }

    fn publish(&self, change: &Change) {
        for feed in &self.feeds {
            // The readers live as long as the connection.
            drop(feed.send(change.clone()));
        }
    }

    fn handle(&mut self, id: ContainerId, event: ContainerEvent) {
        let (known, is_pending) = (self.inventory.get(&id), self.pending.contains_key(&id));
        let now = Instant::now();
        match (event, known) {
            (ContainerEvent::Created, _) => {
                self.has_created = true;
                let engine = self.engine.clone();
                self.creations
                    .spawn(async move { engine.listed(&id).await });
            }
            // Its start or the next list will show it.
            (ContainerEvent::Changed | ContainerEvent::Disconnected, None)
                if self.has_listed && !is_pending => {}
            (ContainerEvent::Disconnected, Some(known))
                if known.endpoints.len() == 1 && !is_pending =>
            {
                self.inspect(id, now + ENDING_TIME, None);
            }
            (ContainerEvent::Health(health), Some(known)) => {
                self.inventory.insert(Container {
                    health,
                    ..Arc::unwrap_or_clone(known)
                });
                self.publish(&Change::Health(id.clone()));
                // The answer that is under way may have the former health.
                if is_pending {
                    self.inspect(id, now, None);
                }
            }
            (
                ContainerEvent::Started
                | ContainerEvent::Changed
                | ContainerEvent::Disconnected
                | ContainerEvent::Health(_),
                _,
            ) => self.inspect(id, now, None),
            (ContainerEvent::Signalled(signal), _) => self.publish(&Change::Signalled(id, signal)),
            (ContainerEvent::Ended, known) => {
                self.end(&id);
                // Somebody may wait for its first inspection.
                if is_pending && known.is_none() {
                    self.inspect(id, now, None);
                }
            }
            (ContainerEvent::Removed, _) => self.remove(id),
        }
    }

    fn end(&mut self, id: &ContainerId) {
        if let Some(obsolete) = self.pending.remove(id) {
            obsolete.task.abort();
        }
        self.inventory.remove(id);
        self.publish(&Change::Ended(id.clone()));
    }

    fn remove(&mut self, id: ContainerId) {
        self.end(&id);
        self.wants_all = true;
        self.publish(&Change::Removed(id));
    }

    /// Replaces any inspection of the container that is pending.
    fn inspect(&mut self, id: ContainerId, begins: Instant, turns: Option<Arc<Semaphore>>) {
        let (engine, container) = (self.engine.clone(), id.clone());
        let task = self.inspections.spawn(async move {
            sleep_until(begins).await;
            let found = in_turn(turns.as_deref(), inspect(&engine, container.as_str())).await;
            (container, found)
        });
        if let Some(obsolete) = self.pending.insert(id, Pending { task, begins }) {
            obsolete.task.abort();
        }
    }

    fn finish_inspection(
        &mut self,
        task: task::Id,
        id: ContainerId,
        found: Result<Container, EngineError>,
    ) {
        if self.pending.get(&id).is_none_or(|it| it.task.id() != task) {
            return;
        }
        self.pending.remove(&id);
        let before = self.inventory.get(&id);
        let container = match found {
            Ok(container) if container.is_running() => self.inventory.insert(container),
            Ok(container) => {
                self.end(&id);
                container.into()
            }
            Err(error) if error.is_not_found() => return self.remove(id),
            Err(error) => return self.publish(&Change::Unreadable(id, error.into())),
        };
        let is_news = before.is_none_or(|before| before != container);
        self.publish(&Change::Inspected { container, is_news });
    }

    fn list(&mut self) {
        let (engine, wants_all) = (self.engine.clone(), std::mem::take(&mut self.wants_all));
        self.has_created = false;
        self.listing.spawn(async move {
            let asked = Instant::now();
            let running = engine.running().await?;
            let all = if wants_all {
                Some(engine.containers().await?)
            } else {
                None
            };
            Ok(Lists {
                asked,
                running,
                all,
                is_outdated: false,
            })
        });
    }

    /// Inspects the containers that the list shows otherwise than the inventory. Either may be the older.
    fn finish_list(&mut self, lists: &mut Lists) {
        (lists.is_outdated, self.has_listed) = (self.has_created, true);
        self.wants_all |= lists.is_outdated && lists.all.is_some();
        let mut unlisted = BTreeSet::from_iter(self.inventory.identifiers());
        let mut due = Vec::new();
        for listed in &lists.running.objects {
            if listed.state != ContainerState::Running {
                continue;
            }
            unlisted.remove(&listed.id);
            let known = self.inventory.get(&listed.id);
            if known.is_none_or(|known| !is_alike(&known, listed)) {
                due.push(listed.id.clone());
            }
        }
        for id in unlisted {
            if self.inventory.get(&id).is_some() {
                due.push(id);
            } else {
                // It has ended while the agent was not connected.
                self.inventory.remove(&id);
            }
        }
        let now = Instant::now();
        for id in due {
            if self.pending.get(&id).is_none_or(|it| now < it.begins) {
                self.inspect(id, now, Some(Arc::clone(&self.turns)));
            }
        }
    }
}

/// Compares what events would have announced.
fn is_alike(known: &Container, listed: &ListedContainer) -> bool {
    let endpoints = known.endpoints.iter().map(|it| &it.id);
    known.name == listed.name
        && listed.health.is_none_or(|health| health == known.health)
        && endpoints.eq(listed.endpoints.iter().map(|it| &it.id))
}

async fn in_turn<T>(turns: Option<&Semaphore>, asking: impl Future<Output = T>) -> T {
    let mut asking = pin!(asking);
    if let Some(turns) = turns {
        let _turn = turns.acquire().await;
        if let Ok(answer) = timeout(TURNS.1, &mut asking).await {
            return answer;
        }
    }
    asking.await
}
