//! Each kind of file in the data directory is missing, empty, cut short and garbled in turn. The node repairs itself,
//! or says what to do, and doing that works.

use std::{
    fs,
    path::{Path, PathBuf},
};

use overlay_tests::{
    Swarm,
    setting::number,
    swarm::{AGREED, await_reply},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::advice::{
    assert_works, back_up, command, eventually, failure, files, findings, follow, is_well,
    join_as_advised, overlay, unlock,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Damage {
    Missing,
    Empty,
    CutShort,
    Garbled,
}

const DAMAGES: [Damage; 4] = [
    Damage::Missing,
    Damage::Garbled,
    Damage::Empty,
    Damage::CutShort,
];

/// `OVERLAY_DAMAGES` sets their number.
fn damages() -> impl Iterator<Item = Damage> {
    let count = number("OVERLAY_DAMAGES", 2);
    DAMAGES.into_iter().take(count)
}

/// What brings the node back.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Cure {
    /// Nothing is needed, and its containers stay connected.
    Itself,
    Rejoin,
    Restore,
    /// The container is attached again.
    Attach,
}

const NODE: &str = "swarm/node.json";
const VIEW: &str = "swarm/view.json";
const VIEW_CHANGES: &str = "swarm/view-changes.log";
const CERTIFICATE: &str = "swarm/certificates/node.pem";
const LOG: &str = "swarm/managers.redb";
const LOCK: &str = "swarm/lock.json";
const ENDPOINT: &str = "endpoints/ID.json";

/// Files that every node can do without.
const OTHERS: [&str; 6] = [
    "data.lock",
    "endpoints/resting",
    "gateway",
    "legacy-addresses",
    "swarm/encryption.json",
    "swarm/sealed.backup",
];

fn spoil(path: &Path, damage: Damage) {
    if damage == Damage::Missing {
        return overlay_files::remove(path).expect("removed");
    }
    let mut bytes = overlay_files::read(path)
        .expect("a file")
        .unwrap_or_default();
    let mut random = SmallRng::seed_from_u64(7);
    match damage {
        Damage::Missing | Damage::Empty => bytes.clear(),
        Damage::CutShort => bytes.truncate(bytes.len() / 3),
        Damage::Garbled => {
            // The beginning still looks right.
            bytes.resize(bytes.len().max(64), 0);
            let from = (bytes.len() / 4).min(512);
            random.fill(&mut bytes[from..]);
        }
    }
    overlay_files::replace(path, &path.with_extension("spoilt"), &bytes).expect("written");
}

/// Names the case that fails.
struct Case(String);

impl Drop for Case {
    fn drop(&mut self) {
        if std::thread::panicking() {
            overlay_tests::process::report_failure("the case", &anyhow::anyhow!("{}", self.0));
        }
    }
}

/// A swarm, and the host in it whose files are damaged.
struct Patient {
    swarm: Swarm,
    place: usize,
    managers: usize,
    key: Option<String>,
}

impl Patient {
    fn new(names: &[&str], managers: usize, place: usize) -> Self {
        let swarm = Swarm::start(names, managers).expect("a swarm");
        swarm.network("blue", &[]).expect("a network");
        back_up(&swarm);
        Self {
            swarm,
            place,
            managers,
            key: None,
        }
    }

    fn survives(&mut self, rows: &[(&str, Cure)]) {
        let other = usize::from(self.place == 0);
        let (_anchor, eth0) = self
            .swarm
            .guest(other, "blue", "anchor")
            .expect("a container");
        let anchor = eth0.need_v4().expect("an address").into();
        let cases = rows
            .iter()
            .flat_map(|row| damages().map(|damage| (*row, damage)));
        for (number, ((kind, cure), damage)) in cases.enumerate() {
            let _case = Case(format!("{kind}, {damage:?}"));
            let place = self.place;
            let (guest, _) = self
                .swarm
                .guest(place, "blue", &format!("g{number}"))
                .expect("a container");
            await_reply(&guest, anchor, AGREED).expect("a reply");
            self.swarm.host_mut(place).stop_agent().expect("a stop");

            spoil(&self.path_of(kind, guest.name()), damage);
            self.swarm.host_mut(place).start_agent().expect("a start");
            self.cure(cure, damage);

            eventually(|| is_well(&self.swarm, place, self.managers));
            if matches!(cure, Cure::Attach | Cure::Rejoin) {
                guest
                    .attach(&self.swarm[place], "blue", &[])
                    .expect("attached again");
            }
            await_reply(&guest, anchor, AGREED).expect("a reply");
            guest
                .detach_at_once(&self.swarm[place], "blue")
                .expect("detached");
        }
        assert_works(&self.swarm, self.place, self.managers);
    }

    /// The file of a kind. Fails if the host has a file of a kind that no test damages.
    fn path_of(&self, kind: &str, guest: &str) -> PathBuf {
        let host = &self.swarm[self.place];
        let mut found = host.data_dir().join(kind);
        for path in files(host) {
            let name = path
                .strip_prefix(host.data_dir())
                .expect("inside")
                .display()
                .to_string();
            if name.starts_with("endpoints/") && path.extension().is_some_and(|end| end == "json") {
                let is_guests = fs::read_to_string(&path)
                    .expect("a file")
                    .contains(&format!("\"{guest}\""));
                found = if is_guests && kind == ENDPOINT {
                    path
                } else {
                    found
                };
                continue;
            }
            let is_aside = [".old-", "damaged", "-before."]
                .iter()
                .any(|part| name.contains(part));
            let mut kinds = [NODE, VIEW, VIEW_CHANGES, CERTIFICATE, LOG, LOCK]
                .into_iter()
                .chain(OTHERS);
            assert!(
                is_aside || kinds.any(|kind| kind == name),
                "no test damages {name}"
            );
        }
        found
    }

    fn cure(&self, cure: Cure, damage: Damage) {
        let (swarm, place) = (&self.swarm, self.place);
        let host = &swarm[place];
        match cure {
            Cure::Itself => {
                if let Some(key) = &self.key {
                    assert_eq!(
                        command(&failure(host, "unlocked"), "overlay"),
                        ["swarm", "unlock"]
                    );
                    unlock(host, key).expect("unlocked");
                }
            }
            Cure::Rejoin => {
                let advice = failure(host, "overlay swarm leave");
                if place < self.managers {
                    eventually(|| overlay(&swarm[0], &command(&advice, "overlay node demote")));
                }
                follow(swarm, 0, &advice, "overlay node rm");
                let left = follow(swarm, place, &advice, "overlay swarm leave");
                assert_eq!(left.contains("swarm.old-"), place < self.managers, "{left}");
                join_as_advised(swarm, place, &advice);
            }
            Cure::Restore => {
                let advice = failure(host, "managers.redb is ");
                for other in [
                    &["node", "ls"][..],
                    &["swarm", "init", "--force-new-cluster"],
                ] {
                    let refusal = overlay(host, other).expect_err("no log");
                    assert!(refusal.contains("swarm init --restore FILE"), "{refusal}");
                }
                let restored = follow(swarm, place, &advice, "overlay swarm init --restore");
                assert_eq!(
                    restored.contains("managers.redb.damaged-"),
                    damage != Damage::Missing,
                    "{restored}"
                );
            }
            // The agent removes an interface that it has no file for.
            Cure::Attach if damage == Damage::Missing => {}
            Cure::Attach => {
                let advice = failure(host, "ip link delete");
                host.namespace()
                    .exec("ip", &command(&advice, "ip link delete"))
                    .expect("deleted");
            }
        }
    }
}

#[test]
fn a_manager_of_three_repairs_each_of_its_files() {
    let rows = [NODE, VIEW, CERTIFICATE, LOG].map(|kind| (kind, Cure::Itself));
    Patient::new(&["a", "b", "c"], 3, 2).survives(&rows);
}

#[test]
fn the_only_manager_repairs_its_files_or_takes_a_backup() {
    let mut rows = [NODE, VIEW, CERTIFICATE]
        .map(|kind| (kind, Cure::Itself))
        .to_vec();
    rows.push((LOG, Cure::Restore));
    Patient::new(&["a", "w"], 1, 0).survives(&rows);
}

#[test]
fn a_worker_repairs_its_files_or_says_what_to_do() {
    let mut rows = vec![(CERTIFICATE, Cure::Rejoin), (ENDPOINT, Cure::Attach)];
    rows.extend(
        [NODE, VIEW, VIEW_CHANGES]
            .into_iter()
            .chain(OTHERS)
            .map(|kind| (kind, Cure::Itself)),
    );
    Patient::new(&["a", "w"], 1, 1).survives(&rows);
}

#[test]
fn a_locked_manager_repairs_its_files_or_says_what_to_do() {
    let mut patient = Patient::new(&["a", "b", "c"], 3, 2);
    let (first, patient_host) = (&patient.swarm[0], &patient.swarm[2]);
    overlay(first, &["swarm", "update", "--autolock"]).expect("autolock");
    let key = overlay(first, &["swarm", "unlock-key", "-q"]).expect("a key");
    crate::autolock::await_encrypted(patient_host);
    patient.key = Some(key.trim().to_owned());
    let mut rows = [NODE, VIEW, CERTIFICATE, LOG]
        .map(|kind| (kind, Cure::Itself))
        .to_vec();
    rows.push((LOCK, Cure::Rejoin));
    patient.survives(&rows);
}

#[test]
fn damaged_records_of_docker_keep_no_agent_from_working() {
    let mut swarm = Swarm::start(&["a", "w"], 1).expect("a swarm");
    let [driver, engine] =
        ["driver.sock", "engine.sock"].map(|name| swarm.session().directory().join(name));
    fs::write(&engine, "").expect("a socket at which no Docker answers");
    let docker = serde_json::json!({"enabled": true, "driver": driver, "engine": engine});
    swarm[1]
        .write_swarm_config(&format!("docker: {docker}"))
        .expect("a configuration");
    let records = ["networks", "endpoints", "attached"];
    let records = records.map(|kind| swarm[1].data_dir().join(format!("docker/{kind}/7.json")));
    let named = |swarm: &Swarm| {
        findings(&swarm[1], "warn")
            .join("\n")
            .matches("/7.json")
            .count()
    };

    for damage in damages() {
        swarm.host_mut(1).stop_agent().expect("a stop");
        for record in &records {
            overlay_files::replace(
                record,
                &record.with_extension("new"),
                br#"{"format": 1, "network": "blue"}"#,
            )
            .expect("a record");
            spoil(record, damage);
        }
        swarm.host_mut(1).start_agent().expect("a start");

        assert_eq!(named(&swarm), if damage == Damage::Missing { 0 } else { 2 });
        for record in &records {
            spoil(record, Damage::Missing);
        }
        assert_eq!(named(&swarm), 0);
    }
    assert_works(&swarm, 1, 1);
}
