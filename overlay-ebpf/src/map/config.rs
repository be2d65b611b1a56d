//! The read-only settings that the agent gives at load.

use overlay_common::{address::Address, config::Config};

/// The agent overwrites it before it loads the programs, so the verifier knows the values.
#[unsafe(no_mangle)]
static CONFIG: Config = Config {
    local_ipv4: Address::UNSPECIFIED,
    local_ipv6: Address::UNSPECIFIED,
    tunnel_ifindex: 0,
    event_sample: 0,
    port: 0,
    source_port_first: 0,
    source_port_last: 0,
    decap_l3: 0,
    mark: 0,
    set_retval: 0,
    packet_lb: 0,
    earlier_flows: 0,
    kernel_vxlan: 0,
    container_sockets: 0,
    cache_ticks: 0,
    flows: 0,
    shards: 0,
    shard_length: 0,
    flow_batch: 0,
    lane_port: 0,
    _reserved: [0; 3],
};

/// Declares a reader for each field. Volatile, because the compiler must not assume the zeros above.
macro_rules! settings {
    ($( $(#[$meta:meta])* $field:ident : $type:ty; )+) => {$(
        $(#[$meta])*
        #[inline(always)]
        pub(crate) fn $field() -> $type {
            // SAFETY: a valid, aligned, initialised field of a static.
            unsafe { core::ptr::read_volatile(&raw const CONFIG.$field) }
        }
    )+};
}

settings! {
    /// This node's IPv4 data-path address.
    local_ipv4: Address;
    /// This node's IPv6 data-path address.
    local_ipv6: Address;
    /// The collect-metadata vxlan device.
    tunnel_ifindex: u32;
    /// One of this many drops of a reason becomes an event; 0: none.
    event_sample: u32;
    /// UDP port of VXLAN.
    port: u16;
    /// First outer source port.
    source_port_first: u16;
    /// Last outer source port.
    source_port_last: u16;
    /// Whether the kernel can decapsulate one family in the other.
    decap_l3: u16;
    /// Our part of packets' marks.
    mark: u32;
    /// Whether a socket program can return an error number.
    set_retval: u16;
    /// Whether packets to virtual addresses are balanced.
    packet_lb: u16;
    /// Whether earlier programs with flow tables of their own are still attached.
    earlier_flows: u16;
    /// Whether VXLAN is left to the kernel's device.
    kernel_vxlan: u16;
    /// Whether containers' sockets are redirected from virtual addresses to tasks.
    container_sockets: u16;
    /// How long an entry of the flow cache is used.
    cache_ticks: u16;
    /// The capacity of `FLOW`.
    flows: u32;
    /// The shards of `FLOW_QUEUE`.
    shards: u32;
    /// Entries in each of them.
    shard_length: u32;
    /// How many changes of a counter a CPU gathers.
    flow_batch: u32;
    /// TCP port of lanes.
    lane_port: u16;
}
