//! Frames as people see them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use overlay_api::{
    fake::{event, network, three_nodes, traffic},
    types::{DropCount, NetworkInfo, Stats, Status, Traffic},
};
use ratatui::{
    buffer::{Buffer, Cell},
    layout::Rect,
};

use super::{
    board::Board,
    draw::draw,
    history::History,
    once::text,
    sample::{Lists, Sample},
    view::{AfterKey, View},
};
use crate::tests::{overview, services::service};

fn status() -> Status {
    let mut status = overview::status();
    status["cluster"] = overview::cluster();
    serde_json::from_value(status).unwrap()
}

fn stats(packets: u64) -> Stats {
    let drop = |reason: &str, packets| DropCount {
        reason: reason.to_owned(),
        number: 5,
        packets,
        bytes: 0,
        hint: "nobody in the network has this address; see `overlay explain`".to_owned(),
    };
    Stats {
        drops: vec![drop("no-route", packets), drop("malformed", 3)],
        ..Stats::default()
    }
}

fn sample(networks: Vec<NetworkInfo>, traffic: Traffic, dropped: u64, taken: Instant) -> Sample {
    let mut shop = service();
    shop.spec.name = "shop".to_owned();
    Sample {
        taken,
        status: status(),
        stats: Ok(stats(dropped)),
        traffic: Ok(traffic),
        lists: Arc::new(Lists {
            nodes: Ok(three_nodes()),
            networks: Ok(networks),
            services: Ok(vec![shop]),
        }),
    }
}

/// Two seconds in which `web` has answered `client`, and some packets had no route.
fn history(networks: &[NetworkInfo]) -> History {
    let start = Instant::now();
    let before = traffic();
    let mut now = before.clone();
    now.networks[0].sent.bytes += 2_500_000;
    now.networks[0].received.bytes += 2_500_000;
    now.services[0].opened += 30;
    now.talks[0].bytes += 2_450_000;
    now.talks[1].bytes += 50_000;
    let mut history = History::new(sample(networks.to_vec(), before, 7, start));
    history.add(sample(
        networks.to_vec(),
        now,
        19,
        start + Duration::from_secs(2),
    ));
    history.add_drop(event(7));
    history
}

fn press(view: &mut View, keys: &[KeyCode]) {
    for key in keys {
        assert_eq!(view.press(KeyEvent::from(*key)), AfterKey::Stay, "{key}");
    }
}

/// The lines of a frame, without blanks at their ends.
fn frame(board: &Board, view: &mut View, width: u16, height: u16) -> String {
    let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
    draw(&mut buffer, board, view);
    let cells: Vec<&str> = buffer.content.iter().map(Cell::symbol).collect();
    let lines = cells.chunks(usize::from(width.max(1)));
    lines
        .map(|line| line.concat().trim_end().to_owned() + "\n")
        .collect()
}

#[test]
fn a_small_terminal_shows_everything_at_a_glance() {
    let board = Board::new(&history(&[network("blue"), network("tasks")]));

    assert_eq!(
        frame(&board, &mut View::default(), 80, 24),
        "\
3 nodes, 1 down · 1 manager, leader a · 7 networks · 4 services, 1 degraded
a: 10M bit/s sent, 10M bit/s received, 6 packets/s dropped
NODES  STATUS  ROLE                      NETWORKS  SUBNET       BIT/S
c      Down    Worker                    blue      10.1.0.0/24    20M
a      Ready   Leader                    tasks     10.1.0.0/24    20M
b      Ready   Manager



SERVICES  TASKS  CONN/S  FAIL/S          FROM    TO      BIT/S
shop        1/2      15       0          web     client   9.8M
                                         client  web      200k




DROPS     /S  TOTAL  RECENT PACKETS
no-route   6     12  15:00:00Z web 10.1.0.2 → 10.1.0.99 on blue
  nobody in the network has this address; see `overlay explain`




q quit  Tab next panel  ↑↓ scroll  Enter zoom  s sort by name  p pause
"
    );
}

#[test]
fn a_wide_terminal_has_three_lists_side_by_side() {
    let board = Board::new(&history(&[network("blue")]));

    let frame = frame(&board, &mut View::default(), 200, 50);

    assert_eq!(frame.lines().count(), 50);
    let lists = frame
        .lines()
        .find(|line| line.starts_with("NODES"))
        .unwrap();
    assert!(
        lists.contains("NETWORKS") && lists.contains("SERVICES"),
        "{frame}"
    );
}

#[test]
fn of_many_networks_the_busiest_come_first_and_the_others_are_scrolled_to() {
    let names = (0..100).map(|number| format!("net-{number:02}"));
    let networks: Vec<NetworkInfo> = names
        .zip(5000..)
        .map(|(name, vni)| NetworkInfo {
            vni: vni.try_into().unwrap(),
            ..network(&name)
        })
        .collect();
    let mut busy = networks.clone();
    busy[42].vni = network("blue").vni;
    let board = Board::new(&history(&busy));
    let mut view = View::default();
    let second = |view: &mut View| {
        let frame = frame(&board, view, 80, 24);
        let mut lines = frame
            .lines()
            .skip_while(|line| !line.contains("NETWORKS (100)"));
        let line = lines.nth(1).unwrap();
        line.split_whitespace()
            .find(|word| word.starts_with("net-"))
            .unwrap()
            .to_owned()
    };

    assert_eq!(second(&mut view), "net-42");
    press(&mut view, &[KeyCode::Tab, KeyCode::Down]);
    assert_eq!(second(&mut view), "net-00");
    press(&mut view, &[KeyCode::End]);
    assert_eq!(second(&mut view), "net-94");
    press(&mut view, &[KeyCode::Up]);
    assert_eq!(second(&mut view), "net-93");
    press(&mut view, &[KeyCode::Home, KeyCode::Char('s')]);
    assert_eq!(second(&mut view), "net-00");
    press(&mut view, &[KeyCode::Enter]);
    let enlarged = frame(&board, &mut view, 80, 24);
    assert!(
        enlarged.contains("net-18") && !enlarged.contains("SERVICES"),
        "{enlarged}"
    );
}

#[test]
fn every_size_has_its_frame() {
    let board = Board::new(&history(&[network("blue")]));
    for width in 0..170 {
        for height in [0, 1, 2, 3, 5, 15, 16, 24, 60] {
            let drawn = frame(&board, &mut View::default(), width, height);
            assert!(
                width < 60 || height < 5 || drawn.contains("NODES"),
                "{width}x{height}\n{drawn}"
            );
        }
    }
}

#[test]
fn a_missing_agent_is_announced_above_what_was_known() {
    let mut history = history(&[network("blue")]);
    history.stale_reason =
        Some("could not connect to the agent at /run/overlay/agent.sock\n  → start it".to_owned());

    let gone = frame(&Board::new(&history), &mut View::default(), 80, 24);
    history.add(history.latest.clone());
    let back = frame(&Board::new(&history), &mut View::default(), 80, 24);

    let announced =
        "could not connect to the agent at /run/overlay/agent.sock\n  → start it\n3 nodes, 1 down";
    assert!(
        gone.starts_with(announced) && gone.contains("blue"),
        "{gone}"
    );
    assert!(back.starts_with("3 nodes, 1 down"), "{back}");
}

#[test]
fn names_cannot_control_the_terminal() {
    let mut history = history(&[network("\x1b[2Jblue\r\n")]);
    let cluster = history.latest.status.cluster.as_mut().unwrap();
    cluster.managers[0].hostname = "a\x07".to_owned();
    let lists = Arc::make_mut(&mut history.latest.lists);
    lists.nodes.as_mut().unwrap()[0].description.hostname = "\x1b]0;a".to_owned();
    let board = Board::new(&history);

    let (frame, text) = (frame(&board, &mut View::default(), 80, 24), text(&board));

    for shown in [frame, text] {
        assert!(
            ["␛[2Jblue␍␊", "␛]0;a", "leader a␇"]
                .iter()
                .all(|name| shown.contains(name)),
            "{shown}"
        );
        assert!(
            !shown.contains(|c: char| c.is_control() && c != '\n'),
            "{shown:?}"
        );
    }
}

#[test]
fn a_worker_shows_what_it_knows() {
    let mut history = history(&[network("blue")]);
    let refused = || "This node is not a swarm manager".to_owned();
    let lists = Arc::make_mut(&mut history.latest.lists);
    lists.nodes = Err(refused());
    lists.services = Err(refused());

    let frame = frame(&Board::new(&history), &mut View::default(), 80, 24);

    assert!(frame.contains("MANAGERS"), "{frame}");
    assert!(frame.contains("shop"), "{frame}");
}

#[test]
fn who_talks_in_bursts_stays_in_the_list() {
    let mut history = history(&[network("blue")]);
    let mut quiet = history.latest.clone();
    quiet.taken += Duration::from_secs(2);
    history.add(quiet);

    let text = text(&Board::new(&history));

    assert!(text.contains("a: 0 bit/s sent"), "{text}");
    assert!(text.contains("web     client  blue      4.9M"), "{text}");
}

#[test]
fn a_pause_is_announced() {
    let board = Board::new(&history(&[network("blue")]));
    let mut view = View::default();
    let mut last = |key| {
        press(&mut view, &[key]);
        let frame = frame(&board, &mut view, 80, 24);
        frame.lines().last().unwrap().to_owned()
    };

    assert!(last(KeyCode::Char('p')).starts_with("PAUSED  p resume  q quit"));
    assert!(last(KeyCode::Char(' ')).ends_with("  p pause"));
}

#[test]
fn keys_that_leave() {
    let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
    for key in [KeyCode::Char('q').into(), KeyCode::Esc.into(), control_c] {
        assert_eq!(View::default().press(key), AfterKey::Leave, "{key:?}");
    }
    press(
        &mut View::default(),
        &[KeyCode::Char('c'), KeyCode::Char('x')],
    );
}

#[test]
fn without_a_terminal_everything_is_text() {
    let board = Board::new(&history(&[network("blue")]));

    assert_eq!(
        text(&board),
        "\
3 nodes, 1 down · 1 manager, leader a · 7 networks · 4 services, 1 degraded
a: 10M bit/s sent, 10M bit/s received, 6 packets/s dropped

NODES  STATUS  ROLE
c      Down    Worker
a      Ready   Leader
b      Ready   Manager

NETWORKS  SUBNET       BIT/S
blue      10.1.0.0/24    20M

SERVICES  TASKS  CONN/S  FAIL/S
shop        1/2      15       0

FROM    TO      NETWORK  BIT/S
web     client  blue      9.8M
client  web     blue      200k

DROPS     /S  TOTAL  RECENT PACKETS
no-route   6     12  15:00:00Z web 10.1.0.2 → 10.1.0.99 on blue
  nobody in the network has this address; see `overlay explain`
"
    );
}
