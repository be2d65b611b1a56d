//! Output of `overlay stats`.

use overlay_api::types::{ControlCount, DropCount, Stats};
use overlay_model::{DnsCounts, count};

use super::table;

/// Walks, drops, then control plane events. Drops and events that never occurred are only shown `with_zeroes`.
pub(crate) fn stats(stats: &Stats, with_zeroes: bool) -> String {
    let walks = stats.walks.iter().map(|count| {
        vec![
            count.walk.clone(),
            count.packets.to_string(),
            count.bytes.to_string(),
        ]
    });
    let shown = |drop: &&DropCount| with_zeroes || drop.packets > 0;
    let drops = stats.drops.iter().filter(shown).map(|count| {
        vec![
            count.reason.clone(),
            count.packets.to_string(),
            count.bytes.to_string(),
            count.hint.clone(),
        ]
    });
    let lost = match stats.events_lost {
        0 => String::new(),
        lost => format!("\n{} lost: not read in time\n", count(lost, "event")),
    };
    let happened = |event: &&ControlCount| with_zeroes || event.count > 0;
    let control = stats.control.iter().filter(happened).map(|event| {
        vec![
            event.port.clone(),
            event.event.clone(),
            event.count.to_string(),
        ]
    });
    let control = if stats.control.is_empty() {
        String::new()
    } else {
        format!("\n{}", table(["PORT", "EVENT", "COUNT"], control))
    };
    let evicted = match stats.flows_evicted {
        0 => String::new(),
        evicted => format!(
            "\n{} removed early to make room, none of them established\n",
            count(evicted, "connection")
        ),
    };
    let walks = table(["PATH", "PACKETS", "BYTES"], walks);
    let drops = table(["DROP REASON", "PACKETS", "BYTES", "HINT"], drops);
    let names = stats.names.map_or_else(String::new, |count| {
        format!("\n{}", names(count, with_zeroes))
    });
    let untracked = match stats.conntrack_drops {
        0 => String::new(),
        drops => format!(
            "\n{} dropped by the host's connection tracking; run `overlay doctor`\n",
            count(drops, "packet")
        ),
    };
    format!("{walks}\n{drops}{control}{lost}{evicted}{untracked}{names}")
}

/// DNS queries by outcome.
fn names(count: DnsCounts, with_zeroes: bool) -> String {
    let rows = [
        ("queries", count.queries, "received from containers"),
        ("answered", count.answered, "resolved locally"),
        ("forwarded", count.forwarded, "sent to upstream resolvers"),
        (
            "unanswered",
            count.unanswered,
            "upstream resolvers did not respond in time",
        ),
        (
            "overrun",
            count.overrun,
            "not forwarded: too many pending queries",
        ),
        (
            "refused",
            count.refused,
            "from an unknown source, or from a container without outside access",
        ),
        ("malformed", count.malformed, "not a valid DNS message"),
        (
            "truncated",
            count.truncated,
            "response too large for a datagram",
        ),
        (
            "dropped",
            count.dropped,
            "response not sent, or connection limit reached",
        ),
    ];
    let shown = rows
        .into_iter()
        .filter(|(_, number, _)| with_zeroes || *number > 0);
    let rows: Vec<_> = shown
        .map(|(name, number, hint)| vec![name.to_owned(), number.to_string(), hint.to_owned()])
        .collect();
    if rows.is_empty() {
        return String::new();
    }
    table(["DNS", "COUNT", "HINT"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_for_names_are_shown_where_there_were_any() {
        let count = DnsCounts {
            queries: 7,
            answered: 5,
            refused: 2,
            ..DnsCounts::default()
        };
        let text = |names| {
            let stats = Stats {
                names,
                ..Stats::default()
            };
            super::stats(&stats, false)
        };

        let lines: Vec<String> = text(Some(count))
            .lines()
            .skip_while(|line| !line.starts_with("DNS"))
            .map(|line| {
                line.split_whitespace()
                    .take(2)
                    .collect::<Vec<_>>()
                    .join(" ")
            })
            .collect();
        assert_eq!(lines, ["DNS COUNT", "queries 7", "answered 5", "refused 2"]);
        assert!(!text(Some(DnsCounts::default())).contains("DNS"));
        assert!(!text(None).contains("DNS"));
    }
}
