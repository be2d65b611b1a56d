//! Valid and invalid backup files.

use overlay_model::ClusterId;

use super::swarm::Running;
use crate::{
    manager::rotated_token,
    node::backup::{Backup, BackupError, Sealed},
    state::Change,
};

/// A backup and a later one of the same swarm.
async fn two() -> (Backup, Backup) {
    let directory = tempfile::tempdir().unwrap();
    let running = Running::init(directory.path()).await;
    let early = running.manager.known_backup().unwrap();
    running.create(5, "blue").await;
    let late = running.manager.known_backup().unwrap();
    running.stop().await;
    (early, late)
}

fn refused(file: &[u8]) -> String {
    Backup::from_bytes(file).unwrap_err().to_string()
}

#[tokio::test]
async fn a_backup_is_read_as_it_was_written_and_kinds_of_damage_are_distinguished() {
    let (backup, _) = two().await;
    let file = backup.to_bytes().unwrap();
    assert_eq!(Backup::from_bytes(&file).unwrap(), backup);
    assert!(!backup.about.is_current);

    for length in (0..file.len()).step_by(97).chain([file.len() - 1]) {
        let message = refused(&file[..length]);
        assert!(message.contains("truncated"), "{length}: {message}");
    }
    for at in [30, 400, file.len() / 2, file.len() - 10] {
        let mut damaged = file.to_vec();
        damaged[at] ^= 1;
        let message = refused(&damaged);
        assert!(
            message.contains("damaged") || message.contains("truncated"),
            "{at}: {message}"
        );
    }
    let longer = [&file[..], b"\n"].concat();
    assert!(refused(&longer).contains("damaged"));
    assert!(refused(b"PK\x03\x04").contains("not a swarm backup"));
    assert!(refused(b"overlay swarm backup x\n{}\n").contains("damaged"));
}

/// The first two lines of every later format contain this.
#[test]
fn a_later_format_is_refused_with_the_release_that_reads_it() {
    let file = b"overlay swarm backup 2\n{\"version\":\"3.1.0\",\"else\":[]}\n\0\xff";

    let message = refused(file);

    assert!(
        message.contains("format 2") && message.contains("(3.1.0)"),
        "{message}"
    );
}

#[tokio::test]
async fn a_sealed_backup_is_worth_nothing_without_the_swarms_key() {
    let (early, late) = two().await;
    let sealed = Sealed::seal(&late).unwrap().to_bytes();
    let (plain, other) = (early.to_bytes().unwrap(), two().await.0);
    let text = String::from_utf8_lossy(&sealed);
    assert!(!text.contains("PRIVATE KEY") && !text.contains("blue"));

    assert_eq!(Backup::newest(&[&sealed[..], &plain]).unwrap(), late);
    let alone = Backup::newest(&[&sealed[..]]);
    assert!(matches!(alone, Err(BackupError::SealedAlone)));
    let of_another = Backup::newest(&[&sealed[..], &other.to_bytes().unwrap()]);
    assert!(matches!(of_another, Err(BackupError::OtherKey)));
    for at in [40, sealed.len() / 2, sealed.len() - 1] {
        let mut forged = sealed.clone();
        forged[at] ^= 1;
        let opened = Backup::newest(&[&forged[..], &plain]);
        assert!(opened.is_err(), "{at}");
    }
}

#[tokio::test]
async fn the_newest_of_several_counts_if_they_are_of_one_swarm() {
    let (early, late) = two().await;
    let files = [late.to_bytes().unwrap(), early.to_bytes().unwrap()];

    assert_eq!(Backup::newest(&files).unwrap(), late);
    let stranger = two().await.0;
    assert_ne!(stranger.about.swarm, ClusterId::from_random(0));
    let mixed = [&files[0], &stranger.to_bytes().unwrap()].map(|file| file.to_vec());
    assert!(matches!(
        Backup::newest(&mixed),
        Err(BackupError::TwoSwarms { .. })
    ));
}

#[tokio::test]
async fn tokens_come_back_with_the_backup() {
    let directory = tempfile::tempdir().unwrap();
    let running = Running::init(directory.path()).await;
    let tokens = running.manager.join_tokens().unwrap();
    let role = overlay_model::Role::Worker;
    let (change, token): (Change, _) = rotated_token(role, &tokens.worker);
    running.change(change).await;

    let backup = running.manager.known_backup().unwrap();

    let kept = backup.state.trust().unwrap().token(role).expose().clone();
    assert_eq!(kept, *token.reveal());
    running.stop().await;
}
