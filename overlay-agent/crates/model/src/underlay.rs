//! Routes over the underlay.

use std::{iter::once, net::IpAddr};

use serde::{Deserialize, Serialize};

/// The host's route to a peer over the underlay.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct UnderlayRoute {
    /// The underlay device.
    pub ifindex: u32,
    /// The gateway, or the peer itself if it is on the link.
    pub next_hop: IpAddr,
    /// Largest outer layer-3 packet, bytes: the route's MTU, else the device's; less what the host's own `IPsec` adds.
    pub mtu: u32,
    /// Whether the device carries Ethernet frames, which native encapsulation requires.
    pub is_ethernet: bool,
    /// The other devices of a route with several paths, padded with 0.
    pub other_devices: [u32; Self::MAX_DEVICES - 1],
    /// What the host's own xfrm policies do with VXLAN to the peer.
    pub outbound: HostPolicy,
    /// What they do with VXLAN from the peer.
    pub inbound: HostPolicy,
    /// Whether the agent's ESP to the peer travels in UDP.
    #[serde(default)]
    pub is_esp_in_udp: bool,
    /// Whether its NIC segments the packets of the kernel's vxlan device, but not those that the programs encapsulate.
    #[serde(default)]
    pub only_offloads_device: bool,
    /// Whether its NIC segments TCP, but not inside the packets that the programs encapsulate.
    #[serde(default)]
    pub lacks_offload: bool,
}

impl UnderlayRoute {
    /// The most devices at which the programs decapsulate a peer's packets. The kernel does it at further ones.
    pub const MAX_DEVICES: usize = 4;

    /// The devices that lead to the peer.
    pub fn devices(&self) -> impl Iterator<Item = u32> + use<> {
        let others = self.other_devices.into_iter();
        once(self.ifindex).chain(others.filter(|ifindex| *ifindex != 0))
    }

    /// Whether the host's own xfrm policies concern VXLAN in either direction. Only the kernel's device obeys them.
    pub fn has_host_policy(&self) -> bool {
        self.outbound != HostPolicy::None || self.inbound != HostPolicy::None
    }
}

/// What the xfrm (`IPsec`) policies of other programs do with the VXLAN packets between two nodes, in one direction.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum HostPolicy {
    /// They let all of them pass as they are.
    #[default]
    None,
    /// They protect or block some of them, or protect all.
    Selects,
    /// They block all of them.
    Blocks,
}

/// Whether an address is link-local, so that every device may have the same one.
pub fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}
