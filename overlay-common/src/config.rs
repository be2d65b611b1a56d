//! Settings that are fixed when the programs are loaded.

use crate::{address::Address, shared::shared};

shared! {
    /// The read-only global of the programs, frozen at load so that the verifier removes disabled code.
    pub struct Config [88] {
        /// This node's IPv4 data-path address (mapped), or `::`.
        pub local_ipv4: Address,
        /// This node's IPv6 data-path address, or `::`.
        pub local_ipv6: Address,
        /// Index of the collect-metadata vxlan device.
        pub tunnel_ifindex: u32,
        /// One of this many drops of each reason becomes an event; 0 turns events off.
        pub event_sample: u32,
        /// UDP port of VXLAN, host byte order.
        pub port: u16,
        /// First outer source port, host byte order.
        pub source_port_first: u16,
        /// Last outer source port, host byte order.
        pub source_port_last: u16,
        /// 1 if `bpf_skb_adjust_room` knows `DECAP_L3_*` (Linux 6.3), else 0.
        pub decap_l3: u16,
        /// 1 if a socket program can return an error number (Linux 5.18), else 0.
        pub set_retval: u16,
        /// 1 if packets to virtual addresses are balanced, else 0.
        pub packet_lb: u16,
        /// Our part of packets' marks, see [`crate::encryption`].
        pub mark: u32,
        /// 1 while the programs take over from others that have flow tables of their own, else 0.
        pub earlier_flows: u16,
        /// 1 if VXLAN is left to the kernel's device, else 0.
        pub kernel_vxlan: u16,
        /// 1 if containers' sockets are redirected from virtual addresses to tasks, else 0.
        pub container_sockets: u16,
        /// How long an entry of the flow cache is used, in the kernel's ticks (jiffies); 0: not at all.
        pub cache_ticks: u16,
        /// The capacity of `FLOW`.
        pub flows: u32,
        /// The number of shards in `FLOW_QUEUE`, and the entries of each.
        pub shards: u32,
        pub shard_length: u32,
        /// See [`crate::flow::quota::batch`].
        pub flow_batch: u32,
        /// The TCP port of [lanes](crate::lane), host byte order.
        pub lane_port: u16,
        pub _reserved: [u16; 3],
    }
}
