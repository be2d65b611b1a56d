//! The endpoint behind a host-side interface, and the source addresses that it may use.

use crate::{
    address::{Address, Mac},
    shared::shared,
};

shared! {
    /// Value, keyed by the interface index of the host end.
    pub struct Interface [80] {
        /// The only IPv4 source that the container may use (mapped), or `::` for none.
        pub ipv4: Address,
        /// The only routable IPv6 source that the container may use, or `::` for none.
        pub ipv6: Address,
        /// The container's IPv4 transit address (mapped), which replaces its own outside, or `::`.
        pub transit_ipv4: Address,
        /// The container's IPv6 transit address, which replaces its own outside, or `::`.
        pub transit_ipv6: Address,
        /// VXLAN network identifier, host byte order.
        pub vni: u32,
        /// The only Ethernet source that the container may use.
        pub mac: Mac,
        /// `INTERFACE_` flags.
        pub flags: u16,
        /// The gateway of its IPv4 subnet; zero if that is the network's first gateway.
        pub gateway_ipv4: [u8; 4],
    }
}

/// [`Interface::flags`]: its network is encrypted on the underlay.
pub const INTERFACE_ENCRYPTED: u16 = 1;

/// [`Interface::flags`]: it may also send from addresses that belong to nobody else.
pub const INTERFACE_UNCHECKED: u16 = 2;

/// [`Interface::flags`]: it has an entry in `POLICY`, or is about to get one.
pub const INTERFACE_POLICY: u16 = 4;

/// [`Interface::flags`]: only its policy needs its packets at the host end, so allowed flows may skip that.
pub const INTERFACE_SHORTCUT: u16 = 8;

/// [`Interface::flags`]: its container has Docker's gateway, so it must not get past the host's rules for that through ours.
pub const INTERFACE_DOCKER_GATEWAY: u16 = 16;

/// [`Interface::flags`]: nobody has asked for [`INTERFACE_UNCHECKED`], so no rule may trust the addresses that it borrows.
pub const INTERFACE_PRESUMED_ROUTER: u16 = 32;
