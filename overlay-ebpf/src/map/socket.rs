//! The networks of network namespaces, and the original destinations of redirected sockets.

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{HashMap, LruHashMap, RingBuf},
};
use overlay_common::socket::{
    Namespace, OriginalDestination, OriginalDestinationKey, SocketDestination, SocketDestinationKey,
};

use super::ignore;

#[map]
static NAMESPACE: HashMap<u64, Namespace> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

// `abi::map::ORIGINAL_DESTINATION`. The name is that of its pin, which must not change.
#[map]
static BELIEVED: LruHashMap<OriginalDestinationKey, OriginalDestination> =
    LruHashMap::pinned(131_072, 0);

/// Which entries of `BELIEVED` end with a socket. Without it, closed sockets would push out those that are still open:
/// the kernel counts an entry as used when a program looks it up, and a connection may last for days without that.
#[map]
static SOCKET_END: LruHashMap<SocketDestinationKey, SocketDestination> =
    LruHashMap::pinned(131_072, 0);

#[map]
static DNS_WANTED: RingBuf = RingBuf::pinned(1 << 16, 0);

/// The most destinations that are removed with a socket. Others stay until the kernel evicts them.
const MAX_DESTINATIONS: u64 = 32;

/// The namespace with this cookie, if it is one of ours.
#[inline(always)]
pub(crate) fn namespace(cookie: u64) -> Option<&'static Namespace> {
    // SAFETY: plain data; see [`super`]. One socket may find the services of networks that its namespace is not in, but
    // its packets stay in its own.
    unsafe { NAMESPACE.get(cookie) }
}

/// Asks the agent to serve DNS inside a namespace. If the ring is full, the next query asks again.
#[inline(always)]
pub(crate) fn note_dns_wanted(cookie: u64) {
    if let Some(mut record) = DNS_WANTED.reserve::<u64>(0) {
        record.write(cookie);
        record.submit(0);
    }
}

/// The destination that the process asked for.
#[inline(always)]
pub(crate) fn original_destination(
    key: &OriginalDestinationKey,
) -> Option<&'static OriginalDestination> {
    // SAFETY: plain data, written only by calls on the same socket. If the kernel reuses the entry meanwhile, the
    // process may once see a wrong address.
    unsafe { BELIEVED.get(key) }
}

/// Stores the destination that the process asked for; false if the kernel has no memory.
#[inline(always)]
pub(crate) fn store_original_destination(
    key: &OriginalDestinationKey,
    destination: &OriginalDestination,
) -> bool {
    let is_stored = BELIEVED.insert(key, destination, 0).is_ok();
    if is_stored {
        remove_at_end(key);
    }
    is_stored
}

/// Notes that an entry ends with its socket. If several threads send with one socket at once, or without memory, an entry
/// may be missing here, and stay until the kernel evicts it.
#[inline(always)]
fn remove_at_end(key: &OriginalDestinationKey) {
    let mut place = SocketDestinationKey {
        socket: key.socket,
        number: 0,
    };
    if let Some(first) = SOCKET_END.get_ptr_mut(place) {
        // SAFETY: a valid entry, to which no reference is made.
        let count = unsafe { (*first).count };
        // SAFETY: as above.
        unsafe { (*first).count = count + 1 };
        place.number = count.into();
    }
    let destination = SocketDestination {
        address: key.address,
        count: 1,
        port: key.port,
        _reserved: [0; 2],
    };
    ignore(SOCKET_END.insert(place, destination, 0));
}

/// Removes all entries of a socket.
#[inline(always)]
pub(crate) fn forget(socket: u64) {
    let mut place = SocketDestinationKey { socket, number: 0 };
    while place.number < MAX_DESTINATIONS {
        // SAFETY: plain data. Nobody adds a destination to a socket that ends.
        let Some(destination) = (unsafe { SOCKET_END.get(place) }) else {
            return;
        };
        let key = OriginalDestinationKey::new(socket, destination.address, destination.port);
        ignore(BELIEVED.remove(key));
        ignore(SOCKET_END.remove(place));
        place.number += 1;
    }
}
