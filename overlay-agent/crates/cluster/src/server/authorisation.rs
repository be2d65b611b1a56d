//! Authorisation: which clients can call which route.

use overlay_model::Role;

use super::{ErrorKind, MemberStatus, Privilege, ServerError};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Route {
    Join,
    /// Get a new certificate.
    Renew,
    /// Ask whether the node's consensus log can be deleted.
    Release,
    /// Report a new host name or new addresses.
    Relocate,
    Watch,
    /// Send a request to the state machine.
    Request(Privilege),
    /// Take part in consensus.
    Raft,
}

impl Route {
    /// Whether the route accepts a genuine certificate that has expired or is not valid yet. With such a certificate a
    /// node can only get a new one: that restores a swarm that was off for long, or a host whose clock was wrong.
    pub const fn ignores_validity_period(self) -> bool {
        match self {
            Self::Renew => true,
            Self::Join
            | Self::Release
            | Self::Relocate
            | Self::Watch
            | Self::Request(_)
            | Self::Raft => false,
        }
    }
}

/// Whether a client without a certificate, or a node with this role, may call the route.
///
/// # Errors
/// The refusal, with Docker's error message if it has one.
pub fn authorise(route: Route, role: Option<Role>) -> Result<(), ServerError> {
    match (route, role) {
        (Route::Join, None)
        | (
            Route::Renew
            | Route::Release
            | Route::Relocate
            | Route::Watch
            | Route::Request(Privilege::Node),
            Some(_),
        )
        | (Route::Request(Privilege::Manager) | Route::Raft, Some(Role::Manager)) => Ok(()),
        (Route::Join, Some(_)) => Err(ServerError::new(
            ErrorKind::Conflict,
            "This node is already part of a swarm.",
        )
        .with_help("run `overlay swarm leave`, then join again")),
        (Route::Request(Privilege::Manager), Some(Role::Worker)) => Err(ServerError::new(
            ErrorKind::Forbidden,
            "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster \
             state. Please run this command on a manager node or promote the current node to a \
             manager.",
        )),
        (Route::Raft, Some(Role::Worker)) => Err(ServerError::new(
            ErrorKind::Forbidden,
            "This node is not a swarm manager: only managers take part in consensus.",
        )),
        (
            Route::Renew
            | Route::Release
            | Route::Relocate
            | Route::Watch
            | Route::Request(_)
            | Route::Raft,
            None,
        ) => Err(ServerError::new(
            ErrorKind::Unauthenticated,
            "this request requires a cluster node certificate, but none was presented",
        )
        .with_help("run `overlay swarm join` first")),
    }
}

/// Adjusts the status of a node for consensus and renewals. A manager that may be behind lets every caller update it by
/// consensus. A voter takes part until it no longer votes: with two managers, the leader cannot leave without the
/// other. Renewals are not decided here: the leader checks the agreed state.
pub(super) fn status_for(
    route: Route,
    status: MemberStatus,
    votes: impl FnOnce() -> bool,
) -> MemberStatus {
    match (status, route) {
        // The others may still wait for a node that has left, and it must be able to end that.
        (_, Route::Renew)
        | (MemberStatus::UnknownWhileBehind, Route::Raft | Route::Release)
        | (MemberStatus::Removed, Route::Release) => MemberStatus::Unknown,
        (MemberStatus::Member(Role::Manager), _) => status,
        (_, Route::Raft) if votes() => MemberStatus::Unknown,
        (status, _) => status,
    }
}

/// The role of a node with a valid certificate.
///
/// # Errors
/// The node was removed, or this manager does not know.
pub fn effective_role(certified: Role, status: MemberStatus) -> Result<Role, ServerError> {
    match status {
        MemberStatus::Member(role) => Ok(role.min(certified)),
        MemberStatus::Unknown => Ok(certified),
        MemberStatus::UnknownWhileBehind => Err(ServerError::unavailable(
            "this manager has no leader and does not know this node",
        )),
        MemberStatus::Removed => Err(removed()),
    }
}

/// The refusal for a removed node.
pub(crate) fn removed() -> ServerError {
    ServerError::new(
        ErrorKind::Forbidden,
        "this node was removed from the cluster",
    )
    .with_help("run `overlay swarm leave --force`, then join again if needed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_table() {
        use ErrorKind::{Conflict, Forbidden, Unauthenticated};
        use Role::{Manager, Worker};
        let node = Route::Request(Privilege::Node);
        let manager = Route::Request(Privilege::Manager);
        let table = [
            (Route::Join, [None, Some(Conflict), Some(Conflict)]),
            (Route::Renew, [Some(Unauthenticated), None, None]),
            (Route::Release, [Some(Unauthenticated), None, None]),
            (Route::Relocate, [Some(Unauthenticated), None, None]),
            (Route::Watch, [Some(Unauthenticated), None, None]),
            (node, [Some(Unauthenticated), None, None]),
            (manager, [Some(Unauthenticated), Some(Forbidden), None]),
            (Route::Raft, [Some(Unauthenticated), Some(Forbidden), None]),
        ];
        for (route, expected) in table {
            let found = [None, Some(Worker), Some(Manager)]
                .map(|role| authorise(route, role).err().map(|error| error.kind));

            assert_eq!(found, expected, "{route:?}");
        }
    }

    #[test]
    fn a_manager_that_may_be_behind_lets_consensus_alone_in() {
        let no = || false;
        assert_eq!(
            status_for(Route::Raft, MemberStatus::UnknownWhileBehind, no),
            MemberStatus::Unknown
        );
        assert_eq!(
            status_for(Route::Watch, MemberStatus::UnknownWhileBehind, no),
            MemberStatus::UnknownWhileBehind
        );
    }

    #[test]
    fn who_votes_takes_part_in_consensus_and_in_nothing_else() {
        for status in [MemberStatus::Removed, MemberStatus::Member(Role::Worker)] {
            assert_eq!(
                status_for(Route::Raft, status, || true),
                MemberStatus::Unknown
            );
            assert_eq!(status_for(Route::Raft, status, || false), status);
            assert_eq!(status_for(Route::Watch, status, || true), status);
        }
    }

    #[test]
    fn the_lesser_role_counts() {
        use Role::{Manager, Worker};
        let role = |certified, status| effective_role(certified, status).ok();

        assert_eq!(role(Manager, MemberStatus::Member(Worker)), Some(Worker));
        assert_eq!(role(Worker, MemberStatus::Member(Manager)), Some(Worker));
        assert_eq!(role(Manager, MemberStatus::Member(Manager)), Some(Manager));
        assert_eq!(role(Manager, MemberStatus::Unknown), Some(Manager));
        assert_eq!(role(Manager, MemberStatus::Removed), None);
    }

    #[test]
    fn only_a_renewal_takes_certificates_of_any_time_and_leaves_it_to_the_leader() {
        let routes = [
            Route::Join,
            Route::Renew,
            Route::Watch,
            Route::Request(Privilege::Node),
            Route::Request(Privilege::Manager),
            Route::Raft,
        ];
        for route in routes {
            let is_renewal = route == Route::Renew;
            assert_eq!(route.ignores_validity_period(), is_renewal, "{route:?}");
            let status = status_for(route, MemberStatus::Removed, || false);
            assert_eq!(status == MemberStatus::Unknown, is_renewal, "{route:?}");
        }
    }

    #[test]
    fn a_manager_that_may_be_behind_does_not_call_a_node_removed() {
        let kind = |status| effective_role(Role::Worker, status).unwrap_err().kind;

        assert_eq!(
            kind(MemberStatus::UnknownWhileBehind),
            ErrorKind::Unavailable
        );
        assert_eq!(kind(MemberStatus::Removed), ErrorKind::Forbidden);
    }
}
