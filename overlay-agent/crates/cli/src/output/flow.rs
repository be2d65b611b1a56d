//! Output of `overlay flows`.

use overlay_api::types::{FlowInfo, FlowVerdict};

use super::{Row, time};
use crate::suggestion::Suggestion;

impl Row for FlowInfo {
    const HEADERS: &'static [&'static str] = &[
        "NETWORK",
        "SOURCE",
        "DESTINATION",
        "PORT",
        "VERDICT",
        "CONNECTIONS",
        "LAST SEEN",
    ];

    fn cells(&self, _in_full: bool) -> Vec<String> {
        let verdict = match self.verdict {
            FlowVerdict::Allowed => "allowed",
            FlowVerdict::Unknown => "unknown",
            FlowVerdict::Audited => "audited",
            FlowVerdict::Refused => "refused",
        };
        vec![
            self.network.clone(),
            self.source.name.clone(),
            self.destination.name.clone(),
            self.port.to_string(),
            verdict.to_owned(),
            self.connections.to_string(),
            time::seconds(self.last_seen),
        ]
    }

    fn handle(&self, _in_full: bool) -> String {
        self.source.name.clone()
    }
}

/// As YAML, to be pasted into a stack file.
pub(crate) fn suggestions(all: &[Suggestion]) -> String {
    let mut lines = Vec::new();
    for suggestion in all {
        lines.push(format!("{}:\n", suggestion.party.name));
        let labels = suggestion.labels.iter();
        lines.extend(labels.map(|(label, list)| format!("  {label}: \"{list}\"\n")));
    }
    lines.concat()
}
