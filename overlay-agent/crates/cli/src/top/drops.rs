//! The drops panel: each reason with its hint and its most recent packets.

use std::{cmp::Reverse, net::IpAddr};

use overlay_api::types::Event;

use super::{
    board::{Column, Panel, Row, Tone},
    columns::wrapped,
    history::History,
    rate::short,
};
use crate::{output::clock, plain::plain};

/// Width of a hint: 80 columns minus its indentation.
const HINT: usize = 78;

/// Reasons for which packets were dropped since the first sample, the busiest first.
pub(super) fn panel(history: &History) -> Panel {
    let rates = history.rates(|sample| {
        let drops = sample.stats.iter().flat_map(|stats| &stats.drops);
        let packets = drops.map(|drop| (drop.reason.as_str(), drop.packets));
        packets.collect()
    });
    let stats = history.latest.stats.as_ref();
    let counted = stats.map_or(&[][..], |stats| &stats.drops);
    let counted = counted.iter().map(|drop| {
        let packets = history.dropped(&drop.reason, drop.packets);
        let rate = rates.get(drop.reason.as_str()).copied().unwrap_or_default();
        (drop.reason.as_str(), packets, rate, drop.hint.as_str())
    });
    let mut reasons: Vec<_> = counted.filter(|(_, packets, ..)| *packets > 0).collect();
    reasons.sort_by_key(|(_, packets, rate, _)| Reverse((*rate, *packets)));
    // Events that the agent itself reports have no counter.
    let others = history.reasons().filter(|reason| {
        let counted = stats.map_or(&[][..], |stats| &stats.drops);
        !counted.iter().any(|drop| drop.reason == **reason)
    });
    reasons.extend(others.map(|reason| (reason.as_str(), 0, 0, "check the agent's log")));
    let rows = reasons.iter().flat_map(|(reason, packets, rate, hint)| {
        let mut examples = history.examples(reason).map(example);
        let last = examples.next().unwrap_or_default();
        let numbers = [short(*rate), short(*packets)];
        let row = Row::new(cells(plain(reason), numbers, last), *rate > 0, *rate);
        let hint = wrapped(&plain(hint), HINT).into_iter();
        let hint = hint.map(|line| faint(vec![format!("  {line}")]));
        let older =
            examples.map(|example| faint(cells(String::new(), Default::default(), example)));
        let rows: Vec<Row> = [row].into_iter().chain(hint).chain(older).collect();
        rows
    });
    Panel {
        title: "DROPS",
        columns: const {
            &[
                Column::number("/S"),
                Column::number("TOTAL"),
                Column::text("RECENT PACKETS"),
            ]
        },
        rows: rows.collect(),
        is_ordered: true,
        placeholder: match &history.latest.stats {
            Ok(_) => "no drops yet; run `overlay stats` for earlier ones".to_owned(),
            Err(error) => error.clone(),
        },
    }
}

fn cells(reason: String, [rate, packets]: [String; 2], example: String) -> Vec<String> {
    vec![reason, rate, packets, example]
}

fn faint(cells: Vec<String>) -> Row {
    Row {
        tone: Tone::Faint,
        ..Row::new(cells, false, 0)
    }
}

/// `15:00:00Z web 10.1.0.2 → 10.1.0.99 on blue`
fn example(event: &Event) -> String {
    let address = |address: Option<IpAddr>| address.map_or("?".to_owned(), |a| a.to_string());
    let (source, destination) = (address(event.source), address(event.destination));
    let time = clock(event.unix_ns);
    let named = |before: &str, name: &Option<String>, after: &str| {
        let name = name.as_deref().map(plain);
        name.map_or_else(String::new, |name| format!("{before}{name}{after}"))
    };
    let network = named(" on ", &event.network, "");
    if matches!(event.place.as_str(), "to_container" | "to_bridged") {
        // The endpoint is the one whose rules have decided: the sender or the receiver.
        let endpoint = named(", at ", &event.endpoint, "");
        return format!("{time} {source} → {destination}{network}{endpoint}");
    }
    let endpoint = named("", &event.endpoint, " ");
    format!("{time} {endpoint}{source} → {destination}{network}")
}

#[cfg(test)]
mod tests {
    use overlay_api::fake::event;

    use super::*;

    #[test]
    fn an_endpoint_whose_rules_refuse_is_not_shown_as_the_sender() {
        let refused = Event {
            place: "to_container".to_owned(),
            ..event(7)
        };

        assert_eq!(
            example(&refused),
            "15:00:00Z 10.1.0.2 → 10.1.0.99 on blue, at web"
        );
    }
}
