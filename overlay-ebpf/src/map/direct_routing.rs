//! The subnets and paths of direct routing.

use aya_ebpf::{
    bindings::{BPF_F_NO_PREALLOC, BPF_RB_NO_WAKEUP},
    macros::map,
    maps::{HashMap, LpmTrie, RingBuf},
};
use overlay_common::{
    address::Address,
    direct_routing::{LEASE, MAX_PATHS, Path, PathKey, Stall, Subnet},
    route::BlockKey,
};

use super::{flow::now, prefix::Aligned};

#[map]
static DIRECT_SUBNET: LpmTrie<BlockKey, Subnet> = LpmTrie::pinned(16_384, BPF_F_NO_PREALLOC);

#[map(name = "DIRECT_PATH")]
static DIRECT_ROUTE: HashMap<PathKey, Path> = HashMap::pinned(MAX_PATHS, BPF_F_NO_PREALLOC);

#[map]
static DIRECT_STALL: RingBuf = RingBuf::pinned(1 << 17, 0);

/// The copy of a path. Aligned, because the verifier requires that on the stack.
#[repr(C, align(8))]
struct Copied(Path);

#[inline(always)]
pub(crate) fn subnet(address: &Address) -> Option<&'static Subnet> {
    DIRECT_SUBNET.get(Aligned::new(BlockKey::BITS, BlockKey::new(0, *address)))
}

/// Calls `send` if the path has not expired.
#[inline(always)]
pub(crate) fn with_path(key: &PathKey, send: impl FnOnce(&Path) -> bool) -> bool {
    let Some(path) = DIRECT_ROUTE.get_ptr(key) else {
        return false;
    };
    // SAFETY: plain data; see [`super`]. One packet may go to another node, which has no such container.
    let path = Copied(unsafe { path.read() });
    now() < path.0.until && send(&path.0)
}

/// Notes that a probe has returned.
#[inline(always)]
pub(crate) fn renew(key: &PathKey, nonce: [u8; 4]) {
    let Some(path) = DIRECT_ROUTE.get_ptr_mut(key) else {
        return;
    };
    // SAFETY: a valid entry, to which nobody keeps a reference.
    if unsafe { (*path).nonce } == nonce {
        // SAFETY: the same.
        unsafe { (*path).until = now() + LEASE };
    }
}

#[inline(always)]
pub(crate) fn is_suspended(key: &PathKey) -> bool {
    // SAFETY: plain data; see [`super`]. One probe may be treated as that of another peer.
    unsafe { DIRECT_ROUTE.get(key) }.is_some_and(|path| path.ifindex == 0)
}

/// The agent reads the ring once a second. If it is full, the next retransmission is reported.
#[inline(always)]
pub(crate) fn report(stall: Stall) {
    if let Some(mut record) = DIRECT_STALL.reserve::<Stall>(0) {
        record.write(stall);
        record.submit(BPF_RB_NO_WAKEUP.into());
    }
}
