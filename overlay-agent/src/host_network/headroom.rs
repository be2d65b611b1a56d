//! Room for the outer headers in front of a container's datagrams. Without it, the kernel copies each one first.
//!
//! A veth pair only reserves room when a bridge tells it to, and a bridge asks for as much as its ports need. So the host
//! ends are ports of a bridge that has a vxlan port. Both stay down, and the programs take every packet before them.
//! A bridge has 1023 ports, so a dense host gets several. Endpoints work without the room if the kernel has no bridges.

use nix::libc::EXFULL;
use overlay_kernel::netlink::{Error, Link, Socket, VxlanDevice, VxlanSettings};
use overlay_model::chain;
use tracing::debug;

use super::{gateway::delete, mac};

const PREFIX: &str = "ovl-headroom";

/// The most bridges. Their numbers have two digits at most, which leaves their ports' names 15 characters.
const BRIDGES: u16 = 64;

/// That of the first vxlan device; each needs another. Never opened, as the devices stay down.
const UDP_PORT: u16 = 9;

/// The names of a bridge and of its vxlan port. That is not the device that carries packets, which as a bridge's port would
/// refuse large ones instead of fragmenting them.
fn names(number: u16) -> [String; 2] {
    match number {
        0 => [PREFIX.to_owned(), format!("{PREFIX}-vx")],
        _ => [format!("{PREFIX}{number}"), format!("{PREFIX}{number}v")],
    }
}

pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(PREFIX) && (0..BRIDGES).flat_map(names).any(|ours| ours == name)
}

/// Creates the first bridge and its port, if they are missing.
pub(super) fn ensure(socket: &mut Socket) {
    if let Err(error) = ensure_bridge(socket, 0) {
        debug!(error = chain(&error), "could not set up bridge {PREFIX}");
    }
}

fn ensure_bridge(socket: &mut Socket, number: u16) -> Result<Link, Error> {
    let [bridge, port] = names(number);
    let device = VxlanDevice {
        name: &port,
        mac: None,
        mtu: None,
        settings: VxlanSettings::external(UDP_PORT + number),
    };
    let bridge = socket
        .find_link(&bridge)?
        .map_or_else(|| socket.create_bridge(&bridge), Ok)?;
    let port = socket
        .find_link(&port)?
        .map_or_else(|| socket.create_vxlan(&device), Ok)?;
    if bridge.is_up() {
        socket.set_down(bridge.ifindex)?;
    }
    if bridge.mac != Some(mac::bridge(number)) {
        socket.set_mac(bridge.ifindex, mac::bridge(number))?;
    }
    // Otherwise Docker waits for each new port to forward, and 28.0 refuses the container.
    socket.enable_stp(bridge.ifindex)?;
    if port.port_of.is_none() {
        socket.add_to_bridge(port.ifindex, &bridge)?;
    }
    Ok(bridge)
}

/// Gives the room to the veth pair with this host end.
pub(super) fn give(socket: &mut Socket, host_end: u32) {
    let mut tries = (0..BRIDGES).map(|number| {
        let bridge = match number {
            0 => socket.link_by_name(PREFIX)?,
            _ => ensure_bridge(socket, number)?,
        };
        socket.add_to_bridge(host_end, &bridge)
    });
    let is_full = |error: &Error| error.errno() == Some(EXFULL);
    if let Some(Err(error)) = tries.find(|added| !added.as_ref().is_err_and(is_full)) {
        debug!(error = chain(&error), "could not reserve headroom");
    }
}

/// Returns the names of the devices that were there.
pub(super) fn remove(socket: &mut Socket) -> Result<Vec<String>, Error> {
    let mut removed = Vec::new();
    for name in (0..BRIDGES).flat_map(names) {
        if let Some(link) = socket.find_link(&name)? {
            delete(socket, link.ifindex)?;
            removed.push(name);
        }
    }
    Ok(removed)
}
