//! File descriptors that systemd passes to the agent: the socket of its socket unit, and those of the file descriptor
//! store. The store keeps the DNS server's sockets open while the agent restarts, so that queries wait in them.

use std::{
    collections::BTreeMap,
    io,
    os::fd::{AsFd, FromRawFd as _, OwnedFd},
    sync::LazyLock,
};

use overlay_model::chain;
use parking_lot::Mutex;
use sd_notify::NotifyState;
use tracing::warn;

/// The start of each name in the store. systemd passes all names in one variable of at most 128 KiB, so they are short.
const PREFIX: &str = "dns-";

/// By their names, with the prefix.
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
    let name = open.keys().find(|name| !name.starts_with(PREFIX))?.clone();
    open.remove(&name)
}

/// A duplicate of what this agent or an earlier one has stored under a name.
pub(crate) fn get(name: &str) -> io::Result<Option<OwnedFd>> {
    let open = OPEN.lock();
    let found = open.get(&format!("{PREFIX}{name}"));
    found.map(OwnedFd::try_clone).transpose()
}

/// Stores a duplicate. The name is new, and has no colon.
pub(crate) fn put(name: &str, descriptor: impl AsFd) -> io::Result<()> {
    let (name, descriptor) = (format!("{PREFIX}{name}"), descriptor.as_fd());
    OPEN.lock()
        .insert(name.clone(), descriptor.try_clone_to_owned()?);
    let message = [
        NotifyState::FdStore,
        NotifyState::FdName(&name),
        NotifyState::Custom("FDPOLL=0"),
    ];
    if let Err(error) = sd_notify::notify_with_fds(&message, &[descriptor]) {
        warn!(
            error = chain(&error),
            "could not pass a DNS socket to systemd; lookups may fail while the agent restarts"
        );
    }
    Ok(())
}

/// Closes the stored descriptor, if there is one.
pub(crate) fn remove(name: &str) {
    let name = format!("{PREFIX}{name}");
    let message = [NotifyState::FdStoreRemove, NotifyState::FdName(&name)];
    let removed = OPEN.lock().remove(&name);
    if removed.is_some()
        && let Err(error) = sd_notify::notify(&message)
    {
        warn!(
            error = chain(&error),
            "could not make systemd close a DNS socket"
        );
    }
}

/// Closes all stored descriptors, so that no query waits for an agent that does not come. Docker's resolver answers then.
pub(crate) fn close_dns_sockets() {
    retain(|_| false);
}

/// Closes the stored descriptors that are not wanted.
pub(crate) fn retain(is_wanted: impl Fn(&str) -> bool) {
    let names: Vec<String> = OPEN.lock().keys().cloned().collect();
    let stored = names.iter().filter_map(|name| name.strip_prefix(PREFIX));
    stored.filter(|name| !is_wanted(name)).for_each(remove);
}
