//! `overlay graph`: a diagram of one network.

mod dot;
mod picture;
mod svg;
#[cfg(test)]
mod tests;

use overlay_api::{
    Client, ClientError,
    types::{GetNetwork, GetStatus, GetTraffic},
};
use picture::Picture;

use super::arguments::invalid;

#[derive(Clone, Copy, Debug)]
enum Form {
    Dot,
    Svg,
}

/// Draws a network with the endpoints of all nodes.
pub(super) async fn graph(
    client: &Client,
    name: String,
    format: Option<&str>,
) -> anyhow::Result<String> {
    let form = match format {
        None | Some("svg") => Form::Svg,
        Some("dot") => Form::Dot,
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
    let talks = match client.send(GetTraffic {}).await {
        Ok(traffic) => traffic.talks,
        // Older agents do not report traffic.
        Err(ClientError::Refused(_)) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let picture = Picture::new(&network, &talks, &status.node);
    Ok(match form {
        Form::Dot => dot::dot(&picture),
        Form::Svg => svg::svg(&picture),
    })
}
