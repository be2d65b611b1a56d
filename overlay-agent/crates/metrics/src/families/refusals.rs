//! Connections that network policies have refused.

use std::collections::BTreeMap;

use overlay_api::types::FlowInfo;

use crate::family::Family;

/// A container that scans ports would otherwise add thousands.
const MAX_SERIES: usize = 100;

/// `lines` has the latest first.
pub(super) fn families(lines: &[FlowInfo]) -> [Family; 2] {
    let mut counts: BTreeMap<_, u64> = BTreeMap::new();
    let mut omitted = 0_u64;
    for line in lines {
        let key = (&line.source.name, &line.destination.name, line.port);
        if counts.len() < MAX_SERIES || counts.contains_key(&key) {
            *counts.entry(key).or_default() += line.connections;
        } else {
            omitted += 1;
        }
    }
    let mut refusals = Family::new(
        "overlay_policy_refusals_total",
        "Connections that a network policy has refused on this node; only the 100 series with the latest refusals are shown",
    );
    for ((source, destination, port), count) in counts {
        let labels = [
            ("source", source.clone()),
            ("destination", destination.clone()),
            ("port", port.to_string()),
        ];
        refusals.add(labels, count);
    }
    let omitted = Family::single(
        "overlay_policy_refusals_omitted",
        "Refused combinations of source, destination and port that only overlay flows shows",
        omitted,
    );
    [refusals, omitted]
}

#[cfg(test)]
pub(super) mod tests {
    use overlay_api::types::{FlowParty, FlowVerdict, PartyKind};

    use super::*;
    use crate::family::Value;

    pub(in crate::families) fn refusal(port: u16) -> FlowInfo {
        let party = |name: &str| FlowParty {
            name: name.to_owned(),
            kind: PartyKind::Service,
            stack: None,
        };
        FlowInfo {
            network: "blue".to_owned(),
            source: party("web"),
            destination: party("db"),
            port: overlay_model::rule::Ports::Range(overlay_model::Protocol::Tcp, port, port),
            verdict: FlowVerdict::Refused,
            connections: 3,
            last_seen: 0,
        }
    }

    #[test]
    fn the_latest_lines_get_series_and_networks_share_them() {
        let lines: Vec<_> = (1..=150).chain([1]).map(refusal).collect();

        let [shown, omitted] = families(&lines);

        assert_eq!(
            (shown.series.len(), shown.series[0].1),
            (MAX_SERIES, Value::Whole(6))
        );
        assert_eq!(shown.series[99].0[2], ("port", "100".to_owned()));
        assert_eq!(omitted.series[0].1, Value::Whole(50));
    }
}
