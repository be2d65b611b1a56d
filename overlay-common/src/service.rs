//! Virtual addresses, published ports, and the backends behind them.

use crate::{address::Address, shared::shared};

/// Slots in one entry of `RING`.
pub const SLOTS: usize = 32;

shared! {
    /// A part of `RING`, in which each slot holds a backend's number. A flow's hash chooses the slot
    /// (Maglev: Eisenbud et al., NSDI 2016, 3.4).
    pub struct Ring [8] {
        /// Number of the first slot, a multiple of [`SLOTS`]. If `size` is [`RING_SINGLE`]: the number of the
        /// backend.
        pub first: u32,
        /// Slots; 0 if there is no backend for new flows.
        pub size: u32,
    }

    /// Value of `RING`. It has several slots, because a ring has hundreds and each write is a system call.
    pub struct Slots [128] {
        /// Backends' numbers; 0: none.
        pub backends: [u32; SLOTS],
    }

    /// Value, keyed by the VIP's `EndpointKey`.
    pub struct Vip [16] {
        /// Backends for new flows.
        pub ring: Ring,
        /// Number of the service, given by the agent, never 0.
        pub service: u32,
        /// `VIP_` flags.
        pub flags: u32,
    }

    /// Key: a published port of this node.
    pub struct PortKey [24] {
        /// The address at which the port is published, or [`EVERY_IPV4`] or [`EVERY_IPV6`]. Each family has an entry
        /// of its own, because a backend has only one address.
        pub address: Address,
        /// The port, big-endian.
        pub port: [u8; 2],
        /// IP protocol: 6, 17 or 132.
        pub protocol: u8,
        /// Zero.
        pub _reserved: u8,
        /// How many ports follow `port`, big-endian: the key is that of a whole range, which only `PORT_RANGE` names.
        /// 0: a single port.
        pub following: [u8; 2],
        /// Zero.
        pub _unused: [u8; 2],
    }

    /// Key of `PORT_RANGE`, a longest-prefix table, without the prefix length: ports with the same first bits. A range
    /// takes several, but not more than 30.
    pub struct PortRangeKey [22] {
        /// IP protocol, and zeros: the address is aligned behind them and the prefix length.
        pub protocol: [u8; 4],
        /// As in [`PortKey`].
        pub address: [u8; 16],
        /// The port, big-endian.
        pub port: [u8; 2],
    }

    /// Value of `PORT_RANGE`: the range, whose [`PortKey`] has the same address and protocol.
    pub struct PortRange [4] {
        /// [`PortKey::port`] of the range.
        pub first: [u8; 2],
        /// [`PortKey::following`].
        pub following: [u8; 2],
    }

    /// Key of `CLIENT`, a longest-prefix table, without the prefix length: clients that may use a published port with
    /// [`PORT_RESTRICTED`].
    pub struct ClientKey [44] {
        /// IP protocol, and zeros.
        pub protocol: [u8; 4],
        /// [`PortKey::address`] of the published port.
        pub address: [u8; 16],
        /// [`PortKey::port`].
        pub port: [u8; 2],
        /// [`PortKey::following`].
        pub following: [u8; 2],
        /// Zero.
        pub _reserved: [u8; 4],
        /// First address of the clients.
        pub client: [u8; 16],
    }

    /// Value: the service at a published port.
    pub struct Port [32] {
        /// Backends on all nodes.
        pub everywhere: Ring,
        /// The backends on this node.
        pub here: Ring,
        pub service: u32,
        /// The network in which the backends' addresses are.
        pub vni: u32,
        /// Port of the backends, big-endian; of a range, the one that belongs to `first`.
        pub target: [u8; 2],
        /// `PORT_` flags.
        pub flags: u16,
        /// The first port of a range, big-endian; 0: it is a single port.
        pub first: [u8; 2],
        /// [`PortKey::following`].
        pub following: [u8; 2],
    }

    /// Value: a task that may still get packets. The key is the backend's number (`u32`, given by the agent, never 0,
    /// never used again). Flows to a missing number are dead.
    pub struct Backend [32] {
        /// The task's address.
        pub address: Address,
        /// The network in which it is.
        pub vni: u32,
        /// Key into `PEER`, or 0 for this node.
        pub peer: u32,
        pub service: u32,
        /// If the service has published ports: a backend on the same node in the service's next network, or 0.
        pub next: u32,
    }

    /// Key of `LOCAL_TASK`: a backend on this node, by what an entry node of the routing mesh knows of it.
    pub struct TaskKey [24] {
        pub address: Address,
        pub vni: u32,
        pub service: u32,
    }
}

/// [`Ring::size`] of a ring that has one backend and takes no slot.
pub const RING_SINGLE: u32 = u32::MAX;

/// [`PortKey::address`]: every IPv4 address of this node.
pub const EVERY_IPV4: Address = Address::from_v4([0; 4]);
/// [`PortKey::address`]: every IPv6 address of this node.
pub const EVERY_IPV6: Address = Address::UNSPECIFIED;

/// [`PortKey::address`]: every address of this one's family.
#[inline(always)]
pub const fn wildcard_for(address: &Address) -> Address {
    if address.is_v4() {
        EVERY_IPV4
    } else {
        EVERY_IPV6
    }
}

/// [`Port::flags`]: the backend's node replies to the client directly, not through the entry node.
pub const PORT_DIRECT_RETURN: u16 = 1;
/// [`Port::flags`]: only backends of this node are chosen.
pub const PORT_HOST: u16 = 2;
/// [`Port::flags`]: nodes encrypt its packets when they send them to each other.
pub const PORT_ENCRYPTED: u16 = 4;
/// [`Port::flags`]: only clients in `CLIENT` may use it.
pub const PORT_RESTRICTED: u16 = 8;
/// [`Port::flags`]: [`client_hash`] chooses the backend.
pub const PORT_BY_CLIENT: u16 = 16;
/// [`Port::flags`]: Docker's routing mesh publishes it too, so dockerd must be able to bind it.
pub const PORT_OF_DOCKER: u16 = 32;
/// [`Port::flags`]: its clients may get a task of another node.
pub const PORT_REMOTE_TASKS: u16 = 64;

/// [`Vip::service`] of the address of a task that has ended.
pub const RELEASED: u32 = 0x7fff_ffff;

/// [`Vip::flags`]: [`client_hash`] chooses the backend.
pub const VIP_BY_CLIENT: u32 = 1;

/// The hash that keeps a client with one backend. It must be the same on every node and in every release.
#[inline(always)]
pub const fn client_hash(client: &Address) -> u32 {
    let hash = mixed(0x9e37_79b9_7f4a_7c15, u64::from_be(client.words[0]));
    let hash = mixed(hash, u64::from_be(client.words[1]));
    (mixed(hash, 0) >> 32) as u32
}

/// One step of a hash: the multiplier and the shift are those of `MurmurHash3`'s last mix.
#[inline(always)]
pub const fn mixed(hash: u64, word: u64) -> u64 {
    let product = (hash ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd);
    product ^ product >> 33
}

impl PortKey {
    /// The key of a single port.
    #[inline(always)]
    pub const fn single(address: Address, protocol: u8, port: [u8; 2]) -> Self {
        Self {
            address,
            port,
            protocol,
            _reserved: 0,
            following: [0; 2],
            _unused: [0; 2],
        }
    }

    /// The key of the range that has this port, if it is the one that `PORT_RANGE` names.
    #[inline(always)]
    #[must_use]
    pub const fn of_range(&self, range: PortRange) -> Self {
        Self {
            port: range.first,
            following: range.following,
            ..*self
        }
    }
}

impl PortRangeKey {
    /// Bits before the port.
    pub const FIXED_BITS: u32 = 160;
    /// Bits of a whole key.
    pub const BITS: u32 = 176;

    /// The key with which a port is looked up, or the ports with its first bits are stored.
    #[inline(always)]
    pub const fn new(key: &PortKey) -> Self {
        Self {
            protocol: u32::to_le_bytes(key.protocol as u32),
            address: key.address.bytes(),
            port: key.port,
        }
    }
}

impl ClientKey {
    /// Bits before the client's address.
    pub const FIXED_BITS: u32 = 224;
    /// Bits of a whole key.
    pub const BITS: u32 = 352;

    /// The key with which a client of a published port is looked up, or a block of clients is stored.
    #[inline(always)]
    pub const fn new(key: &PortKey, client: Address) -> Self {
        Self {
            protocol: u32::to_le_bytes(key.protocol as u32),
            address: key.address.bytes(),
            port: key.port,
            following: key.following,
            _reserved: [0; 4],
            client: client.bytes(),
        }
    }
}

impl Port {
    /// Its key, if it is published at `address` and has `port`.
    #[inline(always)]
    pub const fn key(&self, address: Address, protocol: u8, port: [u8; 2]) -> PortKey {
        let is_single = u16::from_be_bytes(self.first) == 0;
        PortKey {
            address,
            port: if is_single { port } else { self.first },
            protocol,
            _reserved: 0,
            following: self.following,
            _unused: [0; 2],
        }
    }

    /// The port of the backends behind `port`, both big-endian.
    #[inline(always)]
    pub const fn target_of(&self, port: [u8; 2]) -> [u8; 2] {
        let first = u16::from_be_bytes(self.first);
        if first == 0 {
            return self.target;
        }
        let offset = u16::from_be_bytes(port).wrapping_sub(first);
        u16::from_be_bytes(self.target)
            .wrapping_add(offset)
            .to_be_bytes()
    }
}

impl Ring {
    /// The slot that a hash chooses: the entry of `RING`, and the index in it.
    #[inline(always)]
    pub const fn slot(self, hash: u32) -> Option<(u32, usize)> {
        if self.size == 0 {
            return None;
        }
        let slot = self.first.wrapping_add(hash % self.size);
        Some((slot / SLOTS as u32, slot as usize % SLOTS))
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros as _;

    use super::*;

    #[test]
    fn neighbouring_clients_are_spread_evenly_and_alike_in_every_release() {
        let hash = |number: u16| {
            let [high, low] = number.to_be_bytes();
            client_hash(&Address::from_v4([10, 0, high, low]))
        };
        let mut slots = [0_u32; 5];
        for number in 0..10_000 {
            slots[hash(number) as usize % 5] += 1;
        }

        assert!(
            slots.iter().all(|count| (1880..=2120).contains(count)),
            "{slots:?}"
        );
        assert_eq!(hash(2), 0x368b_2b69);
    }

    #[test]
    fn a_range_leads_port_by_port() {
        let single = Port {
            target: 80_u16.to_be_bytes(),
            ..Port::new_zeroed()
        };
        let range = Port {
            first: 8000_u16.to_be_bytes(),
            ..single
        };
        let target = |port: &Port, of: u16| u16::from_be_bytes(port.target_of(of.to_be_bytes()));

        assert_eq!(target(&single, 8080), 80);
        assert_eq!(
            [8000, 8001, 8010].map(|port| target(&range, port)),
            [80, 81, 90]
        );
    }
}
