//! Format 1, byte by byte, as 0.1.0 (5d0eb7a) wrote it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Debug, Write as _},
};

use openraft::{
    CommittedLeaderId, EntryPayload, SnapshotSegmentId,
    error::{InstallSnapshotError, SnapshotMismatch},
    raft::InstallSnapshotResponse,
};
use overlay_model::NodeId;

use crate::consensus::{
    message::{
        self, AppendRequest, AppendResponse, BallotRequest, BallotResponse, SnapshotRequest,
        SnapshotResponse,
    },
    store::{
        Written,
        tables::{decode, encode},
    },
    types::{
        CommandBytes, Entry, LogId, Membership, Peer, RaftId, SnapshotMeta, StoredMembership,
        TypeConfig, Vote,
    },
};

const EPOCH: u64 = 0x0102_0304_0506_0708;

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

/// Checks the encoding of a value in the store, and that it can be decoded.
#[track_caller]
fn stored<T: Written + PartialEq + Debug>(value: &T, expected: &str) {
    let bytes = encode(value).unwrap();

    assert_eq!(hexadecimal(&bytes), expected, "{value:?}");
    assert_eq!(&decode::<T>("it", &bytes).unwrap(), value);
}

/// Checks the encoding of a message to another manager, and that it can be decoded.
#[track_caller]
fn sent<T: Written + Debug>(message: &T, expected: &str) {
    let bytes = message::encode(EPOCH, message).unwrap();

    assert_eq!(hexadecimal(&bytes), expected, "{message:?}");
    let (epoch, read) = message::decode::<T>(&bytes).unwrap();
    assert_eq!(epoch, EPOCH);
    assert_eq!(message::encode(epoch, &read).unwrap(), bytes);
}

/// A node identifier that uses all 128 bits.
fn long() -> RaftId {
    NodeId::from_random(0xf102_0304_0506_0708_090a_0b0c_0d0e_0f10).into()
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, RaftId::from(9)), index)
}

/// Two configurations at once, and a node that does not vote.
fn membership() -> Membership {
    let at = |address: &str| Peer::at(address.parse().unwrap());
    Membership::new(
        vec![
            BTreeSet::from([RaftId::from(1)]),
            BTreeSet::from([RaftId::from(1), long()]),
        ],
        BTreeMap::from([
            (RaftId::from(1), at("192.0.2.1:2377")),
            (RaftId::from(2), at("192.0.2.2:80")),
            (long(), at("[2001:db8::3]:2377")),
        ]),
    )
}

fn snapshot() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(log_id(3, 300)),
        last_membership: StoredMembership::new(Some(log_id(2, 7)), membership()),
        snapshot_id: "T3-N9-300-0".to_owned(),
    }
}

fn entry(payload: EntryPayload<TypeConfig>) -> Entry {
    Entry {
        log_id: log_id(3, 300),
        payload,
    }
}

#[test]
fn what_the_store_holds_has_the_bytes_of_format_1() {
    stored(&EPOCH, "888e98a8c0e0808101");
    stored(
        &NodeId::from(long()).bits(),
        "909eb8e8c0e1828589909cb0d080c18182e203",
    );
    stored(&Vote::new(7, RaftId::from(9)), "070900");
    stored(
        &Vote::new_committed(300, long()),
        "ac02909eb8e8c0e1828589909cb0d080c18182e20301",
    );
    stored(&log_id(3, 300), "0309ac02");
    stored(&entry(EntryPayload::Blank), "0309ac0200");
    let command = CommandBytes(br#"{"V1":{}}"#.to_vec());
    stored(
        &entry(EntryPayload::Normal(command)),
        "0309ac0201097b225631223a7b7d7d",
    );
    stored(
        &entry(EntryPayload::Membership(membership())),
        "0309ac02020201010201909eb8e8c0e1828589909cb0d080c18182e203030100c0000201c9120200c000020250909eb8e8c0e1828589909cb0d080c18182e2030120010db8000000000000000000000003c912",
    );
    stored(&SnapshotMeta::default(), "0000000000");
    stored(
        &snapshot(),
        "010309ac02010209070201010201909eb8e8c0e1828589909cb0d080c18182e203030100c0000201c9120200c000020250909eb8e8c0e1828589909cb0d080c18182e2030120010db8000000000000000000000003c9120b54332d4e392d3330302d30",
    );
}

#[test]
fn what_managers_send_has_the_bytes_of_version_1() {
    let vote = Vote::new_committed(7, RaftId::from(9));
    let append = |entries| AppendRequest {
        vote,
        prev_log_id: Some(log_id(3, 299)),
        entries,
        leader_commit: Some(log_id(3, 298)),
    };
    let command = CommandBytes(b"{}".to_vec());
    sent(
        &append(Vec::new()),
        "010807060504030201070901010309ab0200010309aa02",
    );
    sent(
        &append(vec![
            entry(EntryPayload::Blank),
            entry(EntryPayload::Normal(command)),
        ]),
        "010807060504030201070901010309ab02020309ac02000309ac0201027b7d010309aa02",
    );
    sent(&AppendResponse::Success, "01080706050403020100");
    sent(
        &AppendResponse::PartialSuccess(Some(log_id(3, 300))),
        "01080706050403020101010309ac02",
    );
    sent(&AppendResponse::Conflict, "01080706050403020102");
    sent(
        &AppendResponse::HigherVote(vote),
        "01080706050403020103070901",
    );

    sent(
        &BallotRequest::new(Vote::new(7, long()), None),
        "01080706050403020107909eb8e8c0e1828589909cb0d080c18182e2030000",
    );
    sent(
        &BallotRequest::new(Vote::new(7, long()), Some(log_id(3, 300))),
        "01080706050403020107909eb8e8c0e1828589909cb0d080c18182e20300010309ac02",
    );
    sent(
        &BallotResponse::new(vote, Some(log_id(3, 300)), true),
        "01080706050403020107090101010309ac02",
    );

    sent(
        &SnapshotRequest {
            vote,
            meta: snapshot(),
            offset: 1 << 20,
            data: vec![0x00, 0xff],
            done: true,
        },
        "010807060504030201070901010309ac02010209070201010201909eb8e8c0e1828589909cb0d080c18182e203030100c0000201c9120200c000020250909eb8e8c0e1828589909cb0d080c18182e2030120010db8000000000000000000000003c9120b54332d4e392d3330302d308080400200ff01",
    );
    let taken: SnapshotResponse = Ok(InstallSnapshotResponse { vote });
    sent(&taken, "01080706050403020100070901");
    let segment = |id: &str, offset| SnapshotSegmentId {
        id: id.to_owned(),
        offset,
    };
    let other: SnapshotResponse = Err(InstallSnapshotError::SnapshotMismatch(SnapshotMismatch {
        expect: segment("a", 0),
        got: segment("b", 300),
    }));
    sent(&other, "01080706050403020101000161000162ac02");
}
