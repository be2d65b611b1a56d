//! All managers are lost, and a new host continues the swarm.

use std::{collections::BTreeSet, fs, time::Duration};

use overlay_model::{NetworkId, NodeId, RequestId, Role};
use tokio::{net::TcpListener, time::sleep};

use super::swarm::{Running, Worker, host, port};
use crate::{
    client::ClientOptions,
    consensus::Start,
    manager::{ManagerRequest, jitter, join_of},
    node::{
        Disk,
        backup::{
            Backup, BackupError, CollectedBackups, Sealed, Successor, Survivors, find_live_manager,
            reissue_credentials,
        },
    },
    pki::testing::{NOW, clock},
    server::{Managers as _, MemberStatus, testing::fixed},
    state::{Change, Family, Secret, State},
};

async fn back_up(manager: &Running) -> Backup {
    let sealed = manager.client(&manager.credentials).sealed_backup(0).await;
    let opened = manager.manager.open_backup(&sealed.unwrap().unwrap());
    opened.unwrap()
}

/// Waits until a worker has a backup of the manager's whole state.
async fn kept(worker: &Worker, manager: &Running) -> Vec<u8> {
    let file = worker.disk.directory().join("sealed.backup");
    for _attempt in 0..300 {
        let applied = manager.manager.consensus().with_state(State::applied);
        let bytes = fs::read(&file).unwrap_or_default();
        if Sealed::from_bytes(&bytes).is_ok_and(|sealed| sealed.index() == applied) {
            return bytes;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("the worker keeps nothing");
}

#[tokio::test]
async fn a_manager_that_lost_its_certificate_makes_another_one() {
    let here = tempfile::tempdir().unwrap();
    let disk = Disk::new(here.path());
    fs::create_dir(disk.directory()).unwrap();
    let manager = Running::init(disk.directory()).await;
    let own = manager.credentials.identity();
    manager.stop().await;

    let made = reissue_credentials(&disk, own.node, NOW).unwrap();

    let made = made.identity();
    assert_eq!((made.node, made.role), (own.node, Role::Manager));
    assert_eq!(made.cluster, own.cluster);
    made.check(NOW).unwrap();
}

#[tokio::test]
async fn a_new_host_goes_on_with_what_the_backup_and_the_workers_know() {
    let [lost, here, new] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Running::init(lost.path()).await;
    let (worker, removed) = (first.join(2).await, first.join(3).await);
    let (worker_id, removed_id) = (worker.identity().node, removed.identity().node);
    first.create(5, "blue").await;
    let mut at_work = Worker::start(here.path(), &worker, first.address);
    at_work.sees(|view| view.network("blue").is_some()).await;

    let backup = back_up(&first).await;
    assert!(backup.about.is_current);
    assert_eq!(backup.about.hostname, "n1");
    let file = backup.to_bytes().unwrap();

    // Changes after the backup.
    first.create(6, "red").await;
    let lease = ManagerRequest::LeaseBlocks {
        network: NetworkId::from_random(6),
        families: BTreeSet::from([Family::Ipv4]),
    };
    let asking = first.client(&worker);
    let id = RequestId::from_random(50);
    let leased: crate::manager::ManagerReply = asking.request(id, &lease).await.unwrap();
    let secret = || Secret::new(rand::random());
    first.change(Change::RotateKeys { secret: secret() }).await;
    first
        .change(Change::RemoveNode {
            node: removed_id,
            force: true,
            is_down: false,
            secret: secret(),
        })
        .await;
    kept(&at_work, &first).await;
    let before = at_work.view.borrow().clone();
    assert!(before.index > leased.index);

    // While the manager runs, no host can replace it.
    let backup = Backup::newest(&[&file[..]]).unwrap();
    let successor = Successor {
        node: NodeId::from_random(99),
        host: host(9, first.address),
        listen: first.address,
        epoch: None,
    };
    let credentials = backup.credentials(successor.node, NOW).unwrap();
    let elsewhere = port().await.local_addr().unwrap();
    let find = || {
        let tls = fixed(credentials.clone());
        find_live_manager(&backup, elsewhere, tls, ClientOptions::tcp(jitter()))
    };
    assert_eq!(find().await, Some(first.address));
    let address = first.address;
    first.stop().await;
    assert_eq!(find().await, None);

    let listener = TcpListener::bind(address).await.unwrap();
    let hearing = Survivors::newest(
        backup.clone(),
        listener,
        fixed(credentials.clone()),
        clock(),
        Duration::from_secs(30),
    );
    // The other worker in the backup was removed, and this one knows that: there is no waiting for it.
    let CollectedBackups { newest, keeper, .. } = hearing.await;
    assert_eq!(keeper, Some(worker_id));
    assert_eq!(newest.name_of(worker_id), "n2");
    let takeover = newest.take_over(successor, NOW).unwrap();
    assert!(takeover.summary.is_found);
    let former = takeover.summary.managers.iter();
    let former: Vec<_> = former.map(|it| (&*it.hostname, it.control)).collect();
    assert_eq!(former, [("n1", address)]);
    let disk = Disk::new(new.path());
    takeover.write(&disk, NOW).unwrap();
    takeover.write(&disk, NOW).unwrap();

    assert_eq!(disk.node().unwrap(), Some(takeover.local.clone()));
    let listener = TcpListener::bind(address).await.unwrap();
    let credentials = disk.certificates().load().unwrap().unwrap();
    let second = Running::start(disk.directory(), Start::Restart, credentials, listener).await;

    at_work.sees(|view| view.index > before.index).await;
    let after = at_work.view.borrow().clone();
    assert_eq!(after.networks, before.networks);
    assert_eq!(after.leases, before.leases);
    assert_eq!(after.keys, before.keys);
    let managers = after.members.values();
    let managers = managers.filter(|member| member.role == Role::Manager);
    let managers: Vec<&str> = managers.map(|member| member.hostname.as_str()).collect();
    assert_eq!(managers, ["n9"]);
    assert_eq!(
        second.manager.member_status(removed_id),
        MemberStatus::Removed
    );
    second.create(7, "green").await;
    at_work.sees(|view| view.network("green").is_some()).await;
    second.stop().await;
}

#[tokio::test]
async fn a_backup_from_before_the_first_worker_gets_that_workers_state() {
    let [lost, here] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = Running::init(lost.path()).await;
    let backup = back_up(&first).await;
    let worker = first.join(2).await;
    first.create(5, "blue").await;
    let at_work = Worker::start(here.path(), &worker, first.address);
    kept(&at_work, &first).await;
    let address = first.address;
    first.stop().await;

    let listener = TcpListener::bind(address).await.unwrap();
    let tls = fixed(backup.credentials(NodeId::from_random(99), NOW).unwrap());
    let time_limit = Duration::from_secs(30);
    let CollectedBackups { newest, keeper, .. } =
        Survivors::newest(backup, listener, tls, clock(), time_limit).await;

    assert_eq!(keeper, Some(worker.identity().node));
    assert!(newest.state.view().network("blue").is_some());
}

#[tokio::test]
async fn a_manager_is_found_that_was_a_worker_at_the_time_of_the_backup() {
    let here = tempfile::tempdir().unwrap();
    let first = Running::init(here.path()).await;
    let mut backup = back_up(&first).await;
    let elsewhere = port().await.local_addr().unwrap();
    let mut other = host(9, elsewhere);
    other.data_path = [192, 0, 2, 99].into();
    let join = join_of(NodeId::from_random(9), Role::Manager, other);
    backup.state = backup.state.taken_over(99, NOW, join).unwrap();

    let tls = fixed(backup.credentials(NodeId::from_random(99), NOW).unwrap());
    let found = find_live_manager(&backup, elsewhere, tls, ClientOptions::tcp(jitter())).await;

    assert_eq!(found, Some(first.address));
    first.stop().await;
}

#[tokio::test]
async fn a_worker_refuses_a_backup_from_before_the_root_certificate_was_replaced() {
    let here = tempfile::tempdir().unwrap();
    let first = Running::init(here.path()).await;
    let sealed = async || Sealed::seal(&back_up(&first).await).unwrap().to_bytes();
    let (backup, oldest) = (back_up(&first).await, sealed().await);
    first.create(5, "blue").await;
    let newer = backup.clone().or_kept(&sealed().await).unwrap();
    let (rotation, _name) = first.manager.next_authority().unwrap().unwrap();
    first.change(rotation).await;

    let refused = backup.clone().or_kept(&sealed().await);

    assert!(matches!(refused, Err(BackupError::OtherKey)), "{refused:?}");
    assert!(newer.about.index > backup.about.index);
    for useless in [&oldest[..], b"damaged"] {
        assert_eq!(newer.clone().or_kept(useless).unwrap(), newer);
    }
    first.stop().await;
}

/// Also a copy that was continued before, by a host that was then lost, too.
#[tokio::test]
async fn a_copy_of_the_data_directory_is_continued_by_force() {
    let [lost, copy, again] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Running::init(lost.path()).await;
    first.create(5, "blue").await;
    let mut before = first.manager.consensus().with_state(State::view);
    let credentials = first.credentials.clone();
    first.stop().await;

    for (directory, now) in [(&copy, NOW), (&again, NOW + 60)] {
        let name = "managers.redb";
        fs::copy(lost.path().join(name), directory.path().join(name)).unwrap();
        let forced = Start::ForceNewCluster { epoch: now, now };
        let listener = port().await;
        let running = Running::start(directory.path(), forced, credentials.clone(), listener);
        let running = running.await;

        let seen = running.manager.consensus().with_state(State::view);
        assert!(
            seen.index > before.index,
            "{} after {}",
            seen.index,
            before.index
        );
        assert_eq!(seen.networks, before.networks);
        let node = credentials.identity().node;
        let voters = running.manager.consensus().voters();
        assert_eq!(voters, [(node, running.address)]);
        running.create(6, "red").await;
        before = running.manager.consensus().with_state(State::view);
        before
            .networks
            .retain(|_, network| network.network.name != "red");
        running.stop().await;
    }
}
