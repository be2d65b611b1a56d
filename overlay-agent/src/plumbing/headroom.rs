//! Room for the outer headers in front of a container's datagrams. Without it, the kernel copies each one first.
//!
//! A veth pair only reserves room when a bridge tells it to, and a bridge asks for as much as its ports need. So the host
//! ends are ports of a bridge that has a vxlan port. Both stay down, and the programs take every packet before them.
//! Endpoints beyond the bridge's 1023 ports work without the room, as do all if the kernel has no bridges.

use overlay_kernel::netlink::{Error, Link, Socket, VxlanDevice, VxlanSettings};
use overlay_model::chain;
use tracing::debug;

use super::gateway::delete;

const BRIDGE: &str = "ovl-headroom";

/// Not the device that carries packets: as a bridge's port, that would refuse large ones instead of fragmenting them.
const PORT: &str = "ovl-headroom-vx";

pub(super) const NAMES: [&str; 2] = [BRIDGE, PORT];

/// Never opened, as the device stays down.
const UDP_PORT: u16 = 9;

/// Creates the devices that are missing.
pub(super) fn ensure(socket: &mut Socket) {
    let mut ensure = || -> Result<(), Error> {
        let device = VxlanDevice {
            name: PORT,
            mac: None,
            mtu: None,
            settings: VxlanSettings::external(UDP_PORT),
        };
        let bridge = socket
            .find_link(BRIDGE)?
            .map_or_else(|| socket.create_bridge(BRIDGE), Ok)?;
        let port = socket
            .find_link(PORT)?
            .map_or_else(|| socket.create_vxlan(&device), Ok)?;
        if bridge.is_up() {
            socket.set_down(bridge.ifindex)?;
        }
        if port.port_of.is_none() {
            socket.add_to_bridge(port.ifindex, &bridge)?;
        }
        Ok(())
    };
    if let Err(error) = ensure() {
        debug!(error = chain(&error), "could not set up bridge {BRIDGE}");
    }
}

/// Gives the room to the veth pair with this host end.
pub(super) fn give(socket: &mut Socket, host_end: u32) {
    let found = socket.link_by_name(BRIDGE);
    let add = |bridge: Link| socket.add_to_bridge(host_end, &bridge);
    if let Err(error) = found.and_then(add) {
        debug!(error = chain(&error), "could not reserve headroom");
    }
}

/// Returns the names of the devices that were there.
pub(super) fn remove(socket: &mut Socket) -> Result<Vec<&'static str>, Error> {
    let mut removed = Vec::new();
    for name in NAMES {
        if let Some(link) = socket.find_link(name)? {
            delete(socket, link.ifindex)?;
            removed.push(name);
        }
    }
    Ok(removed)
}
