//! Removes what an owner has created, while none is running.

use std::path::Path;

use overlay_datapath::bpf::{remove_filters, remove_pins};
use overlay_dns::NetnsFile;
use overlay_files::FileError;
use overlay_kernel::xfrm::{self, XfrmSocket};
use overlay_model::Attachment;

use super::{DataPlaneError, Store};
use crate::plumbing::{KernelPlumbing, KernelTraffic, TUNNEL_NAME, TunnelError};

/// Removes everything from the kernel, and returns what there was. The devices of another agent stay.
pub(crate) fn remove_from_kernel(run_dir: &Path) -> Result<Vec<String>, DataPlaneError> {
    // The port does not matter: nothing is made.
    let mut plumbing = KernelPlumbing::open(0, run_dir)?;
    let is_ours = match plumbing.has_tunnel() {
        Ok(_) => true,
        Err(TunnelError::OtherAgent { .. } | TunnelError::Foreign) => false,
        Err(error) => return Err(error.into()),
    };
    let mut gone = Vec::new();
    let filters = if is_ours {
        remove_filters(run_dir, &mut *KernelTraffic::open()?)?
    } else {
        0
    };
    if filters > 0 {
        gone.push(format!("{filters} filters"));
    }
    let pins = remove_pins(run_dir)?;
    if pins > 0 {
        gone.push(format!("{pins} pinned programs, maps and links"));
    }
    if is_ours {
        gone.extend(remove_devices(&mut plumbing)?);
    }
    // A namespace has only one agent: if the device is ours, the xfrm states are as well.
    let encrypting = if is_ours { remove_xfrm()? } else { 0 };
    if encrypting > 0 {
        gone.push(format!("{encrypting} xfrm states and policies"));
    }
    Ok(gone)
}

/// Removes programs, maps, gateway and vxlan device. Endpoints were removed before.
pub(crate) fn remove_datapath(run_dir: &Path) -> Result<(), DataPlaneError> {
    remove_filters(run_dir, &mut *KernelTraffic::open()?)?;
    remove_pins(run_dir)?;
    // The port does not matter: nothing is made.
    let mut plumbing = KernelPlumbing::open(0, run_dir)?;
    plumbing.remove_gateway()?;
    plumbing.remove_tunnel()?;
    plumbing.release_local_ports();
    Ok(())
}

/// Removes all of our states and policies from the calling thread's namespace. Returns how many there were.
pub(crate) fn remove_xfrm() -> Result<usize, DataPlaneError> {
    let mut kernel = match XfrmSocket::open() {
        Ok(kernel) => kernel,
        // A kernel without xfrm holds nothing of it.
        Err(error) => {
            tracing::debug!(%error, "no xfrm");
            return Ok(0);
        }
    };
    Ok(xfrm::clear(&mut kernel)?)
}

/// Removes the endpoints of a node whose data plane does not run.
pub(crate) fn remove_endpoints(data_dir: &Path, run_dir: &Path) -> Result<(), DataPlaneError> {
    // The port does not matter: nothing is made.
    remove_interfaces(&mut KernelPlumbing::open(0, run_dir)?)?;
    remove_records(data_dir, run_dir).map(drop)
}

/// Removes the files of all endpoints; returns the endpoints' names.
pub(crate) fn remove_records(
    data_dir: &Path,
    run_dir: &Path,
) -> Result<Vec<String>, DataPlaneError> {
    let endpoints = Store::destroy(data_dir)?;
    let files = endpoints
        .iter()
        .filter_map(|endpoint| NetnsFile::of(&endpoint.netns));
    for file in files.chain(NetnsFile::all_of(run_dir)) {
        file.take().map_err(FileError::of("remove", file.path()))?;
    }
    let name = |endpoint: Attachment| format!("endpoint {} of {}", endpoint.name, endpoint.network);
    Ok(endpoints.into_iter().map(name).collect())
}

/// Removes the interfaces of all endpoints; returns their names.
fn remove_interfaces(plumbing: &mut KernelPlumbing) -> Result<Vec<String>, DataPlaneError> {
    let mut gone = Vec::new();
    for end in plumbing.host_ends()? {
        if plumbing.host_end(end.ifindex)?.is_none() {
            continue;
        }
        plumbing.remove(&end.name, end.ifindex)?;
        gone.push(format!("interface {}", end.name));
    }
    Ok(gone)
}

/// Names of what was removed.
fn remove_devices(plumbing: &mut KernelPlumbing) -> Result<Vec<String>, DataPlaneError> {
    let mut gone = remove_interfaces(plumbing)?;
    gone.extend(plumbing.remove_gateway()?);
    if plumbing.remove_tunnel()? {
        gone.push(format!("interface {TUNNEL_NAME}"));
    }
    plumbing.release_local_ports();
    Ok(gone)
}
