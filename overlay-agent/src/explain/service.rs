//! A packet for a service's virtual IP.

use std::collections::BTreeSet;

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Inspect as _, Key, OperationError, Row},
};
use overlay_model::{BackendEntry, BackendId, OverlayAddress, RingSpan, SLOTS, VipEntry};

use super::{
    listener,
    path::{self, Carriage},
    port::Port,
    query::Query,
    steps::Steps,
};
use crate::shared::Shared;

pub(super) const NO_TASK: &str =
    "no task is accepting connections (no-backend); run `overlay service ps` for details";

/// The destination's entry, if it is a virtual IP.
pub(super) fn at(
    inspector: &KernelInspector,
    query: &Query,
) -> Result<Option<VipEntry>, OperationError> {
    let row = inspector.get(&Key::Vip(query.target()))?;
    Ok(match row {
        Some(Row::Vip(_, entry)) => Some(entry),
        Some(_) | None => None,
    })
}

/// Whether a task accepts the packet.
pub(super) fn walk(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    vip: &VipEntry,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let address = query.destination.address;
    if overlay_datapath::control::is_released(vip) {
        let detail = format!("the task that had {address} has ended, so connections are refused");
        return Ok(steps.stop("route", detail));
    }
    if vip.ring.size == 0 {
        return Ok(steps.stop(
            "service",
            format!("{address} is a service's virtual IP, but {NO_TASK}"),
        ));
    }
    let (choice, tasks) = choice(inspector, vip.ring, vip.is_by_client)?;
    steps.pass(
        "service",
        format!("{address} is a service's virtual IP, {choice}"),
    );
    Ok(reach(
        shared,
        &tasks,
        (query.carriage(shared), query.port),
        steps,
    ))
}

/// Whether the packet gets to one of these tasks.
pub(super) fn reach(
    shared: &Shared,
    tasks: &[BackendEntry],
    (carriage, port): (Carriage, Option<Port>),
    steps: &mut Steps,
) -> bool {
    let places: Vec<OverlayAddress> = tasks.iter().map(|task| task.place).collect();
    listener::check(shared, &places, port, steps);
    path::to_tasks(shared, tasks, carriage, steps)
}

/// Says which tasks of a ring get new flows, and how one is chosen. Also returns them.
pub(super) fn choice(
    inspector: &KernelInspector,
    ring: RingSpan,
    is_by_client: bool,
) -> Result<(String, Vec<BackendEntry>), OperationError> {
    let mut tasks = Vec::new();
    for number in numbers(inspector, ring)? {
        if let Some(Row::Backend(_, entry)) = inspector.get(&Key::Backend(BackendId(number)))? {
            tasks.push(entry);
        }
    }
    tasks.sort_unstable_by_key(|task| task.place);
    let addresses = tasks.iter().map(|task| task.place.address.to_string());
    let addresses = addresses.collect::<Vec<_>>().join(", ");
    let is_local = tasks.iter().all(|task| task.peer.is_none());
    let place = if is_local { " on this node" } else { "" };
    let how = if is_by_client {
        "; each client address stays with one task"
    } else {
        ""
    };
    Ok((format!("load balanced to {addresses}{place}{how}"), tasks))
}

/// The numbers of the backends in a ring.
fn numbers(inspector: &KernelInspector, ring: RingSpan) -> Result<BTreeSet<u32>, OperationError> {
    if ring.size == RingSpan::SINGLE {
        return Ok(BTreeSet::from([ring.first]));
    }
    let mut numbers = BTreeSet::new();
    let (first, count) = (ring.first / SLOTS as u32, ring.size.div_ceil(SLOTS as u32));
    for entry in first..first.saturating_add(count) {
        if let Some(Row::Ring(_, slots)) = inspector.get(&Key::Ring(entry))? {
            numbers.extend(slots.into_iter().filter(|number| *number != 0));
        }
    }
    Ok(numbers)
}
