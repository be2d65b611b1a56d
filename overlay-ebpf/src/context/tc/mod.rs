//! The packet of a TC program (`struct __sk_buff`) and the helpers that change it.

use core::mem::size_of;

use aya_ebpf::{
    bindings::{
        __sk_buff, BPF_CSUM_LEVEL_DEC, BPF_F_ADJ_ROOM_DECAP_L3_IPV4, BPF_F_ADJ_ROOM_DECAP_L3_IPV6,
        BPF_F_ADJ_ROOM_ENCAP_L2_ETH, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6,
        BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO, BPF_F_ADJ_ROOM_NO_CSUM_RESET,
        BPF_F_CURRENT_NETNS, BPF_F_INGRESS, BPF_F_RECOMPUTE_CSUM, BPF_F_TUNINFO_IPV6,
        BPF_F_ZERO_CSUM_TX, BPF_FIB_LKUP_RET_FRAG_NEEDED, BPF_FIB_LKUP_RET_SUCCESS, TC_ACT_SHOT,
        bpf_adj_room_mode::BPF_ADJ_ROOM_MAC, bpf_redir_neigh, bpf_tunnel_key,
    },
    helpers::{
        bpf_check_mtu, bpf_clone_redirect, bpf_csum_level, bpf_get_hash_recalc,
        bpf_get_prandom_u32, bpf_redirect, bpf_redirect_neigh, bpf_redirect_peer, bpf_sk_fullsock,
        bpf_sk_release, bpf_skb_adjust_room, bpf_skb_change_head, bpf_skb_change_proto,
        bpf_skb_change_tail, bpf_skb_change_type, bpf_skb_get_tunnel_key, bpf_skb_pull_data,
        bpf_skb_set_tunnel_key, bpf_skb_store_bytes, bpf_skb_vlan_pop, bpf_skc_lookup_tcp,
        bpf_tcp_sock,
    },
    programs::TcContext,
};
use overlay_common::{address::Address, encryption, lane::Ends, peer::Peer, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::path_mtu,
    departure::entropy,
    packet::{
        frame::{Bytes, Copied},
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Header, headers},
    },
    response::too_big::flow_label,
};

use super::{AF_INET, AF_INET6, FibLookup, Headroom, fib, padded};
use crate::map::{
    self, config,
    scratch::{self, Filled},
};

mod rewrite;

pub(crate) use rewrite::Change;

/// What a TC program returns.
pub(crate) type Action = i32;

/// `PACKET_HOST` and `PACKET_OTHERHOST` of `include/uapi/linux/if_packet.h`.
const PACKET_HOST: u32 = 0;
const PACKET_OTHERHOST: u32 = 3;

/// `BPF_F_ADJ_ROOM_ENCAP_L2(14)`: the inner frame starts with an Ethernet header.
const ENCAP_L2_ETHERNET: u64 = 14 << 56;

const EALREADY: i64 = 114;

/// `BPF_F_ADJ_ROOM_DECAP_L4_UDP`.
const DECAP_L4_UDP: u64 = 1 << 10;

/// The VLAN's number in the tag of a frame (IEEE 802.1Q).
const VLAN_ID: u32 = 0xfff;

/// Length of a next hop.
const NEXT_HOP: i32 = 20;
/// Length of the tunnel key. Before Linux 5.19 it ends before the local address, and the kernel refuses a longer one.
const TUNNEL_KEY: u32 = size_of::<TunnelKey>() as u32;
/// Length without the local address, which every kernel takes.
const TUNNEL_KEY_SHORT: u32 = TUNNEL_KEY - 16;

headers! {
    /// `struct bpf_tunnel_key`, laid out in bytes so that it can be put together in the scratch space.
    pub struct TunnelKey [44] {
        /// The network, a number in host byte order.
        pub vni: [u8; 4],
        /// IPv4 in host byte order in the first four bytes, or IPv6.
        pub remote: [u8; 16],
        /// DSCP and ECN.
        pub tos: u8,
        /// Hops.
        pub ttl: u8,
        /// Zero.
        pub flags: [u8; 2],
        /// IPv6 flow label.
        pub label: [u8; 4],
        /// Like `remote`; only for sending.
        pub local: [u8; 16],
    }

    /// `struct bpf_redir_neigh`.
    pub struct NextHop [20] {
        /// A number in host byte order.
        pub family: [u8; 4],
        /// IPv4 in the first four bytes, or IPv6; network byte order.
        pub address: [u8; 16],
    }
}

const _: () = assert!(size_of::<TunnelKey>() == size_of::<bpf_tunnel_key>());
const _: () = assert!(size_of::<NextHop>() == size_of::<bpf_redir_neigh>());
const _: () = assert!(size_of::<NextHop>() == NEXT_HOP as usize);

/// The packet of a TC program.
pub(crate) struct Skb(*mut __sk_buff);

// SAFETY: the kernel sets the bounds, and all methods that change the packet take `&mut self`.
unsafe impl Bytes for Skb {
    #[inline(always)]
    fn start(&self) -> *const u8 {
        self.get().data as usize as *const u8
    }

    #[inline(always)]
    fn end(&self) -> *const u8 {
        self.get().data_end as usize as *const u8
    }

    #[inline(always)]
    fn copy<const N: usize>(&self, at: u32) -> Result<Copied<N>, Reason> {
        self.load(at)
    }
}

impl Skb {
    #[inline(always)]
    pub(crate) fn new(context: TcContext) -> Self {
        let TcContext { skb } = context;
        Self(skb.skb)
    }

    #[inline(always)]
    fn get(&self) -> &__sk_buff {
        // SAFETY: the kernel passes a valid context that lives as long as the program runs.
        unsafe { &*self.0 }
    }

    /// Length with the Ethernet header, bytes.
    #[inline(always)]
    pub(crate) fn length(&self) -> u32 {
        self.get().len
    }

    /// The device at which the program is attached.
    #[inline(always)]
    pub(crate) fn ifindex(&self) -> u32 {
        self.get().ifindex
    }

    /// Whether a device has received the packet. At a netkit pair, the program runs while the packet is being sent.
    /// The kernel refuses `redirect_peer` then.
    #[inline(always)]
    pub(crate) fn was_received(&self) -> bool {
        self.get().ingress_ifindex != 0
    }

    #[inline(always)]
    pub(crate) fn priority(&self) -> u32 {
        self.get().priority
    }

    /// The retransmission timeouts in a row of the socket for which the kernel's TCP has made the packet. `None` for other packets.
    #[inline(always)]
    pub(crate) fn timeouts(&self) -> Option<u32> {
        const SOCK_STREAM: u32 = 1;
        // SAFETY: the kernel sets the pointer, and checks each use of it.
        let socket = unsafe { (&raw const self.get().__bindgen_anon_2.sk).read_volatile() };
        if socket.is_null() {
            return None;
        }
        // SAFETY: the packet keeps its socket alive.
        let full = unsafe { bpf_sk_fullsock(socket) };
        // SAFETY: the same.
        let kind = unsafe { full.as_ref() }?.type_;
        // SAFETY: the same. A raw socket for TCP passes this test, too.
        let tcp = unsafe { bpf_tcp_sock(full) };
        // SAFETY: the same.
        let tcp = unsafe { tcp.as_ref() }.filter(|_| kind == SOCK_STREAM)?;
        Some(tcp.icsk_retransmits)
    }

    /// Whether a TCP socket of the host would get the replies to packets with these ends.
    #[inline(never)]
    pub(crate) fn has_tcp_socket(&self, ends: &Ends) -> bool {
        let ports = ends.ports.rotate_left(16).to_be();
        // `bpf_sock_tuple`: source address, destination address and ports.
        let mut tuple = [0_u64; 5];
        let length = if config::local_ipv6().is_unspecified() {
            let word = |address: &Address| u64::from(u32::from_ne_bytes(address.last_four()));
            tuple[0] = word(&ends.destination) | word(&ends.source) << 32;
            tuple[1] = ports.into();
            12
        } else {
            [tuple[0], tuple[1]] = ends.destination.words;
            [tuple[2], tuple[3]] = ends.source.words;
            tuple[4] = ports.into();
            36
        };
        let namespace = i64::from(BPF_F_CURRENT_NETNS).cast_unsigned();
        // SAFETY: the context is valid, and the tuple has the length that is passed.
        let socket = unsafe {
            bpf_skc_lookup_tcp(
                self.0.cast(),
                tuple.as_mut_ptr().cast(),
                length,
                namespace,
                0,
            )
        };
        if socket.is_null() {
            return false;
        }
        // SAFETY: it is released once, and not used afterwards.
        unsafe { bpf_sk_release(socket.cast()) };
        true
    }

    /// Payload bytes of each segment of a GSO packet, or 0.
    #[inline(always)]
    pub(crate) fn gso_size(&self) -> u32 {
        self.get().gso_size
    }

    /// Removes a priority tag (IEEE 802.1Q, VLAN 0): such a frame is for the device that received it. Returns whether
    /// the packet has no VLAN tag now.
    #[inline(always)]
    pub(crate) fn remove_priority_tag(&mut self) -> bool {
        if self.get().vlan_present == 0 {
            return true;
        }
        // SAFETY: the context is valid; no reference into the packet is alive.
        self.get().vlan_tci & VLAN_ID == 0 && unsafe { bpf_skb_vlan_pop(self.0) } == 0
    }

    /// The route by which the kernel would send a packet between these addresses: the device and the next hop.
    #[inline(always)]
    pub(crate) fn route(
        &self,
        source: &Address,
        destination: &Address,
    ) -> Result<(u32, Address), Reason> {
        fib::route(self.0.cast(), source, destination)
    }

    /// The same with the Ethernet addresses, if the kernel knows that of the next hop.
    #[inline(always)]
    pub(crate) fn resolved_route(
        &self,
        source: &Address,
        destination: &Address,
    ) -> Option<Filled<FibLookup>> {
        // With a length, the packet's own is not compared with the MTU.
        let (result, hop) = fib::look_up(self.0.cast(), source, destination, 1).ok()?;
        (result == i64::from(BPF_FIB_LKUP_RET_SUCCESS)).then_some(hop)
    }

    /// Puts room for an Ethernet header before a packet that has none. On an error the packet is unchanged.
    #[inline(always)]
    pub(crate) fn add_ethernet(&mut self) -> Result<(), Reason> {
        // SAFETY: the context is valid; no reference into the packet is alive.
        let result = unsafe { bpf_skb_change_head(self.0, ETHERNET as u32, 0) };
        if result == 0 {
            Ok(())
        } else {
            Err(Reason::Torn)
        }
    }

    /// Whether the Ethernet destination is another host.
    #[inline(always)]
    pub(crate) fn is_for_another_host(&self) -> bool {
        self.get().pkt_type == PACKET_OTHERHOST
    }

    #[inline(always)]
    pub(crate) fn mark(&self) -> u32 {
        self.get().mark
    }

    #[inline(always)]
    pub(crate) fn set_mark(&mut self, mark: u32) {
        // SAFETY: the kernel passes a valid context, of which programs may write this field.
        unsafe { (*self.0).mark = mark };
    }

    /// A number that stays with the packet and its copies (`tc_index`). No route or firewall rule looks at it.
    #[inline(always)]
    pub(crate) fn tc_index(&self) -> u16 {
        self.get().tc_index as u16
    }

    #[inline(always)]
    pub(crate) fn set_tc_index(&mut self, index: u16) {
        // SAFETY: the kernel passes a valid context, of which programs may write this field.
        unsafe { (*self.0).tc_index = index.into() };
    }

    /// Whether the packet has a mark or a VLAN tag, which the flow cache does not look at.
    #[inline(always)]
    pub(crate) fn has_mark_or_vlan(&self) -> bool {
        self.mark() | self.get().vlan_present != 0
    }

    /// Whether the packet has the mark of an inbound xfrm state, and no VLAN tag.
    #[inline(always)]
    pub(crate) fn is_decrypted(&self) -> bool {
        encryption::sender(config::mark(), self.mark()).is_some() && self.get().vlan_present == 0
    }

    /// Clears the mark if it is ours: it is only valid if the kernel or a program has just set it.
    #[inline(always)]
    pub(crate) fn unmark(&mut self) {
        if encryption::is_ours(config::mark(), self.mark()) {
            self.set_mark(0);
        }
    }

    #[inline(always)]
    pub(crate) fn outer_source_port(&self) -> u16 {
        // SAFETY: the context is valid.
        let hash = unsafe { bpf_get_hash_recalc(self.0) };
        entropy::source_port(
            hash,
            config::source_port_first(),
            config::source_port_last(),
        )
    }

    /// Whether there is a device with this index. A redirect to a missing one loses the packet.
    #[inline(always)]
    pub(crate) fn has_device(&self, ifindex: u32) -> bool {
        // Without a length, the helper takes the packet's own.
        let mut mtu = 0_u32;
        // SAFETY: the context is valid; the helper reads and writes one word. Negative results are error numbers, and a
        // packet that is too large is a positive one.
        unsafe { bpf_check_mtu(self.0.cast(), ifindex, &raw mut mtu, 0, 0) >= 0 }
    }

    /// Whether the packet is no GSO packet, and yet longer than its device's MTU: the card has merged segments (LRO).
    #[inline(always)]
    pub(crate) fn exceeds_mtu(&self) -> bool {
        self.exceeds_mtu_of(0)
    }

    /// The same for any device; 0 is the packet's own.
    #[inline(always)]
    pub(crate) fn exceeds_mtu_of(&self, ifindex: u32) -> bool {
        let mut mtu = 0_u32;
        // SAFETY: as above.
        unsafe { bpf_check_mtu(self.0.cast(), ifindex, &raw mut mtu, 0, 0) > 0 }
    }

    /// Sends a copy of the packet out of a device; returns 0 if the device took it. No device has the index 0.
    #[inline(always)]
    pub(crate) fn send_copy(&mut self, ifindex: u32) -> u32 {
        // SAFETY: the context is valid; no reference into the packet is alive.
        unsafe { bpf_clone_redirect(self.0, ifindex, 0).cast_unsigned() as u32 }
    }

    /// Lets a device receive a copy of the packet, after this program has ended. If that fails, the copy is lost.
    #[inline(always)]
    pub(crate) fn receive_copy(&mut self, ifindex: u32) {
        // SAFETY: the context is valid; no reference into the packet is alive.
        unsafe { bpf_clone_redirect(self.0, ifindex, u64::from(BPF_F_INGRESS)) };
    }

    /// Makes the first `length` bytes readable, or all if there are fewer. A GSO packet of whole packets
    /// (`GSO_BY_FRAGS`) stays as it is: its headers are readable, and a pull would add data of the first part.
    #[inline(always)]
    pub(crate) fn pull(&mut self, length: u32) {
        let readable = self.end() as usize - self.start() as usize;
        if readable >= length as usize || readable >= self.length() as usize {
            return;
        }
        if self.gso_size() == path_mtu::GSO_BY_FRAGS {
            return;
        }
        let wanted = if self.length() < length {
            self.length()
        } else {
            length
        };
        // After a failure the packet is unchanged, and reading the missing headers returns an error.
        // SAFETY: the context is valid; no reference into the packet is alive (`&mut self`).
        unsafe { bpf_skb_pull_data(self.0, wanted) };
    }

    /// Writes `header` at `at` bytes.
    #[inline(always)]
    pub(crate) fn store<T: Header>(&mut self, at: u32, header: &T) -> Result<(), Reason> {
        self.store_with(at, header, 0)
    }

    /// Writes `header` at `at` bytes and updates the device's checksum over the whole packet.
    #[inline(always)]
    pub(crate) fn store_summed<T: Header>(&mut self, at: u32, header: &T) -> Result<(), Reason> {
        self.store_with(at, header, u64::from(BPF_F_RECOMPUTE_CSUM))
    }

    #[inline(always)]
    fn store_with<T: Header>(&mut self, at: u32, header: &T, flags: u64) -> Result<(), Reason> {
        let bytes = core::ptr::from_ref(header).cast();
        // SAFETY: the context is valid, `bytes` points to `size_of::<T>()` initialised bytes (`T` has no
        // padding), and no reference into the packet is alive.
        let result =
            unsafe { bpf_skb_store_bytes(self.0, at, bytes, size_of::<T>() as u32, flags) };
        if result == 0 {
            Ok(())
        } else {
            Err(Reason::Torn)
        }
    }

    /// Makes the packet exactly `length` bytes long.
    #[inline(always)]
    pub(crate) fn resize(&mut self, length: u32) -> Result<(), Reason> {
        if self.length() == length {
            return Ok(());
        }
        // SAFETY: the context is valid; no reference into the packet is alive.
        let result = unsafe { bpf_skb_change_tail(self.0, length, 0) };
        if result == 0 {
            Ok(())
        } else {
            Err(Reason::Torn)
        }
    }

    /// Makes the packet at least `length` bytes long, and leaves its contents undefined. The kernel does not let one be
    /// [resized](Self::resize) that it still takes for a tunnel's, as after GRO or an underlay of veth pairs.
    #[inline(always)]
    pub(crate) fn make_room(&mut self, length: u32) -> Result<(), Reason> {
        // If the packet's checksum is unfinished, a card would finish it in the new contents, and spoil theirs. The
        // kernel forgets that once the place where the sum starts is removed. Bytes.
        const BEYOND_HEADERS: u32 = 128;

        if self.resize(length + BEYOND_HEADERS).is_ok() {
            let removed = self.adjust(-BEYOND_HEADERS.cast_signed(), 0);
            return removed.or(Err(Reason::Torn));
        }
        let missing = length.saturating_sub(self.length());
        let is_done =
            self.gso_size() == 0 && (missing == 0 || self.adjust(missing.cast_signed(), 0).is_ok());
        is_done.then_some(()).ok_or(Reason::Torn)
    }

    /// Makes room for outer headers behind the Ethernet header, and tells the kernel what they are so
    /// that it can segment. On an error the packet is as it was.
    #[inline(always)]
    pub(crate) fn encapsulate(&mut self, headroom: Headroom) -> Result<(), i64> {
        let common = u64::from(
            BPF_F_ADJ_ROOM_FIXED_GSO
                | BPF_F_ADJ_ROOM_ENCAP_L4_UDP
                | BPF_F_ADJ_ROOM_ENCAP_L2_ETH
                | BPF_F_ADJ_ROOM_NO_CSUM_RESET,
        ) | ENCAP_L2_ETHERNET;
        let family = match headroom {
            Headroom::V4 => BPF_F_ADJ_ROOM_ENCAP_L3_IPV4,
            Headroom::V6 => BPF_F_ADJ_ROOM_ENCAP_L3_IPV6,
        };
        self.adjust(headroom.bytes(), common | u64::from(family))
    }

    /// Makes the same room in a single packet that the kernel still takes for a tunnel's, and tells it nothing.
    #[inline(always)]
    pub(crate) fn encapsulate_again(
        &mut self,
        headroom: Headroom,
        is_inner_v4: bool,
    ) -> Result<(), Reason> {
        // A change of the protocol adds or removes the 20 bytes by which the headers of the families differ.
        let of_inner = if is_inner_v4 {
            Headroom::V4
        } else {
            Headroom::V6
        };
        if self.adjust(of_inner.bytes(), 0).is_err() {
            return Err(Reason::Torn);
        }
        let outer = match (headroom, is_inner_v4) {
            (Headroom::V4, true) | (Headroom::V6, false) => return Ok(()),
            (Headroom::V4, false) => ETHERTYPE_IPV4,
            (Headroom::V6, true) => ETHERTYPE_IPV6,
        };
        self.change_protocol(outer.get())
    }

    /// Makes an IP header as long as one of the other family, which has this `EtherType`.
    #[inline(always)]
    pub(crate) fn change_protocol(&mut self, ethertype: u16) -> Result<(), Reason> {
        // SAFETY: the context is valid; no reference into the packet is alive.
        let result = unsafe { bpf_skb_change_proto(self.0, ethertype.to_be(), 0) };
        (result == 0).then_some(()).ok_or(Reason::Torn)
    }

    /// Removes the outer headers. `is_inner_v4` matters if the families differ. On an error the packet is unchanged.
    ///
    /// A GSO packet must forget its tunnel if the kernel or a card `may_split` it later. That fails before Linux 7.3.
    #[inline(always)]
    pub(crate) fn decapsulate(
        &mut self,
        headroom: Headroom,
        is_inner_v4: bool,
        may_split: impl FnOnce() -> bool,
    ) -> Result<(), i64> {
        let common = u64::from(BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET);
        let (bytes, family) = match (headroom, is_inner_v4) {
            (Headroom::V4, true) => (-50, 0),
            (Headroom::V4, false) => (-50, BPF_F_ADJ_ROOM_DECAP_L3_IPV6),
            (Headroom::V6, true) => (-70, BPF_F_ADJ_ROOM_DECAP_L3_IPV4),
            (Headroom::V6, false) => (-70, 0),
        };
        let flags = common | u64::from(family);
        if self.gso_size() == 0 {
            self.adjust(bytes, flags)?;
        } else if let Err(error) = self.adjust(bytes, flags | DECAP_L4_UDP) {
            if may_split() {
                return Err(error);
            }
            self.adjust(bytes, flags)?;
        }
        // If the device has verified the checksums, it counts one level more than is left. The call fails if nothing
        // was verified, which does no harm.
        // SAFETY: the context is valid.
        unsafe { bpf_csum_level(self.0, u64::from(BPF_CSUM_LEVEL_DEC)) };
        Ok(())
    }

    /// Whether this is a GSO packet that the kernel has marked as encapsulated.
    #[inline(always)]
    pub(crate) fn is_tunnel_gso(&mut self) -> bool {
        // An inner header that does not fit into no room is refused in any case, but only after this check.
        let impossible =
            u64::from(BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4) | ENCAP_L2_ETHERNET;
        self.gso_size() != 0 && self.adjust(0, impossible) == Err(-EALREADY)
    }

    #[inline(always)]
    fn adjust(&mut self, bytes: i32, flags: u64) -> Result<(), i64> {
        // SAFETY: the context is valid; no reference into the packet is alive.
        let result = unsafe { bpf_skb_adjust_room(self.0, bytes, BPF_ADJ_ROOM_MAC, flags) };
        if result == 0 { Ok(()) } else { Err(result) }
    }

    /// Sets the packet type to "for this host". Before Linux 6.15 `redirect_peer` keeps the type that the first
    /// device set, and a packet for another host would be dropped.
    #[inline(always)]
    pub(crate) fn set_packet_host(&mut self) {
        if self.get().pkt_type != PACKET_HOST {
            // SAFETY: the context is valid. PACKET_HOST is always allowed.
            unsafe { bpf_skb_change_type(self.0, PACKET_HOST) };
        }
    }

    /// The MTU that the host's routing table has for a path, bytes, or the largest number.
    #[inline(always)]
    pub(crate) fn route_mtu(&self, source: &Address, destination: &Address) -> u32 {
        match fib::look_up(self.0.cast(), source, destination, u16::MAX) {
            Ok((result, hop)) if result == i64::from(BPF_FIB_LKUP_RET_FRAG_NEEDED) => {
                u16::from_ne_bytes(hop.length).into()
            }
            _ => u32::MAX,
        }
    }

    /// Tells the collect-metadata vxlan device where the packet goes.
    #[inline(always)]
    pub(crate) fn set_tunnel(&mut self, vni: u32, peer: &Peer) -> Result<(), Reason> {
        self.set_tunnel_with(vni, peer, 0, 0)
    }

    /// The same for a packet whose flow also has packets that the programs encapsulate. With another flow label or a UDP checksum,
    /// routers and the receiver's GRO would see two flows, and reorder them.
    #[inline(never)]
    pub(crate) fn set_tunnel_like_native(&mut self, vni: u32, peer: &Peer) -> Result<(), Reason> {
        self.set_tunnel_with(vni, peer, self.outer_source_port(), BPF_F_ZERO_CSUM_TX)
    }

    #[inline(always)]
    fn set_tunnel_with(
        &mut self,
        vni: u32,
        peer: &Peer,
        port: u16,
        flags: u32,
    ) -> Result<(), Reason> {
        let is_v4 = map::peer::is_v4(peer);
        let key = scratch::fill(|key: &mut TunnelKey| {
            key.vni = vni.to_ne_bytes();
            (key.tos, key.ttl, key.flags, key.label) = (0, 64, [0; 2], [0; 4]);
            if is_v4 {
                key.remote = padded(host_order(peer.remote));
                key.local = padded(host_order(peer.local));
            } else {
                (key.remote, key.local) = (peer.remote.bytes(), peer.local.bytes());
                key.label = flow_label(map::path::secret(), port).to_ne_bytes();
            }
        })?;
        let flags = u64::from(flags | if is_v4 { 0 } else { BPF_F_TUNINFO_IPV6 });
        let key = core::ptr::from_ref(&*key).cast_mut().cast();
        // SAFETY: the context is valid; the helper reads `TUNNEL_KEY` initialised bytes and writes none.
        let mut result = unsafe { bpf_skb_set_tunnel_key(self.0, key, TUNNEL_KEY, flags) };
        if result != 0 {
            // An old kernel, which takes the outer source from the route.
            // SAFETY: as above, with fewer bytes.
            result = unsafe { bpf_skb_set_tunnel_key(self.0, key, TUNNEL_KEY_SHORT, flags) };
        }
        if result == 0 {
            Ok(())
        } else {
            Err(Reason::Torn)
        }
    }

    /// The sender and the network of a packet that the vxlan device has decapsulated.
    #[inline(always)]
    pub(crate) fn tunnel(&self) -> Option<(Address, u32)> {
        if let Some(key) = self.tunnel_key(0) {
            let [a, b, c, d, ..] = key.remote;
            let remote = u32::from_ne_bytes([a, b, c, d]).to_be_bytes();
            return Some((Address::from_v4(remote), u32::from_ne_bytes(key.vni)));
        }
        let key = self.tunnel_key(u64::from(BPF_F_TUNINFO_IPV6))?;
        Some((Address::from_v6(key.remote), u32::from_ne_bytes(key.vni)))
    }

    #[inline(always)]
    fn tunnel_key(&self, flags: u64) -> Option<Filled<TunnelKey>> {
        let mut result = 0;
        let key = scratch::fill(|key: &mut TunnelKey| {
            let key = core::ptr::from_mut(key).cast();
            // SAFETY: the context is valid and `key` is longer than said. Nobody reads the rest.
            result = unsafe { bpf_skb_get_tunnel_key(self.0, key, TUNNEL_KEY_SHORT, flags) };
        });
        if result == 0 { key.ok() } else { None }
    }
}

/// An IPv4 address as `struct bpf_tunnel_key` keeps it: a number in host byte order.
#[inline(always)]
fn host_order(address: Address) -> [u8; 4] {
    u32::from_be_bytes(address.last_four()).to_ne_bytes()
}

/// A random number, for the identification of outer IPv4 headers.
#[inline(always)]
pub(crate) fn random() -> u32 {
    // SAFETY: takes no argument.
    unsafe { bpf_get_prandom_u32() }
}

/// Sends the packet out of a device.
#[inline(always)]
pub(crate) fn redirect(ifindex: u32) -> Action {
    // SAFETY: takes integers only.
    (unsafe { bpf_redirect(ifindex, 0) }) as Action
}

/// Lets a device receive the packet as if it had come from outside.
#[inline(always)]
pub(crate) fn receive(ifindex: u32) -> Action {
    // SAFETY: takes integers only.
    (unsafe { bpf_redirect(ifindex, u64::from(BPF_F_INGRESS)) }) as Action
}

/// Hands the packet to the other end of a veth pair, as if it had been received there.
#[inline(always)]
pub(crate) fn redirect_peer(ifindex: u32) -> Action {
    // SAFETY: takes integers only.
    (unsafe { bpf_redirect_peer(ifindex, 0) }) as Action
}

/// Sends the packet out of a device with the Ethernet header that the next hop needs.
#[inline(always)]
pub(crate) fn redirect_neighbour(ifindex: u32, next_hop: Address) -> Action {
    if next_hop.is_unspecified() {
        // SAFETY: without parameters the helper looks the route up itself.
        return (unsafe { bpf_redirect_neigh(ifindex, core::ptr::null_mut(), 0, 0) }) as Action;
    }
    let hop = scratch::fill(|hop: &mut NextHop| {
        if next_hop.is_v4() {
            hop.family = AF_INET.to_ne_bytes();
            hop.address = padded(next_hop.last_four());
        } else {
            hop.family = AF_INET6.to_ne_bytes();
            hop.address = next_hop.bytes();
        }
    });
    let Ok(hop) = hop else {
        return TC_ACT_SHOT;
    };
    let hop = core::ptr::from_ref(&*hop).cast_mut().cast();
    // SAFETY: the helper reads as many initialised bytes as said and writes none.
    (unsafe { bpf_redirect_neigh(ifindex, hop, NEXT_HOP, 0) }) as Action
}
