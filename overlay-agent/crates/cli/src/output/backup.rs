//! Output of `overlay swarm backup` and `overlay swarm init --restore`.

use std::path::Path;

use overlay_api::types::{BackupContent, FormerManager, GOSSIP_PORT, SwarmRestored};
use overlay_model::{Role, count};

use super::{swarm::join_command, time};

pub(crate) fn swarm_backed_up(content: &BackupContent, file: &Path) -> String {
    format!(
        "Swarm backed up to {}: {}.\n",
        file.display(),
        counts(content)
    )
}

/// Says what the backup may be missing, and what to do about it.
pub(crate) fn swarm_restored(restored: &SwarmRestored) -> String {
    let SwarmRestored {
        node_id,
        worker_token,
        address,
        content,
        keeper,
        former_managers,
        is_found,
        workers_heard,
        warnings: _,
    } = restored;
    let made = time::seconds(content.made);
    let source = match (keeper, *is_found || *workers_heard > 0) {
        (Some(keeper), _) => {
            format!("recovered from worker {keeper}, which had a newer copy than the backup")
        }
        (None, true) => "from the backup; no worker sent a newer copy".to_owned(),
        (None, false) => {
            "from the backup files; workers cannot find this host to send a newer copy".to_owned()
        }
    };
    let mut parts = vec![
        format!("Swarm restored: current node ({node_id}) is now its only manager."),
        format!("State as of {made}, {source}.\nIt contains {}.", counts(content)),
        "Later changes are lost: recreate any networks and services created since then, rejoin nodes that joined \
         since, and remove nodes that were removed since."
            .to_owned(),
    ];
    if !former_managers.is_empty() {
        let list = |word: fn(&FormerManager) -> String, between| {
            let words: Vec<String> = former_managers.iter().map(word).collect();
            words.join(between)
        };
        let names = list(|manager| manager.hostname.clone(), ", ");
        let ids = list(|manager| manager.id.to_string(), " ");
        parts.push(format!(
            "The former managers ({names}) are now workers. If they are permanently lost, run:\n\n    overlay node \
             rm --force {ids}"
        ));
    }
    if *workers_heard > 0 {
        parts.push(format!(
            "Workers will reconnect automatically: {address} is one of their known manager addresses."
        ));
    } else if *is_found {
        parts.push(format!(
            "No worker has contacted this host yet. {address} is one of their known manager addresses."
        ));
    } else {
        let addresses: Vec<String> = former_managers
            .iter()
            .map(|manager| manager.address.to_string())
            .collect();
        parts.push(format!(
            "Workers expect a manager at {}, but this manager is at {address}. Their containers keep working. Add \
             one of those addresses to this host, or run on each worker:\n\n    overlay swarm relocate --manager \
             {address}",
            addresses.join(", ")
        ));
    }
    if *workers_heard == 0 {
        parts.push(
            "If the root CA was rotated after this backup, workers will reject this manager. In that case, run \
             `overlay swarm leave --force` on each worker and join it again."
                .to_owned(),
        );
    }
    parts.push(join_command(
        Role::Worker,
        worker_token.reveal(),
        address,
        GOSSIP_PORT,
    ));
    parts.join("\n\n")
}

fn counts(content: &BackupContent) -> String {
    format!(
        "{}, {}, {}",
        count(content.nodes, "node"),
        count(content.networks, "network"),
        count(content.services, "service")
    )
}
