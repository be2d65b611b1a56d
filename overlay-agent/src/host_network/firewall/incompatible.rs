//! Chains of iptables that nft has loaded from a saved ruleset. iptables refuses to list them, but still adds and deletes rules.

use serde_json::Value;

use crate::host_network::nft;

/// As `iptables --list-rules` would print it, with `…` for all but interfaces and targets.
pub(super) fn list(family: &str, chain: &str) -> Option<String> {
    let objects = nft::list(&["chain", family, "filter", chain]).ok()??;
    let lines = objects.iter().filter_map(|object| {
        if object["chain"]["policy"] == "drop" {
            return Some(format!("-P {chain} DROP\n"));
        }
        let expressions = object["rule"]["expr"].as_array()?.iter();
        let mut words: Vec<String> = expressions
            .filter(|it| it.get("counter").is_none())
            .map(|it| arguments(it).unwrap_or_else(|| "…".to_owned()))
            .collect();
        if let Some(comment) = object["rule"]["comment"].as_str() {
            let comment = format!("-m comment --comment {}", comment.escape_debug());
            words.insert(words.len().saturating_sub(1), comment);
        }
        Some(format!("-A {chain} {}\n", words.join(" ")))
    });
    Some(lines.collect())
}

fn arguments(expression: &Value) -> Option<String> {
    let (kind, value) = expression.as_object()?.iter().next()?;
    match kind.as_str() {
        "jump" => Some(format!("-j {}", value["target"].as_str()?)),
        "accept" | "drop" | "reject" | "return" => Some(format!("-j {}", kind.to_uppercase())),
        "match" if value["op"] == "==" => {
            let (left, right) = (&value["left"], value["right"].as_str()?);
            match left["meta"]["key"].as_str()? {
                "iifname" => Some(format!("-i {right}")),
                "oifname" => Some(format!("-o {right}")),
                _ => None,
            }
        }
        _ => None,
    }
}
