//! The Ethernet addresses of the agent's own interfaces. cloud-init fails on a host where two interfaces share one.

use overlay_model::MacAddress;

/// Also that of the DNS server in its namespace, so that the programs write the same header for both.
pub(super) const NEAR: MacAddress = fixed(2);
pub(super) const DNS: MacAddress = fixed(3);
pub(super) const FAR: MacAddress = fixed(4);
pub(super) const PROBES: [MacAddress; 2] = [fixed(5), fixed(6)];
/// Of the next hop behind the gateway, on Docker's bridge. The bridge keeps frames for a port's own address.
pub(super) const NEXT_HOP: MacAddress = fixed(7);

/// Of a bridge for headroom, which would otherwise take the address of a port.
pub(super) const fn bridge(number: u16) -> MacAddress {
    fixed(0x100 + number)
}

const fn fixed(number: u16) -> MacAddress {
    let [high, low] = number.to_be_bytes();
    MacAddress([0x02, 0x42, 0, 0, high, low])
}

pub(super) fn is_fixed(mac: MacAddress) -> bool {
    mac.0[..4] == NEAR.0[..4]
}
