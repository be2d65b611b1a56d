//! Endpoints on disk, for the next agent: one JSON file for each, in `<data-dir>/endpoints/<identifier>.json`.
//!
//! A file is complete or not there, whenever the agent is killed. A crash of the whole machine may damage it: no
//! namespace and no endpoint survives that, so writes are not synced.
//!
//! `<data-dir>/endpoints/resting` has the addresses that endpoints had until recently.
//!
//! An endpoint whose file cannot be read is not forgotten while its interface is there: the agent does not
//! start then, and packets go on as they did.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::net::if_::if_nametoindex;
use overlay_files::{
    FileError,
    format::{self, FormatError, Formatted},
};
use overlay_model::Attachment;
use serde::Deserialize;
use tracing::{info, warn};

use super::addresses::Resting;
use crate::plumbing::host_interface;

const DIRECTORY: &str = "endpoints";
const EXTENSION: &str = "json";
const DAMAGED_EXTENSION: &str = "damaged";
const RESTING: &str = "resting";

/// The newest format of these files, and the one that is written.
const FORMAT: u64 = 1;

/// The files of one agent.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    directory: PathBuf,
}

/// Why endpoints could not be saved or loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// The file system refused.
    #[error(transparent)]
    File(#[from] FileError),
    /// An endpoint has no JSON form.
    #[error("BUG: endpoint {name} could not be written as JSON")]
    Encode {
        /// Its name.
        name: String,
        /// What serde says.
        source: serde_json::Error,
    },
    /// The file of a connected endpoint is damaged.
    #[error(
        "{} is damaged, and its container is still connected: bring the file back from a copy, or give the endpoint up \
         by `ip link delete {interface}`, and attach the container again when the agent runs", .path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The endpoint's interface on this host.
        interface: String,
        /// Where.
        source: serde_json::Error,
    },
    /// A newer release wrote the file of a connected endpoint.
    #[error(
        "{} has format {found}, and this version reads {readable}: use the version that wrote it, or a newer one; its \
         container stays connected meanwhile", .path.display()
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

impl Store {
    /// Opens the directory, which is made if it is missing.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, StoreError> {
        let directory = data_dir.join(DIRECTORY);
        fs::create_dir_all(&directory).map_err(FileError::of("make", &directory))?;
        Ok(Self { directory })
    }

    /// The addresses that endpoints had until recently.
    pub(crate) fn resting(&self) -> Resting {
        Resting::open(&self.directory.join(RESTING))
    }

    /// Loads every saved endpoint. A file that cannot be read is no error if its endpoint is gone.
    pub(crate) fn load(&self) -> Result<Vec<Attachment>, StoreError> {
        self.load_beside(|interface| if_nametoindex(interface).is_ok())
    }

    /// [`Store::load`] where `is_there` knows the interfaces of this host.
    fn load_beside(&self, is_there: impl Fn(&str) -> bool) -> Result<Vec<Attachment>, StoreError> {
        let mut attachments = Vec::new();
        for path in self.files()? {
            let text = fs::read(&path).map_err(FileError::of("read", &path))?;
            let error = match format::read(&text, FORMAT) {
                Ok(attachment) => {
                    attachments.push(attachment);
                    continue;
                }
                Err(error) => error,
            };
            let interface = interface_of(&path, &text);
            match (error, is_there(&interface)) {
                (FormatError::Newer { found, readable }, true) => {
                    return Err(StoreError::Newer {
                        path,
                        found,
                        readable,
                    });
                }
                (FormatError::Damaged(source), true) => {
                    return Err(StoreError::Damaged {
                        path,
                        interface,
                        source,
                    });
                }
                (FormatError::Newer { .. }, false) => {
                    info!(file = %path.display(), "an endpoint of a newer version is gone; its file stays");
                }
                (FormatError::Damaged(error), false) => {
                    let aside = path.with_extension(DAMAGED_EXTENSION);
                    warn!(%error, file = %aside.display(), "the file of an endpoint that is gone is damaged; put aside");
                    fs::rename(&path, &aside).map_err(FileError::of("put aside", &path))?;
                }
            }
        }
        Ok(attachments)
    }

    /// The files of all endpoints.
    fn files(&self) -> Result<Vec<PathBuf>, StoreError> {
        let list = || {
            let paths = fs::read_dir(&self.directory)?.map(|entry| Ok(entry?.path()));
            let paths: io::Result<Vec<PathBuf>> = paths.collect();
            paths
        };
        let mut paths = list().map_err(FileError::of("list", &self.directory))?;
        paths.retain(|path| path.extension().is_some_and(|found| found == EXTENSION));
        Ok(paths)
    }

    /// Saves an endpoint.
    pub(crate) fn save(&self, attachment: &Attachment) -> Result<(), StoreError> {
        let file = Formatted {
            format: FORMAT,
            content: attachment,
        };
        let text = serde_json::to_vec_pretty(&file).map_err(|source| StoreError::Encode {
            name: attachment.name.clone(),
            source,
        })?;
        let path = self.path(&attachment.id);
        let unfinished = path.with_extension("new");
        let write = || {
            fs::write(&unfinished, &text)?;
            fs::rename(&unfinished, &path)
        };
        Ok(write().map_err(FileError::of("write", &path))?)
    }

    /// Deletes an endpoint; a missing file is no error.
    pub(crate) fn remove(&self, id: &str) -> Result<(), StoreError> {
        Ok(overlay_files::remove(&self.path(id))?)
    }

    /// Removes the directory and every file in it; returns the endpoints that it had, as far as they can be read.
    pub(crate) fn destroy(data_dir: &Path) -> Result<Vec<Attachment>, StoreError> {
        let directory = data_dir.join(DIRECTORY);
        if !directory.exists() {
            return Ok(Vec::new());
        }
        let store = Self { directory };
        let mut endpoints = Vec::new();
        for path in store.files()? {
            let text = fs::read(&path).map_err(FileError::of("read", &path))?;
            match format::read(&text, FORMAT) {
                Ok(endpoint) => endpoints.push(endpoint),
                Err(error) => warn!(%error, file = %path.display(), "removed unread"),
            }
        }
        let directory = &store.directory;
        fs::remove_dir_all(directory).map_err(FileError::of("remove", directory))?;
        Ok(endpoints)
    }

    fn path(&self, id: &str) -> PathBuf {
        self.directory.join(id).with_extension(EXTENSION)
    }
}

/// The host interface of an endpoint whose file cannot be read: from the file if it has that field, else from the
/// name of the file.
fn interface_of(path: &Path, text: &[u8]) -> String {
    #[derive(Deserialize)]
    struct InterfaceField {
        host_interface: String,
    }
    let id = path.file_stem().unwrap_or_default().to_string_lossy();
    let parsed = serde_json::from_slice(text);
    parsed.map_or_else(
        |_| host_interface(&id),
        |parsed: InterfaceField| parsed.host_interface,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::attachment;

    #[test]
    fn what_is_saved_is_found_again() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        store.save(&attachment(1)).unwrap();
        store.save(&attachment(2)).unwrap();
        store.remove(&attachment(1).id).unwrap();
        store.remove(&attachment(1).id).unwrap();

        let found = Store::open(directory.path()).unwrap().load().unwrap();

        assert_eq!(found, [attachment(2)]);
        assert_eq!(Store::destroy(directory.path()).unwrap(), [attachment(2)]);
        assert!(Store::destroy(directory.path()).unwrap().is_empty());
    }

    #[test]
    fn the_endpoints_of_the_first_release_are_found() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
        let mut found = Store::open(&data).unwrap().load().unwrap();
        found.sort_by(|one, other| one.name.cmp(&other.name));

        let seen = found.iter().map(|endpoint| {
            let addresses: Vec<String> = endpoint.addresses().map(|ip| ip.to_string()).collect();
            let ports: Vec<u16> = endpoint.ports.iter().map(|port| port.target).collect();
            let Attachment {
                name,
                network,
                aliases,
                encrypted,
                ..
            } = endpoint;
            let is_task = endpoint.service.is_some();
            format!("{name} {network} {addresses:?} {aliases:?} {ports:?} {encrypted} {is_task}")
        });

        assert_eq!(
            seen.collect::<Vec<_>>(),
            [
                r#"fixed blue ["10.9.0.77"] [] [80] false false"#,
                r#"late late ["10.0.3.4"] [] [] false false"#,
                r#"one-a secret ["10.8.0.4"] [] [] true false"#,
                r#"one-d blue ["10.9.0.8"] ["both"] [] false false"#,
                r#"six red ["10.0.1.4", "fd56:6c29:f1a7::40"] [] [] false false"#,
                r#"web-1 blue ["10.9.0.5"] [] [] false true"#,
            ]
        );
    }

    #[test]
    fn a_connected_endpoint_whose_file_cannot_be_read_is_not_forgotten() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let path = store.path(&attachment(1).id);
        let newer = r#"{"format":2,"host_interface":"ovnew"}"#;
        for (text, interface, message) in [
            (
                "{",
                "ov010101010101",
                "is damaged, and its container is still connected",
            ),
            ("", "ov010101010101", "`ip link delete ov010101010101`"),
            (
                newer,
                "ovnew",
                "has format 2, and this version reads 1: use the version that wrote it",
            ),
            (
                r#"{"format":2}"#,
                "ov010101010101",
                "has format 2, and this version reads 1",
            ),
        ] {
            fs::write(&path, text).unwrap();

            let refused = store.load_beside(|there| there == interface).unwrap_err();

            assert!(refused.to_string().contains(message), "{refused}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn a_file_of_a_newer_release_is_ignored_when_its_endpoint_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        store.save(&attachment(1)).unwrap();
        let newer = store.path("ab");
        fs::write(&newer, r#"{"format":2}"#).unwrap();

        assert_eq!(store.load_beside(|_| false).unwrap(), [attachment(1)]);

        assert!(newer.exists());
        assert_eq!(Store::destroy(directory.path()).unwrap(), [attachment(1)]);
        assert!(!newer.exists());
    }

    #[test]
    fn a_damaged_file_is_put_aside_and_the_others_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        store.save(&attachment(1)).unwrap();
        fs::write(store.path("ab"), "{").unwrap();
        fs::write(store.directory.join("ff.new"), "unfinished").unwrap();

        assert_eq!(store.load().unwrap(), [attachment(1)]);

        assert!(store.directory.join("ab.damaged").exists());
        assert_eq!(store.load().unwrap().len(), 1);
    }
}
