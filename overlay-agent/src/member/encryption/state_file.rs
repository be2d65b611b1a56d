//! The key exchange state of each peer, without the keys: `<data-dir>/swarm/encryption.json`.
//!
//! The first format is an array. Later ones are objects that name their format, so that this release rejects them.

use std::{collections::BTreeMap, io};

use overlay_cluster::node::Disk;
use overlay_kernel::xfrm::SavedExchange;
use overlay_model::{NodeId, chain};
use tracing::warn;

const FILE: &str = "encryption.json";

/// Loads the state. If it is missing, or a newer release wrote it, the nodes agree on new keys.
pub(super) fn load(disk: &Disk) -> BTreeMap<NodeId, SavedExchange> {
    let exchanges = disk.load(FILE).unwrap_or_else(|error| {
        warn!(
            error = chain(&error),
            "could not load the encryption state; negotiating new keys with all peers"
        );
        None
    });
    let exchanges: Vec<(NodeId, SavedExchange)> = exchanges.unwrap_or_default();
    exchanges.into_iter().collect()
}

pub(super) fn save(disk: &Disk, exchanges: &BTreeMap<NodeId, SavedExchange>) -> io::Result<()> {
    let rows: Vec<_> = exchanges.iter().collect();
    disk.save(FILE, &rows).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn what_the_first_release_encrypted_with_is_found_and_written_as_it_was() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
        let other = "8ywknthg4s8kk9pw9s7edyv8v".parse().unwrap();

        let found = load(&Disk::new(&data));

        assert_eq!(found.len(), 1);
        let pair = &found[&other];
        assert_eq!(
            pair.current.unwrap().epoch.random,
            7_269_129_946_843_671_524
        );
        assert_eq!(
            (pair.last, pair.standing.len(), pair.heard.count),
            (1, 1, 2)
        );
        assert_written_as_it_was(&found, &data);
    }

    #[test]
    fn what_0ec6b298_encrypted_in_udp_is_found_and_written_as_it_was() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1-0ec6b298");

        let found = load(&Disk::new(&data));

        assert_eq!(found.len(), 1);
        assert_written_as_it_was(&found, &data);
    }

    fn assert_written_as_it_was(found: &BTreeMap<NodeId, SavedExchange>, data: &Path) {
        let copy = tempfile::tempdir().unwrap();
        let disk = Disk::new(copy.path());
        save(&disk, found).unwrap();
        let read = |data: &Path| fs::read_to_string(data.join("swarm").join(FILE)).unwrap();
        assert_eq!(read(copy.path()), read(data));
    }

    #[test]
    fn what_a_newer_release_wrote_is_not_taken_for_something_else() {
        let data = tempfile::tempdir().unwrap();
        let disk = Disk::new(data.path());
        disk.save(FILE, &serde_json::json!({"format": 2, "pairs": {}}))
            .unwrap();

        let refused = disk.load::<Vec<(NodeId, SavedExchange)>>(FILE).unwrap_err();

        assert!(refused.to_string().contains("encryption.json has format 2"));
        assert!(load(&disk).is_empty());
    }
}
