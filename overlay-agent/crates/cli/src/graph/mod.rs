//! `overlay graph`: a diagram of one network.

mod dot;
mod picture;
mod svg;
#[cfg(test)]
mod tests;

use overlay_api::{
    Client,
    types::{GetNetwork, GetStatus, GetTraffic, ListFlows},
};
use picture::Picture;

use super::{answer::Answer, arguments::invalid};

/// Draws a network with the endpoints and the logged connections of all nodes, and the traffic of this one.
pub(super) async fn graph(
    client: &Client,
    name: String,
    format: Option<&str>,
) -> anyhow::Result<Answer> {
    let draw = match format {
        None | Some("svg") => svg::svg,
        Some("dot") => dot::dot,
        Some(other) => {
            let message = format!("--format: invalid graph format `{other}`: expected svg or dot");
            return Err(invalid(&["graph"], message).into());
        }
    };
    let network = client
        .send(GetNetwork {
            name,
            verbose: true,
        })
        .await?;
    let status = client.send(GetStatus { verbose: false }).await?;
    let talks = client.send(GetTraffic {}).await?.talks;
    let log = client.send(ListFlows {}).await?;
    let mut picture = Picture::new(&network, &talks, &status.node);
    picture.add_connections(&network.name, &log.flows);
    let text = draw(&picture);
    let mut warnings = log.warnings;
    if picture.connections.is_empty() {
        warnings.push(format!(
            "only this node's traffic is drawn: the connections of all nodes are logged where a network policy applies, or after \
             `overlay network update --opt policy=audit {}`",
            network.name
        ));
    }
    Ok(Answer {
        text,
        warnings,
        ..Answer::default()
    })
}
