//! How the comparisons wait for a change of the cluster.

use std::{future::pending, sync::Arc};

use overlay_model::ClusterView;
use tokio::sync::watch;

use crate::{
    agent::Agent,
    member::{Access, Plane},
};

/// Reports every new view, and when this node enters or leaves its cluster.
pub(super) struct ClusterChanges {
    planes: watch::Receiver<Option<Arc<Plane>>>,
    /// `None` in a static cluster.
    memberships: Option<watch::Receiver<Option<Arc<Access>>>>,
    view: Option<watch::Receiver<Arc<ClusterView>>>,
}

impl ClusterChanges {
    pub(super) fn new(agent: &Agent) -> Self {
        let mut changes = Self {
            planes: agent.planes.clone(),
            memberships: agent.lifecycle.as_ref().map(|it| it.subscribe()),
            view: None,
        };
        changes.watch_view();
        changes
    }

    pub(super) async fn next(&mut self) {
        let is_new_membership = tokio::select! {
            () = changed(Some(&mut self.planes)) => false,
            () = changed(self.view.as_mut()) => false,
            () = changed(self.memberships.as_mut()) => true,
        };
        if is_new_membership {
            self.watch_view();
        }
    }

    fn watch_view(&mut self) {
        let memberships = self.memberships.as_ref();
        let access = memberships.and_then(|memberships| memberships.borrow().clone());
        self.view = access.map(|access| access.view.clone());
    }
}

/// Waits for ever if there is no sender.
pub(super) async fn changed<T>(receiver: Option<&mut watch::Receiver<T>>) {
    if let Some(receiver) = receiver
        && receiver.changed().await.is_ok()
    {
        return;
    }
    pending::<()>().await;
}
