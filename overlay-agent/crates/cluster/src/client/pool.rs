//! Idle connections.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use rustls::ClientConfig;

use super::connection::Connection;

/// Shorter than a manager's timeout for the next request.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

/// Maximum per manager; consensus needs a few at a time.
const MAX_IDLE: usize = 4;

/// Idle connections by manager, the most recently used last.
#[derive(Default)]
pub(super) struct Pool {
    idle: Mutex<BTreeMap<SocketAddr, Vec<Connection>>>,
}

impl Pool {
    /// Takes a connection that was made with this TLS configuration.
    pub(super) fn take(
        &self,
        manager: SocketAddr,
        config: &Arc<ClientConfig>,
    ) -> Option<Connection> {
        let mut idle = self.idle();
        let of_manager = idle.get_mut(&manager)?;
        of_manager.retain(|idle| {
            Arc::ptr_eq(&idle.config, config)
                && !idle.is_closed()
                && idle.last_event.elapsed() < MAX_IDLE_TIME
        });
        of_manager.pop()
    }

    /// Returns a connection after its last response was read.
    pub(super) fn give_back(&self, manager: SocketAddr, connection: Connection) {
        let mut idle = self.idle();
        let of_manager = idle.entry(manager).or_default();
        if of_manager.len() == MAX_IDLE {
            of_manager.remove(0);
        }
        of_manager.push(connection);
    }

    /// Closes the connections to other managers.
    pub(super) fn keep_only(&self, managers: &[SocketAddr]) {
        self.idle()
            .retain(|manager, _connections| managers.contains(manager));
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Vec<Connection>>> {
        self.idle.lock()
    }
}
