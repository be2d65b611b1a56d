//! A container's gateway stands for its host. The host knows the gateways of all networks by one [address](gateway_address) of its own.

use overlay_common::{address::Address, interface::Interface, node::gateway_address};
use overlay_ebpf::decision::socket::is_same;

use crate::map;

/// Whether an address is that one.
#[inline(always)]
pub(in crate::program) fn is_of_host(address: &Address) -> bool {
    is_same(address, &gateway_address(true)) || is_same(address, &gateway_address(false))
}

/// `::` if the container has none.
#[inline(always)]
fn of(interface: &Interface, is_v4: bool) -> Address {
    if is_v4 && u32::from_ne_bytes(interface.gateway_ipv4) != 0 {
        return Address::from_v4(interface.gateway_ipv4);
    }
    match map::network::get(interface.vni) {
        Some(network) if is_v4 => network.gateway_ipv4,
        Some(network) => network.gateway_ipv6,
        None => Address::UNSPECIFIED,
    }
}

/// Whether an address is the container's gateway.
#[inline(never)]
pub(in crate::program) fn is_of(interface: &Interface, address: &Address) -> bool {
    is_same(&of(interface, address.is_v4()), address)
}

/// Writes the gateway of the container behind a host end.
#[inline(never)]
pub(in crate::program) fn read(ifindex: u32, is_v4: bool, gateway: &mut Address) {
    if let Some(interface) = map::interface::get(ifindex) {
        *gateway = of(interface, is_v4);
    }
}
