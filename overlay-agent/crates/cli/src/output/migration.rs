//! The plan and the result of `overlay migrate`.

use overlay_api::types::{MigrationPlan, NetworkMove};

use crate::format::table;

pub(crate) fn migration_plan(plan: &MigrationPlan) -> String {
    let mut parts = vec![plan.networks.iter().map(network).collect::<String>()];
    if !plan.services.is_empty() {
        let rows = plan.services.iter().map(|it| {
            let interrupted = if it.interrupted { "yes" } else { "no" };
            vec![
                it.name.clone(),
                it.tasks.to_string(),
                it.restarts.to_string(),
                interrupted.to_owned(),
            ]
        });
        parts.push(table(["SERVICE", "TASKS", "RESTARTS", "INTERRUPTED"], rows));
    }
    if !plan.containers.is_empty() {
        let rows = plan
            .containers
            .iter()
            .map(|it| vec![it.name.clone(), it.node.clone(), "0".to_owned()]);
        parts.push(table(["CONTAINER", "NODE", "RESTARTS"], rows));
    }
    if !plan.differences.is_empty() {
        parts.push(format!(
            "What will differ:\n- {}\n",
            plan.differences.join("\n- ")
        ));
    }
    parts.join("\n")
}

fn network(network: &NetworkMove) -> String {
    let NetworkMove { name, driver, .. } = network;
    let encrypted = if network.encrypted { ", encrypted" } else { "" };
    let settings = format!(
        "the driver {driver} ({}{encrypted})",
        network.subnets.join(", ")
    );
    match &network.temporary {
        None => format!("Network {name} already has {settings}.\n"),
        Some(other) if network.begun => {
            format!("Network {name} is on its way to {settings}, through {other}.\n")
        }
        Some(other) => {
            format!("Network {name} moves to {settings}, through the temporary network {other}.\n")
        }
    }
}

pub(crate) fn migrated(plan: &MigrationPlan) -> String {
    let moved = plan.networks.iter().filter(|it| it.temporary.is_some());
    let lines: Vec<String> = moved
        .map(|it| format!("  {}: {}\n", it.name, it.stack_file))
        .collect();
    if lines.is_empty() {
        return String::new();
    }
    format!(
        "\nThe migration has finished. Stack files work unchanged. In one that creates such a network, add these keys to it, so that it \
         is the same after `docker stack rm`:\n{}",
        lines.concat()
    )
}
