//! What `node ls`, `status`, `doctor` and the metrics say about managers with bad disks, and whether their advice works.

use std::{fs, io::Write as _, path::PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use overlay_tests::{Host, Swarm, swarm::Role};

use crate::{
    advice::{
        assert_works, back_up, backup_file, eventually, failure, files, findings, follow, is_well,
        join_as_advised, overlay,
    },
    metrics::{LISTEN, page, value},
};

const FAILED: &str = "overlay_consensus_is_failed";

fn damage_log(swarm: &mut Swarm, place: usize) {
    let host = swarm.host_mut(place);
    host.stop_agent().expect("a stop");
    fs::write(host.data_dir().join("swarm/managers.redb"), "damaged").expect("a log");
    host.write_swarm_config(LISTEN).expect("a configuration");
}

fn has_kept(host: &Host, content: &[u8]) -> bool {
    let has = |bytes: Vec<u8>| bytes.windows(content.len()).any(|part| part == content);
    let mut aside = files(host).into_iter().filter(|path| {
        let name = path.display().to_string();
        name.contains("managers.redb.damaged-") || name.contains("swarm.old-")
    });
    aside.any(|path| fs::read(path).is_ok_and(has))
}

#[test]
fn a_manager_with_a_damaged_log_is_shown_as_such_until_it_has_a_new_one() {
    let mut swarm = Swarm::start(&["a", "b", "c", "w"], 3).expect("a swarm");
    swarm[0]
        .write_swarm_config(LISTEN)
        .expect("a configuration");
    swarm.host_mut(0).restart_agent().expect("a restart");
    swarm.host_mut(1).stop_agent().expect("a stop");
    damage_log(&mut swarm, 2);
    swarm.host_mut(2).start_agent().expect("a start");

    let advice = failure(&swarm[2], "is damaged");
    assert!(advice.contains("log is restored automatically"), "{advice}");
    failure(&swarm[0], "`overlay doctor` on c");
    failure(&swarm[3], "1 of 3 available");
    let listed = overlay(
        &swarm[0],
        &[
            "node",
            "ls",
            "--format",
            "{{.Hostname}} {{.Status}} {{.ManagerStatus}}",
        ],
    );
    assert!(listed.expect("nodes").contains("c Ready Unreachable"));
    for place in [0, 2, 3] {
        eventually(|| {
            let status = overlay(&swarm[place], &["status"])?;
            let is_true =
                status.starts_with("no quorum: 1 of 3") && status.contains("manager c is not");
            is_true.then_some(()).ok_or(status)
        });
    }
    assert_eq!(value(&page(&swarm[2]), FAILED), 1);
    assert_eq!(
        value(&page(&swarm[0]), "overlay_consensus_unreachable_managers"),
        2
    );

    swarm.host_mut(1).start_agent().expect("a start");
    assert_works(&swarm, 2, 3);
    assert!(has_kept(&swarm[2], b"damaged"));
    assert_eq!(value(&page(&swarm[2]), FAILED), 0);
}

#[test]
fn the_last_intact_manager_goes_on_as_advised() {
    let mut swarm = Swarm::start(&["a", "b", "c"], 3).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    for place in [1, 2] {
        damage_log(&mut swarm, place);
    }
    for place in [1, 2] {
        swarm.host_mut(place).start_agent().expect("a start");
    }
    assert!(failure(&swarm[0], "1 of 3 available").contains("--force-new-cluster"));

    let advice = failure(&swarm[1], "is damaged");
    follow(&swarm, 0, &advice, "overlay swarm init --force-new-cluster");

    assert_works(&swarm, 1, 1);
    overlay(&swarm[0], &["node", "promote", "b", "c"]).expect("promoted");
    assert_works(&swarm, 2, 3);
    assert!(swarm.networks(2).expect("networks").contains("blue"));
}

#[test]
fn the_only_manager_without_a_backup_begins_anew_as_advised_and_keeps_its_files() {
    let mut swarm = Swarm::start(&["a", "w"], 1).expect("a swarm");
    damage_log(&mut swarm, 0);
    swarm.host_mut(0).start_agent().expect("a start");
    let advice = failure(&swarm[0], "is damaged");
    let status = overlay(&swarm[0], &["status"]).expect("a status");
    assert!(status.starts_with("no working manager"), "{status}");

    let left = [1, 0].map(|place| follow(&swarm, place, &advice, "overlay swarm leave"));

    assert!(
        left[1].contains("swarm.old-") && has_kept(&swarm[0], b"damaged"),
        "{left:?}"
    );
    swarm.init(0).expect("a swarm");
    swarm.join(1, Role::Worker).expect("a worker");
    assert_works(&swarm, 1, 1);
}

#[test]
fn a_new_swarm_keeps_a_log_that_it_finds_and_says_where() {
    let mut swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm.network("precious", &[]).expect("a network");
    swarm.host_mut(0).stop_agent().expect("a stop");
    for name in ["node.json", "view.json"] {
        fs::remove_file(swarm[0].data_dir().join("swarm").join(name)).expect("removed");
    }
    swarm.host_mut(0).start_agent().expect("a start");

    let made = follow(
        &swarm,
        0,
        &findings(&swarm[0], "warn").concat(),
        "overlay swarm init",
    );

    assert!(
        made.contains("was moved to") && made.contains("swarm.old-"),
        "{made}"
    );
    assert!(has_kept(&swarm[0], b"precious"));
}

#[test]
fn a_backup_from_before_a_new_root_is_refused_and_both_ways_on_work() {
    let mut swarm = Swarm::start(&["a", "w"], 1).expect("a swarm");
    back_up(&swarm);
    let (file, old) = (backup_file(&swarm), backup_file(&swarm) + ".old");
    fs::rename(&file, &old).expect("renamed");
    let root = overlay(&swarm[0], &["swarm", "ca"]).expect("a root");
    overlay(&swarm[0], &["swarm", "ca", "--rotate"]).expect("a new root");
    eventually(|| {
        let trusted = fs::read_to_string(swarm[1].data_dir().join("swarm/certificates/node.pem"));
        let has_old = trusted.expect("credentials").contains(root.trim());
        (!has_old)
            .then_some(())
            .ok_or("the rotation does not end".to_owned())
    });
    back_up(&swarm);
    let restore =
        |swarm: &Swarm, file: &str| overlay(&swarm[0], &["swarm", "init", "--restore", file]);

    for has_later_backup in [true, false] {
        swarm.host_mut(0).stop_agent().expect("a stop");
        fs::remove_dir_all(swarm[0].data_dir().join("swarm")).expect("the manager is lost");
        swarm.host_mut(0).start_agent().expect("a start");

        let refusal = restore(&swarm, &old).expect_err("the worker rejects it");

        assert!(refusal.contains("node w rejected"), "{refusal}");
        if has_later_backup {
            assert!(
                restore(&swarm, &file)
                    .expect("restored")
                    .contains("Workers will reconnect")
            );
        } else {
            follow(&swarm, 1, &refusal, "overlay swarm leave");
            assert!(
                restore(&swarm, &old)
                    .expect("restored")
                    .contains("No worker has contacted")
            );
            eventually(|| {
                swarm
                    .join(1, Role::Worker)
                    .map_err(|error| format!("{error:#}"))
            });
        }
        assert_works(&swarm, 1, 1);
    }
}

#[test]
fn nodes_whose_data_directories_are_removed_come_back_as_advised() {
    let mut swarm = Swarm::start(&["a", "w"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    for (place, before) in [(1, "overlay swarm leave"), (0, "overlay swarm backup")] {
        fs::remove_dir_all(swarm[place].data_dir()).expect("removed");
        let advice = failure(&swarm[place], "will lose its cluster membership");

        follow(&swarm, place, &advice, before);
        swarm.host_mut(place).restart_agent().expect("a restart");
        if place == 0 {
            follow(&swarm, place, &advice, "overlay swarm init --restore");
        } else {
            join_as_advised(&swarm, place, &advice);
        }

        assert_works(&swarm, place, 1);
    }
    assert!(swarm.networks(0).expect("networks").contains("blue"));
}

/// A small file system for a data directory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(host: &mut Host) -> Self {
        host.stop_agent().expect("a stop");
        let directory = host.data_dir();
        let mounted = mount(
            Some("tmpfs"),
            &directory,
            Some("tmpfs"),
            MsFlags::empty(),
            Some("size=24m"),
        );
        mounted.expect("a file system");
        let disk = Self(directory);
        host.write_swarm_config(LISTEN).expect("a configuration");
        host.start_agent().expect("a start");
        disk
    }

    fn fill(&self) {
        let file = fs::File::options()
            .create(true)
            .append(true)
            .open(self.0.join("filling"));
        let mut file = file.expect("a file");
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.join("filling")).expect("removed");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).expect("unmounted");
    }
}

#[test]
fn a_node_with_a_full_disk_starts_says_so_and_finishes_its_promotion_later() {
    let mut swarm = Swarm::apart(&["a", "b"]).expect("hosts");
    let disk = SmallDisk::mount(swarm.host_mut(1));
    swarm.init(0).expect("a swarm");
    disk.fill();
    let refusal = swarm.join(1, Role::Worker).expect_err("no space");
    assert!(
        format!("{refusal:#}").contains("No space left"),
        "{refusal:#}"
    );
    disk.free();
    swarm.join(1, Role::Worker).expect("a worker");

    for managers in [1, 2] {
        swarm.host_mut(1).stop_agent().expect("a stop");
        disk.fill();
        swarm.host_mut(1).start_agent().expect("a start");
        swarm.await_members(2).expect("it takes part");
        // A log that is opened gives some space back.
        disk.fill();
        assert!(failure(&swarm[1], "data directory").contains("No space left"));
        assert!(
            overlay(&swarm[1], &["status"])
                .expect("a status")
                .contains("No space left")
        );
        assert_eq!(
            value(&page(&swarm[1]), "overlay_data_directory_is_writable"),
            0
        );
        if managers == 1 {
            overlay(&swarm[0], &["node", "promote", "b"]).expect("promoted");
        } else {
            failure(&swarm[0], "`overlay doctor` on b");
        }
        disk.free();
        assert_works(&swarm, 1, 2);
    }

    overlay(&swarm[0], &["node", "demote", "a"]).expect("demoted");
    for host in swarm.hosts() {
        eventually(|| {
            let warnings = findings(host, "warn").concat();
            (!warnings.contains("is still a"))
                .then_some(())
                .ok_or(warnings)
        });
    }
    swarm.host_mut(1).restart_agent().expect("a restart");
    eventually(|| overlay(&swarm[1], &["network", "create", "after"]));
    eventually(|| overlay(&swarm[1], &["node", "promote", "a"]));
    eventually(|| is_well(&swarm, 0, 2));
}
