//! `overlay monitor`.

use std::pin::pin;

use anyhow::bail;
use futures_util::StreamExt as _;
use overlay_api::{Client, types::Event};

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
