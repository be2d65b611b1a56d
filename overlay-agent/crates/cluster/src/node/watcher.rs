//! Watches the managers' state, and sends the view to all receivers.

use std::{mem, net::SocketAddr, sync::atomic::Ordering, time::Duration};

use futures_util::FutureExt as _;
use overlay_model::{ClusterView, chain};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::Shared;
use crate::{
    client::{Client, ClientError, Watch, Watched},
    consensus::first_index,
    server::ErrorKind,
    state::{ViewDelta, ViewUpdate},
};

/// Maximum number of changes that are published together, so that a flood of them does not delay all.
const MAX_TOGETHER: usize = 1000;

/// Number of nodes that are tried as managers while none is found.
const GUESSES: usize = 8;

/// How long a manager gets to hear that this node is ahead of it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Tells a manager with an older state which index this node knows: the managers may have lost entries.
pub(super) async fn report_ahead(client: &Client, manager: SocketAddr, index: u64) {
    // One that does not lead only answers when it has caught up.
    drop(timeout(REPORT_TIMEOUT, client.greet(manager, index)).await);
}

/// Waits for a view from any manager.
pub(super) async fn first(client: &Client) -> Result<ClusterView, ClientError> {
    let mut view = ClusterView::default();
    let mut watch: Watch<ViewUpdate> = client.watch(None);
    loop {
        match watch.next().await {
            Watched::Connected { .. } => {}
            Watched::Change(change) => {
                if apply(&mut view, change.change, 0) == Applied::New {
                    return Ok(view);
                }
            }
            Watched::Lost { error, .. } => {
                if is_final(&error) {
                    return Err(error);
                }
                debug!(error = chain(&error), "waiting for a manager");
            }
        }
    }
}

/// Whether the managers have permanently refused this node.
fn is_final(error: &ClientError) -> bool {
    error
        .refusal()
        .is_some_and(|refusal| refusal.kind == ErrorKind::Forbidden)
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Applied {
    New,
    /// Something before it is missing.
    Gap,
    /// It is older than the view: this manager is behind the others.
    Old,
}

/// Applies an update to a view. The view never goes back, and is not replaced by one before the index `least`.
fn apply(view: &mut ClusterView, update: ViewUpdate, least: u64) -> Applied {
    // A manager that is asked for everything sends all changes since index 0, as long as it remembers them.
    if let ViewUpdate::Whole(_) | ViewUpdate::Changes(ViewDelta { from: 0, .. }) = update {
        let mut whole = ClusterView::default();
        let applied = update.apply_to(&mut whole);
        if applied.is_err() || whole.index < view.index.max(least) || whole.members.is_empty() {
            return Applied::Old;
        }
        *view = whole;
        return Applied::New;
    }
    match update.apply_to(view) {
        Ok(()) => Applied::New,
        Err(gap) => {
            debug!(
                error = chain(&gap),
                "missed an update; requesting the full cluster state"
            );
            Applied::Gap
        }
    }
}

/// Watches the managers; never ends. Changes that arrive while earlier ones are being published are published together:
/// each publication processes the whole view, and there may be thousands of changes.
pub(super) async fn run(shared: &Shared) {
    let mut copy = ClusterView::clone(&shared.received.borrow());
    let client = &shared.client;
    // Everything once: an earlier release may have written the copy, without the fields that it does not know.
    let mut watch: Watch<ViewUpdate> = client.watch(None);
    let (mut is_lost, mut has_all) = (false, false);
    let (mut watched_manager, mut is_ahead) = (None, false);
    let mut generation = shared.generation.subscribe();
    loop {
        let (mut is_new, mut together) = (false, 0);
        let least = first_index(*generation.borrow_and_update());
        if has_all && copy.index < least {
            (watch, has_all) = (client.watch(None), false);
        }
        let mut next = tokio::select! {
            biased;
            // `shared` keeps the sender.
            _ = generation.changed() => continue,
            next = watch.next() => Some(next),
        };
        while let Some(watched) = next {
            match watched {
                Watched::Connected { manager } => {
                    debug!(%manager, "receiving updates from a manager");
                    (is_lost, watched_manager) = (false, Some(manager));
                    shared.is_refused.store(false, Ordering::Relaxed);
                }
                Watched::Lost { error, .. } => {
                    report(&error, is_lost);
                    shared
                        .is_refused
                        .fetch_or(is_final(&error), Ordering::Relaxed);
                    if is_lost {
                        client.guess(some_members(&copy));
                    }
                    if is_lost || client.all_managers().len() == 1 {
                        // They may all return from a snapshot, and write other entries at the indexes that this node knows.
                        watch.leave(None);
                    }
                    is_lost = true;
                }
                Watched::Change(change) => match apply(&mut copy, change.change, least) {
                    Applied::New => (is_new, has_all, is_ahead) = (true, true, false),
                    Applied::Gap => watch = client.watch(None),
                    Applied::Old => {
                        if mem::replace(&mut is_ahead, true) {
                            sleep(REPORT_TIMEOUT).await;
                        } else {
                            info!(
                                "the manager's state is older than this node's; switching to another manager"
                            );
                        }
                        if let Some(manager) = watched_manager {
                            report_ahead(client, manager, copy.index).await;
                        }
                        watch.leave(None);
                    }
                },
            }
            together += 1;
            next = (together < MAX_TOGETHER)
                .then(|| watch.next().now_or_never())
                .flatten();
        }
        if is_new {
            shared.publish(copy.clone());
            shared.find_managers();
            shared.remember_managers();
        }
    }
}

/// Some random nodes: the previous managers may no longer be managers, and others may be.
fn some_members(view: &ClusterView) -> Vec<SocketAddr> {
    let members = view.members.len();
    let first = rand::random_range(0..members.max(1));
    let from_there = view.members.values().cycle().skip(first);
    from_there
        .take(members.min(GUESSES))
        .map(|member| member.control)
        .collect()
}

/// Every attempt fails while no manager responds; only the first failure is a warning.
fn report(error: &ClientError, is_known: bool) {
    let error = chain(error);
    if is_known {
        debug!(error, "still not receiving updates from any manager");
    } else {
        info!(
            error,
            "no manager is sending updates to this node; using the last known state"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use overlay_model::{Availability, Member, NodeId, Role};

    use super::*;
    use crate::state::ViewChange;

    fn view(index: u64) -> ClusterView {
        let id = NodeId::from_random(1);
        let member = Member {
            id,
            hostname: "a".to_owned(),
            role: Role::Manager,
            availability: Availability::Active,
            labels: BTreeMap::new(),
            data_path: "192.0.2.1".parse().unwrap(),
            gossip: "192.0.2.1:7946".parse().unwrap(),
            control: "192.0.2.1:2377".parse().unwrap(),
            joined: 0,
        };
        ClusterView {
            index,
            members: BTreeMap::from([(id, member)]),
            ..ClusterView::default()
        }
    }

    fn whole(view: ClusterView) -> ViewUpdate {
        ViewUpdate::Whole(Box::new(view))
    }

    #[test]
    fn a_view_never_goes_back() {
        let mut known = view(100);

        assert_eq!(apply(&mut known, whole(view(99)), 0), Applied::Old);
        assert_eq!(
            apply(&mut known, whole(ClusterView::default()), 0),
            Applied::Old
        );
        let empty = ClusterView {
            index: 101,
            ..ClusterView::default()
        };
        assert_eq!(apply(&mut known, whole(empty), 0), Applied::Old);
        assert_eq!(known, view(100));
        assert_eq!(apply(&mut known, whole(view(101)), 0), Applied::New);
        assert_eq!(known, view(101));
    }

    #[test]
    fn all_changes_from_the_beginning_replace_a_view() {
        let mut known = ClusterView {
            data_path_port: 1,
            ..view(100)
        };
        let all = |to| {
            let members = view(to).members.into_values().map(Box::new);
            let changes = members.map(ViewChange::Member).collect();
            ViewUpdate::Changes(ViewDelta {
                from: 0,
                to,
                changes,
                pools: Vec::new(),
            })
        };

        assert_eq!(apply(&mut known, all(99), 0), Applied::Old);
        assert_eq!(apply(&mut known, all(100), 0), Applied::New);
        assert_eq!(known, view(100));
    }

    #[test]
    fn changes_of_another_view_ask_for_everything() {
        let mut known = view(100);
        let change = |from, to| {
            let changes = Vec::new();
            ViewUpdate::Changes(ViewDelta {
                from,
                to,
                changes,
                pools: Vec::new(),
            })
        };

        assert_eq!(apply(&mut known, change(98, 101), 0), Applied::Gap);
        assert_eq!(apply(&mut known, change(100, 101), 0), Applied::New);
        assert_eq!(known.index, 101);
    }
}
