//! Saves what Docker tells the driver about networks and endpoints: it does not repeat that after a restart of the
//! agent or of Docker. One JSON file for each, in `networks`, `endpoints`, `attached` and `images` below
//! `<data-dir>/docker`.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use ipnet::IpNet;
use overlay_files::{
    FileError,
    format::{self, Formatted},
};
use overlay_model::{MacAddress, chain};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tracing::warn;

use super::attached::AttachedRecord;

/// The newest format of these files, and the one that is written.
const FORMAT: u64 = 1;

/// Characters of the longest identifier that Docker makes.
const LONGEST_ID: usize = 64;

/// A network as Docker made it.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct NetworkRecord {
    pub(crate) subnets: Vec<IpNet>,
    pub(crate) gateways: Vec<IpAddr>,
    /// `--ip-range`.
    #[serde(default)]
    pub(crate) ranges: Vec<IpNet>,
    /// The addresses that containers of this host have asked for by name (`--ip`), the latest last.
    #[serde(default)]
    pub(crate) fixed: Vec<IpAddr>,
    /// Addresses that no container gets, by name.
    pub(crate) reserved: BTreeMap<String, IpAddr>,
    /// Whether it has no outside access.
    pub(crate) is_internal: bool,
    pub(crate) options: BTreeMap<String, String>,
    /// The network of the cluster that it stands for, once that is known.
    pub(crate) network: Option<String>,
    /// Whether the cluster has got that network because of this one, and loses it with this one.
    #[serde(default)]
    pub(crate) is_origin: bool,
}

/// An endpoint as Docker made it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct EndpointRecord {
    /// The network of the cluster.
    pub(crate) network: String,
    pub(crate) addresses: Vec<IpAddr>,
    /// The addresses that the user specified.
    #[serde(default)]
    pub(crate) fixed: Vec<IpAddr>,
    /// Only if the user specified one.
    pub(crate) mac: Option<MacAddress>,
    /// The name of its interface in the container, if the user specified one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) interface_name: Option<String>,
    /// Whether `overlay detach` has removed it, so that its container does not get it back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_detached: bool,
}

/// An image whose record Docker may drop while containers use it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    /// Those of its labels that mean something to the agent.
    pub(crate) labels: BTreeMap<String, String>,
}

/// The options of `docker_gwbridge` that our gateway follows, too. Docker restarts containers before it serves its API.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct BridgeRecord {
    /// The address of ports that name none.
    pub(crate) host_binding: IpAddr,
}

#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) networks: RecordSet<NetworkRecord>,
    pub(crate) endpoints: RecordSet<EndpointRecord>,
    /// Endpoints that Docker knows nothing of, by container.
    pub(crate) attached: RecordSet<AttachedRecord>,
    /// By their digests.
    pub(crate) images: RecordSet<ImageRecord>,
    /// At most one.
    pub(crate) bridges: RecordSet<BridgeRecord>,
}

/// The file by which the agent expects the plugin before Docker runs. The package's scripts know it, too.
pub(crate) fn plugin_marker(data_dir: &Path) -> PathBuf {
    data_dir.join("docker/plugin")
}

pub(crate) fn write_plugin_marker(data_dir: &Path) -> Result<(), FileError> {
    let marker = plugin_marker(data_dir);
    overlay_files::replace(&marker, &marker.with_extension("new"), b"")
}

impl Records {
    pub(crate) fn open(data_dir: &Path) -> Result<Self, FileError> {
        let directory = data_dir.join("docker");
        Ok(Self {
            networks: RecordSet::open(directory.join("networks"))?,
            endpoints: RecordSet::open(directory.join("endpoints"))?,
            attached: RecordSet::open(directory.join("attached"))?,
            images: RecordSet::open(directory.join("images"))?,
            bridges: RecordSet::open(directory.join("bridges"))?,
        })
    }

    /// Files of containers that cannot be read. Those of networks are written anew from what Docker says.
    pub(crate) fn damaged(&self) -> Vec<String> {
        let files = self.endpoints.damaged().chain(self.attached.damaged());
        files.map(|path| path.display().to_string()).collect()
    }
}

/// Objects by Docker's identifier, in memory and on disk.
#[derive(Debug)]
pub(crate) struct RecordSet<T> {
    directory: PathBuf,
    objects: Mutex<BTreeMap<String, T>>,
    /// Files that could not be read at the start, by identifier.
    damaged: BTreeMap<String, PathBuf>,
}

/// For an agent that is no driver, and so saves nothing.
impl<T> Default for RecordSet<T> {
    fn default() -> Self {
        Self {
            directory: PathBuf::new(),
            objects: Mutex::default(),
            damaged: BTreeMap::new(),
        }
    }
}

impl<T: Clone + Serialize + DeserializeOwned> RecordSet<T> {
    /// Loads every file. One that cannot be read stays, and counts as missing.
    fn open(directory: PathBuf) -> Result<Self, FileError> {
        overlay_files::create_directory(&directory).map_err(FileError::of("create", &directory))?;
        let list = fs::read_dir(&directory).map_err(FileError::of("list", &directory))?;
        let (mut objects, mut damaged) = (BTreeMap::new(), BTreeMap::new());
        for path in list.flatten().map(|entry| entry.path()) {
            let id = path.file_stem().and_then(|stem| stem.to_str());
            let Some(id) = id.filter(|_| path.extension().is_some_and(|end| end == "json")) else {
                continue;
            };
            let text = fs::read(&path).map_err(FileError::of("read", &path))?;
            match format::read(&text, FORMAT) {
                Ok(object) => drop(objects.insert(id.to_owned(), object)),
                Err(error) => {
                    warn!(%error, file = %path.display(), "could not read a Docker record");
                    damaged.insert(id.to_owned(), path.clone());
                }
            }
        }
        Ok(Self {
            directory,
            objects: Mutex::new(objects),
            damaged,
        })
    }

    /// Files that could not be read, and were neither replaced nor removed since.
    fn damaged(&self) -> impl Iterator<Item = &PathBuf> {
        let left = self
            .damaged
            .iter()
            .filter(|(id, path)| self.get(id).is_none() && path.exists());
        left.map(|(_, path)| path)
    }

    pub(crate) fn get(&self, id: &str) -> Option<T> {
        overlay_files::lock(&self.objects).get(id).cloned()
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        overlay_files::lock(&self.objects).contains_key(id)
    }

    pub(crate) fn all(&self) -> BTreeMap<String, T> {
        overlay_files::lock(&self.objects).clone()
    }

    /// Keeps an object. Nothing changes if it cannot be written.
    pub(crate) fn put(&self, id: &str, object: T) -> Result<(), RecordError> {
        let mut objects = overlay_files::lock(&self.objects);
        self.save(id, &object)?;
        objects.insert(id.to_owned(), object);
        Ok(())
    }

    /// Changes an object, or `otherwise` if there is none. Nothing changes if it cannot be written.
    pub(crate) fn update_or(
        &self,
        id: &str,
        otherwise: T,
        change: impl FnOnce(&mut T),
    ) -> Result<(), RecordError> {
        let mut objects = overlay_files::lock(&self.objects);
        let mut changed = objects.get(id).cloned().unwrap_or(otherwise);
        change(&mut changed);
        self.save(id, &changed)?;
        objects.insert(id.to_owned(), changed);
        Ok(())
    }

    /// Changes an object, if there is one. Nothing changes if it cannot be written.
    pub(crate) fn update(&self, id: &str, change: impl FnOnce(&mut T)) -> Result<(), RecordError> {
        let mut objects = overlay_files::lock(&self.objects);
        let Some(object) = objects.get_mut(id) else {
            return Ok(());
        };
        let mut changed = object.clone();
        change(&mut changed);
        self.save(id, &changed)?;
        *object = changed;
        Ok(())
    }

    fn save(&self, id: &str, object: &T) -> Result<(), RecordError> {
        // It becomes the name of a file.
        let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if !is_plain || !(1..=LONGEST_ID).contains(&id.len()) {
            return Err(RecordError::Identifier { id: id.to_owned() });
        }
        let file = Formatted {
            format: FORMAT,
            content: object,
        };
        let text = serde_json::to_vec_pretty(&file)?;
        let path = self.path(id);
        overlay_files::replace(&path, &path.with_extension("new"), &text)?;
        Ok(())
    }

    pub(crate) fn take(&self, id: &str) -> Option<T> {
        let mut objects = overlay_files::lock(&self.objects);
        let taken = objects.remove(id)?;
        if let Err(error) = overlay_files::remove(&self.path(id)) {
            warn!(
                error = chain(&error),
                "could not delete a Docker record; it will reappear after a restart"
            );
        }
        Some(taken)
    }

    fn path(&self, id: &str) -> PathBuf {
        self.directory.join(id).with_extension("json")
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("`{id}` is not a valid Docker ID")]
    Identifier { id: String },
    #[error(transparent)]
    File(#[from] FileError),
    #[error("BUG: could not encode the record as JSON")]
    Encode(#[from] serde_json::Error),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::copy_of;

    fn endpoint() -> EndpointRecord {
        EndpointRecord {
            interface_name: None,
            is_detached: false,
            network: "blue".to_owned(),
            addresses: vec![[10, 0, 1, 5].into()],
            fixed: Vec::new(),
            mac: None,
        }
    }

    #[test]
    fn what_docker_said_is_known_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::open(directory.path()).unwrap();
        records.endpoints.put("ab12", endpoint()).unwrap();
        records.endpoints.put("cd34", endpoint()).unwrap();
        assert_eq!(records.endpoints.take("cd34"), Some(endpoint()));
        fs::write(directory.path().join("docker/endpoints/ee.json"), "{").unwrap();

        let again = Records::open(directory.path()).unwrap();

        let known = BTreeMap::from([("ab12".to_owned(), endpoint())]);
        assert_eq!(again.endpoints.all(), known);
        assert!(again.networks.all().is_empty());
    }

    #[test]
    fn the_records_of_880d4438_are_read() {
        let copy = copy_of("format-1-880d4438");
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();

        let records = Records::open(copy.path()).unwrap();

        let blue = records.networks.get(&"a".repeat(64)).unwrap();
        assert_eq!(blue.network.as_deref(), Some("blue"));
        assert_eq!(blue.gateways, [ip("10.9.0.1"), ip("fd00:9::1")]);
        let unnamed = NetworkRecord {
            subnets: vec!["10.8.0.0/24".parse().unwrap()],
            gateways: vec![ip("10.8.0.1")],
            reserved: [("printer".to_owned(), ip("10.8.0.9"))].into(),
            is_internal: true,
            options: [(
                "com.docker.network.driver.mtu".to_owned(),
                "1400".to_owned(),
            )]
            .into(),
            ..NetworkRecord::default()
        };
        assert_eq!(records.networks.get(&"b".repeat(64)), Some(unnamed));
        let fixed = EndpointRecord {
            is_detached: false,
            addresses: vec![ip("10.9.0.50")],
            fixed: vec![ip("10.9.0.50")],
            mac: Some(MacAddress([2, 0, 0, 0, 0, 0x50])),
            ..endpoint()
        };
        assert_eq!(records.endpoints.get(&"e".repeat(64)), Some(fixed));
        let attached = records.attached.get(&"c".repeat(64)).unwrap();
        let attached = &serde_json::to_value(attached).unwrap()["endpoints"][0];
        assert_eq!(attached["addresses"][1], "fd00:9::40");
        assert_eq!(attached["service"], "web");
        assert_eq!(attached["aliases"][0], "shop");
        assert_eq!(attached["ports"][0]["published"], 8081);
    }

    #[test]
    fn the_records_since_0ec6b298_are_read() {
        for directory in [
            "format-1-0ec6b298",
            "format-1-132201e9",
            "format-1-04bf3d4a",
            "format-1-32a1cb62",
            "format-1-a55b46cd",
            "format-1-bf5fd903",
        ] {
            let copy = copy_of(directory);
            let data = copy.path();

            let records = Records::open(data).unwrap();

            let (_, network) = records.networks.all().pop_first().unwrap();
            assert_eq!(network.network.as_deref(), Some("shop_back"));
            assert_eq!(network.options["policy"], "audit");
            assert_eq!(records.endpoints.all().len(), 2);
            let (_, attached) = records.attached.all().pop_first().unwrap();
            let attached = &serde_json::to_value(attached).unwrap()["endpoints"][0];
            assert_eq!(attached["source_check"], "off");
            assert_eq!(attached["rules"]["allow_from"], "router:53/udp");
        }
    }

    #[test]
    fn the_endpoints_since_132201e9_keep_their_rules() {
        for directory in [
            "format-1-132201e9",
            "format-1-04bf3d4a",
            "format-1-32a1cb62",
            "format-1-a55b46cd",
            "format-1-bf5fd903",
        ] {
            let copy = copy_of(directory);
            let data = copy.path();

            let found = crate::owner::Store::open(data, data)
                .unwrap()
                .load()
                .unwrap();

            assert_eq!(found.len(), 4);
            let router = found.iter().find(|it| it.name == "router").unwrap();
            assert!(router.is_unchecked);
            assert_eq!(router.policy.rules.allow_to.as_deref(), Some("web:80"));
        }
    }

    #[test]
    fn the_tasks_since_a55b46cd_keep_dockers_gateway() {
        for directory in ["format-1-a55b46cd", "format-1-bf5fd903"] {
            let copy = copy_of(directory);
            let data = copy.path();

            let found = crate::owner::Store::open(data, data)
                .unwrap()
                .load()
                .unwrap();

            let bridged = |it: &&overlay_model::Attachment| {
                it.has_docker_gateway() && it.bridge_port.is_some()
            };
            assert_eq!(found.iter().filter(bridged).count(), 2);
        }
    }

    #[test]
    fn an_identifier_never_leads_to_another_file() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::open(directory.path()).unwrap();

        for id in ["", "../a", "a/b", "a.b", &"a".repeat(65)] {
            let refused = records.endpoints.put(id, endpoint()).unwrap_err();

            assert_eq!(
                refused.to_string(),
                format!("`{id}` is not a valid Docker ID")
            );
        }
    }
}
