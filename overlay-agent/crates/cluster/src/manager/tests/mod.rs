//! A cluster from its first log entry on, with a log in a temporary directory.

mod calendar;
mod certify;
mod growth;
mod identity;
mod worker_networks;

use std::{collections::BTreeSet, time::Duration};

use futures_util::StreamExt as _;
use overlay_model::{ClusterView, NetworkId, RequestId, Role};
use tokio::time::timeout;

use super::{
    testing::{alone, bootstrap, host, joining, options},
    *,
};
use crate::{
    consensus::{Start, StateMachine as _},
    pki::testing::NOW,
    server::{Caller, Joined, Managers as _, MemberStatus},
    state::{Change, CreateNetwork, Family, Reply, ViewUpdate},
};

async fn founded(directory: &tempfile::TempDir) -> (Manager, Bootstrap) {
    let bootstrap = bootstrap(host(1), NOW);
    let id = bootstrap.credentials.identity().node;
    let options = options(directory.path(), id, host(1).control);
    let manager = alone(Start::Init { epoch: 1 }, options).await;
    manager.init(&bootstrap).await.unwrap();
    (manager, bootstrap)
}

async fn view(manager: &Manager, after: Option<u64>) -> ClusterView {
    let node = NodeId::from_random(0);
    let mut changes = manager.watch(node, after).await.unwrap();
    let mut view = ClusterView::default();
    let first: ViewUpdate = changes.next().await.unwrap().change;
    first.apply_to(&mut view).unwrap();
    view
}

#[tokio::test]
async fn a_host_with_a_token_becomes_a_node_that_can_prove_itself() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let tokens = manager.tokens().await.unwrap();
    assert_eq!(tokens.role_of(&tokens.worker), Ok(Role::Worker));
    assert_eq!(tokens.role_of(&tokens.manager), Ok(Role::Manager));

    let (joining, key) = joining(2, Role::Worker);
    let joined: Joined = manager.join(joining.clone()).await.unwrap();
    let again = manager.join(joining).await.unwrap();

    assert_eq!(again.node, joined.node, "one attempt makes one node");
    let credentials =
        crate::pki::Credentials::new(key, &joined.certificate, joined.bundle).unwrap();
    let identity = credentials.identity();
    assert_eq!((identity.node, identity.role), (joined.node, Role::Worker));
    assert_eq!(identity.cluster, bootstrap.credentials.identity().cluster);
    assert_eq!(joined.managers, [host(1).control]);
    let view = view(&manager, None).await;
    assert_eq!(view.members.len(), 2);
    assert_eq!(
        manager.member_status(joined.node),
        MemberStatus::Member(Role::Worker)
    );
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_rotated_token_is_worth_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let old = manager.tokens().await.unwrap().worker;

    let (change, new) = rotated_token(Role::Worker, &old);
    manager.propose(7, change).await.unwrap();

    let tokens = manager.tokens().await.unwrap();
    assert!(tokens.role_of(&old).is_err());
    assert_eq!(tokens.role_of(&new), Ok(Role::Worker));
    assert_eq!(tokens.role_of(&tokens.manager), Ok(Role::Manager));
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_rotation_of_the_authority_waits_for_every_nodes_word() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let old = manager.tokens().await.unwrap().worker;
    let (joining, key) = joining(2, Role::Worker);
    let worker = manager.join(joining).await.unwrap().node;
    let first = bootstrap.credentials.identity().node;
    let due = |manager: &Manager| {
        let look = |state: &State| state.due_maintenance(NOW, &leader::SCHEDULE);
        manager.consensus().with_state(look)
    };

    let (change, name) = manager.next_authority().unwrap().unwrap();
    manager.propose(7, change).await.unwrap();
    let tokens = manager.tokens().await.unwrap();
    assert!(tokens.role_of(&old).is_err(), "it names the old root");
    assert_eq!(tokens.worker.digest().to_string(), name);
    let renewed = manager.renew(worker, key.request().unwrap()).await.unwrap();
    let signer = renewed.bundle.signer_of(&renewed.certificate).unwrap();
    assert_eq!(signer.to_string(), name);
    assert_eq!(renewed.bundle.roots().len(), 2);

    for (bits, node) in [(200, worker), (201, first)] {
        assert_eq!(due(&manager), [], "{node} has not said that it has one");
        let report = ManagerRequest::ReportCertificate {
            authority: name.clone(),
        };
        let role = Role::Worker;
        let id = RequestId::from_random(bits);
        manager
            .request(Caller { node, role }, id, report)
            .await
            .unwrap();
    }
    assert_eq!(
        due(&manager),
        [crate::state::Maintenance::FinishAuthorityRotation]
    );
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn certificates_are_good_for_as_long_as_was_chosen() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let times = crate::state::Times {
        certificates: Some(7_200),
        keys: Some(600),
    };
    manager.propose(7, Change::SetTimes(times)).await.unwrap();

    let first = bootstrap.credentials.identity().node;
    let request = bootstrap.credentials.key().request().unwrap();
    let renewed = manager.renew(first, request).await.unwrap();
    let identity = crate::pki::identity_in_pem(&renewed.certificate).unwrap();
    assert_eq!(identity.validity.not_after, NOW + 7_200);
    assert_eq!(manager.key_rotation(), 600);
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_node_leases_for_itself_and_a_removed_one_is_turned_away() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, bootstrap) = founded(&directory).await;
    let (joining, _key) = joining(2, Role::Worker);
    let worker = manager.join(joining).await.unwrap().node;
    let first = bootstrap.credentials.identity().node;
    let network = NetworkId::from_random(5);
    let create = CreateNetwork::new(network, "blue");
    let ask = ManagerRequest::Change(Box::new(Change::CreateNetwork(Box::new(create))));
    let by = |node, role| Caller { node, role };
    let id = |bits| RequestId::from_random(bits);
    let by_manager = by(first, Role::Manager);
    manager.request(by_manager, id(100), ask).await.unwrap();

    let lease = ManagerRequest::LeaseBlocks {
        network,
        families: BTreeSet::from([Family::Ipv4]),
    };
    let by_worker = by(worker, Role::Worker);
    let granted = manager.request(by_worker, id(101), lease).await.unwrap();
    let Reply::Leases(leases) = granted.reply else {
        panic!("{:?}", granted.reply);
    };
    assert_eq!(leases[0].node, worker);
    assert_eq!(leases[0].index, granted.index);

    let remove = Change::RemoveNode {
        node: worker,
        force: true,
        is_down: false,
        secret: crate::state::Secret::new([7; 32]),
    };
    let ask = ManagerRequest::Change(Box::new(remove));
    manager.request(by_manager, id(102), ask).await.unwrap();
    assert_eq!(manager.member_status(worker), MemberStatus::Removed);
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn the_address_of_a_removed_node_goes_to_the_first_that_asks_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let (network, address) = (NetworkId::from_random(5), [10, 0, 1, 5].into());
    let create = Change::CreateNetwork(Box::new(CreateNetwork::new(network, "blue")));
    manager.decide(create).await.unwrap();
    let first = manager.join(joining(2, Role::Worker).0).await.unwrap().node;
    let second = manager.join(joining(3, Role::Worker).0).await.unwrap().node;
    let ask = |node| {
        let role = Role::Worker;
        let lease = ManagerRequest::LeaseAddress { network, address };
        let id = RequestId::from_random(rand::random());
        manager.request(Caller { node, role }, id, lease)
    };
    ask(first).await.unwrap();
    let refusal = ask(second).await.unwrap_err();
    assert!(refusal.error.contains("already in use"), "{refusal:?}");

    let remove = Change::RemoveNode {
        node: first,
        force: true,
        is_down: false,
        secret: crate::state::Secret::new([7; 32]),
    };
    manager.decide(remove).await.unwrap();
    ask(second).await.unwrap();

    let leases = view(&manager, None).await.leases;
    let holders: Vec<_> = leases.iter().map(|it| (it.block.addr(), it.node)).collect();
    assert_eq!(holders, [(address, second)]);
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn leases_that_are_requested_together_do_not_overlap_while_addresses_rest() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let network = NetworkId::from_random(5);
    let create = Change::CreateNetwork(Box::new(CreateNetwork::new(network, "blue")));
    manager.decide(create).await.unwrap();
    let mut nodes = Vec::new();
    for number in 2..10 {
        let (joining, _key) = joining(number, Role::Worker);
        nodes.push(manager.join(joining).await.unwrap().node);
    }
    let (node, address) = (nodes[0], [10, 0, 1, 5].into());
    let blocks = BTreeSet::from([ipnet::IpNet::from(address)]);
    for change in [
        Change::LeaseAddress {
            node,
            network,
            address,
        },
        Change::GiveBack {
            node,
            network,
            blocks,
        },
    ] {
        manager.decide(change).await.unwrap();
    }

    let asking = nodes.iter().map(|&node| {
        let families = BTreeSet::from([Family::Ipv4]);
        let lease = ManagerRequest::LeaseBlocks { network, families };
        let caller = Caller {
            node,
            role: Role::Worker,
        };
        manager.request(caller, RequestId::from_random(rand::random()), lease)
    });
    futures_util::future::try_join_all(asking).await.unwrap();

    let leases = view(&manager, None).await.leases;
    let granted: Vec<_> = leases.iter().map(|lease| lease.block).collect();
    assert_eq!(granted.len(), nodes.len());
    assert!(
        granted.iter().all(|block| !block.contains(&address)),
        "{granted:?}"
    );
    assert!(
        granted.is_sorted_by(|one, next| one.broadcast() < next.network()),
        "{granted:?}"
    );
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_snapshot_is_the_whole_state() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let (joining, _key) = joining(2, Role::Manager);
    manager.join(joining).await.unwrap();

    let (state, bytes) = manager
        .consensus()
        .with_state(|state| (state.clone(), state.snapshot().unwrap()));

    assert_eq!(State::restore(&bytes).unwrap(), state);
    assert!(State::restore(&bytes[1..]).is_err());
    manager.consensus().shutdown().await;
}

#[test]
fn only_a_nodes_own_requests_are_free_to_all() {
    let leave = ManagerRequest::Leave { force: true };
    let change = ManagerRequest::Change(Box::new(Change::RetireKeys { oldest: 1 }));

    assert_eq!(Manager::privilege(&leave), crate::server::Privilege::Node);
    assert_eq!(
        Manager::privilege(&change),
        crate::server::Privilege::Manager
    );
    let node = NodeId::from_random(9);
    assert!(matches!(
        leave.into_change(node, BTreeSet::new()),
        Some(Change::Leave { node: leaving, force: true, .. }) if leaving == node
    ));
}

#[tokio::test]
async fn a_fresh_manager_tells_nobody_that_there_is_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let options = options(directory.path(), NodeId::from_random(9), host(9).control);
    let manager = alone(Start::Join, options).await;

    for known in [None, Some(100)] {
        let refused = manager
            .watch(NodeId::from_random(9), known)
            .await
            .err()
            .unwrap();
        assert_eq!(refused.kind, ErrorKind::Unavailable);
    }
    manager.consensus().shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_lags_sends_a_watcher_to_another_one() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let now = manager.consensus().with_state(State::view_index);

    let refused = manager.watch(NodeId::from_random(0), Some(now + 5)).await;

    assert_eq!(refused.err().unwrap().kind, ErrorKind::Unavailable);
    manager.consensus().shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_only_when_its_manager_has_been_out_of_touch_for_a_while() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let mut changes = manager.watch(NodeId::from_random(0), None).await.unwrap();
    changes.next().await.unwrap();
    let mut ends_within = async |seconds| {
        let next = timeout(Duration::from_secs(seconds), changes.next()).await;
        next.is_ok_and(|change| change.is_none())
    };

    let watching = async {
        assert!(!ends_within(20).await);
        manager.consensus().shutdown().await;
        assert!(!ends_within(3).await);
        assert!(ends_within(3).await);
    };

    tokio::select! {
        () = watching => {}
        () = manager.check_touch() => panic!("the check has ended"),
    }
}
