//! Measures the time and memory needed to write thousands of services into the eBPF maps of an unused data plane. Run
//! `overlay-crowd RUN-DIR SERVICES TASKS` as root, in a network namespace without an agent.
//!
//! It uses the agent's own planner and maps; only the input from managers and other nodes is generated.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_agent::StandaloneDatapath;
use overlay_config::Settings;
use overlay_datapath::{
    bpf::remove_pins,
    control::{Balancer, Change, Datapath as _, Row, Tables, changes},
};
use overlay_model::{Balanced, OverlayAddress, PeerId, ServiceChange, ServiceId, Task, Vni};
use serde_json::json;

/// Number of nodes with tasks.
const NODES: u32 = 5;

/// The lowest number for backends.
const FIRST_BACKEND: u32 = 1;

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [run_dir, services, tasks] = arguments.as_slice() else {
        bail!("usage: overlay-crowd RUN-DIR SERVICES TASKS");
    };
    let run_dir = Path::new(run_dir);
    let services: u32 = services.parse().context("invalid number of services")?;
    let tasks: u32 = tasks.parse().context("invalid number of tasks")?;
    ensure!(
        services < 1 << 16 && (1..=16).contains(&tasks),
        "expected at most 65535 services with 1 to 16 tasks each"
    );
    let figures = measure(run_dir, services, tasks);
    remove_pins(run_dir).context("could not remove the eBPF maps")?;
    writeln!(io::stdout(), "{}", figures?).context("could not write the result")
}

fn measure(run_dir: &Path, services: u32, tasks: u32) -> Result<serde_json::Value> {
    let settings = settings(run_dir, services, tasks)?;
    let slots = settings.limits.slots;
    let mut alone =
        StandaloneDatapath::load(settings).context("could not load the eBPF programs")?;
    let empty = Tables::default();
    let specs = (0..services).map(|number| Ok((id(number), Some(service_spec(number, tasks)?))));
    let specs: Vec<ServiceChange> = specs.collect::<Result<_>>()?;
    let peers: BTreeMap<IpAddr, PeerId> = (0..NODES)
        .map(|node| (address(0xc000_0200, node), PeerId(node + 1)))
        .collect();
    let mut balancer = Balancer::new(slots, FIRST_BACKEND);
    balancer.adopt(&empty);

    let begun = Instant::now();
    balancer.want(&specs);
    let placing = balancer.plan_all(&peers);
    ensure!(!placing.is_undersized, "{slots} slots are not enough");
    let desired = Tables::default().with_rows(placing.rows);
    let planned = begun.elapsed();

    let begun = Instant::now();
    let mut entries = 0_u64;
    for change in changes(&empty, &desired) {
        write(&mut alone, &change)?;
        entries += 1;
    }
    let written = begun.elapsed();
    balancer.commit();

    let one = services / 2;
    let begun = Instant::now();
    balancer.want(&[(id(one), Some(service_spec(one, tasks - 1)?))]);
    let placing = balancer.plan_one(id(one), &peers);
    let is_new = |row: &Row| desired.get(&row.key()).as_ref() != Some(row);
    let puts = placing.rows.into_iter().filter(is_new).map(Change::Put);
    let changed: Vec<Change> = puts
        .chain(placing.gone.into_iter().map(Change::Remove))
        .collect();
    for change in &changed {
        write(&mut alone, change)?;
    }
    let one_less = begun.elapsed();

    let uses = alone
        .uses()
        .context("could not read the sizes of the eBPF maps")?;
    let maps: BTreeMap<&str, u64> = uses.iter().map(|map| (&*map.name, map.bytes)).collect();
    Ok(json!({
        "entries": entries,
        "planned_ms": milliseconds(planned),
        "written_ms": milliseconds(written),
        "changed_entries": changed.len(),
        "changed_ms": milliseconds(one_less),
        "rss_bytes": resident()?,
        "map_bytes": maps,
    }))
}

fn settings(run_dir: &Path, services: u32, tasks: u32) -> Result<Settings> {
    let backends = (services * tasks).max(1);
    let text = format!(
        "node: alone\ndatapath: {{limits: {{vips: {}, backends: {backends}, slots: 16777216}}}}\n",
        services.max(1)
    );
    let from = Path::new("(made up)");
    Settings::parse(&text, from, run_dir.join("data"), run_dir)
        .context("could not configure the sizes of the eBPF maps")
}

fn id(number: u32) -> ServiceId {
    ServiceId::from_random(u128::from(number) + 1)
}

/// A service with one address and tasks on all nodes.
fn service_spec(number: u32, tasks: u32) -> Result<Balanced> {
    let vni = Vni::try_from(4096).context("invalid VNI")?;
    let place = |address| OverlayAddress { vni, address };
    let task = |task: u32| {
        let lives_at = Task {
            node: Some(address(0xc000_0200, task % NODES)),
            stamp: 1,
            is_open: true,
        };
        (place(address(0x0b00_0000, number * 16 + task)), lives_at)
    };
    Ok(Balanced {
        vips: BTreeSet::from([place(address(0x0a00_0000, number))]),
        tasks: (0..tasks).map(task).collect(),
        ..Balanced::default()
    })
}

fn address(base: u32, number: u32) -> IpAddr {
    Ipv4Addr::from(base + number + 1).into()
}

fn write(alone: &mut StandaloneDatapath, change: &Change) -> Result<()> {
    let written = match change {
        Change::Put(row) => alone.datapath.put(row),
        Change::Remove(key) => alone.datapath.remove(key),
    };
    written.context("could not write the eBPF maps")
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Memory of this process, bytes.
fn resident() -> Result<u64> {
    let status =
        fs::read_to_string("/proc/self/status").context("could not read the memory usage")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.trim().strip_suffix(" kB"));
    let kibibytes: u64 = kibibytes
        .context("could not find the memory usage in /proc")?
        .trim()
        .parse()
        .context("could not parse the memory usage")?;
    Ok(kibibytes * 1024)
}
