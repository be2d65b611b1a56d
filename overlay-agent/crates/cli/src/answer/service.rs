//! `overlay service …`.

use overlay_api::{
    Client,
    types::{
        GetService, ListServices, ListTasks, ServiceCreate, ServiceCreated, ServiceRemove,
        ServiceUpdate,
    },
};

use super::{
    Answer, List, Stdout,
    each::{each, remove},
    filtered,
};
use crate::{arguments::service::ServiceCommand, format::Format, output};

pub(super) async fn service(
    client: &Client,
    verb: ServiceCommand,
    format: &Format,
    inspecting: &Format,
    stdout: Stdout,
) -> anyhow::Result<Answer> {
    match verb {
        ServiceCommand::Ls {
            filter,
            quiet,
            no_trunc,
        } => {
            let services = client.send(ListServices {}).await?;
            let problems = services.iter().flat_map(|service| &service.problems);
            Ok(Answer {
                warnings: problems.cloned().collect(),
                text: filtered(services, &filter, List { quiet, no_trunc }, format, stdout)?,
                ..Answer::default()
            })
        }
        ServiceCommand::Inspect { services, pretty } => {
            let format = if pretty { format } else { inspecting };
            let services = each(services, async |name| {
                client.send(GetService { name }).await
            });
            Ok(services.await?.list(format, output::services)?)
        }
        ServiceCommand::Create(typed) => {
            let created = client.send(ServiceCreate::try_from(typed)?).await?;
            let as_text = |created: &ServiceCreated| format!("{}\n", created.id);
            Ok(Answer {
                text: output::document(&created, format, as_text)?,
                warnings: created.warnings,
                ..Answer::default()
            })
        }
        ServiceCommand::Ps {
            no_trunc,
            quiet,
            services,
        } => {
            let tasks = each(services, async |name| client.send(ListTasks { name }).await);
            Ok(tasks.await?.rows(List { quiet, no_trunc }, format)?)
        }
        ServiceCommand::Update(typed) => {
            let request = ServiceUpdate::try_from(typed)?;
            let name = request.name.clone();
            let updated = client.send(request).await?;
            Ok(output::document(&updated, format, |_| name + "\n")?.into())
        }
        ServiceCommand::Rm { services } => {
            let ask = async |name| client.send(ServiceRemove { name }).await;
            remove(services, false, format, ask).await
        }
    }
}
