//! What Docker's store has of our swarm: the labels of one config, before [their secrets are sealed](super::seal). Every
//! change is a versioned update, so of two managers that have read the same record, only one can replace it. Pure.

use std::{collections::BTreeMap, net::SocketAddr};

use overlay_cluster::pki::{JoinToken, RootDigest};
use overlay_model::{ClusterNetwork, ClusterView};

use super::rotation::Followed;

/// The name of the config.
pub(super) const CONFIG: &str = "overlay-ebpf";

const SWARM: &str = "overlay.swarm";
pub(super) const TOKEN: &str = "overlay.token";
const MANAGERS: &str = "overlay.managers";
const SINCE: &str = "overlay.since";

// 0.2.0 has none of these.
const GENERATION: &str = "overlay.generation";
const DOUBTED: &str = "overlay.doubted";
const BUILDER: &str = "overlay.builder";
const INDEX: &str = "overlay.index";
pub(super) const DIGEST: &str = "overlay.digest";
pub(super) const STATE: &str = "overlay.state";
const AUTOLOCK: &str = "overlay.autolock";
/// Followed by Docker's identifier of a network.
const POLICY: &str = "overlay.policy.";

// 0.3.0 does not have this.
pub(super) const FOLLOWED: &str = "overlay.followed";

pub(super) type Pairs = BTreeMap<String, String>;

/// All that a host needs to join a swarm.
#[derive(Clone, Eq, PartialEq)]
pub(super) struct Admission {
    /// The swarm's identifier.
    pub(super) swarm: String,
    /// A join token. An invitation has only the digest of the root certificate here.
    pub(super) token: String,
    pub(super) managers: Vec<SocketAddr>,
}

impl Admission {
    /// From the labels of the config, or the options of a network.
    pub(super) fn read(pairs: &Pairs) -> Option<Self> {
        let managers = pairs.get(MANAGERS)?.split(',');
        Some(Self {
            swarm: pairs.get(SWARM)?.clone(),
            token: pairs.get(TOKEN)?.clone(),
            managers: managers.filter_map(|it| it.parse().ok()).collect(),
        })
    }

    /// The root certificate of the managers.
    pub(super) fn root(&self) -> Option<RootDigest> {
        let token = self.token.parse::<JoinToken>().ok();
        token
            .map(|it| it.digest())
            .or_else(|| self.token.parse().ok())
    }

    pub(super) fn pairs(&self) -> Pairs {
        let managers: Vec<String> = self.managers.iter().map(ToString::to_string).collect();
        BTreeMap::from([
            (SWARM.to_owned(), self.swarm.clone()),
            (TOKEN.to_owned(), self.token.clone()),
            (MANAGERS.to_owned(), managers.join(",")),
        ])
    }
}

/// Whether the record names a swarm that works.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) enum Phase {
    /// As far as anybody knows, it does.
    #[default]
    Working,
    /// A manager finds no leader. One that has a leader takes this back.
    Doubted,
    /// The Docker node with this ID builds the record's generation.
    Building(String),
}

/// Who has turned autolock on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Autolock {
    /// It follows Docker's. The copy has the unlock key, which Docker's own lock protects.
    Docker,
    /// The user, for our swarm alone. There is no copy, as Docker's files would give the keys away.
    User,
}

#[derive(Clone, Default, Eq, PartialEq)]
pub(super) struct Record {
    /// With the token for managers. `None` until the swarm is formed.
    pub(super) admission: Option<Admission>,
    /// Since when our swarm follows Docker's, seconds since 1970.
    pub(super) since: Option<u64>,
    /// Logs of earlier generations are out of date.
    pub(super) generation: u64,
    pub(super) phase: Phase,
    /// Position in the managers' log of the state that the record describes.
    pub(super) index: u64,
    /// Of that state.
    pub(super) digest: String,
    /// That state, as the text of a backup.
    pub(super) copy: Option<String>,
    pub(super) autolock: Option<Autolock>,
    /// `None` if our secrets may be known to others.
    pub(super) followed: Option<Followed>,
    /// The changeable options of Docker's networks, by their identifiers. They outlast the copy: a backup of Docker's may bring
    /// back a network that the running swarm has removed.
    pub(super) policies: BTreeMap<String, Pairs>,
}

impl Record {
    pub(super) fn read(labels: &Pairs) -> Self {
        let number = |key| labels.get(key).and_then(|text| text.parse().ok());
        let policy = |(key, options): (&String, &String)| {
            Some((
                key.strip_prefix(POLICY)?.to_owned(),
                serde_json::from_str(options).ok()?,
            ))
        };
        let admission = Admission::read(labels);
        Self {
            since: number(SINCE),
            generation: number(GENERATION).unwrap_or_default(),
            phase: match labels.get(BUILDER) {
                Some(node) => Phase::Building(node.clone()),
                // 0.2.0 forms a swarm under a config without labels.
                None if labels.is_empty() => Phase::Building(String::new()),
                None if labels.contains_key(DOUBTED) => Phase::Doubted,
                None => Phase::Working,
            },
            admission,
            index: number(INDEX).unwrap_or_default(),
            digest: labels.get(DIGEST).cloned().unwrap_or_default(),
            copy: labels.get(STATE).cloned(),
            autolock: match labels.get(AUTOLOCK).map(String::as_str) {
                Some("docker") => Some(Autolock::Docker),
                Some(_) => Some(Autolock::User),
                None => None,
            },
            followed: labels
                .get(FOLLOWED)
                .and_then(|text| serde_json::from_str(text).ok()),
            policies: labels.iter().filter_map(policy).collect(),
        }
    }

    pub(super) fn labels(&self) -> Pairs {
        let phase = match &self.phase {
            Phase::Working => (DOUBTED, None),
            Phase::Doubted => (DOUBTED, Some("true".to_owned())),
            Phase::Building(node) => (BUILDER, Some(node.clone())),
        };
        let autolock = self.autolock.map(|by| match by {
            Autolock::Docker => "docker".to_owned(),
            Autolock::User => "user".to_owned(),
        });
        let others = [
            (SINCE, self.since.map(|since| since.to_string())),
            (GENERATION, Some(self.generation.to_string())),
            phase,
            (INDEX, Some(self.index.to_string())),
            (DIGEST, Some(self.digest.clone())),
            (STATE, self.copy.clone()),
            (AUTOLOCK, autolock),
            (
                FOLLOWED,
                self.followed
                    .as_ref()
                    .map(|it| serde_json::json!(it).to_string()),
            ),
        ];
        let mut labels = self
            .admission
            .as_ref()
            .map(Admission::pairs)
            .unwrap_or_default();
        labels.extend(
            others
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?))),
        );
        labels.extend(self.policies.iter().map(|(id, options)| {
            (
                format!("{POLICY}{id}"),
                serde_json::json!(options).to_string(),
            )
        }));
        labels
    }

    pub(super) fn managers(&self) -> &[SocketAddr] {
        self.admission.as_ref().map_or(&[], |it| &it.managers)
    }
}

/// The policy options of the networks of Docker's swarm in a view, by Docker's identifiers.
pub(super) fn policies(view: &ClusterView) -> BTreeMap<String, Pairs> {
    let networks = view.networks.values().filter_map(|known| {
        let mut options = known.options.clone();
        options.retain(|key, _| ClusterNetwork::is_changeable(key));
        Some((known.docker_network()?.to_owned(), options))
    });
    networks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Pairs {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn the_labels_of_0_2_0_are_read_and_kept() {
        let former = pairs(&[
            ("overlay.swarm", "3vq"),
            ("overlay.token", "SWMTKN-1-a-b"),
            ("overlay.managers", "192.0.2.1:2378,192.0.2.2:2378"),
            ("overlay.since", "1798000000"),
        ]);

        let record = Record::read(&former);

        assert_eq!(
            (record.since, record.managers().len()),
            (Some(1_798_000_000), 2)
        );
        assert_eq!((record.generation, &record.phase), (0, &Phase::Working));
        assert!(
            former
                .iter()
                .all(|(key, value)| record.labels()[key] == *value)
        );
        assert!(matches!(
            Record::read(&Pairs::new()).phase,
            Phase::Building(_)
        ));
    }

    #[test]
    fn every_field_comes_back() {
        for phase in [
            Phase::Working,
            Phase::Doubted,
            Phase::Building("n1".to_owned()),
        ] {
            let record = Record {
                admission: None,
                since: Some(7),
                generation: 31_000_000,
                phase,
                index: 9,
                digest: "d".to_owned(),
                copy: Some("text".to_owned()),
                autolock: Some(Autolock::User),
                followed: Some(Followed::default()),
                policies: [("net".to_owned(), pairs(&[("allow-from", "a \"b\"")]))].into(),
            };

            assert!(Record::read(&record.labels()) == record);
        }
    }
}
