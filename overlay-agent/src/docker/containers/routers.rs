//! Lets VPN gateways and keepalived use further addresses without any option, as on Docker's driver. They all have `CAP_NET_ADMIN`.

use std::sync::Arc;

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::Container;
use overlay_model::{Attachment, SourceCheck};

use crate::{agent::Agent, owner::Amendment, problems::Problem};

/// Turns off the source check of such a container, on the networks that have no option for it.
pub(super) async fn presume(
    agent: &Agent,
    container: &Container,
    endpoints: &[Arc<Attachment>],
) -> Option<Problem> {
    let is_due = |endpoint: &&Arc<Attachment>| {
        let network = agent.network(&endpoint.network);
        container.is_net_admin
            && !endpoint.is_unchecked
            && network.is_ok_and(|it| !it.options.contains_key(SourceCheck::NAME))
    };
    let due: Vec<_> = endpoints.iter().filter(is_due).collect();
    let amend = async {
        if !due.is_empty() {
            check_nodes(agent).await?;
        }
        for endpoint in due {
            agent
                .amend(endpoint.id.clone(), Amendment::PresumeRouter)
                .await?;
        }
        Ok::<_, ApiError>(())
    };
    let error = amend
        .await
        .err()
        .filter(|it| it.kind != ErrorKind::NotFound)?;
    Some(Problem::failed(
        "it can only send from its own addresses",
        error,
    ))
}

/// The rules of an older node would trust a borrowed address.
async fn check_nodes(agent: &Agent) -> Result<(), ApiError> {
    let Ok(access) = agent.access() else {
        return Ok(());
    };
    let view = access.view.borrow().clone();
    match access.questions.older_node(access.local.node, &view).await {
        None => Ok(()),
        Some(node) => Err(
            ApiError::conflict(format!("node {node} runs an older release"))
                .with_help("upgrade that node"),
        ),
    }
}
