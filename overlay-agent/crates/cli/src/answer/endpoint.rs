//! Endpoints of this node.

use std::slice;

use futures_util::future::join_all;
use overlay_api::{
    Client,
    types::{AttachRequest, Detach, DockerAttach, Drain, EndpointInfo, ListEndpoints, TaskAttach},
};
use overlay_model::chain;

use super::{
    Answer,
    each::{Answered, each},
};
use crate::{
    LONGEST_DRAIN,
    arguments::{AttachArguments, invalid},
    format::Format,
    output, resolver,
};

/// Creates one endpoint, or a task with an endpoint in each network of its service.
pub(super) async fn attach(
    client: &Client,
    typed: AttachArguments,
    format: &Format,
) -> anyhow::Result<Answer> {
    let is_quiet = typed.quiet;
    let docker = typed.docker.clone();
    let request = AttachRequest::try_from(typed)?;
    let is_task = request.network.is_empty();
    let mut made = if let Some(container) = docker {
        if is_task {
            return Err(invalid(&["attach"], "--docker requires --network".to_owned()).into());
        }
        let request = DockerAttach {
            container,
            network: request.network,
            addresses: request.addresses,
            mac: request.mac,
            service: request.service,
            options: request.options,
        };
        vec![client.send(request).await?]
    } else if is_task {
        let request = TaskAttach {
            service: request.service.unwrap_or_default(),
            netns: request.netns,
            name: request.name,
            options: request.options,
        };
        client.send(request).await?
    } else {
        vec![client.send(request).await?]
    };
    let note = resolver::write(client, &made).await;
    if let Some(first) = made.first_mut() {
        first.warnings.extend(note);
    }
    let as_rows = |made: &[EndpointInfo]| output::aligned(made, false);
    let text = match made.as_slice() {
        made if is_quiet => output::handles(made, true),
        [made] if !is_task => {
            output::document(made, format, |made| as_rows(slice::from_ref(made)))?
        }
        made => output::list(made, format, as_rows)?,
    };
    Ok(Answer {
        text,
        warnings: made.into_iter().flat_map(|made| made.warnings).collect(),
        ..Answer::default()
    })
}

/// Drains the endpoints concurrently. Errors are left for the detach that follows to report.
async fn drain(client: &Client, names: &[String], network: Option<&str>) {
    let client = client.clone().with_timeout(LONGEST_DRAIN);
    let drained = names.iter().map(|name| {
        client.send(Drain {
            name: name.clone(),
            network: network.map(str::to_owned),
            inode: None,
        })
    });
    for outcome in join_all(drained).await {
        if let Err(error) = outcome {
            tracing::debug!(error = chain(&error), "could not drain endpoint");
        }
    }
}

/// Detaches as many as possible and, like `docker rm`, prints their names. Tasks are drained first unless it is forced.
pub(super) async fn detach(
    client: &Client,
    names: Vec<String>,
    network: Option<String>,
    is_forced: bool,
    format: &Format,
) -> anyhow::Result<Answer> {
    if !is_forced {
        drain(client, &names, network.as_deref()).await;
    }
    let detached = each(names, async |name| {
        let network = network.clone();
        client.send(Detach { name, network }).await
    });
    let Answered { answers, problems } = detached.await?;
    let gone = Answered {
        answers: answers.concat(),
        problems,
    };
    let as_text = |gone: &[EndpointInfo]| {
        let names = gone.iter().map(|endpoint| endpoint.name.clone() + "\n");
        names.collect()
    };
    Ok(gone.list(format, as_text)?)
}

pub(super) async fn inspect(
    client: &Client,
    names: &[String],
    format: &Format,
) -> anyhow::Result<Answer> {
    let all = client.send(ListEndpoints::default()).await?;
    let mut found: Vec<EndpointInfo> = Vec::new();
    let mut problems = Vec::new();
    for name in names {
        let matching = named(&all, name);
        if matching.is_empty() {
            problems.push(format!(
                "endpoint {name} not found on this node\n  → run `overlay endpoint ls` to list endpoints"
            ));
        }
        let new = matching
            .into_iter()
            .filter(|one| !found.contains(one))
            .cloned();
        found.extend(new.collect::<Vec<_>>());
    }
    Ok(Answer {
        text: output::list(&found, format, |found| output::aligned(found, true))?,
        problems,
        ..Answer::default()
    })
}

/// Endpoints with this name or, if there are none, with this ID prefix.
fn named<'a>(all: &'a [EndpointInfo], name: &str) -> Vec<&'a EndpointInfo> {
    let by_name: Vec<_> = all
        .iter()
        .filter(|endpoint| endpoint.name == name)
        .collect();
    if !by_name.is_empty() || name.is_empty() {
        return by_name;
    }
    all.iter()
        .filter(|endpoint| endpoint.id.starts_with(name))
        .collect()
}
