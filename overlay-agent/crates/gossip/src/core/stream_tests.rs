//! Rules that streams keep.

use std::time::Duration;

use overlay_model::NodeId;

use super::{
    stream::{Applied, Content, Stream},
    topic::{Key, Topic},
    wire::{self, Head, Span, SpanMode},
};

fn network() -> Topic {
    Topic::Network(4096.try_into().unwrap())
}

fn owner() -> NodeId {
    NodeId::from_random(1)
}

fn key(last: u8) -> Key {
    Key::Address(std::net::Ipv4Addr::new(10, 0, 0, last).into())
}

fn claimed(index: u64) -> Content {
    Content::Claimed {
        index,
        value: [].into(),
    }
}

fn began(epoch: u64, addresses: u8) -> Stream {
    Stream::begun(epoch, (1..=addresses).map(|last| (key(last), claimed(1))))
}

/// Sends everything that `to` lacks, in parts of one row.
fn send_missing(from: &Stream, to: &mut Stream) -> Vec<Key> {
    let Some(cursor) = from.cursor(to.head) else {
        return Vec::new();
    };
    let mut plan = from.plan(cursor);
    let mut changed = Vec::new();
    while !plan.is_done {
        let part = from.part(network(), owner(), &mut plan, 0);
        changed.extend(to.apply(&part, Duration::ZERO).changed);
    }
    changed
}

fn live(stream: &Stream) -> Vec<Key> {
    stream.live().map(|(key, _)| key).collect()
}

fn news(from: &Stream, after: u64, upto: u64, keys: &[Key]) -> Span<'static> {
    let span = from.span_of(network(), owner(), (after, upto), SpanMode::Direct, keys);
    let bytes: &'static [u8] = wire::encoded(&span).leak();
    postcard::from_bytes(bytes).unwrap()
}

#[test]
fn only_what_is_missing_is_sent() {
    let mut own = began(5, 3);
    let mut known = Stream::default();
    send_missing(&own, &mut known);
    own.put(key(9), claimed(2));

    let changed = send_missing(&own, &mut known);

    assert_eq!(changed, [key(9)]);
    assert_eq!(known.head, own.head);
    assert!(own.cursor(known.head).is_none());
}

#[test]
fn what_comes_in_disorder_is_known_without_a_gap_in_the_end() {
    let mut own = began(5, 1);
    let mut known = Stream::default();
    send_missing(&own, &mut known);
    for last in 2..=4 {
        own.put(key(last), claimed(1));
    }

    let last = known.apply(&news(&own, 3, 4, &[key(4)]), Duration::ZERO);
    let middle = known.apply(&news(&own, 2, 3, &[key(3)]), Duration::ZERO);
    assert!(last.is_gap && middle.is_gap && middle.is_news);
    assert_eq!(known.head.seq, 1);
    let first = known.apply(&news(&own, 1, 2, &[key(2)]), Duration::ZERO);

    assert!(!first.is_gap);
    assert_eq!((known.head, live(&known)), (own.head, live(&own)));
}

#[test]
fn late_news_does_not_bring_back_what_is_withdrawn() {
    let mut own = began(5, 1);
    let mut known = Stream::default();
    own.put(key(7), claimed(1));
    let late = news(&own, 1, 2, &[key(7)]);
    own.put(key(7), Content::withdrawn(0, Duration::ZERO));
    send_missing(&own, &mut known);
    known.reap(1);

    let applied = known.apply(&late, Duration::ZERO);

    assert_eq!(applied, Applied::default());
    assert_eq!(live(&known), [key(1)]);
}

#[test]
fn a_node_that_missed_a_forgotten_withdrawal_gets_the_whole_stream() {
    let mut own = began(5, 3);
    let mut known = Stream::default();
    send_missing(&own, &mut known);
    own.put(key(2), Content::withdrawn(0, Duration::ZERO));
    own.reap(1);

    let changed = send_missing(&own, &mut known);

    assert_eq!(changed, [key(2)]);
    assert_eq!(live(&known), [key(1), key(3)]);
}

#[test]
fn a_forgotten_withdrawal_also_reaches_a_node_that_asks_a_third_one() {
    for is_middle_new in [true, false] {
        let mut own = began(5, 3);
        let [mut middle, mut known] = [(); 2].map(|()| Stream::default());
        send_missing(&own, &mut known);
        if !is_middle_new {
            send_missing(&own, &mut middle);
        }
        own.put(key(2), Content::withdrawn(0, Duration::ZERO));
        own.reap(1);

        send_missing(&own, &mut middle);
        send_missing(&middle, &mut known);

        assert_eq!(live(&known), [key(1), key(3)], "{is_middle_new}");
    }
}

#[test]
fn rows_of_an_earlier_run_stay_until_the_new_one_is_known_and_then_go() {
    let before = began(5, 3);
    let mut known = Stream::default();
    send_missing(&before, &mut known);
    let after = Stream::begun(6, [1, 2].map(|last| (key(last), claimed(1))));
    let mut plan = after.plan(after.cursor(known.head).unwrap());

    let first = after.part(network(), owner(), &mut plan, 0);
    assert_eq!(known.apply(&first, Duration::ZERO).changed, []);
    assert_eq!(live(&known).len(), 3);
    let second = after.part(network(), owner(), &mut plan, 0);
    let changed = known.apply(&second, Duration::ZERO).changed;

    assert_eq!(changed, [key(3)]);
    assert_eq!(live(&known), [key(1), key(2)]);
}

#[test]
fn a_finished_stream_is_empty_and_stays_so() {
    let mut own = began(5, 2);
    let mut known = Stream::default();
    send_missing(&own, &mut known);
    own.put(key(3), claimed(1));
    let late = news(&own, 2, 3, &[key(3)]);

    let applied = known.finish(Head { epoch: 5, seq: 6 });

    assert_eq!(applied.changed, [key(1), key(2)]);
    assert_eq!(known.apply(&late, Duration::ZERO), Applied::default());
    assert_eq!(live(&known), []);
}
