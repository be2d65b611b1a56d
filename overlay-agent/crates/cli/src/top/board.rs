//! The content of `overlay top` as text panels, independent of the screen layout.

use std::collections::BTreeMap;

use super::{
    drops,
    history::History,
    lists::{bits, networks, nodes, services, talks},
    rate::short,
};
use crate::{output::headline, plain::plain};

#[derive(Clone, Debug)]
pub(super) struct Board {
    /// The cluster summary and any remedies.
    pub(super) headline: String,
    /// Why the data is stale, if it is.
    pub(super) stale_reason: Option<String>,
    /// The local node's traffic totals.
    pub(super) totals: String,
    /// Nodes, networks, services, traffic pairs, drops.
    pub(super) panels: [Panel; 5],
}

#[derive(Clone, Debug)]
pub(super) struct Panel {
    /// The header of the first column, which contains names.
    pub(super) title: &'static str,
    /// The other columns.
    pub(super) columns: &'static [Column],
    pub(super) rows: Vec<Row>,
    /// Whether the rows keep their order.
    pub(super) is_ordered: bool,
    /// Shown if there are no rows.
    pub(super) placeholder: String,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// Left-aligned; truncated if necessary.
    Text,
    /// Text that is omitted on narrow screens.
    Extra,
    /// Right-aligned; never truncated.
    Number,
}

impl Column {
    pub(super) const fn text(name: &'static str) -> Self {
        let kind = Kind::Text;
        Self { name, kind }
    }

    pub(super) const fn extra(name: &'static str) -> Self {
        let kind = Kind::Extra;
        Self { name, kind }
    }

    pub(super) const fn number(name: &'static str) -> Self {
        let kind = Kind::Number;
        Self { name, kind }
    }
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Row {
    /// The name, and one for each column.
    pub(super) cells: Vec<String>,
    /// The sort key for the busiest-first order.
    pub(super) rate: u64,
    pub(super) tone: Tone,
}

#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Tone {
    Faint,
    #[default]
    Usual,
    Bad,
}

impl Row {
    /// `is_unhealthy` highlights the row.
    pub(super) fn new(cells: Vec<String>, is_unhealthy: bool, rate: u64) -> Self {
        let tone = if is_unhealthy { Tone::Bad } else { Tone::Usual };
        Self { cells, rate, tone }
    }
}

impl Board {
    pub(super) fn new(history: &History) -> Self {
        let sample = &history.latest;
        let mut status = sample.status.clone();
        let summary = status.cluster.as_mut().map(|cluster| &mut cluster.summary);
        if let (Some(summary), Ok(services)) = (summary, &sample.lists.services) {
            let short = services
                .iter()
                .filter(|service| service.service_status.is_short());
            summary.short_services = Some(short.count() as u64);
        }
        let lines = headline(&status);
        Self {
            headline: lines.lines().map(|line| plain(line) + "\n").collect(),
            stale_reason: history.stale_reason.clone(),
            totals: totals(history),
            panels: [
                nodes(history),
                networks(history),
                services(history),
                talks(history),
                drops::panel(history),
            ],
        }
    }
}

/// `a: 12M bit/s sent, 3.4M bit/s received, 0 packets/s dropped`, as far as the agent counts it. A whole line or nothing.
fn totals(history: &History) -> String {
    let sample = &history.latest;
    let rates = history.rates(|sample| {
        let mut counters = BTreeMap::new();
        for network in sample.traffic.iter().flat_map(|traffic| &traffic.networks) {
            *counters.entry("sent").or_default() += bits(network.sent);
            *counters.entry("received").or_default() += bits(network.received);
        }
        for drop in sample.stats.iter().flat_map(|stats| &stats.drops) {
            *counters.entry("dropped").or_default() += drop.packets;
        }
        counters
    });
    let rate = |what: &str| rates.get(what).copied().unwrap_or_default();
    let mut texts = Vec::new();
    if sample.traffic.is_ok() {
        texts
            .extend(["sent", "received"].map(|what| format!("{} bit/s {what}", short(rate(what)))));
    }
    if sample.stats.is_ok() {
        let dropped = rate("dropped");
        let unit = if dropped == 1 { "packet" } else { "packets" };
        texts.push(format!("{} {unit}/s dropped", short(dropped)));
    }
    if texts.is_empty() {
        return String::new();
    }
    format!("{}: {}\n", plain(&sample.status.node), texts.join(", "))
}
