//! What has happened since the host's boot.

use std::path::{Path, PathBuf};

use nix::net::if_::if_nametoindex;
use overlay_files::FileError;
use overlay_model::chain;
use tracing::{info, warn};

use super::{GATEWAY_NAME, TUNNEL_NAME, forwarding::Forwarding, rules};

/// A file in the run directory, which outlives the agent but not a reboot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag(&'static str);

/// Docker has not answered yet. Bans may come with it, so published ports are closed, as Docker's are.
pub(crate) const AWAITS_DOCKER: Flag = Flag("awaits-docker");

/// Holds the reason why the last agent could not start.
pub(crate) const START_ERROR: Flag = Flag("start-error");

/// The Docker that answered last runs docker-proxy for the IPv6 clients of its routing mesh.
pub(crate) const DOCKER_PROXY: Flag = Flag("docker-proxy");

/// 0.7.0 has set it, and the run directory cannot be removed while it is there.
const RULES_CHECKED: Flag = Flag("rules-checked");

/// The agent has turned `route_localnet` on for Docker's bridge.
pub(super) const LOCALNET: Flag = Flag("bridge-localnet");

pub(crate) const FLAGS: [Flag; 5] = [
    LOCALNET,
    AWAITS_DOCKER,
    RULES_CHECKED,
    START_ERROR,
    DOCKER_PROXY,
];

impl Flag {
    pub(crate) fn path(self, run_dir: &Path) -> PathBuf {
        run_dir.join(self.0)
    }

    pub(crate) fn is_set(self, run_dir: &Path) -> bool {
        self.path(run_dir).exists()
    }

    pub(crate) fn set(self, run_dir: &Path, text: &str) -> Result<(), FileError> {
        let path = self.path(run_dir);
        overlay_files::replace(&path, &path.with_extension("new"), text.as_bytes())
    }

    pub(crate) fn clear(self, run_dir: &Path) -> Result<(), FileError> {
        overlay_files::remove(&self.path(run_dir))
    }
}

/// Whether an agent has left its devices.
pub(crate) fn has_data_plane() -> bool {
    [GATEWAY_NAME, TUNNEL_NAME]
        .into_iter()
        .any(|name| if_nametoindex(name).is_ok())
}

/// Removes our tables from a host without a data plane. They come from a saved ruleset, and would take ports and limit forwarding.
pub(crate) fn remove_saved_tables(run_dir: &Path) {
    // The guard must stay as long as the forwarding that an agent has turned on.
    if has_data_plane() || Forwarding::read(run_dir) != Forwarding::default() {
        return;
    }
    match rules::remove() {
        Ok(names) => {
            for name in names {
                info!("removed a saved copy of {name}");
            }
        }
        Err(error) => warn!(
            error = chain(&error),
            "could not look for saved copies of the agent's nftables tables"
        ),
    }
}
