//! Settings of the Docker integration.

use std::path::PathBuf;

use super::{
    problem::{Problem, ValueErrors},
    typed,
};

const ENGINE: &str = "/run/docker.sock";
const DRIVER: &str = "/run/docker/plugins/overlay-ebpf.sock";

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DockerSettings {
    /// Whether the agent acts as a Docker network driver.
    pub is_enabled: bool,
    /// Whether it is for the networks of Docker's swarm, as only a managed plugin can be.
    pub is_for_swarm: bool,
    /// The socket of Docker's API.
    pub engine: PathBuf,
    /// The socket at which Docker finds the driver. Its name without `.sock` is the driver's name.
    pub driver: PathBuf,
    /// Whether Docker's NAT rules for DNS in a container are replaced by rules that need no connection tracking.
    pub has_stateless_dns: bool,
}

impl DockerSettings {
    /// Whether Docker may use the networks, and runs or has run since the host started.
    pub fn is_there(&self) -> bool {
        self.is_enabled && self.engine.exists()
    }
}

pub(super) fn check(typed: typed::Docker, errors: &mut ValueErrors) -> Option<DockerSettings> {
    let mut path = |key, typed: Option<PathBuf>, default: &str| {
        let path = typed.unwrap_or_else(|| default.into());
        if path.is_absolute() {
            return Some(path);
        }
        errors.add(Problem::NotAbsolute { path }.at_key(key));
        None
    };
    let engine = path("docker.engine", typed.engine, ENGINE);
    let driver = path("docker.driver", typed.driver, DRIVER);
    Some(DockerSettings {
        is_enabled: typed.enabled,
        is_for_swarm: typed.scope == typed::Scope::Swarm,
        engine: engine?,
        driver: driver?,
        has_stateless_dns: typed.stateless_dns.unwrap_or(true),
    })
}
