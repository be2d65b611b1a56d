//! The kernel and its settings.

use std::{env, fs, path::Path};

use overlay_api::{advice::restart_agent, types::Check};
use overlay_config::Settings;

use super::{fail, ok, warn};
use crate::{
    host_network::{NFT, local_ports, neighbour_limit},
    shared::Shared,
    upkeep::data_directory,
};

const JIT: &str = "/proc/sys/net/core/bpf_jit_enable";

/// With fewer outer source ports, flows spread badly over queues and paths.
const MIN_PORTS: u16 = 1024;

/// Missing features of the kernel.
pub(super) fn kernel(shared: &Shared) -> Vec<Check> {
    let features = &shared.features;
    if features.missing.is_empty() {
        return vec![ok(
            "kernel",
            format!(
                "{} supports all features that overlay uses",
                features.kernel
            ),
        )];
    }
    features
        .missing
        .iter()
        .map(|missing| {
            warn(
                "kernel",
                format!(
                    "{} does not support {}: {}",
                    features.kernel, missing.feature, missing.costs
                ),
                "upgrade to a newer kernel",
            )
        })
        .collect()
}

/// Whether BPF programs are compiled (JIT).
pub(super) fn jit() -> Check {
    match fs::read_to_string(JIT).as_deref().map(str::trim) {
        Ok("0") => warn(
            "bpf jit",
            "disabled: eBPF programs are interpreted, which is several times slower",
            format!(
                "run `sysctl -w net.core.bpf_jit_enable=1`, then {}",
                restart_agent()
            ),
        ),
        Ok(_) => ok("bpf jit", "enabled"),
        Err(_) => ok("bpf jit", "not configurable on this kernel"),
    }
}

/// External programs that the agent runs.
pub(super) fn packages() -> Check {
    const NAME: &str = "packages";
    let directories = env::var_os("PATH").unwrap_or_default();
    if env::split_paths(&directories).any(|directory| directory.join(NFT).is_file()) {
        ok(NAME, "nft is installed")
    } else {
        fail(
            NAME,
            "nft is not installed: containers will not be able to resolve names or reach this host or the internet",
            "install nftables (on Debian, run `apt install nftables`)",
        )
    }
}

/// Whether the agent's state would survive a restart.
pub(crate) fn data_directory(data_dir: &Path) -> Check {
    const NAME: &str = "data directory";
    let path = data_dir.display();
    if data_directory::exists(data_dir) {
        let remedy = "free up space or repair the disk; the agent then recovers automatically";
        match data_directory::write_error(data_dir) {
            Some(fault) => fail(NAME, fault, remedy),
            None => ok(NAME, path.to_string()),
        }
    } else {
        fail(
            NAME,
            format!(
                "{path} was removed: this host will lose its cluster membership and its endpoints when the agent \
                 restarts"
            ),
            format!(
                "on the last manager, run `overlay swarm backup FILE`, {restart}, then run `overlay swarm init \
                 --restore FILE`; on any other node, run `overlay swarm leave`, {restart}, then rejoin with the \
                 command from `overlay swarm join-token worker`",
                restart = restart_agent()
            ),
        )
    }
}

/// Whether the configuration file was changed so that the agent would not start again.
pub(crate) fn configuration(file: &Path) -> Option<Check> {
    if !file.is_file() {
        return None;
    }
    let errors = Settings::check(file).err()?;
    let remedy = format!(
        "fix the file, or the agent will fail to restart; run `overlay-agent --check {}` to list all errors",
        file.display()
    );
    Some(warn("configuration", super::chain(errors.first()?), remedy))
}

/// The limit on neighbour entries, which all containers of a host share.
pub(super) fn neighbours(shared: &Shared) -> Check {
    let Some(limit) = neighbour_limit::hard_limit() else {
        return ok(
            "neighbours",
            "the limit is set in the host's initial network namespace and is not visible from this one",
        );
    };
    let endpoints = u64::from(shared.settings.limits.endpoints);
    if limit < endpoints {
        return warn(
            "neighbours",
            format!(
                "all containers share a limit of {limit} entries, which is below the endpoint limit of {endpoints}"
            ),
            format!(
                "{} to raise net.ipv4.neigh.default.gc_thresh3",
                restart_agent()
            ),
        );
    }
    ok(
        "neighbours",
        format!("all containers share a limit of {limit} entries"),
    )
}

/// The range of outer source ports.
pub(super) fn source_ports() -> Check {
    let (first, last) = local_ports();
    if last - first < MIN_PORTS {
        return warn(
            "source ports",
            format!(
                "limited to {first}-{last}: flows share outer source ports, so they spread unevenly over queues and \
                 paths"
            ),
            format!(
                "widen net.ipv4.ip_local_port_range in the agent's network namespace, then {}",
                restart_agent()
            ),
        );
    }
    ok(
        "source ports",
        format!("{first}-{last} (net.ipv4.ip_local_port_range)"),
    )
}
