//! The subnets and paths of direct routing.

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{HashMap, LpmTrie},
};
use overlay_common::{
    address::Address,
    direct_routing::{LEASE, MAX_PATHS, Path, PathKey, Subnet},
    route::BlockKey,
};

use super::{flow::now, prefix::Aligned};

#[map]
static DIRECT_SUBNET: LpmTrie<BlockKey, Subnet> = LpmTrie::pinned(16_384, BPF_F_NO_PREALLOC);

#[map(name = "DIRECT_PATH")]
static DIRECT_ROUTE: HashMap<PathKey, Path> = HashMap::pinned(MAX_PATHS, BPF_F_NO_PREALLOC);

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
