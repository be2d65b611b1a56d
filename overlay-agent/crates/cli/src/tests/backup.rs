//! Backups, against an agent that gives files of one word.

use std::{fs, os::unix::fs::PermissionsExt as _};

use overlay_api::{
    fake::{FakeAgent, Replies},
    refusals,
    types::{BackupOptions, SwarmRestore},
};
use serde_json::{Value, json};

use super::{ask, assert_wrong, json, refused, replying, text};

/// `backup`, as it travels.
const FILE: &str = "YmFja3Vw";

fn content() -> Value {
    json!({
        "swarm": "a3d5k8m2p9q1r4s6t7u0v2w4x", "made": 1_763_823_600, "is_current": true,
        "nodes": 3, "networks": 1, "services": 0,
    })
}

/// A manager that makes backups, without a leader only by force.
fn manager(has_leader: bool) -> FakeAgent {
    let reply = move |call: BackupOptions| {
        let mut made = content();
        made["file"] = json!(FILE);
        made["is_current"] = json!(has_leader);
        if has_leader || call.force {
            Ok(serde_json::from_value(made).unwrap())
        } else {
            Err(refusals::no_leader())
        }
    };
    Replies::none().on(reply).start()
}

#[tokio::test]
async fn a_backup_is_a_secret_file_and_replaces_none_unasked() {
    let agent = manager(true);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("swarm.backup");
    let line = format!("swarm backup {}", file.display());

    let made = ask(&agent, &line).await.unwrap();

    let output = format!(
        "Swarm backed up to {}: 3 nodes, 1 network, 0 services.\n",
        file.display()
    );
    assert_eq!(made.text, output);
    assert_eq!(made.warnings.len(), 1, "it is secret: {:?}", made.warnings);
    assert_eq!(fs::read(&file).unwrap(), b"backup");
    let permissions = fs::metadata(&file).unwrap().permissions();
    assert_eq!(permissions.mode() & 0o777, 0o600);
    let again = refused(&agent, &line).await;
    assert!(
        again.contains("already exists") && again.contains("--replace"),
        "{again}"
    );
    let replaced = json(&agent, &format!("{line} --replace")).await;
    assert_eq!(replaced, content(), "the secret is in the file alone");
    assert_eq!(text(&agent, "swarm backup -").await, "backup");
}

#[tokio::test]
async fn without_a_leader_a_backup_is_made_only_by_force_and_called_old() {
    let agent = manager(false);

    let output = refused(&agent, "swarm backup -").await;
    let made = ask(&agent, "swarm backup --force -").await.unwrap();

    assert!(
        output.starts_with("The swarm does not have a leader."),
        "{output}"
    );
    assert!(made.warnings[1].contains("may be missing recent changes"));
}

#[tokio::test]
async fn after_a_restore_what_the_backup_could_not_know_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("swarm.backup");
    fs::write(&file, "backup").unwrap();
    let line = format!("swarm init --restore {}", file.display());
    let restored = |keeper: Option<&str>, is_found: bool| {
        replying::<SwarmRestore>(json!({
            "node_id": "a3d5k8m2p9q1r4s6t7u0v2w4x", "worker_token": "SWMTKN-1-w",
            "address": "192.0.2.1:2377", "content": content(), "keeper": keeper,
            "former_managers": [{"id": "b3d5k8m2p9q1r4s6t7u0v2w4x", "hostname": "m", "address": "192.0.2.9:2377"}], "is_found": is_found,
            "workers_heard": u64::from(is_found),
        }))
    };

    let agent = restored(None, true);
    let output = text(&agent, &format!("{line} --restore {}", file.display())).await;
    assert!(
        output.starts_with("Swarm restored: current node (a3d5"),
        "{output}"
    );
    for part in [
        "\nState as of 2025-11-22T15:00:00Z, from the backup; no worker sent a newer copy.\n",
        "\nIt contains 3 nodes, 1 network, 0 services.\n",
        "managers (m) are now workers",
        "    overlay node rm --force b3d5k8m2p9q1r4s6t7u0v2w4x\n",
        "Workers will reconnect automatically",
        "    overlay swarm join --token SWMTKN-1-w 192.0.2.1:2377\n",
    ] {
        assert!(output.contains(part), "{part} in {output}");
    }
    let request = format!("POST /swarm/restore {{availability:active,files:[{FILE},{FILE}]}}");
    assert_eq!(agent.asked(), [request]);
    let newer = text(&restored(Some("w"), false), &line).await;
    for part in [
        "recovered from worker w, which had a newer copy",
        "Workers expect a manager at 192.0.2.9:2377",
        "    overlay swarm relocate --manager 192.0.2.1:2377\n",
        "If the root CA was rotated after this backup, workers will reject this manager",
    ] {
        assert!(newer.contains(part), "{part} in {newer}");
    }

    fs::remove_file(&file).unwrap();
    let missing = refused(&agent, &line).await;
    assert!(missing.contains("could not read backup"), "{missing}");
}

#[test]
fn a_restored_swarm_has_its_pools_and_ports_already() {
    for option in [
        "--force-new-cluster",
        "--data-path-port 5000",
        "--default-addr-pool 10.0.0.0/8",
    ] {
        let line = format!("overlay swarm init --restore x {option}");
        assert_wrong(&line, "cannot be used with");
    }
    assert_wrong("overlay swarm backup", "<FILE>");
}
