//! The requests of `overlay migrate`.

use std::sync::Arc;

use overlay_api::{
    ApiError,
    server::Routes,
    types::{Migration, MigrationPlan, MigrationProgress, MigrationStep},
};

use crate::{agent::Agent, migration};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes.on(plan).on(step)
}

async fn plan(agent: Arc<Agent>, call: Migration) -> Result<MigrationPlan, ApiError> {
    migration::plan(&agent, call).await
}

async fn step(agent: Arc<Agent>, call: MigrationStep) -> Result<MigrationProgress, ApiError> {
    migration::step(&agent, call).await
}
