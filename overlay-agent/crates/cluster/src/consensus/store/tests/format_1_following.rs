//! Files of the same swarm that follows Docker's, as each release since 0.2.0 wrote them: `tests/format-1-*` of this crate.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use overlay_model::{ClusterView, Role};
use serde_json::Value;
use tempfile::TempDir;

use super::format_1::replayed;
use crate::{
    consensus::store::{Store, medium::FileMedium},
    lock::{Key, parse_key},
    node::{Disk, backup::Backup},
    state::State,
};

struct Release {
    version: &'static str,
    commit: &'static str,
    unlock_key: &'static str,
    worker_networks: u32,
    /// The services whose first task the manager saw after the worker had been copied.
    idle_for_worker: &'static [&'static str],
}

const RELEASES: &[Release] = &[
    Release {
        version: "0.2.0",
        commit: "0ec6b298",
        unlock_key: "SWMKEY-1-WWmQ9yohs1wQfjXtXPKg1EjJ8qiiswD03PRl4hnNstg",
        worker_networks: 7,
        idle_for_worker: &[],
    },
    Release {
        version: "0.3.0",
        commit: "132201e9",
        unlock_key: "SWMKEY-1-THZtDQAadcoM2iuHdobpKSWVpG3ELSncPxphryUkFIQ",
        worker_networks: 7,
        idle_for_worker: &[],
    },
    Release {
        version: "0.4.0",
        commit: "04bf3d4a",
        unlock_key: "SWMKEY-1-93HqeIclfzgB8Ve010Tx2e7v3KMPcNaOWUHpbqD/WBo",
        worker_networks: 7,
        idle_for_worker: &[],
    },
    Release {
        version: "0.5.0",
        commit: "32a1cb62",
        unlock_key: "SWMKEY-1-V2lyMQupEh7Yxeq0ZdWTZzyzZh8lnwnurO4uUfAlFjM",
        worker_networks: 7,
        idle_for_worker: &[],
    },
    Release {
        version: "0.6.0",
        commit: "a55b46cd",
        unlock_key: "SWMKEY-1-BXQU5BmLLNjc3tzRBiUvX5MaaWkl0kBgJ7S3i3XCCb4",
        worker_networks: 7,
        idle_for_worker: &[],
    },
    Release {
        version: "0.7.0",
        commit: "bf5fd903",
        unlock_key: "SWMKEY-1-rQq4oXiqGP5ZtiDh0OIBsAwTywy9ZYY/pFriaZ2VBOs",
        worker_networks: 64,
        idle_for_worker: &["shop_db", "shop_api"],
    },
];

fn fixture(release: &Release, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/format-1-{}", release.commit))
        .join(name)
}

/// A copy of a data directory that only its owner can read: git does not store that.
fn copy(release: &Release, name: &str) -> (TempDir, Disk) {
    let data = tempfile::tempdir().unwrap();
    let mut cp = Command::new("sh");
    cp.args(["-c", r#"cp -r "$0/swarm" "$1" && chmod -R go= "$1""#]);
    assert!(
        cp.arg(fixture(release, name))
            .arg(data.path())
            .status()
            .unwrap()
            .success()
    );
    let disk = Disk::new(data.path());
    (data, disk)
}

async fn state(disk: &Disk) -> State {
    let medium = FileMedium::new(disk.directory(), disk.vault());
    let store = Store::open(medium, disk.node().unwrap().unwrap().node).unwrap();
    replayed(store).await.state
}

/// The view is that of `following`, to the last key of its file. Autolock has only raised its index.
#[track_caller]
fn assert_whole(release: &Release, view: &ClusterView) {
    let stored = fs::read(fixture(release, "following/swarm/view.json")).unwrap();
    let stored: Value = serde_json::from_slice(&stored).unwrap();
    let mut found = serde_json::to_value(view).unwrap();
    for key in ["format", "index"] {
        found[key] = stored[key].clone();
    }
    assert_eq!(found, stored);

    assert!(
        view.members
            .values()
            .all(|member| member.docker_node().is_some())
    );
    let options = &view.network("shop_back").unwrap().options;
    assert_eq!(
        (&*options["policy"], &*options["allow-from"]),
        ("enforce", "stack")
    );
    let api = view.service("shop_api").unwrap();
    assert_eq!(
        (&*api.options["balance"], &*api.options["vip"]),
        ("client", "10.9.0.250")
    );
    assert_eq!(api.labels["overlay.allow-to"], "db:5432 internet:443");
}

#[tokio::test]
async fn a_swarm_that_follows_docker_opens_with_its_rules_and_options() {
    for release in RELEASES {
        let (_data, disk) = copy(release, "following");

        let state = state(&disk).await;

        assert_whole(release, &state.view());
        assert_eq!(state.worker_networks(), release.worker_networks);
        assert_eq!(disk.view().unwrap(), state.view());
    }
}

#[test]
fn its_worker_opens_its_files() {
    for release in RELEASES {
        let (_data, disk) = copy(release, "worker");

        let mut view = disk.view().unwrap();
        let (_manager, manager) = copy(release, "following");
        let later = manager.view().unwrap();
        for name in release.idle_for_worker {
            let later = later.service(name).unwrap();
            let service = Arc::make_mut(view.services.get_mut(&later.id).unwrap());
            let idle = service
                .labels
                .insert("overlay.docker.idle".into(), "false".into());
            assert_eq!(idle.as_deref(), Some("true"));
            (service.version, service.updated) = (service.version + 1, later.updated);
        }
        assert_whole(release, &view);
        assert_eq!(disk.node().unwrap().unwrap().control.port(), 2378);
        let credentials = disk.certificates().load().unwrap().unwrap();
        assert_eq!(credentials.identity().role, Role::Worker);
    }
}

#[tokio::test]
async fn a_locked_manager_opens_with_its_key_and_no_other() {
    for release in RELEASES {
        let (_data, disk) = copy(release, "locked");
        let key = parse_key(release.unlock_key).unwrap();
        assert!(disk.is_locked() && !disk.unlock(&Key::new([7; 32])).unwrap());

        assert!(disk.unlock(&key).unwrap());

        let state = state(&disk).await;
        assert_whole(release, &state.view());
        assert_whole(release, &disk.view().unwrap());
        assert_eq!(state.autolock().key, Some(key));
        let credentials = disk.certificates().load().unwrap().unwrap();
        assert_eq!(credentials.identity().role, Role::Manager);
    }
}

#[tokio::test]
async fn its_backups_have_the_state_and_the_unlock_key() {
    for release in RELEASES {
        let read = |name| fs::read(fixture(release, name)).unwrap();
        let (written, sealed) = (read("locked.backup"), read("worker/swarm/sealed.backup"));

        let backup = Backup::newest(&[&written, &sealed]).unwrap();

        assert_eq!(backup.about.version, release.version);
        let mut view = backup.state.view();
        // Since 0.6.0, backups leave out what is read from Docker's tasks again.
        if ["0.2.0", "0.3.0", "0.4.0", "0.5.0"].contains(&release.version) {
            assert_whole(release, &view);
        } else {
            let (_data, disk) = copy(release, "following");
            let expected = state(&disk).await.without_tasks().view();
            view.index = expected.index;
            assert_eq!(view, expected);
        }
        assert_eq!(
            backup.state.autolock().key,
            Some(parse_key(release.unlock_key).unwrap())
        );
    }
}
