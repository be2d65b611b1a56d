//! Managers that are added and removed.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    cluster::{Cluster, address, id, those},
    table::set,
};
use crate::consensus::{
    Compaction, Convergence, MembershipError, ProposeError, RaftCall, ReceiveError, Start,
};

#[tokio::test(start_paused = true)]
async fn from_one_to_three_to_one() {
    let mut cluster = Cluster::of_one().await;
    cluster.write("a", 1).await;
    cluster.join(2).await;
    cluster.join(3).await;
    cluster.write("b", 2).await;
    cluster.agreed().await;
    for number in 1..=3 {
        let expected: Vec<_> = (1..=3)
            .map(|number| (id(number), address(number)))
            .collect();
        assert_eq!(cluster.managers[&number].voters(), expected);
    }

    // The leader removes itself from the voters, then its successor removes the third.
    let (first, leader) = cluster.leader().await;
    drop(leader);
    let mut left = those(&[1, 2, 3]);
    left.remove(&id(first));
    cluster.converge(&left).await;
    cluster.stop(first).await;
    let (second, leader) = cluster.leader().await;
    let third = 6 - first - second;
    leader.release(id(third)).await.unwrap();
    cluster.stop(third).await;

    cluster.write("c", 3).await;
    let state = cluster.agreed().await;
    assert!(
        ["a", "b", "c"]
            .iter()
            .all(|name| state.rows.contains_key(*name))
    );
    assert_eq!(
        cluster.managers[&second].voters(),
        [(id(second), address(second))]
    );
    let refused = cluster.managers[&second].release(id(second)).await;
    assert!(
        matches!(refused, Err(MembershipError::LastVoter { .. })),
        "{refused:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn what_has_converged_stays_as_it_is() {
    let cluster = Cluster::of_three().await;
    let (_, leader) = cluster.leader().await;

    let converged = leader.converge(&those(&[1, 2, 3])).await.unwrap();
    leader.release(id(9)).await.unwrap();

    assert_eq!(converged, Convergence::Done);
    assert_eq!(leader.voters().len(), 3);
    let progress = leader.progress();
    assert_eq!(progress.len(), 3);
    assert!(
        progress
            .iter()
            .all(|one| one.votes && one.behind < Some(50))
    );
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_is_not_reached_stops_nobody() {
    let cluster = Cluster::of_one().await;
    let leader = cluster.managers[&1].clone();

    let wanted = those(&[1, 9]);
    assert_eq!(
        leader.converge(&wanted).await.unwrap(),
        Convergence::Stepped
    );
    for _second in 0..10 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(
            leader.converge(&wanted).await.unwrap(),
            Convergence::Waiting
        );
    }

    assert_eq!(leader.voters().len(), 1);
    cluster.write("a", 1).await;
    cluster.converge(&those(&[1])).await;
    assert_eq!(leader.progress().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_changes_the_voters() {
    let cluster = Cluster::of_three().await;
    let (leader, _) = cluster.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    let follower = &cluster.managers[&follower];

    for refused in [
        follower.converge(&those(&[1, 2])).await.map(drop),
        follower.release(id(3)).await,
    ] {
        assert!(matches!(
            refused,
            Err(MembershipError::Propose(ProposeError::NotLeader { leader: Some((named, _)) }))
                if named == id(leader)
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_was_interrupted_is_finished_by_any_leader() {
    let mut cluster = Cluster::of_one().await;
    cluster.join(2).await;
    cluster.start_empty(3).await;
    let leader = cluster.managers[&1].clone();
    let wanted = those(&[1, 2, 3]);
    while leader.converge(&wanted).await.unwrap() != Convergence::Stepped {}
    // Manager 2 fails just when 3 becomes a voter: one of the two configurations has no majority.
    while leader.progress().iter().any(|one| one.behind != Some(0)) {
        sleep(Duration::from_millis(50)).await;
    }
    cluster.switch.split(&[id(2)], &[id(1), id(3)]);
    let interrupted = leader.converge(&wanted).await;
    assert!(interrupted.is_err(), "{interrupted:?}");
    drop(leader);
    cluster.switch.heal();

    cluster.converge(&wanted).await;

    // One of three can fail.
    let (lost, _) = cluster.leader().await;
    let others: Vec<_> = (1..=3).filter(|number| *number != lost).map(id).collect();
    cluster.switch.split(&[id(lost)], &others);
    let lost = cluster.managers.remove(&lost).unwrap();
    cluster.write("b", 2).await;
    lost.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_manager_takes_the_address_of_a_dead_one() {
    for writes in [20, 200] {
        let mut cluster = Cluster::compacted(Compaction { every: 40, keep: 5 }).await;
        cluster.join(2).await;
        cluster.join(3).await;
        for number in 0..writes {
            cluster.write(number % 50, number).await;
        }
        let (number, _) = cluster.leader().await;
        let dead = if number == 2 { 3 } else { 2 };
        cluster.kill(dead).await;
        sleep(Duration::from_secs(30)).await;
        cluster.start_empty(4).await;
        cluster.switch.assign(address(dead), id(4));

        let mut wanted = those(&[1, 2, 3]);
        wanted.remove(&id(dead));
        wanted.insert(id(4), address(dead));
        cluster.converge(&wanted).await;

        assert!(cluster.managers[&4].fault().is_none());
        let state = cluster.agreed().await;
        assert_eq!(state.obeyed, writes + 1);
        for manager in cluster.managers.values() {
            manager.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_acknowledged_write_is_lost_when_addresses_are_exchanged() {
    for _round in 0..10 {
        let mut cluster = Cluster::of_three().await;
        cluster.write("a", 1).await;
        let (number, leader) = cluster.leader().await;
        let lagging = if number == 3 { 2 } else { 3 };
        let other = 6 - number - lagging;
        cluster
            .switch
            .split(&[id(lagging)], &[id(number), id(other)]);
        leader.propose(set("acknowledged", 1)).await.unwrap();
        drop(leader);
        for number in 1..=3 {
            cluster.kill(number).await;
        }
        cluster.switch.heal();
        // After a power cut the lagging manager has the address of the missing one.
        cluster.switch.assign(address(other), id(lagging));
        cluster.switch.assign(address(lagging), id(9));
        for number in [lagging, number] {
            cluster.start(number, Start::Restart).await;
            sleep(Duration::from_secs(3)).await;
        }
        sleep(Duration::from_secs(10)).await;
        for manager in cluster.managers.values() {
            let looked = manager.read(|table| table.rows.contains_key("acknowledged"));
            assert_ne!(
                looked.await.ok(),
                Some(false),
                "a majority that is none has forgotten it"
            );
        }

        // The third manager returns, and all have their own addresses again.
        for number in 1..=3 {
            cluster.switch.assign(address(number), id(number));
        }
        cluster.start(other, Start::Restart).await;
        let (_, leader) = cluster.leader().await;
        let is_there = leader.read(|table| table.rows.contains_key("acknowledged"));
        assert!(is_there.await.unwrap());
        drop(leader);
        for manager in cluster.managers.values() {
            manager.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_voter_catches_up_by_snapshot_when_the_log_is_cut() {
    let mut cluster = Cluster::compacted(Compaction { every: 40, keep: 5 }).await;
    for number in 0..200 {
        cluster.write(number % 50, number).await;
    }
    assert_eq!(cluster.switch.sent(RaftCall::Snapshot), 0);

    cluster.join(2).await;

    assert!(cluster.switch.sent(RaftCall::Snapshot) > 0);
    let state = cluster.agreed().await;
    assert_eq!(state.obeyed, 201);
    // What was received as a snapshot is still there after a restart.
    cluster.kill(2).await;
    cluster.start(2, Start::Restart).await;
    assert!(cluster.managers[&2].with_state(|table| table.obeyed) >= 190);
    cluster.agreed().await;
}

#[tokio::test(start_paused = true)]
async fn messages_that_lie_or_are_garbage_change_nothing() {
    let cluster = Cluster::of_three().await;
    let (number, leader) = cluster.leader().await;
    let vote = openraft::Vote::new(1_000_000, id(9).into());
    let ballot: crate::consensus::message::BallotRequest =
        openraft::raft::VoteRequest::new(vote, None);
    let message = |epoch| crate::consensus::message::encode(epoch, &ballot).unwrap();

    let lie = leader.receive(id(3), RaftCall::Vote, &message(77)).await;
    assert!(matches!(lie, Err(ReceiveError::Impostor)), "{lie:?}");
    let foreign = leader.receive(id(9), RaftCall::Vote, &message(76)).await;
    assert!(
        matches!(foreign, Err(ReceiveError::OtherCluster)),
        "{foreign:?}"
    );
    for call in RaftCall::ALL {
        for garbage in [&b""[..], b"GET / HTTP/1.1", &[1; 300]] {
            let refused = leader.receive(id(3), call, garbage).await;
            assert!(refused.is_err(), "{refused:?}");
        }
    }

    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.leader().await.0, number);
    leader.propose(set("a", 1)).await.unwrap();
}
