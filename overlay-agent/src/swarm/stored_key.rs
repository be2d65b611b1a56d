//! Keeps the unlock key of a cluster that follows Docker's autolock in systemd's [`store`], so that a restart of the agent needs no
//! leader of Docker's. A stop of the service empties the store, and so does a reboot.

use std::{
    fs::File,
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
};

use nix::sys::memfd::{MFdFlags, memfd_create};
use overlay_cluster::lock::Key;
use tracing::warn;

use crate::plumbing::store::{self, UNLOCK_KEY};

pub(crate) fn get() -> Option<Key> {
    let mut key = [0; 32];
    File::from(store::get(UNLOCK_KEY).ok()??)
        .read_exact_at(&mut key, 0)
        .ok()?;
    Some(Key::new(key))
}

pub(crate) fn set(key: Option<&Key>) {
    if get().as_ref() == key {
        return;
    }
    store::remove(UNLOCK_KEY);
    if let Some(Err(error)) = key.map(put) {
        warn!(%error, "could not keep the unlock key; a restart of the agent will need Docker's leader");
    }
}

fn put(key: &Key) -> io::Result<()> {
    let mut file = File::from(memfd_create(UNLOCK_KEY, MFdFlags::MFD_CLOEXEC)?);
    file.write_all(key.expose())?;
    store::put(UNLOCK_KEY, file)
}
