//! Hides the secrets of the record from those who can list Docker's configs. Pure, but for the cipher's nonces.
//!
//! The key follows from Docker's join token for managers. Docker may replace that while no agent runs. So each manager adds a
//! *spare*: the key, sealed with that of its own files of Docker's store. Whoever has either secret controls Docker's swarm.

use std::collections::BTreeSet;

use overlay_cluster::lock::{Key, envelope};

use super::record::{DIGEST, FOLLOWED, Pairs, STATE, TOKEN};

/// Followed by the ID of a node of Docker's.
const SPARE: &str = "overlay.key.";

/// These are sealed together, into the label of the token.
const WITH_TOKEN: [&str; 3] = [TOKEN, DIGEST, FOLLOWED];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Seal {
    /// The record must be sealed anew: for Docker's present token, or with this manager's spare.
    Due,
    Current,
    /// This manager has no key for it.
    Unreadable,
}

pub(super) struct Keys {
    /// From Docker's present token.
    pub(super) token: Key,
    /// From this manager's files.
    pub(super) own: Option<Key>,
    /// This manager's ID in Docker's swarm.
    pub(super) node: String,
    /// The IDs of all of Docker's managers.
    pub(super) managers: BTreeSet<String>,
}

impl Keys {
    /// The labels in cleartext; as they are if the seal is unreadable.
    pub(super) fn open(&self, stored: &Pairs) -> (Pairs, Seal) {
        let mut labels = stored.clone();
        let token = match stored.get(TOKEN) {
            None => return (labels, Seal::Current),
            // Releases before 0.4.0 stored it in cleartext.
            Some(token) if token.starts_with("SWMTKN-") => return (labels, Seal::Due),
            Some(token) => token,
        };
        let spare = self.spare(stored);
        let opened = [&self.token].into_iter().chain(&spare).find_map(|key| {
            let secrets: Pairs = serde_json::from_slice(&envelope::open(key, token)?).ok()?;
            Some((key, secrets))
        });
        let Some((key, secrets)) = opened else {
            return (labels, Seal::Unreadable);
        };
        labels.extend(secrets);
        if let Some(copy) = labels.get_mut(STATE) {
            // An empty copy is reported as damaged.
            let clear = envelope::open(key, copy).unwrap_or_default();
            *copy = String::from_utf8_lossy(&clear).into_owned();
        }
        let has_spare = self.own.is_none() || spare.as_ref() == Some(key);
        let is_current = has_spare && *key == self.token;
        (labels, if is_current { Seal::Current } else { Seal::Due })
    }

    /// What replaces the `stored` labels, which have this seal. `None` if the cipher fails.
    pub(super) fn close(&self, mut labels: Pairs, stored: &Pairs, seal: Seal) -> Option<Pairs> {
        if !labels.contains_key(TOKEN) {
            return Some(labels);
        }
        let spares = stored.iter().filter(|(name, _)| {
            name.strip_prefix(SPARE)
                .is_some_and(|node| seal != Seal::Due || self.managers.contains(node))
        });
        labels.extend(spares.map(|(name, spare)| (name.clone(), spare.clone())));
        if seal == Seal::Unreadable {
            return Some(labels);
        }
        let secrets: Pairs = WITH_TOKEN
            .iter()
            .filter_map(|name| labels.remove_entry(*name))
            .collect();
        let secrets = envelope::seal(&self.token, &serde_json::to_vec(&secrets).ok()?)?;
        labels.insert(TOKEN.to_owned(), secrets);
        if let Some(copy) = labels.get_mut(STATE) {
            *copy = envelope::seal(&self.token, copy.as_bytes())?;
        }
        if let Some(own) = &self.own {
            labels.insert(
                self.spare_label(),
                envelope::seal(own, self.token.expose())?,
            );
        }
        Some(labels)
    }

    fn spare_label(&self) -> String {
        format!("{SPARE}{}", self.node)
    }

    fn spare(&self, stored: &Pairs) -> Option<Key> {
        let key = envelope::open(self.own.as_ref()?, stored.get(&self.spare_label())?)?;
        key.as_slice().try_into().ok().map(Key::new)
    }
}

#[cfg(test)]
mod tests {
    use overlay_cluster::node::backup::Backup;

    use super::{
        super::record::{Phase, Record},
        *,
    };

    fn keys(node: &str, token: &str) -> Keys {
        Keys {
            token: envelope::key_from(token.as_bytes()),
            own: Some(envelope::key_from(node.as_bytes())),
            node: node.to_owned(),
            managers: ["a", "b"].map(str::to_owned).into(),
        }
    }

    fn former() -> Pairs {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/format-1-132201e9/record.json"
        );
        serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
    }

    /// Reads the labels, which must have this seal, and writes them again.
    fn rewritten(keys: &Keys, stored: &Pairs, expected: Seal) -> Pairs {
        let (labels, seal) = keys.open(stored);
        let labels = Record::read(&labels).labels();
        assert_eq!(seal, expected);
        assert_eq!(labels == former(), seal != Seal::Unreadable);
        keys.close(labels, stored, seal).unwrap()
    }

    fn sealed_by(node: &str) -> Pairs {
        keys(node, "first")
            .close(former(), &former(), Seal::Due)
            .unwrap()
    }

    #[test]
    fn the_record_of_132201e9_is_read_and_then_sealed() {
        let stored = rewritten(&keys("a", "first"), &former(), Seal::Due);
        assert!(!stored[TOKEN].contains("SWMTKN-") && stored[STATE] != former()[STATE]);
        rewritten(&keys("a", "first"), &stored, Seal::Current);

        let record = Record::read(&former());
        let copy = Backup::from_text(record.copy.as_ref().unwrap()).unwrap();
        assert_eq!((&record.phase, &record.followed), (&Phase::Working, &None));
        assert_eq!((copy.about.index, copy.counts()), (record.index, [2, 3, 3]));
        assert!(copy.has_manager_at(record.managers()[0]));
        assert!(
            record
                .policies
                .values()
                .any(|it| it.contains_key("allow-from"))
        );
    }

    #[test]
    fn the_records_since_04bf3d4a_open_with_dockers_token_and_no_other() {
        // Since 0.6.0, the copy leaves out the services that Docker has.
        for (commit, services) in [
            ("04bf3d4a", 3),
            ("32a1cb62", 3),
            ("a55b46cd", 1),
            ("bf5fd903", 1),
        ] {
            let directory = format!("{}/tests/format-1-{commit}", env!("CARGO_MANIFEST_DIR"));
            let [stored, token] = &["record.json", "docker-token"]
                .map(|name| std::fs::read_to_string(format!("{directory}/{name}")).unwrap());
            let stored: Pairs = serde_json::from_str(stored).unwrap();
            assert_eq!(keys("new", "other").open(&stored).1, Seal::Unreadable);

            let (labels, seal) = keys("new", token.trim()).open(&stored);

            assert_eq!(seal, Seal::Due);
            assert!(labels[TOKEN].starts_with("SWMTKN-"));
            let record = Record::read(&labels);
            let copy = Backup::from_text(record.copy.as_ref().unwrap()).unwrap();
            assert_eq!(
                (copy.about.index, copy.counts()),
                (record.index, [2, 3, services])
            );
            assert!(record.followed.is_some());
        }
    }

    #[test]
    fn every_manager_opens_the_record_after_docker_has_replaced_its_token() {
        let stored = rewritten(&keys("b", "first"), &sealed_by("a"), Seal::Due);
        let stored = rewritten(&keys("a", "first"), &stored, Seal::Current);
        let stored = rewritten(&keys("new", "second"), &stored, Seal::Unreadable);

        for node in ["a", "b"] {
            let stored = rewritten(&keys(node, "second"), &stored, Seal::Due);

            assert_eq!(keys(node, "second").open(&stored).1, Seal::Current);
            assert_eq!(keys("new", "second").open(&stored).1, Seal::Due);
            assert_eq!(keys("stranger", "first").open(&stored).1, Seal::Unreadable);
        }
    }

    #[test]
    fn the_spares_of_former_managers_do_not_pile_up() {
        let stored = rewritten(&keys("a", "first"), &sealed_by("former"), Seal::Due);

        let spares = stored.keys().filter_map(|name| name.strip_prefix(SPARE));
        assert_eq!(spares.collect::<Vec<_>>(), ["a"]);
    }
}
