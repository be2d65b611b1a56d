//! Saves endpoints for the next agent, one JSON file each, in `<data-dir>/endpoints/<id>.json`.
//!
//! Files are replaced atomically, so killing the agent never leaves a partial one. A machine crash may damage a file,
//! but no namespace or endpoint survives a crash, so writes are not synced.
//!
//! `<run-dir>/endpoint-copies` has a copy of each file, so that containers can be closed whatever happens to the disk. A change that took
//! effect although it could not be saved is only there, as `<id>.unsaved`, and the next agent starts with it.
//!
//! `<data-dir>/endpoints/resting` lists the addresses that are in cooldown.
//!
//! If an endpoint's file cannot be read and its interface still exists, the agent refuses to start rather than drop the
//! endpoint. Traffic continues in the meantime.

use std::{
    collections::BTreeMap,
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
const COPIES: &str = "endpoint-copies";
const UNSAVED_EXTENSION: &str = "unsaved";
const EXTENSION: &str = "json";
const DAMAGED_EXTENSION: &str = "damaged";
const COOLDOWN_FILE: &str = "resting";

/// The newest format of these files, and the one that is written.
const FORMAT: u64 = 1;

#[derive(Clone, Debug)]
pub(crate) struct Store {
    directory: PathBuf,
    copies: PathBuf,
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
    /// Opens the directory, creating it if necessary. A new host gets its records first: a directory without them is an old release's.
    pub(crate) fn open(data_dir: &Path, run_dir: &Path) -> Result<Self, StoreError> {
        let (store, record) = (Self::at(data_dir, run_dir), Record::of(data_dir));
        if !Self::exists(data_dir) && record.read()?.is_none() {
            fs::create_dir_all(data_dir).map_err(FileError::of("create", data_dir))?;
            GatewayRecord::of(data_dir).write(None)?;
            record.write(false)?;
        }
        fs::create_dir_all(&store.directory).map_err(FileError::of("create", &store.directory))?;
        Ok(store)
    }

    fn at(data_dir: &Path, run_dir: &Path) -> Self {
        Self {
            directory: data_dir.join(DIRECTORY),
            copies: run_dir.join(COPIES),
        }
    }

    /// Whether an agent has opened the directory.
    pub(crate) fn exists(data_dir: &Path) -> bool {
        data_dir.join(DIRECTORY).exists()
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

    /// The endpoints of which a file or a copy can be read. Changes nothing, because an agent may be starting.
    pub(crate) fn peek(data_dir: &Path, run_dir: &Path) -> Vec<Attachment> {
        let store = Self::at(data_dir, run_dir);
        let mut endpoints = readable(&store.copies, EXTENSION);
        endpoints.extend(readable(&store.directory, EXTENSION));
        endpoints.extend(readable(&store.copies, UNSAVED_EXTENSION));
        endpoints.into_values().collect()
    }

    /// The endpoints whose files are gone although no agent has removed them.
    pub(super) fn lost(&self) -> Vec<Attachment> {
        let mut endpoints = readable(&self.copies, EXTENSION);
        endpoints.extend(readable(&self.copies, UNSAVED_EXTENSION));
        endpoints.retain(|id, _| !self.path(id).exists());
        endpoints.into_values().collect()
    }

    /// [`Store::load`], with `exists` to check for an interface on this host.
    fn load_with(&self, exists: impl Fn(&str) -> bool) -> Result<Vec<Attachment>, StoreError> {
        let mut attachments = Vec::new();
        let mut unsaved = readable(&self.copies, UNSAVED_EXTENSION);
        for path in files(&self.directory, EXTENSION)? {
            let text = fs::read(&path).map_err(FileError::of("read", &path))?;
            let error = match format::read::<Attachment>(&text, FORMAT) {
                Ok(attachment) => {
                    attachments.push(unsaved.remove(&attachment.id).unwrap_or(attachment));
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

    pub(crate) fn save(&self, attachment: &Attachment) -> Result<(), StoreError> {
        write(&self.path(&attachment.id), attachment)?;
        self.copy(attachment, EXTENSION);
        Ok(overlay_files::remove(
            &self.copy_path(&attachment.id, UNSAVED_EXTENSION),
        )?)
    }

    /// Keeps a change that takes effect although [`Self::save`] has failed.
    pub(super) fn keep_unsaved(&self, attachment: &Attachment) {
        self.copy(attachment, UNSAVED_EXTENSION);
    }

    /// Makes the copy of a loaded endpoint if that is missing. Returns whether its file is outdated.
    pub(super) fn adopt(&self, attachment: &Attachment) -> bool {
        if !self.copy_path(&attachment.id, EXTENSION).exists() {
            self.copy(attachment, EXTENSION);
        }
        self.copy_path(&attachment.id, UNSAVED_EXTENSION).exists()
    }

    fn copy(&self, attachment: &Attachment, extension: &str) {
        let path = self.copy_path(&attachment.id, extension);
        let created = overlay_files::create_directory(&self.copies);
        let created = created.map_err(FileError::of("create", &self.copies));
        if let Err(error) = created
            .map_err(StoreError::from)
            .and_then(|()| write(&path, attachment))
        {
            warn!(
                error = chain(&error),
                endpoint = attachment.name,
                "could not keep a copy of the endpoint's file"
            );
        }
    }

    /// Deletes an endpoint; a missing file is no error.
    pub(super) fn remove(&self, id: &str) -> Result<(), StoreError> {
        for extension in [UNSAVED_EXTENSION, EXTENSION] {
            overlay_files::remove(&self.copy_path(id, extension))?;
        }
        Ok(overlay_files::remove(&self.path(id))?)
    }

    /// Removes the directories and every file in them; returns the endpoints whose files could be read.
    pub(super) fn destroy(data_dir: &Path, run_dir: &Path) -> Result<Vec<Attachment>, StoreError> {
        let (endpoints, store) = (Self::peek(data_dir, run_dir), Self::at(data_dir, run_dir));
        for directory in [&store.directory, &store.copies] {
            let removed = overlay_files::if_exists(fs::remove_dir_all(directory));
            removed.map_err(FileError::of("remove", directory))?;
        }
        Ok(endpoints)
    }

    fn path(&self, id: &str) -> PathBuf {
        self.directory.join(id).with_extension(EXTENSION)
    }

    fn copy_path(&self, id: &str, extension: &str) -> PathBuf {
        self.copies.join(id).with_extension(extension)
    }
}

/// None if the directory is missing.
fn files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>, FileError> {
    let list = || -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(directory)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    };
    let paths = overlay_files::if_exists(list()).map_err(FileError::of("list", directory))?;
    let mut paths = paths.unwrap_or_default();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(paths)
}

/// By identifier. One file that cannot be read does not hide the others.
fn readable(directory: &Path, extension: &str) -> BTreeMap<String, Attachment> {
    let paths = files(directory, extension).unwrap_or_else(|error| {
        warn!(
            error = chain(&error),
            "skipping a directory of endpoint files"
        );
        Vec::new()
    });
    let read =
        |path: &Path| -> anyhow::Result<Attachment> { Ok(format::read(&fs::read(path)?, FORMAT)?) };
    let endpoints = paths.iter().filter_map(|path| match read(path) {
        Ok(endpoint) => Some((endpoint.id.clone(), endpoint)),
        Err(error) => {
            warn!(error = chain(&*error), file = %path.display(), "skipping an unreadable endpoint file");
            None
        }
    });
    endpoints.collect()
}

fn write(path: &Path, attachment: &Attachment) -> Result<(), StoreError> {
    let file = Formatted {
        format: FORMAT,
        content: attachment,
    };
    let text = serde_json::to_vec_pretty(&file).map_err(|source| StoreError::Encode {
        name: attachment.name.clone(),
        source,
    })?;
    let unfinished = path.with_extension("new");
    let write = || {
        fs::write(&unfinished, &text)?;
        fs::rename(&unfinished, path)
    };
    // On a full disk, each failed start of a task would leave a file.
    let written = write().inspect_err(|_| drop(overlay_files::remove(&unfinished)));
    Ok(written.map_err(FileError::of("write", path))?)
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
        let store = Store::open(directory.path(), directory.path()).unwrap();
        store.save(&attachment(1)).unwrap();
        store.save(&attachment(2)).unwrap();
        store.remove(&attachment(1).id).unwrap();
        store.remove(&attachment(1).id).unwrap();

        let found = Store::open(directory.path(), directory.path())
            .unwrap()
            .load()
            .unwrap();

        assert_eq!(found, [attachment(2)]);
        assert_eq!(
            Store::destroy(directory.path(), directory.path()).unwrap(),
            [attachment(2)]
        );
        assert!(
            Store::destroy(directory.path(), directory.path())
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn a_failed_write_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), directory.path()).unwrap();
        let endpoint = attachment(1);
        fs::create_dir(store.path(&endpoint.id)).unwrap();

        store.save(&endpoint).unwrap_err();

        assert_eq!(fs::read_dir(&store.directory).unwrap().count(), 1);
    }

    #[test]
    fn a_change_that_could_not_be_saved_is_found_until_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), directory.path()).unwrap();
        let mut changed = attachment(1);
        changed.policy.rules.allow_to = Some("none".to_owned());
        store.save(&attachment(1)).unwrap();

        store.keep_unsaved(&changed);

        assert_eq!(store.load().unwrap(), [changed.clone()]);
        assert_eq!(
            Store::peek(directory.path(), directory.path()),
            [changed.clone()]
        );
        assert!(store.adopt(&changed));
        store.save(&attachment(1)).unwrap();
        assert_eq!(store.load().unwrap(), [attachment(1)]);
        assert!(!store.adopt(&attachment(1)));
    }

    #[test]
    fn no_damage_to_the_data_directory_hides_an_endpoint_from_other_processes() {
        let (data, run) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = Store::open(data.path(), run.path()).unwrap();
        let all = [attachment(1), attachment(2)];
        for endpoint in &all {
            store.save(endpoint).unwrap();
        }

        fs::remove_file(store.path(&all[0].id)).unwrap();
        std::os::unix::fs::symlink("/gone", store.path(&all[0].id)).unwrap();
        assert_eq!(Store::peek(data.path(), run.path()), all);
        assert_eq!(store.lost(), all[..1]);

        fs::remove_dir_all(data.path()).unwrap();
        assert_eq!(Store::peek(data.path(), run.path()), all);
        assert_eq!(store.lost(), all);
    }

    #[test]
    fn the_endpoints_of_the_first_release_are_found() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
        let mut found = Store::open(&data, &data).unwrap().load().unwrap();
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
        let store = Store::open(&data, &data).unwrap();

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
        let store = Store::open(directory.path(), directory.path()).unwrap();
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
        let store = Store::open(directory.path(), directory.path()).unwrap();
        store.save(&attachment(1)).unwrap();
        let newer = store.path("ab");
        fs::write(&newer, r#"{"format":2}"#).unwrap();

        assert_eq!(store.load_with(|_| false).unwrap(), [attachment(1)]);

        assert!(newer.exists());
        assert_eq!(
            Store::destroy(directory.path(), directory.path()).unwrap(),
            [attachment(1)]
        );
        assert!(!newer.exists());
    }

    #[test]
    fn a_damaged_file_is_put_aside_and_the_others_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), directory.path()).unwrap();
        store.save(&attachment(1)).unwrap();
        fs::write(store.path("ab"), "{").unwrap();
        fs::write(store.directory.join("ff.new"), "unfinished").unwrap();

        assert_eq!(store.load().unwrap(), [attachment(1)]);

        assert!(store.directory.join("ab.damaged").exists());
        assert_eq!(store.load().unwrap().len(), 1);
    }
}
