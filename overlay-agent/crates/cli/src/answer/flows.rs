//! `overlay flows`.

use overlay_api::{
    Client,
    types::{GetNetwork, ListFlows},
};

use super::{Answer, Stdout};
use crate::{format::Format, output, suggestion};

pub(super) async fn flows(
    client: &Client,
    network: Option<String>,
    is_suggesting: bool,
    format: &Format,
    stdout: Stdout,
) -> anyhow::Result<Answer> {
    let mut log = client.send(ListFlows {}).await?;
    if let Some(name) = network {
        let network = client
            .send(GetNetwork {
                name,
                verbose: false,
            })
            .await?;
        log.flows.retain(|flow| flow.network == network.name);
    }
    if log.observed.is_empty() && log.flows.is_empty() {
        let hint = "no endpoint has a policy; run `overlay network update --opt policy=audit NETWORK` to log flows";
        log.warnings.push(hint.to_owned());
    }
    let text = if is_suggesting {
        log.warnings.extend(suggestion::warnings(&log));
        let text = match stdout {
            Stdout::Terminal { .. } => output::stack_files,
            Stdout::Pipe => output::suggestions,
        };
        output::list(&suggestion::suggest(&log), format, text)?
    } else {
        output::rows(&log.flows, format, false)?
    };
    Ok(Answer {
        text,
        warnings: log.warnings,
        ..Answer::default()
    })
}
