//! Reads the advice that `doctor` and refusals print, and follows it as a user would.

use std::{fs, path::PathBuf, time::Duration};

use overlay_tests::{
    Host, Swarm, interrupt, process,
    swarm::{AGREED, text},
};
use serde_json::Value;

/// Long enough for an election and several retries on a busy machine.
pub(crate) const RECOVERY: Duration = Duration::from_mins(1);

/// Waits until `look` succeeds; panics with its last error.
#[track_caller]
pub(crate) fn eventually<T>(mut look: impl FnMut() -> Result<T, String>) -> T {
    let mut last = Err(String::new());
    let waited = interrupt::wait_until(RECOVERY, || {
        last = look();
        last.is_ok()
    });
    waited.expect("no interruption");
    match last {
        Ok(found) => found,
        Err(why) => panic!("{why}"),
    }
}

/// The output of a command, or its message.
pub(crate) fn overlay(host: &Host, arguments: &[&str]) -> Result<String, String> {
    host.overlay(arguments)
        .map_err(|error| format!("{error:#}"))
}

/// The checks with a verdict, each as `NAME: DETAIL → REMEDY`.
pub(crate) fn findings(host: &Host, verdict: &str) -> Vec<String> {
    let doctor = process::capture(&mut host.cli(&["--format", "json", "doctor"])).expect("doctor");
    let checks: Vec<Value> = serde_json::from_str(&doctor.stdout).expect(&doctor.stderr);
    let has_failed = checks.iter().any(|check| check["verdict"] == "fail");
    assert_eq!(doctor.status.success(), !has_failed, "{}", doctor.stdout);
    let those = checks.iter().filter(|check| check["verdict"] == verdict);
    let line = |check| {
        let [name, detail, remedy] =
            ["name", "detail", "remedy"].map(|key| text(check, &[key]).unwrap_or_default());
        format!("{name}: {detail} → {remedy}")
    };
    those.map(line).collect()
}

/// Waits for a failed check that contains `words`.
#[track_caller]
pub(crate) fn failure(host: &Host, words: &str) -> String {
    eventually(|| {
        let failed = findings(host, "fail");
        let found = failed.iter().find(|line| line.contains(words)).cloned();
        found.ok_or_else(|| format!("no failure with `{words}` on {}: {failed:?}", host.name()))
    })
}

/// The command in backticks that has this beginning, without its first word.
#[track_caller]
pub(crate) fn command<'a>(advice: &'a str, beginning: &str) -> Vec<&'a str> {
    let mut quoted = advice.split('`').skip(1).step_by(2);
    let Some(found) = quoted.find(|quoted| quoted.starts_with(beginning)) else {
        panic!("no `{beginning}` in: {advice}");
    };
    found.split_whitespace().skip(1).collect()
}

/// Runs the advised command that has this beginning, and returns its output and warnings. `FILE` is the backup.
#[track_caller]
pub(crate) fn follow(swarm: &Swarm, place: usize, advice: &str, beginning: &str) -> String {
    let file = backup_file(swarm);
    let words = command(advice, beginning).into_iter();
    let words: Vec<&str> = words
        .map(|word| if word == "FILE" { &file } else { word })
        .collect();
    let done = process::capture(&mut swarm[place].cli(&words)).expect("a command");
    assert!(done.status.success(), "{words:?}: {}", done.stderr);
    done.stdout + &done.stderr
}

/// Joins with the command that the advised `join-token` prints on the first host.
pub(crate) fn join_as_advised(swarm: &Swarm, place: usize, advice: &str) {
    let printed = follow(swarm, 0, advice, "overlay swarm join-token");
    let line = printed
        .lines()
        .find(|line| line.contains("swarm join --token"));
    let words: Vec<&str> = line
        .expect("a command")
        .split_whitespace()
        .skip(1)
        .collect();
    overlay(&swarm[place], &words).expect("a join");
}

/// Where the tests keep their backup.
pub(crate) fn backup_file(swarm: &Swarm) -> String {
    let file = swarm.session().directory().join("swarm.backup");
    file.display().to_string()
}

/// Makes a backup on the first host.
pub(crate) fn back_up(swarm: &Swarm) {
    overlay(
        &swarm[0],
        &["swarm", "backup", "--replace", &backup_file(swarm)],
    )
    .expect("a backup");
}

/// Unlocks a manager.
pub(crate) fn unlock(host: &Host, key: &str) -> Result<String, String> {
    let unlocked = process::feed(&mut host.cli(&["swarm", "unlock"]), &format!("{key}\n"));
    unlocked.map_err(|error| format!("{error:#}"))
}

/// Every file below a host's data directory.
pub(crate) fn files(host: &Host) -> Vec<PathBuf> {
    let (mut left, mut files) = (vec![host.data_dir()], Vec::new());
    while let Some(path) = left.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => left.extend(entries.flatten().map(|entry| entry.path())),
            Err(_) => files.push(path),
        }
    }
    files
}

/// Whether all hosts are ready, `managers` of them take part in the log, and no check fails on `place`.
pub(crate) fn is_well(swarm: &Swarm, place: usize, managers: usize) -> Result<(), String> {
    let failed = findings(&swarm[place], "fail");
    if !failed.is_empty() {
        return Err(failed.join("\n"));
    }
    let listed = overlay(&swarm[0], &["node", "ls"])?;
    let count = |word| listed.matches(word).count();
    let counts = (count(" Ready "), count(" Leader "), count(" Reachable "));
    if counts == (swarm.hosts().len(), 1, managers - 1) {
        Ok(())
    } else {
        Err(listed)
    }
}

/// Checks that the swarm takes a change, and that a new container on `place` reaches one on another host.
#[track_caller]
pub(crate) fn assert_works(swarm: &Swarm, place: usize, managers: usize) {
    eventually(|| is_well(swarm, place, managers));
    let network = format!("n{:x}", rand::random::<u32>());
    swarm.network(&network, &[]).expect("a network");
    let other = usize::from(place == 0);
    let [(here, _), (_there, eth0)] = [place, other].map(|place| {
        let mut attempts = 0..;
        eventually(|| {
            let name = format!("{network}-{place}-{}", attempts.next().unwrap_or_default());
            swarm
                .guest(place, &network, &name)
                .map_err(|error| format!("{error:#}"))
        })
    });
    let to = eth0.need_v4().expect("an address").into();
    overlay_tests::swarm::await_reply(&here, to, AGREED).expect("a reply");
    here.detach_at_once(&swarm[place], &network)
        .expect("detached");
}
