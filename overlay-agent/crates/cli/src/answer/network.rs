//! `overlay network …`.

use overlay_api::{
    Client,
    types::{
        GetNetwork, ListNetworks, NetworkConnect, NetworkCreate, NetworkCreated, NetworkPrune,
        NetworkRemove, NetworkUpdate,
    },
};

use super::{
    Answer, List, Stdout,
    each::{each, remove},
    endpoint, filtered,
};
use crate::{arguments::network::NetworkCommand, consent, format::Format, output, pair};

pub(super) async fn network(
    client: &Client,
    verb: NetworkCommand,
    format: &Format,
    inspecting: &Format,
    stdout: Stdout,
) -> anyhow::Result<Answer> {
    if let Some(warning) = verb.warning() {
        consent::ask(warning, "--force")?;
    }
    match verb {
        NetworkCommand::Ls {
            filter,
            quiet,
            no_trunc,
        } => {
            let networks = client.send(ListNetworks {}).await?;
            Ok(filtered(networks, &filter, List { quiet, no_trunc }, format, stdout)?.into())
        }
        NetworkCommand::Inspect { verbose, networks } => {
            let ask = async |name| client.send(GetNetwork { name, verbose }).await;
            let found = each(networks, ask).await?;
            Ok(Answer {
                text: output::networks(&found.answers, inspecting)?,
                problems: found.problems,
                ..Answer::default()
            })
        }
        NetworkCommand::Create(typed) => {
            let created = client.send(NetworkCreate::from(typed)).await?;
            let as_text = |created: &NetworkCreated| format!("{}\n", created.id);
            Ok(Answer {
                text: output::document(&created, format, as_text)?,
                warnings: created.warnings,
                ..Answer::default()
            })
        }
        NetworkCommand::Update {
            opt,
            opt_rm,
            network,
        } => {
            let removed = opt_rm.into_iter().map(|name| (name, None));
            let set = pair::by_name(opt)
                .into_iter()
                .map(|(name, value)| (name, Some(value)));
            let options = removed.chain(set).collect();
            let updated = client
                .send(NetworkUpdate {
                    name: network,
                    options,
                })
                .await?;
            Ok(Answer {
                text: output::document(&updated, format, |updated| format!("{}\n", updated.name))?,
                warnings: updated.warnings,
                ..Answer::default()
            })
        }
        NetworkCommand::Rm { force, networks } => {
            let ask = async |name| client.send(NetworkRemove { name }).await;
            remove(networks, force, format, ask).await
        }
        NetworkCommand::Prune { .. } => {
            let gone = client.send(NetworkPrune {}).await?;
            Ok(output::list(&gone, format, output::pruned)?.into())
        }
        NetworkCommand::Connect(typed) => {
            let made = client.send(NetworkConnect::try_from(typed)?).await?;
            Ok(Answer {
                // Like Docker, it prints nothing unless a format is asked for.
                text: output::document(&made, format, |_| String::new())?,
                warnings: made.warnings,
                ..Answer::default()
            })
        }
        NetworkCommand::Disconnect {
            force,
            network,
            endpoint,
        } => {
            let detached = endpoint::detach(client, vec![endpoint], Some(network), force, format);
            let mut answer = detached.await?;
            if matches!(format, Format::Table) {
                answer.text.clear();
            }
            Ok(answer)
        }
    }
}
