//! Compares the demo's containers with those on the kernel's overlay, and with hosts that have no containers.

use anyhow::{Context as _, Result};
use overlay_load::Traffic;
use overlay_tests::Wiring;

use super::cluster::Cluster;
use crate::bench::{
    Location, MIN_RUNS, Placement, Progress, Route, Series, Slices, Subject, keep_awake,
};

/// Each with its label and its unit.
const ROWS: [(Traffic, &str, &str); 5] = [
    (Traffic::Stream64k, "One TCP stream", "Gbit/s"),
    (Traffic::Packets, "Small UDP packets", "k/s"),
    (Traffic::Connections, "New TCP connections", "k/s"),
    (Traffic::Requests, "Requests on a connection", "k/s"),
    (Traffic::RoundTrip, "Latency (lower is better)", "µs"),
];

pub(super) fn show(cluster: &Cluster) -> Result<()> {
    let (session, wiring) = (cluster.swarm.session(), Wiring::default().at_full_speed());
    let (plain, kernel) = (
        Subject::host(session, wiring)?,
        Subject::kernel(session, wiring)?,
    );
    let ours = [Route {
        client: cluster.blue[0].container.namespace().clone(),
        server: cluster.blue[1].container.namespace().clone(),
        address: cluster.blue[1].v4.into(),
    }];
    let routes = [
        plain.routes(Location::Remote).context("BUG: no route")?,
        kernel.routes(Location::Remote).context("BUG: no route")?,
        &ours,
    ];
    let _loops = keep_awake(session.directory())?;
    print_row(
        "",
        ["hosts alone", "bridge + VXLAN", "overlay"],
        "ratio (min–max)",
    );
    for (traffic, label, unit) in ROWS {
        let mut columns: [Series; 3] = Default::default();
        let mut progress = Progress::on_terminal(MIN_RUNS as u64);
        for _ in 0..MIN_RUNS {
            progress.step(label);
            let values = Slices::FEW.measure(traffic, &routes, Placement::for_this_machine())?;
            for (column, value) in columns.iter_mut().zip(values) {
                column.add(value);
            }
        }
        drop(progress);
        let ratios = columns[2].ratios(&columns[1]);
        let ratio = ratios.median().zip(ratios.spread());
        let ratio = ratio.map(|(median, (min, max))| format!("{median:.2} ({min:.2}–{max:.2})"));
        let cells = columns.map(|it| format!("{:.1} {unit}", it.median().unwrap_or_default()));
        let cells = cells.each_ref().map(String::as_str);
        print_row(label, cells, &ratio.unwrap_or_default());
    }
    println!(
        "  The ratio is overlay over bridge + VXLAN, which Docker's driver uses. Medians of {MIN_RUNS} rounds, taken in turns."
    );
    Ok(())
}

fn print_row(label: &str, [plain, kernel, ours]: [&str; 3], ratio: &str) {
    println!("  {label:<25}{plain:>14}{kernel:>17}{ours:>14}   {ratio}");
}
