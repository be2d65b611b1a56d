//! No caller chooses who it is, and none changes another member.

use super::*;
use crate::{server::Joining, state::NodeRecord};

fn record(manager: &Manager, node: NodeId) -> NodeRecord {
    let look = |state: &State| state.node(node).cloned();
    manager.consensus().with_state(look).unwrap()
}

#[tokio::test]
async fn a_join_with_the_identifier_of_a_member_makes_a_new_worker() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let first = bootstrap.credentials.identity().node;
    let (second_join, _) = joining(2, Role::Manager);
    let second = manager.join(second_join.clone()).await.unwrap().node;
    let before = [first, second].map(|node| record(&manager, node));

    let stolen = [first.bits(), second.bits(), second_join.id.bits()];
    for (number, bits) in (3..).zip(stolen) {
        let request = Joining {
            id: RequestId::from_random(bits),
            ..joining(number, Role::Worker).0
        };
        let joined = manager.join(request).await.unwrap();

        assert!(![first, second].contains(&joined.node));
        let identity = crate::pki::identity_in_pem(&joined.certificate).unwrap();
        assert_eq!((identity.node, identity.role), (joined.node, Role::Worker));
    }
    assert_eq!([first, second].map(|node| record(&manager, node)), before);
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_repeated_join_undoes_no_demotion() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let (request, key) = joining(2, Role::Manager);
    let node = manager.join(request.clone()).await.unwrap().node;
    let (role, down) = (Role::Worker, BTreeSet::new());
    let demotion = Change::SetRole { node, role, down };
    manager.decide(demotion).await.unwrap();

    // Signatures differ, so this is another request for the same key.
    let csr = key.request().unwrap();
    let again = manager.join(Joining { csr, ..request }).await.unwrap();

    let identity = crate::pki::identity_in_pem(&again.certificate).unwrap();
    assert_eq!((identity.node, identity.role), (node, Role::Worker));
    assert_eq!(record(&manager, node).member.role, Role::Worker);
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn only_a_host_that_has_the_address_of_a_stopped_node_gets_it() {
    let directory = tempfile::tempdir().unwrap();
    let (mut manager, _) = founded(&directory).await;
    let stopped = manager.join(joining(2, Role::Manager).0).await.unwrap();
    let stopped = stopped.node;
    manager.down = watch::channel(BTreeSet::from([stopped])).1;
    let before = record(&manager, stopped);

    let elsewhere = Joining {
        host: host(2),
        ..joining(3, Role::Worker).0
    };
    let from = elsewhere.from;
    let refused = manager.join(elsewhere).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Conflict);
    let mover = manager.join(joining(3, Role::Worker).0).await.unwrap().node;
    let refused = manager.relocate(mover, host(2), from).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Conflict);
    assert_eq!(record(&manager, stopped), before);

    let successor = manager.join(joining(2, Role::Worker).0).await.unwrap().node;
    let address = record(&manager, successor).member.data_path;
    assert_eq!(address, host(2).data_path);
    let status = manager.member_status(stopped);
    assert_eq!(status, MemberStatus::Member(Role::Manager));
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_remembered_reply_belongs_to_the_node_that_asked() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let network = NetworkId::from_random(5);
    let create = Change::CreateNetwork(Box::new(CreateNetwork::new(network, "blue")));
    manager.decide(create).await.unwrap();

    for number in [2, 3] {
        let joined = manager.join(joining(number, Role::Worker).0).await;
        let (node, role) = (joined.unwrap().node, Role::Worker);
        let mut replies = Vec::new();
        for _attempt in 0..2 {
            let families = BTreeSet::from([Family::Ipv4]);
            let lease = ManagerRequest::LeaseBlocks { network, families };
            let asked = manager.request(Caller { node, role }, RequestId::from_random(7), lease);
            replies.push(asked.await.unwrap().reply);
        }

        assert!(matches!(&replies[0], Reply::Leases(leases) if leases[0].node == node));
        assert_eq!(replies[0], replies[1]);
    }
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn only_the_manager_token_promotes_a_worker() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let node = manager.join(joining(2, Role::Worker).0).await.unwrap().node;
    let tokens = manager.tokens().await.unwrap();
    let role_after = async |number, token: &str| {
        let token = crate::state::Secret::new(token.to_owned());
        let (role, id) = (Role::Worker, RequestId::from_random(number));
        let asked = manager.request(Caller { node, role }, id, ManagerRequest::Promote { token });
        (
            asked.await.is_ok(),
            view(&manager, None).await.members[&node].role,
        )
    };

    assert_eq!(role_after(1, "").await, (false, Role::Worker));
    assert_eq!(
        role_after(2, &tokens.worker.reveal()).await,
        (false, Role::Worker)
    );
    assert_eq!(
        role_after(3, &tokens.manager.reveal()).await,
        (true, Role::Manager)
    );
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn only_the_invited_secret_lets_a_host_in_and_only_as_a_worker() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let root = manager.tokens().await.unwrap().worker.digest();
    let chosen = [1, 2].map(|bits| crate::pki::JoinToken::from_random(root, bits));
    let roles_after = async |secrets| {
        let (node, role) = (manager.consensus().id(), Role::Manager);
        let (id, invite) = (
            RequestId::from_random(1),
            ManagerRequest::Invite { secrets },
        );
        manager
            .request(Caller { node, role }, id, invite)
            .await
            .unwrap();
        let tokens = manager.tokens().await.unwrap();
        chosen.each_ref().map(|token| tokens.role_of(token).ok())
    };

    assert_eq!(
        roles_after([chosen[0].fingerprint()].into()).await,
        [Some(Role::Worker), None]
    );
    assert_eq!(roles_after([].into()).await, [None, None]);
    manager.consensus().shutdown().await;
}
