//! The files of a node in `<data-dir>/swarm`: its identity (`node.json`), the last view from the managers (`view.json`,
//! with the gossip keys), its certificate and key (`certificates/node.pem`), on a manager the log (`managers.redb`),
//! and information about the keys used for encryption, without the keys themselves (`encryption.json`).
//!
//! Every file is either complete or missing, whenever the agent is killed or the power fails, and only root can read
//! it.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_files::{
    FileError,
    format::{self, FormatError, Formatted},
    if_exists,
};
use overlay_model::{ClusterView, NodeId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tracing::warn;
use zeroize::Zeroizing;

use crate::{
    pki::Files,
    underlay::{Tcp, TranslatedTcp, Underlay},
};

const DIRECTORY: &str = "swarm";
const NODE: &str = "node.json";
const VIEW: &str = "view.json";
const LOG: &str = "managers.redb";
const CERTIFICATES: &str = "certificates";

/// The format that is written, and the newest that is read, for each JSON file here.
const FORMAT: u64 = 1;

/// The identity and addresses of this node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LocalNode {
    /// This node.
    pub node: NodeId,
    /// Its host name.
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
    /// Whether it has a consensus log.
    pub is_manager: bool,
    /// The epoch of its last run in the gossip.
    pub epoch: Option<u64>,
    /// The configured addresses when these were chosen; a node of the first release does not have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured: Option<Configured>,
}

impl LocalNode {
    /// The address of this host from which it sends encapsulated packets, and at which they arrive.
    pub fn source(&self) -> IpAddr {
        self.behind.unwrap_or(self.data_path)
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

/// The files of one agent.
#[derive(Clone, Debug)]
pub struct Disk {
    directory: PathBuf,
}

/// The data about the swarm could not be saved or loaded.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The file system returned an error.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file is damaged.
    #[error(
        "{} is damaged; bring it back from a copy, or, if there is none and the swarm has other managers, remove {} \
         and join again",
        .path.display(), .directory.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Its directory.
        directory: PathBuf,
        /// The JSON error.
        source: serde_json::Error,
    },
    /// A newer release wrote a file.
    #[error(
        "{} has format {found}, and this version reads {readable}: use the version that wrote it, or a newer one",
        .path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest that this release reads.
        readable: u64,
    },
}

impl Disk {
    /// The files below a data directory.
    pub fn new(data_dir: &Path) -> Self {
        let directory = data_dir.join(DIRECTORY);
        Self { directory }
    }

    /// The directory of the files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The files of the certificate.
    pub fn certificates(&self) -> Files {
        Files::new(&self.directory.join(CERTIFICATES))
    }

    /// The identity of this node, if it is part of a swarm.
    pub fn node(&self) -> Result<Option<LocalNode>, DiskError> {
        self.load(NODE)
    }

    /// Saves the identity of this node.
    pub fn save_node(&self, kept: &LocalNode) -> Result<(), DiskError> {
        self.save_formatted(NODE, kept)
    }

    /// The last view from the managers. An unreadable copy is ignored, because the managers have the view.
    pub fn view(&self) -> Option<ClusterView> {
        self.load(VIEW).unwrap_or_else(|error| {
            let error: &dyn std::error::Error = &error;
            warn!(error, "asking the managers for everything");
            None
        })
    }

    /// Saves the view from the managers.
    pub fn save_view(&self, view: &ClusterView) -> Result<(), DiskError> {
        self.save_formatted(VIEW, view)
    }

    /// Whether this host is a node of a swarm. A damaged file also says so; [`Self::node`] tells what to do then.
    pub fn has_node(&self) -> bool {
        !matches!(self.node(), Ok(None))
    }

    /// Whether there is a consensus log.
    pub fn has_log(&self) -> bool {
        self.directory.join(LOG).exists()
    }

    /// Deletes the consensus log of a node that is no longer a manager.
    pub fn remove_log(&self) -> Result<(), DiskError> {
        Ok(overlay_files::remove(&self.directory.join(LOG))?)
    }

    /// Deletes all files; missing ones are no error.
    pub fn destroy(&self) -> Result<(), DiskError> {
        if_exists(fs::remove_dir_all(&self.directory))
            .map_err(FileError::of("remove", &self.directory))?;
        Ok(())
    }

    /// Loads the value from the file of this name, if it exists.
    pub fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, DiskError> {
        let path = self.directory.join(name);
        let Some(text) = overlay_files::read(&path)?.map(Zeroizing::new) else {
            return Ok(None);
        };
        format::read(&text, FORMAT)
            .map(Some)
            .map_err(|error| match error {
                FormatError::Newer { found, readable } => DiskError::Newer {
                    path,
                    found,
                    readable,
                },
                FormatError::Damaged(source) => DiskError::Damaged {
                    path,
                    directory: self.directory.clone(),
                    source,
                },
            })
    }

    fn save_formatted<T: Serialize>(&self, name: &str, content: &T) -> Result<(), DiskError> {
        let format = FORMAT;
        self.save(name, &Formatted { format, content })
    }

    /// Saves a value as JSON in the file of this name.
    pub fn save<T: Serialize>(&self, name: &str, value: &T) -> Result<(), DiskError> {
        let path = self.directory.join(name);
        let text = serde_json::to_vec(value)
            .map_err(|error| FileError::of("write", &path)(error.into()))?;
        let text = Zeroizing::new(text);
        let unfinished = path.with_extension("new");
        Ok(overlay_files::replace(&path, &unfinished, &text)?)
    }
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
    fn what_a_newer_release_wrote_is_refused_with_the_way_out_and_stays() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        disk.save_view(&ClusterView::default()).unwrap();
        let newer = r#"{"format":2,"name":"a node by other means"}"#;
        for name in [NODE, VIEW] {
            fs::write(disk.directory.join(name), newer).unwrap();
        }

        let refused = disk.node().unwrap_err().to_string();

        assert!(refused.contains(
            "node.json has format 2, and this version reads 1: use the version that wrote it"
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
