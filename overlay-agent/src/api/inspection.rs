//! Requests about the state of this node.

use std::sync::Arc;

use overlay_api::{
    ApiError,
    server::Routes,
    types::{
        Audit, AuditReport, Check, Diagnose, Explain, Explanation, GetStats, GetStatus, GetTraffic,
        Stats, Status, Traffic,
    },
};

use crate::{agent::Agent, doctor, status, upkeep};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes
        .on(status)
        .on(stats)
        .on(traffic)
        .on(diagnose)
        .on(explain)
        .on(audit)
}

async fn status(agent: Arc<Agent>, call: GetStatus) -> Result<Status, ApiError> {
    status::status(&agent, call.verbose).await
}

async fn stats(agent: Arc<Agent>, _: GetStats) -> Result<Stats, ApiError> {
    status::stats(&agent).await
}

async fn traffic(agent: Arc<Agent>, _: GetTraffic) -> Result<Traffic, ApiError> {
    status::traffic::traffic(&agent).await
}

async fn diagnose(agent: Arc<Agent>, _: Diagnose) -> Result<Vec<Check>, ApiError> {
    doctor::diagnose(&agent).await
}

async fn explain(agent: Arc<Agent>, call: Explain) -> Result<Explanation, ApiError> {
    agent
        .blocking(move |shared| {
            crate::explain::explain(
                shared,
                &call.source,
                &call.destination,
                call.network.as_deref(),
            )
        })
        .await
}

async fn audit(agent: Arc<Agent>, _: Audit) -> Result<AuditReport, ApiError> {
    let plane = agent.plane()?;
    let mut report = upkeep::audit(&plane.commands, &plane.shared).await?;
    let swarm = plane.swarm.as_ref();
    if let Some(encryption) = swarm.and_then(|swarm| swarm.encryption()) {
        report.repaired.extend(encryption.audit().await);
    }
    Ok(report)
}
