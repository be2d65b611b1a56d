//! `overlay node …`.

use overlay_api::{
    Client,
    types::{GetNode, ListNodeEndpoints, ListNodes, NodeRemove, NodeUpdate, NodeUpdated},
};
use overlay_model::Role;

use super::{
    Answer, List, Stdout,
    each::{Answered, each, remove},
    filtered,
};
use crate::{arguments::node::NodeCommand, format::Format, output};

pub(super) async fn node(
    client: &Client,
    verb: NodeCommand,
    format: &Format,
    inspecting: &Format,
    stdout: Stdout,
) -> anyhow::Result<Answer> {
    match verb {
        NodeCommand::Ls { filter, quiet } => {
            let nodes = client.send(ListNodes {}).await?;
            let warnings = nodes.iter().filter_map(|node| {
                let problem = node.manager_status.as_ref()?.problem.as_ref()?;
                Some(format!("manager {} {problem}", node.description.hostname))
            });
            let (warnings, no_trunc) = (warnings.collect(), true);
            Ok(Answer {
                text: filtered(nodes, &filter, List { quiet, no_trunc }, format, stdout)?,
                warnings,
                ..Answer::default()
            })
        }
        NodeCommand::Inspect { nodes, pretty } => {
            let format = if pretty { format } else { inspecting };
            let nodes = each(nodes, async |name| client.send(GetNode { name }).await);
            Ok(nodes.await?.list(format, output::nodes)?)
        }
        NodeCommand::Ps {
            no_trunc,
            quiet,
            nodes,
        } => {
            let ask = async |name| client.send(ListNodeEndpoints { name }).await;
            let endpoints = each(nodes, ask).await?;
            Ok(endpoints.rows(List { quiet, no_trunc }, format)?)
        }
        NodeCommand::Update(typed) => {
            let request = NodeUpdate::try_from(typed)?;
            let name = request.name.clone();
            let updated = client.send(request).await?;
            Ok(output::document(&updated, format, |_| name + "\n")?.into())
        }
        NodeCommand::Promote { nodes } => change_role(client, nodes, Role::Manager, format).await,
        NodeCommand::Demote { nodes } => change_role(client, nodes, Role::Worker, format).await,
        NodeCommand::Rm { force, nodes } => {
            let ask = async |name| client.send(NodeRemove { name, force }).await;
            remove(nodes, false, format, ask).await
        }
    }
}

async fn change_role(
    client: &Client,
    names: Vec<String>,
    role: Role,
    format: &Format,
) -> anyhow::Result<Answer> {
    let updated = each(names, async |name| {
        let request = NodeUpdate {
            name: name.clone(),
            role: Some(role),
            ..NodeUpdate::default()
        };
        Ok((name, client.send(request).await?))
    });
    let Answered { answers, problems } = updated.await?;
    let (names, answers): (Vec<String>, Vec<NodeUpdated>) = answers.into_iter().unzip();
    let as_text = |updated: &[NodeUpdated]| {
        let changes = names.iter().zip(updated);
        changes
            .map(|(name, updated)| role_changed(name, role, updated.changed))
            .collect()
    };
    Ok(Answered { answers, problems }.list(format, as_text)?)
}

fn role_changed(name: &str, role: Role, is_changed: bool) -> String {
    match (role, is_changed) {
        (_, false) => format!("Node {name} is already a {role}.\n"),
        (Role::Manager, true) => format!("Node {name} promoted to a manager in the swarm.\n"),
        (Role::Worker, true) => format!("Manager {name} demoted in the swarm.\n"),
    }
}
