//! Removes what an owner has created, while none is running.

use std::path::Path;

use overlay_datapath::bpf::{remove_filters, remove_pins};
use overlay_dns::NetnsFile;
use overlay_files::FileError;
use overlay_kernel::xfrm::{self, XfrmSocket};
use overlay_model::{Attachment, chain, count};

use super::{DataPlaneError, RulesInForce, Store, unguarded};
use crate::host_network::{
    KernelHostNetwork, KernelTraffic, TunnelError, dns_server, resolver_rules,
};

/// Removes all kernel state and returns what was removed. The devices of another agent are left in place.
pub(crate) fn remove_from_kernel(run_dir: &Path) -> Result<Vec<String>, DataPlaneError> {
    // The port is unused, because nothing is created.
    let mut host_network = KernelHostNetwork::open(0, run_dir)?;
    let is_ours = match host_network.has_tunnel() {
        Ok(_) => true,
        Err(TunnelError::OtherAgent { .. } | TunnelError::Foreign) => false,
        Err(error) => return Err(error.into()),
    };
    let mut removed = Vec::new();
    removed.extend(dns_server::stop(run_dir).then(|| "the DNS server".to_owned()));
    let filters = if is_ours {
        remove_filters(run_dir, &mut *KernelTraffic::open()?)?
    } else {
        0
    };
    if filters > 0 {
        removed.push(count(filters as u64, "filter"));
    }
    let pins = remove_pins(run_dir)?;
    if pins > 0 {
        removed.push(count(pins as u64, "pinned eBPF object"));
    }
    if is_ours {
        removed.extend(remove_devices(&mut host_network)?);
    }
    // A namespace has only one agent: if the device is ours, the xfrm states are as well.
    let xfrm_entries = if is_ours { remove_xfrm()? } else { 0 };
    if xfrm_entries > 0 {
        removed.push(count(xfrm_entries as u64, "xfrm entry"));
    }
    let containers = if is_ours {
        resolver_rules::restore_all()
    } else {
        0
    };
    if containers > 0 {
        removed.push(format!(
            "DNS rules in {}",
            count(containers as u64, "container")
        ));
    }
    Ok(removed)
}

/// Removes the programs, maps, gateway, vxlan device and DNS server. Endpoints must already have been removed.
pub(crate) fn remove_datapath(run_dir: &Path) -> Result<(), DataPlaneError> {
    dns_server::stop(run_dir);
    remove_filters(run_dir, &mut *KernelTraffic::open()?)?;
    remove_pins(run_dir)?;
    // The port is unused, because nothing is created.
    let mut host_network = KernelHostNetwork::open(0, run_dir)?;
    host_network.remove_gateway()?;
    host_network.remove_tunnel()?;
    host_network.release_local_ports();
    Ok(())
}

/// Removes all of our states and policies from the calling thread's namespace. Returns how many there were.
pub(crate) fn remove_xfrm() -> Result<usize, DataPlaneError> {
    let mut kernel = match XfrmSocket::open() {
        Ok(kernel) => kernel,
        // A kernel without xfrm has nothing to remove.
        Err(error) => {
            tracing::debug!(error = chain(&error), "xfrm is not available");
            return Ok(0);
        }
    };
    Ok(xfrm::clear(&mut kernel)?)
}

/// Removes the endpoints of a node whose data plane does not run.
pub(crate) fn remove_endpoints(data_dir: &Path, run_dir: &Path) -> Result<(), DataPlaneError> {
    unguarded::close_abandoned(Store::peek(data_dir, run_dir), run_dir);
    // The port is unused, because nothing is created.
    remove_interfaces(&mut KernelHostNetwork::open(0, run_dir)?)?;
    remove_records(data_dir, run_dir).map(drop)
}

/// Removes the files of all endpoints; returns the endpoints' names.
pub(crate) fn remove_records(
    data_dir: &Path,
    run_dir: &Path,
) -> Result<Vec<String>, DataPlaneError> {
    let endpoints = Store::destroy(data_dir, run_dir)?;
    RulesInForce::remove(run_dir)?;
    let files = endpoints
        .iter()
        .filter_map(|endpoint| NetnsFile::of(&endpoint.netns));
    for file in files.chain(NetnsFile::all_of(run_dir)) {
        file.take().map_err(FileError::of("remove", file.path()))?;
    }
    let name = |endpoint: Attachment| {
        format!("endpoint {} in network {}", endpoint.name, endpoint.network)
    };
    Ok(endpoints.into_iter().map(name).collect())
}

/// Removes the interfaces of all endpoints; returns their names.
fn remove_interfaces(host_network: &mut KernelHostNetwork) -> Result<Vec<String>, DataPlaneError> {
    let mut removed = Vec::new();
    for end in host_network.host_ends()? {
        if host_network.host_end(end.ifindex)?.is_none() {
            continue;
        }
        host_network.remove(&end.name, end.ifindex)?;
        removed.push(format!("interface {}", end.name));
    }
    Ok(removed)
}

/// Returns the names of what was removed.
fn remove_devices(host_network: &mut KernelHostNetwork) -> Result<Vec<String>, DataPlaneError> {
    let mut removed = remove_interfaces(host_network)?;
    removed.extend(host_network.remove_gateway()?);
    removed.extend(
        host_network
            .remove_tunnel()?
            .iter()
            .map(|name| format!("interface {name}")),
    );
    host_network.release_local_ports();
    Ok(removed)
}
