//! The connections of endpoints that have a policy. Only open ones are safe from being replaced, so a flood ends none.

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{HashMap, LruHashMap},
};
use overlay_common::policy::{Session, SessionKey};

#[map]
static SESSION: HashMap<SessionKey, Session> = HashMap::pinned(262_144, BPF_F_NO_PREALLOC);

#[map]
static SESSION_NEW: LruHashMap<SessionKey, Session> = LruHashMap::pinned(16384, 0);

#[inline(always)]
pub(crate) fn open(key: &SessionKey) -> Option<&'static mut Session> {
    // SAFETY: plain data, whose words other CPUs may write meanwhile. A lost flag is set again by the next packet.
    SESSION.get_ptr_mut(key).map(|it| unsafe { &mut *it })
}

/// A session that begins or ends.
#[inline(always)]
pub(crate) fn passing(key: &SessionKey) -> Option<&'static mut Session> {
    // SAFETY: as above.
    SESSION_NEW.get_ptr_mut(key).map(|it| unsafe { &mut *it })
}

/// Stores a session as open. It stays where it is if that table is full.
#[inline(always)]
pub(crate) fn store_open(key: &SessionKey, session: &Session) {
    if SESSION.insert(key, session, 0).is_ok() {
        let _was_passing = SESSION_NEW.remove(key).is_ok();
    }
}

/// Stores a session that begins or ends.
#[inline(always)]
pub(crate) fn store_passing(key: &SessionKey, session: &Session) {
    if SESSION_NEW.insert(key, session, 0).is_ok() {
        let _was_open = SESSION.remove(key).is_ok();
    }
}
