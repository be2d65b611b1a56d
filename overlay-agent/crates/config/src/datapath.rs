//! Numeric settings of the data path: port, limits, sampling, intervals.

use std::time::Duration;

use overlay_model::Limits;

use super::{
    StaticCluster, duration,
    problem::{Problem, ValueError, ValueErrors},
    typed,
};

const DEFAULT_PORT: u64 = 4789;
const DEFAULT_AUDIT_INTERVAL: &str = "30s";
const MIN_AUDIT_INTERVAL: Duration = Duration::from_millis(100);
const DEFAULT_SAMPLE: u64 = 1;
/// A hash of this many entries takes some gigabytes of kernel memory.
const MAX_ENTRIES: u64 = 1 << 24;

const DEFAULT_LIMITS: Limits = Limits {
    endpoints: 16_384,
    routes: 65_536,
    blocks: 16_384,
    peers: 4_096,
    networks: 4_096,
    vips: 16_384,
    ports: 8_192,
    backends: 65_536,
    slots: 1 << 20,
    flows: 524_288,
    new_flows: 65_536,
    sockets: 16_384,
};

/// Replaces that number if containers' sockets are balanced. The kernel allocates 220 bytes for each in advance.
const BALANCED_SOCKETS: u32 = 131_072;

pub(super) fn port(typed: Option<u64>) -> Result<u16, ValueError> {
    port_at("datapath.port", typed.unwrap_or(DEFAULT_PORT))
}

/// Checks the port at any key.
pub(super) fn port_at(key: &str, number: u64) -> Result<u16, ValueError> {
    number_at(key, number, 1, u16::MAX.into())
}

/// Checks that the number at any key is from `least` to `most`.
pub(super) fn number_at<T: TryFrom<u64>>(
    key: &str,
    number: u64,
    least: u64,
    most: u64,
) -> Result<T, ValueError> {
    match T::try_from(number) {
        Ok(fits) if (least..=most).contains(&number) => Ok(fits),
        Ok(_) | Err(_) => Err(Problem::OutOfRange {
            number,
            least,
            most,
        }
        .at_key(key)),
    }
}

pub(super) fn event_sample(typed: Option<u64>) -> Result<u32, ValueError> {
    let number = typed.unwrap_or(DEFAULT_SAMPLE);
    number_at("events.sample", number, 0, u32::MAX.into())
}

pub(super) fn audit_interval(typed: Option<typed::Scalar>) -> Result<Duration, ValueError> {
    let text = typed.map_or_else(|| DEFAULT_AUDIT_INTERVAL.to_owned(), |scalar| scalar.0);
    let problem = match duration::parse(&text) {
        Some(interval) if interval >= MIN_AUDIT_INTERVAL => return Ok(interval),
        Some(_) => Problem::TooShort { text },
        None => Problem::NotADuration { text },
    };
    Err(problem.at_key("audit_interval"))
}

/// The number of entries that the file itself needs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Needed {
    routes: usize,
    blocks: usize,
    peers: usize,
    networks: usize,
}

impl Needed {
    pub(super) fn by(cluster: &StaticCluster) -> Self {
        let StaticCluster { desired, exact } = cluster;
        let elsewhere = exact.values().filter(|exact| exact.node != desired.this);
        let blocks = desired.others().flat_map(|node| node.blocks.values());
        Self {
            routes: elsewhere.count(),
            // Each subnet needs one more block.
            blocks: blocks.map(Vec::len).sum::<usize>()
                + desired
                    .networks
                    .iter()
                    .map(|known| known.network.subnets.len())
                    .sum::<usize>(),
            peers: desired.others().count(),
            networks: desired.networks.len(),
        }
    }
}

pub(super) fn limits(
    typed: &typed::Limits,
    needed: Needed,
    balances_sockets: bool,
    errors: &mut ValueErrors,
) -> Limits {
    let Needed {
        routes,
        blocks,
        peers,
        networks,
    } = needed;
    let default = DEFAULT_LIMITS;
    // An invalid limit gets its default, which is never used.
    let mut keep = |name, typed, default, needed| {
        let limit = enough(name, typed, default, needed);
        errors.keep(limit).unwrap_or(default)
    };
    Limits {
        endpoints: keep("endpoints", typed.endpoints, default.endpoints, 0),
        routes: keep("routes", typed.routes, default.routes, routes),
        blocks: keep("blocks", typed.blocks, default.blocks, blocks),
        peers: keep("peers", typed.peers, default.peers, peers),
        networks: keep("networks", typed.networks, default.networks, networks),
        vips: keep("vips", typed.vips, default.vips, 0),
        ports: keep("ports", typed.ports, default.ports, 0),
        backends: keep("backends", typed.backends, default.backends, 0),
        slots: keep("slots", typed.slots, default.slots, 0),
        flows: keep("flows", typed.flows, default.flows, 0),
        new_flows: keep("new_flows", typed.new_flows, default.new_flows, 0),
        sockets: if balances_sockets {
            BALANCED_SOCKETS
        } else {
            default.sockets
        },
    }
}

fn enough(
    name: &'static str,
    typed: Option<u64>,
    default: u32,
    needed: usize,
) -> Result<u32, ValueError> {
    let key = format!("datapath.limits.{name}");
    let limit: u32 = number_at(&key, typed.unwrap_or(default.into()), 1, MAX_ENTRIES)?;
    if usize::try_from(limit).is_ok_and(|limit| limit >= needed) {
        return Ok(limit);
    }
    let what = match name {
        "routes" => "exact addresses of other nodes",
        "blocks" => "subnets and blocks of other nodes",
        "peers" => "other nodes",
        _ => "networks",
    };
    let problem = Problem::LimitTooSmall {
        limit,
        needed,
        what,
    };
    Err(problem.at_key(key))
}
