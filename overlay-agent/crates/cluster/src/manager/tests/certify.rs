//! Certificates that managers issue for themselves, and which nodes get one from the leader.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::*;
use crate::{
    pki::{Authority, Credentials, LIFETIME, RenewalReason, renewal_reason, testing::DAY},
    server::ErrorKind,
};

/// The same manager with another clock.
fn with_clock(manager: &Manager, clock: Clock) -> Manager {
    let (_, down) = watch::channel(BTreeSet::new());
    Manager::new(manager.consensus().clone(), clock, down)
}

async fn fresh(directory: &tempfile::TempDir) -> Manager {
    let mut options = options(directory.path(), NodeId::from_random(9), host(9).control);
    options.timing.request = Duration::from_millis(100);
    alone(Start::Join, options).await
}

#[tokio::test]
async fn a_manager_that_knows_nobody_certifies_nobody() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (manager, bootstrap) = founded(&one).await;
    let fresh = fresh(&two).await;
    let own = &bootstrap.credentials;

    let refused = fresh.certify(own);
    assert!(matches!(refused, Err(CertifyError::NoSwarm)), "{refused:?}");
    // The client is sent to another manager, not refused.
    let csr = own.key().request().unwrap();
    let refused = fresh.renew(own.identity().node, csr).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Unavailable);
    fresh.consensus().shutdown().await;
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn the_leader_renews_members_and_nobody_else() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let (joining, key) = joining(2, Role::Worker);
    let worker = manager.join(joining).await.unwrap().node;
    let renew = async |node| manager.renew(node, key.request().unwrap()).await;
    renew(worker).await.unwrap();

    let leave = Change::Leave {
        node: worker,
        force: false,
        down: BTreeSet::new(),
    };
    manager.propose(7, leave).await.unwrap();
    for node in [worker, NodeId::from_random(77)] {
        let refused = renew(node).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Forbidden);
        assert!(refused.error.contains("removed"), "{refused}");
    }
    let remove = Change::RemoveNode {
        node: worker,
        force: false,
        is_down: true,
        secret: crate::state::Secret::new([7; 32]),
    };
    manager.propose(8, remove).await.unwrap();
    assert_eq!(renew(worker).await.unwrap_err().kind, ErrorKind::Forbidden);
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn who_shall_be_no_manager_any_more_proves_to_be_one_while_its_vote_is_needed() {
    for leaves in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let (manager, bootstrap) = founded(&directory).await;
        let (joining, _key) = joining(2, Role::Manager);
        manager.join(joining).await.unwrap();
        let own = &bootstrap.credentials;
        let certified = manager.certify(own).unwrap();
        assert_eq!(certified.identity().role, Role::Manager);
        assert_eq!(certified.identity().node, own.identity().node);

        let (node, down) = (own.identity().node, BTreeSet::new());
        let change = if leaves {
            let force = true;
            Change::Leave { node, force, down }
        } else {
            let role = Role::Worker;
            Change::SetRole { node, role, down }
        };
        manager.propose(7, change).await.unwrap();

        let certified = manager.certify(own).unwrap();
        assert_eq!(certified.identity().role, Role::Manager);
        // The others see it the same way, unless it has left.
        let renewed = manager.renew(node, own.key().request().unwrap()).await;
        let role = renewed.ok().map(|renewed| {
            let identity = crate::pki::identity_in_pem(&renewed.certificate);
            identity.unwrap().role
        });
        assert_eq!(role, (!leaves).then_some(Role::Manager));
        manager.consensus().shutdown().await;
    }
}

#[tokio::test]
async fn whatever_a_clock_says_a_manager_has_a_certificate_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let now = Arc::new(AtomicU64::new(NOW));
    let shown = Arc::clone(&now);
    let manager = with_clock(&manager, Clock::new(move || shown.load(Ordering::Relaxed)));
    let mut own = bootstrap.credentials.clone();

    // The host boots in 1970, and then in 2040, and its clock is corrected each time.
    for (time, counts) in [
        (NOW, true),
        (0, false),
        (60, true),
        (NOW, false),
        (NOW + 5_000 * DAY, false),
        (NOW, false),
        (NOW + DAY, true),
    ] {
        now.store(time, Ordering::Relaxed);
        let reason = renewal_reason(&own.identity(), Some(Role::Manager), time, u32::MAX);
        assert_eq!(reason.is_none(), counts, "{time}: {reason:?}");
        if let Some(reason) = reason {
            assert!(matches!(reason, RenewalReason::Clock(_)), "{reason}");
            own = manager.certify(&own).unwrap();
        }
        assert_eq!(own.identity().check(time), Ok(()));
    }
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_manager_follows_a_new_authority_by_its_log_and_never_goes_back_to_an_old_one() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let own = &bootstrap.credentials;
    let look = |state: &State| begin::next_authority(state.trust().unwrap(), NOW + 9 * DAY);
    let (change, name) = manager.consensus().with_state(look).unwrap();
    let Change::StartAuthorityRotation { next, bundle } = &change else {
        panic!("{change:?}");
    };
    let bundle = crate::pki::TrustBundle::from_pem(bundle).unwrap();
    let authority = Authority::from_pem(next.material.expose()).unwrap();
    let (node, csr) = (own.identity().node, own.key().request().unwrap());
    let issued = authority.issue(&csr, node, Role::Manager, NOW, LIFETIME);
    let newer = Credentials::new(own.key().clone(), &issued.unwrap(), bundle.clone()).unwrap();

    // The others replaced the authority, and this manager's log does not contain that yet. While they wait for it, all
    // accept the old one; afterwards none does.
    let certified = manager.certify(&newer).unwrap();
    assert_eq!(certified.bundle(), &bundle);
    let alone = newer.with_bundle(authority.bundle()).unwrap();
    let refused = manager.certify(&alone);
    assert!(matches!(refused, Err(CertifyError::Behind)), "{refused:?}");

    manager.propose(7, change).await.unwrap();
    let certified = manager.certify(own).unwrap();
    let signer = certified.bundle().signer_of(&certified.certificate());
    assert_eq!(signer.unwrap().to_string(), name);
    assert_eq!(certified.bundle(), &bundle);
    let finish = Change::FinishAuthorityRotation { force: true };
    manager.propose(8, finish).await.unwrap();
    // The others did not wait for it, but its log contains the new authority.
    let certified = manager.certify(own).unwrap();
    let signer = certified.bundle().signer_of(&certified.certificate());
    assert_eq!(signer.unwrap().to_string(), name);
    assert_eq!(manager.certify(&alone).unwrap().bundle(), alone.bundle());
    manager.consensus().shutdown().await;
}
