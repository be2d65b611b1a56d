//! The kernel and its settings.

use std::{env, fs, path::Path};

use overlay_api::types::Check;
use overlay_config::Settings;

use super::{fail, ok, warn};
use crate::{
    plumbing::{NFT, local_ports, neighbour_limit},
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
            format!("{} has all that overlay uses", features.kernel),
        )];
    }
    let missing = features.missing.iter().map(|missing| {
        warn(
            "kernel",
            format!(
                "{} lacks {}: {}",
                features.kernel, missing.feature, missing.costs
            ),
            "run a newer kernel",
        )
    });
    missing.collect()
}

/// Whether BPF programs are compiled (JIT).
pub(super) fn jit() -> Check {
    match fs::read_to_string(JIT).as_deref().map(str::trim) {
        Ok("0") => warn(
            "bpf jit",
            "switched off: programs are interpreted, several times slower",
            "sysctl -w net.core.bpf_jit_enable=1, and restart the agent",
        ),
        Ok(_) => ok("bpf jit", "on"),
        Err(_) => ok("bpf jit", "this kernel has no switch for it"),
    }
}

/// Programs of other packages that the agent calls.
pub(super) fn packages() -> Check {
    const NAME: &str = "packages";
    let directories = env::var_os("PATH").unwrap_or_default();
    if env::split_paths(&directories).any(|directory| directory.join(NFT).is_file()) {
        ok(NAME, "nft is installed")
    } else {
        fail(
            NAME,
            "nft is missing: containers would have no names, and reach neither this host nor the internet",
            "install it (Debian: `apt install nftables`)",
        )
    }
}

/// Whether the next agent will find what this one knows.
pub(crate) fn data_directory(data_dir: &Path) -> Check {
    const NAME: &str = "data directory";
    let path = data_dir.display();
    if data_directory::is_there(data_dir) {
        let remedy = "free some space there, or repair the disk; the agent then goes on by itself";
        match data_directory::fault(data_dir) {
            Some(fault) => fail(NAME, fault, remedy),
            None => ok(NAME, path.to_string()),
        }
    } else {
        fail(
            NAME,
            format!(
                "{path} was removed: after a restart, this host would not know its swarm and its endpoints"
            ),
            "on the last manager, run `overlay swarm backup FILE`, restart the agent, and run `overlay swarm init --restore \
             FILE`; on other nodes, run `overlay swarm leave`, restart the agent, and join with the command from \
             `overlay swarm join-token worker`",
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
        "the agent would not start again; `overlay-agent --check {}` shows all errors",
        file.display()
    );
    Some(warn("configuration", super::chain(errors.first()?), remedy))
}

/// The limit on neighbour entries, which all containers of a host share.
pub(super) fn neighbours(shared: &Shared) -> Check {
    let Some(limit) = neighbour_limit::hard_limit() else {
        return ok(
            "neighbours",
            "the limit belongs to the host's first network namespace, which is not this one",
        );
    };
    let endpoints = u64::from(shared.settings.limits.endpoints);
    if limit < endpoints {
        return warn(
            "neighbours",
            format!(
                "room for {limit} entries of all containers together, fewer than the {endpoints} endpoints that there may be"
            ),
            "restart the agent, which raises net.ipv4.neigh.default.gc_thresh3",
        );
    }
    ok(
        "neighbours",
        format!("room for {limit} entries of all containers together"),
    )
}

/// The range of outer source ports.
pub(super) fn source_ports() -> Check {
    let (first, last) = local_ports();
    if last - first < MIN_PORTS {
        return warn(
            "source ports",
            format!(
                "only {first} to {last}: flows share outer source ports, so queues and paths are used unevenly"
            ),
            "widen net.ipv4.ip_local_port_range in the agent's namespace, and restart the agent",
        );
    }
    ok(
        "source ports",
        format!("{first} to {last}, as net.ipv4.ip_local_port_range says"),
    )
}

/// Settings that other overlays need and this one does not.
pub(super) fn forwarding() -> Check {
    ok(
        "forwarding",
        "net.ipv4.ip_forward, rp_filter and bridge settings do not matter: packets of containers are not forwarded by the host",
    )
}
