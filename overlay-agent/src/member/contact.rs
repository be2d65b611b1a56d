//! Lists it as a problem if a worker hears from no manager.

use std::{sync::Arc, time::Duration};

use overlay_model::Role;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::Access;
use crate::problems::{Kind, Problem, Problems};

const INTERVAL: Duration = Duration::from_secs(2);

/// Longer than an election, or the restart of a manager.
const PATIENCE: Duration = Duration::from_secs(20);

/// Never ends.
pub(super) async fn watch(access: Access, problems: Arc<Problems>) {
    let mut in_touch = Instant::now();
    loop {
        sleep(INTERVAL).await;
        if access.role() == Role::Manager || access.is_in_touch() {
            in_touch = Instant::now();
            if !problems.objects(Kind::Managers).is_empty() {
                info!("receiving updates from the managers again");
                problems.clear(&[Kind::Managers]);
            }
        } else if in_touch.elapsed() > PATIENCE {
            let problem = Problem::new(
                "no manager is sending updates, so this node learns of no new network or service",
                "run `overlay doctor` for the cause",
            );
            problems.set(Kind::Managers, vec![problem]);
        }
    }
}
