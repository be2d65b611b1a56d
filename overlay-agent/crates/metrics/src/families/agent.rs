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
    ("FLOW_QUEUE", "new_flows"),
];

pub(super) fn families(process: &Process, status: &Status) -> Vec<Family> {
    let audit = &status.audit;
    let mut families = vec![
        Family::by(
            "version",
            "overlay_build_info",
            "Agent version; the value is always 1",
            [(status.version.as_str(), 1)],
        ),
        Family::single(
            "process_start_time_seconds",
            "Start time of the agent, in seconds since the Unix epoch",
            process.started_unix_s,
        ),
        Family::single(
            "process_cpu_seconds_total",
            "User and system CPU time used by the agent, in seconds",
            Duration::from_micros(process.processor_us).as_secs_f64(),
        ),
        Family::single(
            "process_resident_memory_bytes",
            "Resident memory size of the agent, in bytes",
            process.resident,
        ),
        Family::single(
            "process_open_fds",
            "Number of open file descriptors",
            process.descriptors,
        ),
        Family::single(
            "process_max_fds",
            "Maximum number of open file descriptors",
            process.max_descriptors,
        ),
        Family::single(
            "overlay_audits_total",
            "Audits run; an audit compares the kernel with the desired state",
            audit.runs,
        ),
        Family::single(
            "overlay_repairs_total",
            "Differences repaired by audits",
            audit.repaired_total,
        ),
        Family::single(
            "overlay_last_audit_repairs",
            "Differences repaired by the last audit",
            audit.last_repaired,
        ),
        Family::single(
            "overlay_data_directory_is_writable",
            "Whether the last write to the data directory succeeded",
            status.disk_fault.is_none(),
        ),
        Family::single(
            "overlay_is_outside_swarm",
            "Whether this node belongs to a cluster but cannot participate, for example because it is locked",
            status.resuming,
        ),
    ];
    if let Some(last) = audit.last_unix_s {
        families.push(Family::single(
            "overlay_last_audit_timestamp_seconds",
            "Time the last audit finished, in seconds since the Unix epoch",
            last,
        ));
    }
    families.extend(tables(&status.maps));
    families.push(Family::by(
        "owner",
        "overlay_flow_entries",
        "Entries in the table of connections of the five containers and published ports that have most",
        status.flow_owners.iter().map(|owner| (owner.name.as_str(), owner.entries)),
    ));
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
        "Kernel memory used by all eBPF maps, in bytes",
    );
    if !maps.is_empty() {
        memory.add([], maps.iter().map(|map| map.bytes).sum::<u64>());
    }
    [
        Family::by(
            "table",
            "overlay_table_entries",
            "Entries in an eBPF map, labelled with its key in datapath.limits",
            limited(|map| map.entries),
        ),
        Family::by(
            "table",
            "overlay_table_max_entries",
            "Capacity of an eBPF map, labelled with its key in datapath.limits",
            limited(|map| map.max_entries),
        ),
        memory,
    ]
}
