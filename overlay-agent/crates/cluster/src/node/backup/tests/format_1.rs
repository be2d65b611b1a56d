//! Backup files of commit 880d4438: `tests/format-1-880d4438` of this crate.

use crate::node::backup::Backup;

const BACKUP: &[u8] = include_bytes!("../../../../tests/format-1-880d4438/swarm.backup");
const SEALED: &[u8] = include_bytes!("../../../../tests/format-1-880d4438/sealed.backup");

fn networks(backup: &Backup) -> Vec<&str> {
    let networks = backup.state.networks();
    networks.map(|known| known.network.name.as_str()).collect()
}

#[test]
fn a_backup_of_880d4438_is_read_with_its_state_and_its_authority() {
    let backup = Backup::from_bytes(BACKUP).unwrap();

    assert_eq!(backup.about.swarm.to_string(), "5jwbpur72e31ry13reuy6g8hg");
    assert_eq!(backup.about.version, "0.1.0");
    assert_eq!(backup.name_of(backup.about.node), "a");
    assert_eq!(backup.counts(), [2, 2, 1]);
    assert_eq!(networks(&backup), ["ingress", "blue"]);
    let view = backup.state.view();
    assert_eq!(view.service("web").unwrap().ports.len(), 1);
    let blocks: Vec<String> = view.leases.iter().map(|it| it.block.to_string()).collect();
    assert!(blocks.contains(&"10.9.0.77/32".to_owned()), "{blocks:?}");
    let credentials = backup.credentials(backup.about.node, backup.about.made);
    assert_eq!(credentials.unwrap().identity().cluster, backup.about.swarm);
}

#[test]
fn a_sealed_backup_of_880d4438_is_opened_by_its_backup() {
    let newest = Backup::newest(&[BACKUP, SEALED]).unwrap();

    assert_eq!(networks(&newest), ["ingress", "blue", "red"]);
    assert!(newest.state.find_network("red").unwrap().encrypted);
    let backup = Backup::from_bytes(BACKUP).unwrap();
    assert_eq!(backup.or_kept(SEALED).unwrap(), newest);
}
