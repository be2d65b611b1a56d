//! A packet for a service's virtual address.

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Inspect as _, Key, PortError, Row, Table},
};
use overlay_model::VipEntry;

use super::{query::Query, steps::Steps};

/// Why a service refuses a packet.
pub(super) const NO_TASK: &str =
    "no task takes new flows (no-backend); `overlay service ps` says why";

/// What is behind the destination, if it is a virtual address.
pub(super) fn at(
    inspector: &KernelInspector,
    query: &Query,
) -> Result<Option<VipEntry>, PortError> {
    let row = inspector.get(&Key::Vip(query.target()))?;
    Ok(match row {
        Some(Row::Vip(_, entry)) => Some(entry),
        Some(_) | None => None,
    })
}

/// Whether a task takes the packet.
pub(super) fn walk(
    inspector: &KernelInspector,
    query: &Query,
    vip: &VipEntry,
    steps: &mut Steps,
) -> Result<bool, PortError> {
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
            format!("{address} is a service's, of which {NO_TASK}"),
        ));
    }
    tasks.sort_unstable();
    steps.pass(
        "service",
        format!(
            "{address} is a service's; it goes to one of {}",
            tasks.join(", ")
        ),
    );
    Ok(true)
}
