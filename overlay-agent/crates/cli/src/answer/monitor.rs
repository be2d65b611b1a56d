//! `overlay monitor`.

use std::pin::pin;

use anyhow::bail;
use futures_util::StreamExt as _;
use overlay_api::{
    Client,
    types::{Event, GetStats, ListNetworks},
};
use overlay_model::spelling::likely_word;

use super::Answer;
use crate::{
    failure::warn,
    filter::{self, Term},
    format::Format,
    output,
    stdout::{Printed, print},
};

/// Prints events until standard output is closed or the agent stops.
pub(super) async fn monitor(
    client: &Client,
    filter: &[Term<Event>],
    format: &Format,
) -> anyhow::Result<Answer> {
    let mut events = pin!(client.events().await?);
    for warning in unknown_values(client, filter).await {
        warn(&warning);
    }
    // The first event may take a long time.
    warn(&listening(filter));
    while let Some(event) = events.next().await {
        let event = event?;
        if !filter::keeps(filter, &event) {
            continue;
        }
        match print(&output::event(&event, format)?)? {
            Printed::All => {}
            Printed::Closed => return Ok(Answer::default()),
        }
    }
    bail!("the agent stopped")
}

/// Endpoints and services are not checked: they may be about to start.
async fn unknown_values(client: &Client, filter: &[Term<Event>]) -> Vec<String> {
    let mut warnings = Vec::new();
    for term in filter {
        let (known, command) = match term.parts() {
            ("reason", _) => {
                let stats = client.send(GetStats {}).await;
                (
                    stats.map(|it| it.drops.into_iter().map(|it| it.reason).collect::<Vec<_>>()),
                    "stats --all",
                )
            }
            ("network", _) => {
                let networks = client.send(ListNetworks {}).await;
                (
                    networks.map(|it| it.into_iter().map(|it| it.name).collect()),
                    "network ls",
                )
            }
            _ => continue,
        };
        warnings.extend(
            known
                .ok()
                .and_then(|known| unknown(term.parts(), &known, command)),
        );
    }
    warnings
}

fn unknown((key, value): (&str, &str), known: &[String], command: &str) -> Option<String> {
    let mut known = known.iter().map(String::as_str);
    let advice = match likely_word(value, known.clone()) {
        Some(word) => format!("did you mean {word}?"),
        None => format!("run `overlay {command}` to list them"),
    };
    (!known.any(|it| it == value))
        .then(|| format!("there is no {key} {value}, so no packet will match; {advice}"))
}

fn listening(filter: &[Term<Event>]) -> String {
    let terms: Vec<String> = filter.iter().map(ToString::to_string).collect();
    let which = match &terms[..] {
        [] => String::new(),
        terms => format!(" with {}", terms.join(", ")),
    };
    format!("waiting for dropped packets{which} on this node; press Ctrl-C to stop")
}

#[cfg(test)]
mod tests {
    use overlay_api::fake;

    use super::*;

    fn terms(texts: &[&str]) -> Vec<Term<Event>> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn it_says_what_it_waits_for() {
        let all = "waiting for dropped packets on this node; press Ctrl-C to stop";
        assert_eq!(listening(&[]), all);
        let some = "waiting for dropped packets with service=shop, network=blue on this node; press Ctrl-C to stop";
        assert_eq!(listening(&terms(&["service=shop", "network=blue"])), some);
    }

    #[test]
    fn a_value_that_cannot_match_is_named() {
        let reasons = ["no-route", "forbidden"].map(str::to_owned);
        let warning = |value| unknown(("reason", value), &reasons, "stats --all");

        assert_eq!(warning("forbidden"), None);
        assert!(
            warning("forbiden")
                .unwrap()
                .ends_with("did you mean forbidden?")
        );
        assert!(warning("policy").unwrap().contains("`overlay stats --all`"));
    }

    #[test]
    fn one_endpoint_or_service_can_be_followed() {
        let event = fake::event(7);
        for (texts, is_kept) in [
            (&[][..], true),
            (&["endpoint=web"], true),
            (&["endpoint=we"], false),
            (&["endpoint=db", "endpoint=web"], true),
            (&["service=shop", "network=blue", "reason=no-route"], true),
            (&["service=shop", "network=red"], false),
            (&["address=10.1.0.99"], true),
            (&["address=10.1.0.9"], false),
            (&["address=web"], false),
        ] {
            assert_eq!(filter::keeps(&terms(texts), &event), is_kept, "{texts:?}");
        }
    }
}
