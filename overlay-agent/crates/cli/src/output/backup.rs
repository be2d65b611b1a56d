//! Backups: what is in one, and what has to be done after one was restored.

use std::path::Path;

use overlay_api::types::{BackupContent, FormerManager, GOSSIP_PORT, SwarmRestored};
use overlay_model::Role;

use super::{quantity::count, swarm::join_command, time};

pub(crate) fn swarm_backed_up(content: &BackupContent, file: &Path) -> String {
    format!(
        "Swarm backed up to {}: {}.\n",
        file.display(),
        counts(content)
    )
}

/// This says what the backup could not know, with what to do about it.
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
    let source = match (keeper, is_found) {
        (Some(keeper), _) => format!("newer than the backup: worker {keeper} had kept it"),
        (None, true) => "from the backup; no worker has sent anything newer".to_owned(),
        (None, false) => {
            "from the files; workers cannot find this host to send anything newer".to_owned()
        }
    };
    let mut parts = vec![
        format!("Swarm restored: current node ({node_id}) is now its only manager."),
        format!("State of {made}, {source}.\nIt has {}.", counts(content)),
        "What changed later is forgotten: make networks and services of that time again, have nodes that joined later join \
         again, and remove nodes again that were removed later."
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
            "Its former managers ({names}) count as workers now. If they are lost:\n\n    overlay node rm --force {ids}"
        ));
    }
    if *workers_heard > 0 {
        parts.push(format!(
            "Workers come back by themselves: they look for managers at {address}, too."
        ));
    } else if *is_found {
        parts.push(format!(
            "No worker has contacted this host yet. They look for managers at {address}, too."
        ));
    } else {
        let addresses: Vec<String> = former_managers
            .iter()
            .map(|manager| manager.address.to_string())
            .collect();
        parts.push(format!(
            "Workers look for managers at {}, and this one answers at {address}. Their containers keep working. Give this \
             host one of those addresses, too, or run on each worker:\n\n    overlay swarm relocate --manager {address}",
            addresses.join(", ")
        ));
    }
    if *workers_heard == 0 {
        parts.push(
            "If the root CA was replaced after this backup, workers reject this manager. Then run `overlay swarm leave \
             --force` on each, and join it again."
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
