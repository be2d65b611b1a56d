//! Logs that one manager continues.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{
    cluster::{Cluster, address, id},
    table::{Table, set},
};
use crate::consensus::{
    Compaction, Consensus, RaftCall, Start, begin_alone, tests::cluster::write,
};

const INDEX_GAP: u64 = 1 << 32;

fn forced(epoch: u64) -> Start {
    Start::ForceNewCluster { epoch, now: 0 }
}

#[tokio::test(start_paused = true)]
async fn what_a_manager_says_alone_is_newer_than_all_before_each_time() {
    let mut cluster = Cluster::of_three().await;
    let mut last = cluster.write("a", 1).await;
    cluster.agreed().await;
    for number in [1, 2, 3] {
        cluster.kill(number).await;
    }

    for epoch in [78, 79] {
        cluster.start(2, forced(epoch)).await;
        let index = cluster.write(epoch, "").await;

        assert!(index > last + INDEX_GAP, "{index} after {last}");
        assert_eq!(cluster.managers[&2].voters(), [(id(2), address(2))]);
        last = index;
        cluster.kill(2).await;
    }
    cluster.start(2, Start::Restart).await;
    let state = cluster.agreed().await;
    assert!(
        ["a", "78", "79"]
            .iter()
            .all(|name| state.rows.contains_key(*name))
    );

    // The first entries are gone: a new manager gets the state as a snapshot.
    let sent = cluster.switch.sent(RaftCall::Snapshot);
    cluster.join(4).await;
    assert_eq!(cluster.agreed().await.rows["a"].1, "1");
    assert!(cluster.switch.sent(RaftCall::Snapshot) > sent);
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_nobody_acknowledged_is_obeyed_too() {
    let mut cluster = Cluster::of_three().await;
    let (leader, manager) = cluster.leader().await;
    let others: Vec<_> = (1..=3).filter(|other| *other != leader).map(id).collect();
    cluster.switch.split(&[id(leader)], &others);
    manager.propose(set("late", 1)).await.unwrap_err();
    drop(manager);
    for number in [1, 2, 3] {
        cluster.kill(number).await;
    }

    cluster.start(leader, forced(78)).await;

    assert!(cluster.agreed().await.rows.contains_key("late"));
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_is_continued_from_its_snapshot() {
    let compaction = Compaction { every: 10, keep: 0 };
    let mut cluster = Cluster::compacted(compaction).await;
    for number in 0..55 {
        cluster.write(number, "").await;
    }
    sleep(Duration::from_secs(1)).await;
    cluster.kill(1).await;

    cluster.start(1, forced(78)).await;

    assert_eq!(cluster.agreed().await.rows.len(), 55 + 1);
}

#[tokio::test]
async fn a_manager_begins_with_a_state_that_it_never_had_a_log_of() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::of_one().await;
    let mut state = Table::default();
    state.rows.insert("a".to_owned(), (7, "1".to_owned()));
    let options = crate::consensus::Options {
        data_dir: directory.path().to_owned(),
        ..cluster.options(5)
    };
    begin_alone(
        directory.path(),
        &options.vault,
        (id(5), address(5)),
        0,
        (1000, &state),
    )
    .unwrap();
    begin_alone(
        directory.path(),
        &options.vault,
        (id(5), address(5)),
        0,
        (1000, &state),
    )
    .unwrap_err();

    let plug = cluster.switch.plug(id(5));
    let manager = Consensus::<Table>::start(Start::Restart, options, plug);
    let manager = manager.await.unwrap();

    manager.with_state(|found| assert_eq!(*found, state));
    let writing = write(std::iter::once(&manager), set("b", 2));
    let (index, _) = timeout(Duration::from_secs(20), writing).await.unwrap();
    assert!(index > 1000);
    assert_eq!(manager.voters(), [(id(5), address(5))]);
    manager.shutdown().await;
}
