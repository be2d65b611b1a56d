//! The files of a node in `<data-dir>/swarm`.
//!
//! | file | contents |
//! |---|---|
//! | `node.json` | its identity and addresses |
//! | `view.json` | the last view from the managers, with the gossip keys |
//! | `view-changes.log` | later changes of its leases and services; none after a clean stop |
//! | `certificates/node.pem` | its certificate and key |
//! | `managers.redb` | on a manager, the log |
//! | `lock.json` | on a manager with [autolock](crate::lock), the key of the four files above |
//! | `joining.json` | a join that is not complete |
//! | `encryption.json` | the state of encryption with other nodes, without keys |
//!
//! Every file is either complete or missing, whenever the agent is killed or the power fails, and only root can read
//! it. Only `view-changes.log` may lose its end, which leaves an earlier view.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_files::{
    FileError,
    format::{self, FormatError, Formatted},
    if_exists,
};
use overlay_model::{Availability, ClusterView, NodeId, chain};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tracing::warn;
use zeroize::Zeroizing;

use crate::{
    consensus::LOG_FILE as LOG,
    lock::{Key, Vault},
    pki::Files,
    server::Host,
    state::{Autolock, ViewDelta},
    underlay::{Tcp, TranslatedTcp, Underlay},
    writes,
};

const DIRECTORY: &str = "swarm";
const NODE: &str = "node.json";
const VIEW: &str = "view.json";
const VIEW_CHANGES: &str = "view-changes.log";
const LOCK: &str = "lock.json";
pub(super) const JOINING: &str = "joining.json";
const CERTIFICATES: &str = "certificates";

/// The format that is written, and the newest that is read, for each JSON file here.
const FORMAT: u64 = 1;

/// The identity and addresses of this node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LocalNode {
    pub node: NodeId,
    pub hostname: String,
    /// The address where it listens as a manager.
    pub listen: SocketAddr,
    /// The address where the others reach it as a manager.
    pub control: SocketAddr,
    /// The address where the others reach its gossip.
    pub gossip: SocketAddr,
    /// Source address of its encapsulated packets, as the others see it.
    pub data_path: IpAddr,
    /// The host's own address, if address translation puts `data_path` in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<IpAddr>,
    /// The last known addresses of the managers.
    pub managers: Vec<SocketAddr>,
    /// Whether it has a consensus log, or should have one. A log counts even if this says otherwise.
    pub is_manager: bool,
    /// The epoch of its last run in the gossip.
    pub epoch: Option<u64>,
    /// The configured addresses when these were chosen; a node of 0.1.0 (5d0eb7a) does not have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured: Option<Configured>,
    /// The node of Docker's swarm to which this membership belongs. Before 0.3.0, only the view had its ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker: Option<DockerNode>,
}

/// This host in Docker's swarm.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct DockerNode {
    /// Docker makes a new one at each `init` and `join`, so it stands for the swarm as well.
    pub id: String,
    /// Docker's data directory.
    pub root: PathBuf,
    /// `--advertise-addr`, or the address that Docker has chosen.
    pub advertise: Option<IpAddr>,
    /// `--data-path-addr`.
    pub data_path: Option<IpAddr>,
}

impl LocalNode {
    /// The address of this host from which it sends encapsulated packets, and at which they arrive.
    pub fn source(&self) -> IpAddr {
        self.behind.unwrap_or(self.data_path)
    }

    /// What it reports to the managers.
    pub fn host(&self, availability: Availability) -> Host {
        Host {
            hostname: self.hostname.clone(),
            data_path: self.data_path,
            gossip: self.gossip,
            control: self.control,
            availability,
            is_translated: self.behind.is_some(),
        }
    }

    /// How this node connects to the managers, itself included.
    pub fn underlay(&self) -> Arc<dyn Underlay> {
        let Some(behind) = self.behind else {
            return Arc::new(Tcp);
        };
        let mut inside = self.listen;
        if inside.ip().is_unspecified() {
            inside.set_ip(behind);
        }
        Arc::new(TranslatedTcp {
            outside: self.control,
            inside,
        })
    }
}

/// The addresses in a host's configuration.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Configured {
    /// The address where it listens as a manager.
    pub listen: SocketAddr,
    /// The address where the others reach it.
    pub advertise: Option<IpAddr>,
    /// Source address of its encapsulated packets.
    pub data_path: Option<IpAddr>,
    /// UDP and TCP port of its gossip.
    pub gossip_port: u16,
}

/// The contents of `lock.json`.
#[derive(Serialize, Deserialize)]
struct Lock {
    /// The data key, encrypted with the unlock key.
    data_key: Vec<u8>,
    /// Position in the log at which that unlock key was set.
    index: u64,
}

/// The files of one agent. Clones share the key that opens them.
#[derive(Clone, Debug)]
pub struct Disk {
    directory: PathBuf,
    vault: Vault,
}

/// The data about the swarm could not be saved or loaded.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{} is damaged", .path.display())]
    Damaged {
        path: PathBuf,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error(
        "{} has format {found}, but this version supports format {readable}; use the version that wrote it, or a \
         newer one",
        .path.display()
    )]
    Newer {
        path: PathBuf,
        found: u64,
        readable: u64,
    },
}

impl Disk {
    /// The files below a data directory.
    pub fn new(data_dir: &Path) -> Self {
        let directory = data_dir.join(DIRECTORY);
        let vault = Vault::default();
        Self { directory, vault }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn certificates(&self) -> Files {
        Files::new(&self.directory.join(CERTIFICATES)).with_vault(self.vault.clone())
    }

    /// The identity of this node, if it is part of a swarm.
    pub fn node(&self) -> Result<Option<LocalNode>, DiskError> {
        self.load(NODE)
    }

    pub fn save_node(&self, kept: &LocalNode) -> Result<(), DiskError> {
        self.save_formatted(NODE, kept)
    }

    /// The last view from the managers. An unreadable copy is ignored, because the managers have the view.
    pub fn view(&self) -> Option<ClusterView> {
        self.load_view().unwrap_or_else(|error| {
            warn!(
                error = chain(&error),
                "could not load the saved cluster state; requesting it from the managers"
            );
            None
        })
    }

    fn load_view(&self) -> Result<Option<ClusterView>, DiskError> {
        // In this order, a reader beside the agent never misses changes that are being merged into the view.
        let records = self.vault.records(&self.directory.join(VIEW_CHANGES))?;
        let Some(mut view) = self.load(VIEW)? else {
            return Ok(None);
        };
        let read = |record: &Zeroizing<Vec<u8>>| format::read::<ViewDelta>(record, FORMAT).ok();
        for delta in records.iter().map_while(read) {
            // The view was replaced after these changes.
            if delta.apply_to(&mut view).is_err() {
                break;
            }
        }
        Ok(Some(view))
    }

    /// Returns its size in bytes.
    pub fn save_view(&self, view: &ClusterView) -> Result<usize, DiskError> {
        let path = self.directory.join(VIEW);
        let text = json(&path, &formatted(view))?;
        self.vault.write(&path, &text)?;
        self.remove(VIEW_CHANGES)?;
        Ok(text.len())
    }

    /// Adds changes to the saved view, and returns their size in bytes. After a failure, only [`Self::save_view`] saves anything.
    pub(super) fn save_view_changes(
        &self,
        delta: &ViewDelta,
        is_durable: bool,
    ) -> Result<usize, DiskError> {
        let path = self.directory.join(VIEW_CHANGES);
        let text = json(&path, &formatted(delta))?;
        self.vault.append(&path, &text, is_durable)?;
        Ok(text.len())
    }

    /// Whether this host is a node of a swarm, or is becoming one. A lost `node.json` can be rebuilt from the
    /// certificate and the view.
    pub fn has_node(&self) -> bool {
        let has = |name| self.directory.join(name).exists();
        has(NODE) || has(JOINING) || (has(VIEW) && self.certificates().path().exists())
    }

    pub fn has_log(&self) -> bool {
        self.log().exists()
    }

    pub(super) fn log(&self) -> PathBuf {
        self.directory.join(LOG)
    }

    /// Deletes the consensus log of a node that is no longer a manager.
    pub fn remove_log(&self) -> Result<(), DiskError> {
        self.remove(LOG)
    }

    /// Keeps an unusable log, if there is one, under another name. `now` is in seconds since 1970.
    pub(super) fn set_log_aside(&self, now: u64) -> Result<Option<PathBuf>, DiskError> {
        let log = self.log();
        log.exists()
            .then(|| set_aside(&log, "damaged", now))
            .transpose()
    }

    /// Deletes all files; missing ones are no error.
    pub fn destroy(&self) -> Result<(), DiskError> {
        self.sweep()?;
        if self.directory.exists() {
            // Some of the files would be taken for a node.
            writes::rename(&self.directory, &self.trash())?;
        }
        self.vault.forget();
        self.sweep()
    }

    /// Finishes an interrupted [`Self::destroy`].
    pub(super) fn sweep(&self) -> Result<(), DiskError> {
        let trash = self.trash();
        if_exists(fs::remove_dir_all(&trash)).map_err(FileError::of("remove", &trash))?;
        Ok(())
    }

    fn trash(&self) -> PathBuf {
        self.directory.with_extension("removed")
    }

    /// Clears the directory for a new membership. Files with a log may be a swarm's only state, so they are moved to
    /// the returned directory; others are deleted. `now` is in seconds since 1970.
    pub fn clear(&self, now: u64) -> Result<Option<PathBuf>, DiskError> {
        if !self.has_log() && self.damaged_logs().next().is_none() {
            return self.destroy().map(|()| None);
        }
        let aside = set_aside(&self.directory, "old", now)?;
        self.vault.forget();
        Ok(Some(aside))
    }

    /// Files and directories that were set aside. Autolock does not encrypt them later.
    pub fn set_aside(&self) -> Vec<PathBuf> {
        let old = siblings(&self.directory, "old");
        old.chain(self.damaged_logs()).collect()
    }

    fn damaged_logs(&self) -> impl Iterator<Item = PathBuf> + use<> {
        siblings(&self.log(), "damaged")
    }

    /// Encrypts the files while autolock is on.
    pub fn vault(&self) -> &Vault {
        &self.vault
    }

    /// Whether this node needs the unlock key.
    pub fn is_locked(&self) -> bool {
        !self.vault.has_key() && self.directory.join(LOCK).exists() && self.has_node()
    }

    /// Opens the files with the unlock key. False if it is another key.
    pub fn unlock(&self, key: &Key) -> Result<bool, DiskError> {
        let lock: Option<Lock> = self.load(LOCK)?;
        Ok(lock.is_some_and(|lock| self.vault.open(key, &lock.data_key)))
    }

    /// Position in the log at which the unlock key of these files was set; 0 without one.
    pub(super) fn lock_index(&self) -> Result<u64, DiskError> {
        Ok(self.load::<Lock>(LOCK)?.map_or(0, |lock| lock.index))
    }

    /// Applies this setting to everything that is written from now on.
    pub(super) fn set_lock(&self, Autolock { key, index }: &Autolock) -> Result<(), DiskError> {
        let Some(key) = key else {
            self.vault.turn_off();
            return Ok(());
        };
        if self.vault.encrypts() && self.lock_index().is_ok_and(|stored| stored == *index) {
            return Ok(());
        }
        let path = self.directory.join(LOCK);
        Ok(self.vault.turn_on(key, |data_key| {
            let index = *index;
            writes::replace(&path, &json(&path, &formatted(&Lock { data_key, index }))?)
        })?)
    }

    /// Converts the files that were written before [`Self::set_lock`]. The log must be converted already.
    pub(super) fn finish_lock(&self) -> Result<(), DiskError> {
        self.vault.convert(&self.certificates().path())?;
        self.vault.convert(&self.directory.join(VIEW))?;
        self.vault
            .convert_records(&self.directory.join(VIEW_CHANGES))?;
        if !self.vault.encrypts() {
            self.remove(LOCK)?;
        }
        Ok(())
    }

    /// Loads the value from the file of this name, if it exists.
    pub fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, DiskError> {
        let path = self.directory.join(name);
        let Some(stored) = overlay_files::read(&path)?.map(Zeroizing::new) else {
            return Ok(None);
        };
        let source = match self
            .vault
            .decode(&stored)
            .map(|text| format::read(&text, FORMAT))
        {
            Ok(Ok(value)) => return Ok(Some(value)),
            Ok(Err(FormatError::Newer { found, readable })) => {
                return Err(DiskError::Newer {
                    path,
                    found,
                    readable,
                });
            }
            Ok(Err(FormatError::Damaged(error))) => error.into(),
            Err(error) => error.into(),
        };
        Err(DiskError::Damaged { path, source })
    }

    pub(super) fn save_formatted<T: Serialize>(
        &self,
        name: &str,
        content: &T,
    ) -> Result<(), DiskError> {
        self.save(name, &formatted(content))
    }

    /// Saves a value as JSON in the file of this name, in cleartext.
    pub fn save<T: Serialize>(&self, name: &str, value: &T) -> Result<(), DiskError> {
        let path = self.directory.join(name);
        Ok(writes::replace(&path, &json(&path, value)?)?)
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), DiskError> {
        Ok(writes::remove(&self.directory.join(name))?)
    }
}

fn formatted<T: Serialize>(content: &T) -> impl Serialize {
    let format = FORMAT;
    Formatted { format, content }
}

fn json(path: &Path, value: &impl Serialize) -> Result<Zeroizing<Vec<u8>>, FileError> {
    serde_json::to_vec(value)
        .map(Zeroizing::new)
        .map_err(|error| FileError::of("write", path)(error.into()))
}

/// Renames `NAME` to `NAME.WHY-TIME`.
fn set_aside(path: &Path, why: &str, mut time: u64) -> Result<PathBuf, DiskError> {
    loop {
        let aside = path.with_added_extension(format!("{why}-{time}"));
        if !aside.exists() {
            writes::rename(path, &aside)?;
            return Ok(aside);
        }
        time += 1;
    }
}

/// What [`set_aside`] has made of `path`.
fn siblings(path: &Path, why: &str) -> impl Iterator<Item = PathBuf> + use<> {
    let prefix = path.with_added_extension(format!("{why}-"));
    let all = path
        .parent()
        .and_then(|directory| fs::read_dir(directory).ok());
    all.into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(move |found| {
            found
                .as_os_str()
                .as_bytes()
                .starts_with(prefix.as_os_str().as_bytes())
        })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn what_is_kept_is_found_again_and_only_root_reads_it() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        assert!(disk.node().unwrap().is_none());
        assert!(disk.view().is_none());
        let kept = LocalNode {
            node: NodeId::from_random(7),
            hostname: "a".to_owned(),
            listen: "0.0.0.0:2377".parse().unwrap(),
            control: "192.0.2.1:2377".parse().unwrap(),
            gossip: "192.0.2.1:7946".parse().unwrap(),
            data_path: "192.0.2.1".parse().unwrap(),
            behind: None,
            managers: vec!["192.0.2.2:2377".parse().unwrap()],
            is_manager: false,
            epoch: Some(5),
            configured: None,
            docker: None,
        };
        let view = ClusterView {
            index: 9,
            ..ClusterView::default()
        };

        disk.save_node(&kept).unwrap();
        disk.save_view(&view).unwrap();

        assert_eq!(disk.node().unwrap(), Some(kept));
        assert_eq!(disk.view(), Some(view));
        for name in [NODE, VIEW] {
            let mode = fs::metadata(disk.directory.join(name)).unwrap().mode();
            assert_eq!(mode & 0o7777, 0o600, "{name}");
        }
        disk.destroy().unwrap();
        disk.destroy().unwrap();
        assert!(disk.node().unwrap().is_none());
    }

    #[test]
    fn damage_is_reported_where_it_matters() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        disk.save_view(&ClusterView::default()).unwrap();
        for name in [NODE, VIEW] {
            fs::write(disk.directory.join(name), "{").unwrap();
        }

        assert!(disk.view().is_none());
        assert!(matches!(disk.node(), Err(DiskError::Damaged { .. })));
    }

    #[test]
    fn what_a_newer_release_wrote_is_refused_with_a_remedy_and_stays() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        disk.save_view(&ClusterView::default()).unwrap();
        let newer = r#"{"format":2,"name":"a node by other means"}"#;
        for name in [NODE, VIEW] {
            fs::write(disk.directory.join(name), newer).unwrap();
        }

        let refused = disk.node().unwrap_err().to_string();

        assert!(refused.contains(
            "node.json has format 2, but this version supports format 1; use the version that wrote it"
        ));
        assert!(disk.view().is_none());
        for name in [NODE, VIEW] {
            assert_eq!(
                fs::read_to_string(disk.directory.join(name)).unwrap(),
                newer
            );
        }
    }
}
