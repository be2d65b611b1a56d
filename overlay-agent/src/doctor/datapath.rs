//! Programs, maps and endpoints.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

use nix::sys::stat::{major, minor};
use overlay_api::{
    advice::{check_log, restart_agent},
    types::{Check, EndpointState, MapUse, Status},
};
use overlay_datapath::{
    bpf::{is_mounted, map_name, program_name},
    control::{Expected, Inspect as _, Table},
};

use super::{chain, fail, finding, is_nearly_full, ok, some_of, warn};
use crate::{host_network::endpoint_states, shared::Shared};

/// The mounts of the host, `proc_pid_mountinfo(5)`.
const HOST_MOUNTS: &str = "/proc/1/mountinfo";

const PROGRAMS: &str = "programs";
const ENDPOINTS: &str = "endpoints";

/// The checks that fail if an endpoint is removed while they run.
pub(super) const OF_ENDPOINTS: [&str; 2] = [PROGRAMS, ENDPOINTS];

/// Whether programs and maps are pinned, so that they outlive the agent.
pub(super) fn pins(shared: &Shared) -> Check {
    let run_dir = &shared.settings.run_dir;
    if !is_mounted(run_dir) {
        return fail(
            "pins",
            format!("bpffs is no longer mounted at {}/bpf", run_dir.display()),
            format!("{} to mount it", restart_agent()),
        );
    }
    if !outlives_agent(&run_dir.join("bpf")) {
        return warn(
            "pins",
            format!(
                "{}/bpf is mounted only in the agent's mount namespace, so traffic stops when the agent stops",
                run_dir.display()
            ),
            format!(
                "install run-overlay-bpf.mount to mount it on the host, then {}",
                restart_agent()
            ),
        );
    }
    match shared.inspect() {
        Ok(_) => ok(
            "pins",
            format!(
                "all programs and maps of {} are pinned",
                shared.pins.generation()
            ),
        ),
        Err(error) => fail(
            "pins",
            chain(&error),
            format!("{} to recreate the pins", restart_agent()),
        ),
    }
}

/// Whether a file system is mounted on the host too. A systemd unit's private mounts disappear when it stops.
fn outlives_agent(mounted: &Path) -> bool {
    let (Ok(here), Ok(on_host)) = (fs::metadata(mounted), fs::read_to_string(HOST_MOUNTS)) else {
        return true;
    };
    let device = format!("{}:{}", major(here.dev()), minor(here.dev()));
    let mut mounts = on_host.lines();
    mounts.any(|mount| mount.split(' ').nth(2) == Some(&device))
}

/// Whether every program is attached.
pub(super) fn hooks(shared: &Shared, expected: Option<&Expected>) -> Check {
    const NAME: &str = PROGRAMS;
    const REMEDY: &str = "run `overlay repair` to attach the programs";
    let Some(expected) = expected else {
        return warn(
            NAME,
            "could not determine which programs are attached because an earlier change failed",
            REMEDY,
        );
    };
    let inspector = match shared.inspect() {
        Ok(inspector) => inspector,
        Err(error) => return fail(NAME, chain(&error), restart_agent()),
    };
    let mut missing = Vec::new();
    for hook in &expected.hooks {
        match inspector.is_attached(*hook) {
            Ok(true) => {}
            Ok(false) => {
                let program = program_name(hook.program);
                missing.push(format!("{program} at {}", hook.location()));
            }
            Err(error) => return fail(NAME, chain(&error), REMEDY),
        }
    }
    if missing.is_empty() {
        ok(NAME, format!("{} attached", expected.hooks.len()))
    } else {
        fail(NAME, format!("not attached: {}", some_of(&missing)), REMEDY)
    }
}

/// Whether the entries of services fit in the tables.
pub(super) fn tables(shared: &Shared) -> Check {
    const NAME: &str = "tables";
    let omitted: Vec<String> = shared
        .summary()
        .omitted_entries
        .iter()
        .map(|(table, count)| format!("{count} in {}", map_name(*table)))
        .collect();
    if omitted.is_empty() {
        return ok(NAME, "all entries fit in the eBPF maps");
    }
    fail(
        NAME,
        format!("entries do not fit in the eBPF maps: {}", some_of(&omitted)),
        format!(
            "increase `vips`, `ports`, `endpoints` (for LISTENER) or `routes` (for RULE and IDENTITY) in datapath.limits, then {}",
            restart_agent()
        ),
    )
}

/// The table of connections, if its largest user is refused, or soon will be.
pub(crate) fn connections(status: &Status) -> Option<Check> {
    let table = status.maps.iter().find(|map| map.name == "FLOW")?;
    let (entries, capacity) = (table.entries, table.max_entries);
    let owners = status.flow_owners.iter();
    let owners: Vec<String> = owners
        .map(|owner| format!("{} has {}", owner.name, owner.entries))
        .collect();
    (entries * 10 >= capacity * 7).then(|| {
        finding(
            entries >= capacity - capacity / 5,
            "connections",
            format!(
                "{entries} of {capacity} entries are in use; from four fifths on, whoever has most gets no new connections: {}",
                some_of(&owners)
            ),
            format!("increase datapath.limits.flows, then {}", restart_agent()),
        )
    })
}

/// Maps that will soon be full.
pub(crate) fn limits(maps: &[MapUse]) -> Option<Check> {
    /// The key in `datapath.limits` for each map. The other maps never fill before these, or evict old entries.
    const KEYS: [(Table, &str); 16] = [
        (Table::Endpoint, "endpoints"),
        (Table::Listener, "endpoints"),
        (Table::Route, "routes"),
        (Table::Block, "blocks"),
        (Table::Peer, "peers"),
        (Table::Network, "networks"),
        (Table::Vip, "vips"),
        (Table::Port, "ports"),
        (Table::PortRange, "ports"),
        (Table::Client, "ports"),
        (Table::Backend, "backends"),
        (Table::Ring, "slots"),
        (Table::Identity, "routes"),
        (Table::Holder, "routes"),
        (Table::Rule, "routes"),
        (Table::Ports, "routes"),
    ];
    let mut is_full = false;
    let full: Vec<String> = KEYS
        .iter()
        .filter_map(|(table, key)| {
            let map = maps.iter().find(|map| map.name == map_name(*table))?;
            let MapUse {
                name,
                entries,
                max_entries,
                ..
            } = map;
            is_full |= entries >= max_entries;
            is_nearly_full(*entries, *max_entries)
                .then(|| format!("{name} uses {entries} of {max_entries} entries (`{key}`)"))
        })
        .collect();
    let remedy = format!(
        "increase the limit in datapath.limits, then {}",
        restart_agent()
    );
    (!full.is_empty()).then(|| finding(is_full, "limits", some_of(&full), remedy))
}

/// Whether every endpoint's interface exists and is up.
pub(super) fn endpoints(shared: &Shared) -> Check {
    const NAME: &str = ENDPOINTS;
    let directory = shared.directory().list();
    let disconnected: Vec<String> = directory
        .iter()
        .filter_map(|attachment| {
            let reason = attachment.conflict.as_ref()?;
            Some(format!(
                "{} in {}: {reason}",
                attachment.name, attachment.network
            ))
        })
        .collect();
    if !disconnected.is_empty() {
        return fail(
            NAME,
            format!("disconnected: {}", some_of(&disconnected)),
            "detach the affected endpoints and reattach them with different addresses",
        );
    }
    let states = match endpoint_states(&directory) {
        Ok(states) => states,
        Err(error) => return fail(NAME, chain(&error), check_log()),
    };
    let down: Vec<String> = directory
        .iter()
        .zip(states)
        // One that Docker does not move in time is a listed problem.
        .filter(|(attachment, state)| *state != EndpointState::Up && !attachment.is_unmoved())
        .map(|(attachment, _)| format!("{} in {}", attachment.name, attachment.network))
        .collect();
    if down.is_empty() {
        ok(NAME, format!("{} up", directory.len()))
    } else {
        warn(
            NAME,
            format!("down or missing: {}", some_of(&down)),
            "bring the interface up in the container, or detach the endpoint",
        )
    }
}
