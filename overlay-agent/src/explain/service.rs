//! A packet for a service's virtual IP.

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Inspect as _, Key, OperationError, Row, Table},
};
use overlay_model::VipEntry;

use super::{query::Query, steps::Steps};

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
    inspector: &KernelInspector,
    query: &Query,
    vip: &VipEntry,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let mut tasks = Vec::new();
    inspector.rows(Table::Backend, &mut |row| {
        if let Row::Backend(_, entry) = row
            && entry.service == vip.service
            && entry.place.vni == query.network.vni
        {
            tasks.push(entry.place.address.to_string());
        }
    })?;
    let address = query.destination.address;
    if vip.ring.size == 0 {
        return Ok(steps.stop(
            "service",
            format!("{address} is a service's virtual IP, but {NO_TASK}"),
        ));
    }
    tasks.sort_unstable();
    steps.pass(
        "service",
        format!(
            "{address} is a service's virtual IP, load balanced to {}",
            tasks.join(", ")
        ),
    );
    Ok(true)
}
