//! The Ethernet addresses of neighbours.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    route::{NOBODY, Route},
    switch::{Learned, StationKey, mac_number},
};
use overlay_ebpf::arrival::{switch, switch::GATEWAY};
use zerocopy::FromZeros as _;

use super::next_hop::{self, Holder, Station};
use crate::map;

/// The [`mac_number`] with which ARP requests and neighbour solicitations for `target` are answered; 0 if only an
/// endpoint without a source check may have it.
#[inline(never)]
pub(in crate::program) fn mac_of(vni: u32, target: &Address) -> u64 {
    let key = EndpointKey::new(vni, *target);
    if let Some(endpoint) = map::endpoint::get(&key) {
        return mac_number(&endpoint.mac);
    }
    if is_gateway(vni, target) {
        return GATEWAY;
    }
    if let Some(route) = map::route::get(&key)
        && route.peer != NOBODY
    {
        let mac = remote_mac(route, target);
        if !target.is_v4() || mac != switch::derived(target) {
            // The container may use it as a next hop.
            let place = Learned {
                address: *target,
                ifindex: 0,
                peer: 0,
            };
            map::switch::learn(&StationKey::new(vni, mac), &place);
        }
        return mac;
    }
    if map::service::vip(&key).is_some() {
        return switch::derived(target);
    }
    let mac = switch::mac_of_link_local(target);
    let mut station = Station::new_zeroed();
    let is_in_use = mac != 0
        && matches!(
            next_hop::lookup(vni, mac, &mut station),
            Holder::Local | Holder::Remote
        );
    if is_in_use { mac } else { 0 }
}

/// The [`mac_number`] of a remote endpoint. The receiving node writes the real address, so the derived one is enough if
/// our own program receives.
#[inline(always)]
pub(in crate::program) fn remote_mac(route: &Route, address: &Address) -> u64 {
    match mac_number(&route.mac) {
        0 => switch::derived(address),
        mac => mac,
    }
}

#[inline(always)]
pub(in crate::program) fn is_gateway(vni: u32, target: &Address) -> bool {
    map::network::get(vni)
        .is_some_and(|network| network.gateway_ipv4 == *target || network.gateway_ipv6 == *target)
}
