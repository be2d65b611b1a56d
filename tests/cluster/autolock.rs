//! Managers that encrypt their files.

use std::{fs, time::Duration};

use overlay_tests::{
    Host, Swarm,
    swarm::{AGREED, Role, await_reply},
    traffic::Flood,
};

use crate::advice::{
    assert_works, back_up, backup_file, eventually, failure, files, findings, overlay, unlock,
};

/// The files of a host that contain a private key, a join token, or the keys of the gossip.
fn cleartext(host: &Host) -> Vec<String> {
    let has_secret = |bytes: Vec<u8>| {
        let text = String::from_utf8_lossy(&bytes);
        ["PRIVATE KEY", "SWMTKN", "\"keys\""]
            .iter()
            .any(|secret| text.contains(secret))
    };
    let files = files(host).into_iter();
    let files = files.filter(|path| fs::read(path).is_ok_and(has_secret));
    files.map(|path| path.display().to_string()).collect()
}

pub(crate) fn await_encrypted(host: &Host) {
    eventually(|| {
        let found = cleartext(host);
        found
            .is_empty()
            .then_some(())
            .ok_or(format!("cleartext in {found:?}"))
    });
}

fn key_in(output: &str) -> String {
    let key = output
        .split_whitespace()
        .find(|word| word.starts_with("SWMKEY-1-"));
    key.expect("a key").to_owned()
}

#[test]
fn a_locked_manager_has_no_secret_in_cleartext_and_its_traffic_goes_on() {
    let mut swarm = Swarm::apart(&["a", "b", "w"]).expect("hosts");
    let made = overlay(&swarm[0], &["swarm", "init", "--autolock"]).expect("a swarm");
    let key = key_in(&made);
    swarm.join(1, Role::Manager).expect("a manager");
    swarm.join(2, Role::Worker).expect("a worker");
    for host in &swarm.hosts()[..2] {
        assert_eq!(cleartext(host), [""; 0]);
    }
    assert_eq!(cleartext(&swarm[2]).len(), 2, "a worker's key and view");
    overlay(&swarm[2], &["swarm", "unlock-key"]).expect_err("only for managers");
    swarm.network("blue", &[]).expect("a network");
    let (_one, eth0) = swarm.guest(0, "blue", "one").expect("a container");
    let (two, _) = swarm.guest(2, "blue", "two").expect("a container");
    let to = eth0.need_v4().expect("an address").into();
    await_reply(&two, to, AGREED).expect("a reply");
    let flood = Flood::start(two.namespace(), to, Duration::from_millis(20)).expect("pings");

    swarm.host_mut(0).kill_agent().expect("a kill");
    swarm.host_mut(0).start_agent().expect("a start");

    let locked = &swarm[0];
    assert_eq!(locked.status().expect("a status")["locked"], true);
    assert!(failure(locked, "needs to be unlocked").contains("`overlay swarm unlock`"));
    for command in [
        &["node", "ls"][..],
        &["swarm", "init"],
        &["swarm", "init", "--force-new-cluster"],
        &["swarm", "leave"],
    ] {
        let refusal = overlay(locked, command).expect_err("locked");
        assert!(refusal.contains("needs to be unlocked"), "{refusal}");
    }
    for wrong in [
        "SWMKEY-1-x".to_owned(),
        format!("SWMKEY-1-{}", "A".repeat(43)),
    ] {
        assert!(
            unlock(locked, &wrong)
                .expect_err("a wrong key")
                .contains("invalid unlock key")
        );
    }
    eventually(|| {
        let status = swarm[2].status().expect("a status");
        (status["cluster"]["gossip"]["failed"] == 1)
            .then_some(())
            .ok_or("nobody misses it".to_owned())
    });
    unlock(locked, &key).expect("unlocked");
    assert!(
        unlock(locked, &key)
            .expect_err("twice")
            .contains("not locked")
    );
    assert_works(&swarm, 0, 2);
    let count = flood.stop().expect("the flood's end");
    assert!(count.is_complete(), "{count:?}");
    assert_eq!(cleartext(&swarm[0]), [""; 0]);
}

#[test]
fn autolock_is_turned_on_rotated_and_turned_off_while_the_swarm_runs() {
    let mut swarm = Swarm::start(&["a", "b", "c"], 3).expect("a swarm");
    assert_eq!(cleartext(&swarm[1]).len(), 3);
    let refusal = overlay(&swarm[0], &["swarm", "unlock-key", "--rotate"]).expect_err("off");
    assert!(refusal.contains("autolock is not turned on"), "{refusal}");

    let first = key_in(&overlay(&swarm[1], &["swarm", "update", "--autolock=true"]).expect("on"));
    assert_eq!(cleartext(&swarm[1]), [""; 0]);
    swarm.hosts().iter().for_each(await_encrypted);
    assert!(
        findings(&swarm[0], "ok")
            .iter()
            .any(|line| line.starts_with("autolock"))
    );
    swarm.host_mut(2).stop_agent().expect("a stop");
    let second =
        key_in(&overlay(&swarm[1], &["swarm", "unlock-key", "--rotate"]).expect("a new key"));

    // A manager that has missed the rotation needs the previous key once.
    for (right, wrong) in [(&first, &second), (&second, &first)] {
        swarm.host_mut(2).start_agent().expect("a start");
        unlock(&swarm[2], wrong).expect_err("another key");
        unlock(&swarm[2], right).expect("unlocked");
        assert_works(&swarm, 2, 3);
        swarm.host_mut(2).stop_agent().expect("a stop");
    }
    swarm.host_mut(2).start_agent().expect("a start");
    unlock(&swarm[2], &second).expect("unlocked");

    let is_free = |host: &Host| {
        let lock = host.data_dir().join("swarm/lock.json");
        eventually(|| {
            (!lock.exists())
                .then_some(())
                .ok_or(format!("{} is locked", host.name()))
        });
    };
    overlay(&swarm[0], &["node", "demote", "c"]).expect("demoted");
    is_free(&swarm[2]);
    eventually(|| overlay(&swarm[0], &["swarm", "update", "--autolock=false"]));
    for place in 0..3 {
        is_free(&swarm[place]);
        swarm.host_mut(place).restart_agent().expect("a restart");
    }
    assert_works(&swarm, 2, 2);
}

#[test]
fn a_backup_replaces_a_lost_unlock_key() {
    let mut swarm = Swarm::start(&["a", "w"], 1).expect("a swarm");
    let key = key_in(&overlay(&swarm[0], &["swarm", "update", "--autolock"]).expect("on"));
    back_up(&swarm);
    swarm.host_mut(0).restart_agent().expect("a restart");

    overlay(
        &swarm[0],
        &["swarm", "init", "--restore", &backup_file(&swarm)],
    )
    .expect("restored");

    assert_works(&swarm, 0, 1);
    assert_eq!(cleartext(&swarm[0]), [""; 0]);
    assert_eq!(
        key_in(&overlay(&swarm[0], &["swarm", "unlock-key"]).expect("the key")),
        key
    );
}
