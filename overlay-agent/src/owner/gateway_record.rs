//! The gateway that this host gives to Docker's containers, in a file of the data directory.

use std::path::{Path, PathBuf};

use overlay_files::FileError;
use overlay_model::HostGateway;

/// A new host, which chooses when its first container starts.
const UNDECIDED: &str = "undecided";

pub(crate) struct GatewayRecord(PathBuf);

impl GatewayRecord {
    pub(crate) fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("gateway"))
    }

    /// `None` on a new host. Releases before 0.6.0 wrote no such file; `otherwise` stands for a missing or damaged one.
    pub(super) fn read(&self, otherwise: HostGateway) -> Result<Option<HostGateway>, FileError> {
        let text = overlay_files::read(&self.0)?.unwrap_or_default();
        Ok(match String::from_utf8_lossy(&text).trim() {
            UNDECIDED => None,
            "docker" => Some(HostGateway::Docker),
            "overlay" => Some(HostGateway::Overlay),
            _ => Some(otherwise),
        })
    }

    pub(super) fn write(&self, gateway: Option<HostGateway>) -> Result<(), FileError> {
        let word = gateway.map_or_else(|| UNDECIDED.to_owned(), |it| it.to_string());
        let text = format!("{word}\n");
        overlay_files::replace(&self.0, &self.0.with_extension("new"), text.as_bytes())
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }

    pub(crate) fn remove(&self) -> Result<(), FileError> {
        overlay_files::remove(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::owner::Store;

    #[test]
    fn only_a_host_on_which_no_release_has_run_is_undecided() {
        let (new, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(old.path().join("endpoints")).unwrap();
        let released =
            |commit| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/format-1-{commit}"));
        let own = HostGateway::Overlay;

        for (data, expected) in [
            (new.path(), None),
            (old.path(), Some(own)),
            (&released("32a1cb62"), Some(own)),
            (&released("a55b46cd"), Some(HostGateway::Docker)),
            (&released("bf5fd903"), Some(HostGateway::Docker)),
        ] {
            Store::open(data, data).unwrap();

            assert_eq!(GatewayRecord::of(data).read(own).unwrap(), expected);
        }
    }
}
