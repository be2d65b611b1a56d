//! File descriptors that systemd passes to the agent: the socket of its socket unit, and the DNS sockets that 0.7.0 has left in the
//! file descriptor store. Queries wait in those during the upgrade.

use std::{
    collections::BTreeMap,
    os::fd::{FromRawFd as _, OwnedFd},
    sync::LazyLock,
};

use overlay_model::chain;
use parking_lot::Mutex;
use sd_notify::NotifyState;
use tracing::warn;

/// The start of each name in the store.
const STORED: &str = "dns-";

/// By their names.
static OPEN: LazyLock<Mutex<BTreeMap<String, OwnedFd>>> = LazyLock::new(|| Mutex::new(passed()));

#[expect(unsafe_code, reason = "systemd passes descriptors by number")]
fn passed() -> BTreeMap<String, OwnedFd> {
    let passed = sd_notify::listen_fds_with_names().inspect_err(|error| {
        warn!(
            error = chain(error),
            "could not use the sockets passed by systemd"
        );
    });
    let passed = passed.into_iter().flatten();
    // SAFETY: these are open when the process starts, nothing else in it knows them, and this runs once.
    passed
        .map(|(number, name)| (name, unsafe { OwnedFd::from_raw_fd(number) }))
        .collect()
}

/// Whether systemd runs the agent.
pub(crate) fn exists() -> bool {
    std::env::var_os("INVOCATION_ID").is_some()
}

/// Must come before the agent starts a program, which would inherit the descriptors.
pub(crate) fn adopt() {
    LazyLock::force(&OPEN);
}

/// The socket of the socket unit, once.
pub(crate) fn take_activation_socket() -> Option<OwnedFd> {
    let mut open = OPEN.lock();
    let name = open.keys().find(|name| !name.starts_with(STORED))?.clone();
    open.remove(&name)
}

/// Empties the store.
pub(crate) fn take_stored() -> Vec<OwnedFd> {
    let mut open = OPEN.lock();
    let stored = open.extract_if(.., |name, _| name.starts_with(STORED));
    let take = |(name, descriptor): (String, _)| {
        let message = [NotifyState::FdStoreRemove, NotifyState::FdName(&name)];
        if let Err(error) = sd_notify::notify(&message) {
            warn!(
                error = chain(&error),
                "could not make systemd close a DNS socket"
            );
        }
        descriptor
    };
    stored.map(take).collect()
}
