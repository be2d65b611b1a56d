//! The agent, its audits, and how full its tables are.

use std::time::Duration;

use overlay_api::types::{MapUse, Status};

use crate::{Process, family::Family};

/// The maps whose sizes the configuration sets, with their keys in `datapath.limits`.
const LIMITS: [(&str, &str); 11] = [
    ("ENDPOINT", "endpoints"),
    ("ROUTE", "routes"),
    ("BLOCK", "blocks"),
    ("PEER", "peers"),
    ("NETWORK", "networks"),
    ("VIP", "vips"),
    ("PORT", "ports"),
    ("BACKEND", "backends"),
    ("RING", "slots"),
    ("FLOW", "flows"),
    ("FLOW_NEW", "new_flows"),
];

pub(super) fn families(process: &Process, status: &Status) -> Vec<Family> {
    let audit = &status.audit;
    let mut families = vec![
        Family::by(
            "version",
            "overlay_build_info",
            "The agent's version; the value is always 1",
            [(status.version.as_str(), 1)],
        ),
        Family::single(
            "process_start_time_seconds",
            "When the agent started, as a Unix time",
            process.started_unix_s,
        ),
        Family::single(
            "process_cpu_seconds_total",
            "User and system time of the agent's process",
            Duration::from_micros(process.processor_us).as_secs_f64(),
        ),
        Family::single(
            "process_resident_memory_bytes",
            "Resident memory of the agent's process",
            process.resident,
        ),
        Family::single(
            "process_open_fds",
            "Open file descriptors of the agent's process",
            process.descriptors,
        ),
        Family::single(
            "process_max_fds",
            "File descriptors that the agent's process may open",
            process.max_descriptors,
        ),
        Family::single(
            "overlay_audits_total",
            "Comparisons of the kernel with the desired state",
            audit.runs,
        ),
        Family::single(
            "overlay_repairs_total",
            "Differences that audits have repaired",
            audit.repaired_total,
        ),
        Family::single(
            "overlay_last_audit_repairs",
            "Differences that the last audit has repaired",
            audit.last_repaired,
        ),
        Family::single(
            "overlay_data_directory_is_writable",
            "Whether the data directory has just taken a write",
            status.disk_fault.is_none(),
        ),
        Family::single(
            "overlay_is_outside_swarm",
            "Whether this node belongs to a swarm but cannot take part, as when it is locked",
            status.resuming,
        ),
    ];
    if let Some(last) = audit.last_unix_s {
        families.push(Family::single(
            "overlay_last_audit_timestamp_seconds",
            "When the last audit ended, as a Unix time",
            last,
        ));
    }
    families.extend(tables(&status.maps));
    families
}

fn tables(maps: &[MapUse]) -> [Family; 3] {
    let limited = |value: fn(&MapUse) -> u64| {
        let of = move |(map, limit): (&str, &'static str)| {
            let map = maps.iter().find(|known| known.name == map)?;
            Some((limit, value(map)))
        };
        LIMITS.into_iter().filter_map(of)
    };
    let mut memory = Family::new(
        "overlay_maps_memory_bytes",
        "Kernel memory of all eBPF maps",
    );
    if !maps.is_empty() {
        memory.add([], maps.iter().map(|map| map.bytes).sum::<u64>());
    }
    [
        Family::by(
            "table",
            "overlay_table_entries",
            "Entries in an eBPF map, by the key of its size in datapath.limits",
            limited(|map| map.entries),
        ),
        Family::by(
            "table",
            "overlay_table_max_entries",
            "Entries that fit into an eBPF map, by the key of its size in datapath.limits",
            limited(|map| map.max_entries),
        ),
        memory,
    ]
}
