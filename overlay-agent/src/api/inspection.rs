//! Requests about the state of this node.

use std::sync::Arc;

use overlay_api::{
    ApiError,
    server::Routes,
    types::{
        Audit, AuditReport, Check, Diagnose, Explain, Explanation, FlowLog, GetStats, GetStatus,
        GetTraffic, ListFlows, SetupProgress, Stats, Status, SwarmSetup, Traffic,
    },
};

use crate::{agent::Agent, doctor, member::flow_log, status, upkeep};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes
        .on(status)
        .on(stats)
        .on(traffic)
        .on(diagnose)
        .on(setup)
        .on(explain)
        .on(flows)
        .on(audit)
}

async fn status(agent: Arc<Agent>, call: GetStatus) -> Result<Status, ApiError> {
    status::status(&agent, call.verbose).await
}

async fn stats(agent: Arc<Agent>, _: GetStats) -> Result<Stats, ApiError> {
    status::stats(&agent).await
}

async fn traffic(agent: Arc<Agent>, _: GetTraffic) -> Result<Traffic, ApiError> {
    status::traffic::traffic(&agent, status::traffic::Extent::Everything).await
}

async fn diagnose(agent: Arc<Agent>, call: Diagnose) -> Result<Vec<Check>, ApiError> {
    if call.all_nodes {
        doctor::all_nodes::collect(&agent).await
    } else {
        doctor::diagnose(&agent).await
    }
}

async fn setup(agent: Arc<Agent>, _: SwarmSetup) -> Result<SetupProgress, ApiError> {
    doctor::joining::set_up(&agent).await
}

async fn explain(agent: Arc<Agent>, call: Explain) -> Result<Explanation, ApiError> {
    crate::explain::explain(&agent, call).await
}

async fn flows(agent: Arc<Agent>, _: ListFlows) -> Result<FlowLog, ApiError> {
    flow_log::of_cluster(&*agent.plane()?, agent.access().ok().as_deref()).await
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
