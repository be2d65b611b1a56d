//! Services: the backends of virtual addresses and published ports.

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{Array, HashMap, LpmTrie},
};
use overlay_common::{
    address::Address,
    cache::{PORT_WORDS, port_bit},
    deadline::Deadline,
    endpoint::EndpointKey,
    service::{
        Backend, ClientKey, Port, PortKey, PortRange, PortRangeKey, RELEASED, RING_SINGLE, Ring,
        Slots, TaskKey, Vip,
    },
};

use super::{deadline, prefix::Aligned};

#[map]
static VIP: HashMap<EndpointKey, Vip> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static PORT: HashMap<PortKey, Port> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static PORT_RANGE: LpmTrie<PortRangeKey, PortRange> = LpmTrie::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static PORT_BITS: Array<u64> = Array::pinned(PORT_WORDS, 0);

#[map]
static CLIENT: LpmTrie<ClientKey, u32> = LpmTrie::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static BACKEND: HashMap<u32, Backend> = HashMap::pinned(131_072, BPF_F_NO_PREALLOC);

#[map]
static LOCAL_TASK: HashMap<TaskKey, u32> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static RING: Array<Slots> = Array::pinned(1 << 15, 0);

/// The service behind a virtual address.
#[inline(always)]
pub(crate) fn vip(key: &EndpointKey) -> Option<&'static Vip> {
    any_vip(key).filter(|vip| !has_expired(vip))
}

/// Also one that [has expired](has_expired).
#[inline(always)]
pub(crate) fn any_vip(key: &EndpointKey) -> Option<&'static Vip> {
    // SAFETY: plain data; see [`super`]. One new connection may go to another service of the same network.
    unsafe { VIP.get(key) }
}

/// Whether it refuses connections to an ended task, and no agent has confirmed that lately.
#[inline(always)]
pub(crate) fn has_expired(vip: &Vip) -> bool {
    vip.service == RELEASED && deadline::has_passed(Deadline::Refusals)
}

/// The number of a backend on this node; 0 if the service has none at that address.
#[inline(never)]
pub(crate) fn local_task(address: &Address, vni: u32, service: u32) -> u32 {
    let key = TaskKey {
        address: *address,
        vni,
        service,
    };
    // SAFETY: plain data; see [`super`]. With a wrong number, the connection ends together with another task.
    unsafe { LOCAL_TASK.get(key) }.map_or(0, |number| *number)
}

/// False if no protocol has this port published at any address. It is much faster than a lookup.
#[inline(always)]
pub(crate) fn may_be_published(port: [u8; 2]) -> bool {
    let (index, bit) = port_bit(u16::from_be_bytes(port));
    PORT_BITS.get(index).is_some_and(|word| word & bit != 0)
}

/// The service at a published port.
#[inline(always)]
pub(crate) fn port(key: &PortKey) -> Option<&'static Port> {
    // SAFETY: as above.
    unsafe { PORT.get(key) }
}

/// The service at a port of a published range. While there are no ranges, this is one look at an empty table.
#[inline(always)]
pub(crate) fn port_in_range(key: &PortKey) -> Option<&'static Port> {
    let prefix = Aligned::new(PortRangeKey::BITS, PortRangeKey::new(key));
    let range = *PORT_RANGE.get(prefix)?;
    port(&key.of_range(range))
}

/// Whether a client may use a published port that is not open to all.
#[inline(always)]
pub(crate) fn is_client(key: &PortKey, client: Address) -> bool {
    let client = Aligned::new(ClientKey::BITS, ClientKey::new(key, client));
    CLIENT.get(client).is_some()
}

/// The backend with this number, if it may still be sent packets.
#[inline(always)]
pub(crate) fn backend(number: u32) -> Option<&'static Backend> {
    // SAFETY: as above. Callers compare the network.
    unsafe { BACKEND.get(number) }
}

/// The number of the backend that a hash chooses from a ring.
#[inline(always)]
pub(crate) fn choose(ring: Ring, hash: u32) -> Option<u32> {
    if ring.size == RING_SINGLE {
        return Some(ring.first);
    }
    let (entry, place) = ring.slot(hash)?;
    let number = *RING.get(entry)?.backends.get(place)?;
    (number != 0).then_some(number)
}
