//! This node's current host name and addresses. They change with its configuration and its host; the node reports them
//! to the managers, which inform all nodes.

use std::sync::Arc;

use overlay_model::{Availability, ClusterView, chain};
use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::{LocalNode, RETRY_INTERVAL, Shared};
use crate::{
    client::ClientError,
    server::{Host, Managers as _},
};

/// Whether this node has another host name or other addresses in a view.
pub(super) fn is_outdated(view: &ClusterView, local: &LocalNode) -> bool {
    view.members.get(&local.node).is_some_and(|member| {
        member.hostname != local.hostname
            || member.data_path != local.data_path
            || member.gossip != local.gossip
            || member.control != local.control
    })
}

/// Replaces the data about this node in a view by its current data. Behind address translation, the data path begins
/// at the host's own address.
pub(super) fn correct(view: &mut ClusterView, local: &LocalNode) {
    if let Some(member) = view.members.get_mut(&local.node) {
        member.hostname.clone_from(&local.hostname);
        member.data_path = local.source();
        member.gossip = local.gossip;
        member.control = local.control;
    }
}

/// Reports this node's addresses whenever the managers have others. Never ends.
pub(super) async fn report(shared: &Shared) {
    let mut received = shared.received.subscribe();
    let mut is_reported = false;
    loop {
        let is_elsewhere = |view: &Arc<ClusterView>| is_outdated(view, &shared.local.borrow());
        if received.wait_for(is_elsewhere).await.is_err() {
            return std::future::pending().await;
        }
        let host = host(shared);
        match shared.relocate(&host).await {
            Ok(()) => {
                let (hostname, address) = (host.hostname, host.data_path);
                info!(hostname, %address, "reported this node's hostname and addresses to the managers");
                is_reported = false;
            }
            Err(error) if is_reported => {
                debug!(
                    error = chain(&error),
                    "still unable to report this node's hostname and addresses"
                );
            }
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not report this node's hostname and addresses to the managers; retrying"
                );
                is_reported = true;
            }
        }
        // The next view shows whether it is right.
        sleep(RETRY_INTERVAL).await;
    }
}

impl Shared {
    /// A manager that leads updates the state itself: the others cannot reach it at its new address yet.
    async fn relocate(&self, host: &Host) -> Result<(), ClientError> {
        let managing = self.managing.borrow().clone();
        if let Some(managing) = managing {
            let relocated = managing
                .manager
                .relocate(self.id, host.clone(), host.control);
            if relocated.await.is_ok() {
                return Ok(());
            }
        }
        self.client.relocate(host).await
    }
}

fn host(shared: &Shared) -> Host {
    let local = shared.local.borrow();
    let view = shared.view.borrow();
    let member = view.members.get(&local.node);
    local.host(member.map_or(Availability::Active, |member| member.availability))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, net::SocketAddr};

    use overlay_model::{Member, NodeId, Role};

    use super::*;

    #[test]
    fn a_nodes_own_addresses_replace_those_that_the_managers_have() {
        let at = |number, port| SocketAddr::from(([192, 0, 2, number], port));
        let local = LocalNode {
            node: NodeId::from_random(7),
            hostname: "a".to_owned(),
            listen: "0.0.0.0:2377".parse().unwrap(),
            control: at(9, 2377),
            gossip: at(9, 7946),
            data_path: at(9, 0).ip(),
            behind: None,
            managers: Vec::new(),
            is_manager: false,
            epoch: None,
            configured: None,
            docker: None,
        };
        let member = Member {
            id: local.node,
            hostname: "a".to_owned(),
            role: Role::Worker,
            availability: Availability::Active,
            labels: BTreeMap::new(),
            data_path: at(1, 0).ip(),
            gossip: at(1, 7946),
            control: at(1, 2377),
            joined: 0,
        };
        let mut view = ClusterView {
            members: BTreeMap::from([(local.node, member)]),
            ..ClusterView::default()
        };

        assert!(is_outdated(&view, &local));
        correct(&mut view, &local);
        assert_eq!(view.members[&local.node].control, at(9, 2377));
        assert!(!is_outdated(&view, &local));
        assert!(
            !is_outdated(&ClusterView::default(), &local),
            "it was removed"
        );

        let translated = LocalNode {
            behind: Some([10, 0, 0, 9].into()),
            ..local
        };
        assert!(!is_outdated(&view, &translated));
        correct(&mut view, &translated);
        assert_eq!(
            view.members[&translated.node].data_path,
            translated.source()
        );
    }
}
