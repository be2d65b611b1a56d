//! Saves endpoints for the next agent, one JSON file each, in `<data-dir>/endpoints/<id>.json`.
//!
//! Files are replaced atomically, so killing the agent never leaves a partial one. A machine crash may damage a file,
//! but no namespace or endpoint survives a crash, so writes are not synced.
//!
//! `<data-dir>/endpoints/resting` lists the addresses that are in cooldown.
//!
//! If an endpoint's file cannot be read and its interface still exists, the agent refuses to start rather than drop the
//! endpoint. Traffic continues in the meantime.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::net::if_::if_nametoindex;
use overlay_files::{
    FileError,
    format::{self, FormatError, Formatted},
};
use overlay_model::{Attachment, chain};
use serde::Deserialize;
use tracing::{info, warn};

use super::{addresses::Cooldown, gateway_record::GatewayRecord};
use crate::host_network::{host_interface, legacy::Record};

const DIRECTORY: &str = "endpoints";
const EXTENSION: &str = "json";
const DAMAGED_EXTENSION: &str = "damaged";
const COOLDOWN_FILE: &str = "resting";

/// The newest format of these files, and the one that is written.
const FORMAT: u64 = 1;

#[derive(Clone, Debug)]
pub(crate) struct Store {
    directory: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("BUG: could not encode endpoint {name} as JSON")]
    Encode {
        name: String,
        source: serde_json::Error,
    },
    #[error(
        "{} is damaged, and its container is still connected; restore the file from a backup, or remove the endpoint \
         with `ip link delete {interface}` and attach the container again once the agent is running", .path.display()
    )]
    Damaged {
        path: PathBuf,
        /// The endpoint's interface on this host.
        interface: String,
        source: serde_json::Error,
    },
    #[error(
        "{} has format {found}, but this version only supports up to format {readable}; use the version that wrote \
         it or a newer one (its container stays connected in the meantime)", .path.display()
    )]
    Newer {
        path: PathBuf,
        found: u64,
        /// The newest that this release reads.
        readable: u64,
    },
}

impl Store {
    /// Opens the directory, creating it if necessary.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, StoreError> {
        let directory = data_dir.join(DIRECTORY);
        fs::create_dir_all(&directory).map_err(FileError::of("create", &directory))?;
        Ok(Self { directory })
    }

    /// Whether the host has the addresses of 0.4.0. The first call must precede [`Self::open`]: only the directory shows that an
    /// earlier release has run. On a new host, it also begins the record of the gateway.
    pub(crate) fn has_legacy_addresses(data_dir: &Path) -> Result<bool, StoreError> {
        let record = Record::of(data_dir);
        if let Some(recorded) = record.read()? {
            return Ok(recorded);
        }
        let has_run = data_dir.join(DIRECTORY).exists();
        fs::create_dir_all(data_dir).map_err(FileError::of("create", data_dir))?;
        if !has_run {
            GatewayRecord::of(data_dir).write(None)?;
        }
        record.write(has_run)?;
        Ok(has_run)
    }

    /// Removes what a failed first start has made. The directory must not stay without the record.
    pub(super) fn remove_if_unused(data_dir: &Path) -> Result<(), StoreError> {
        let record = Record::of(data_dir);
        let remove_directory =
            || overlay_files::if_exists(fs::remove_dir(data_dir.join(DIRECTORY)));
        if record.read()? == Some(false) && remove_directory().is_ok() {
            record.remove()?;
            GatewayRecord::of(data_dir).remove()?;
        }
        Ok(())
    }

    pub(super) fn cooldown(&self) -> Cooldown {
        Cooldown::open(&self.directory.join(COOLDOWN_FILE))
    }

    /// Loads every saved endpoint. A file that cannot be read is no error if its endpoint is gone.
    pub(crate) fn load(&self) -> Result<Vec<Attachment>, StoreError> {
        self.load_with(|interface| if_nametoindex(interface).is_ok())
    }

    /// The endpoints whose files can be read. Changes nothing, because an agent may be starting.
    pub(crate) fn peek(data_dir: &Path) -> Result<Vec<Attachment>, StoreError> {
        let directory = data_dir.join(DIRECTORY);
        if !directory.exists() {
            return Ok(Vec::new());
        }
        let mut endpoints = Vec::new();
        for path in (Self { directory }).files()? {
            let text = fs::read(&path).map_err(FileError::of("read", &path))?;
            match format::read(&text, FORMAT) {
                Ok(endpoint) => endpoints.push(endpoint),
                Err(error) => {
                    warn!(error = chain(&error), file = %path.display(), "skipping an unreadable endpoint file");
                }
            }
        }
        Ok(endpoints)
    }

    /// [`Store::load`], with `exists` to check for an interface on this host.
    fn load_with(&self, exists: impl Fn(&str) -> bool) -> Result<Vec<Attachment>, StoreError> {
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
            match (error, exists(&interface)) {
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
                    info!(
                        file = %path.display(),
                        "ignoring a file written by a newer version: its endpoint no longer exists"
                    );
                }
                (FormatError::Damaged(error), false) => {
                    let aside = path.with_extension(DAMAGED_EXTENSION);
                    warn!(
                        error = chain(&error),
                        file = %aside.display(),
                        "the file of an endpoint that no longer exists is damaged; moving it aside"
                    );
                    fs::rename(&path, &aside).map_err(FileError::of("move aside", &path))?;
                }
            }
        }
        Ok(attachments)
    }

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

    pub(super) fn save(&self, attachment: &Attachment) -> Result<(), StoreError> {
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
    pub(super) fn remove(&self, id: &str) -> Result<(), StoreError> {
        Ok(overlay_files::remove(&self.path(id))?)
    }

    /// Removes the directory and every file in it; returns the endpoints whose files could be read.
    pub(super) fn destroy(data_dir: &Path) -> Result<Vec<Attachment>, StoreError> {
        let (endpoints, directory) = (Self::peek(data_dir)?, data_dir.join(DIRECTORY));
        let removed = overlay_files::if_exists(fs::remove_dir_all(&directory));
        removed.map_err(FileError::of("remove", &directory))?;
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
    fn the_endpoints_of_0ec6b298_keep_their_rules() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1-0ec6b298");
        let store = Store::open(&data).unwrap();

        let found = store.load().unwrap();

        assert_eq!(found.len(), 4);
        for endpoint in &found {
            let stored = fs::read(store.path(&endpoint.id)).unwrap();
            let mut again = serde_json::to_value(endpoint).unwrap();
            again["format"] = 1.into();
            assert_eq!(
                again,
                serde_json::from_slice::<serde_json::Value>(&stored).unwrap()
            );
        }
        let router = found.iter().find(|it| it.name == "router").unwrap();
        assert!(router.is_unchecked);
        assert_eq!(router.policy.rules.allow_to.as_deref(), Some("web:80"));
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
                "has format 2, but this version only supports up to format 1; use the version that wrote it",
            ),
            (
                r#"{"format":2}"#,
                "ov010101010101",
                "has format 2, but this version only supports up to format 1",
            ),
        ] {
            fs::write(&path, text).unwrap();

            let refused = store.load_with(|there| there == interface).unwrap_err();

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

        assert_eq!(store.load_with(|_| false).unwrap(), [attachment(1)]);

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
